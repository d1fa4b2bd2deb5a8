//! PostgreSQL's shared memory and lock manager, as the replica sees them.

use crate::pg::guard::Result;
use crate::pg::heap::Context;
use crate::pg::locks::{self, RelationLock};
use crate::pg::slots::{self, LocalSlot};
use crate::pg::{activity, elog, group_locks, heap, latch, shmem, sys, two_phase, victim};
use crate::process::{databases, failover};
use pgr_core::codec::Codec;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::locks::key::{Lock, Mode};
use pgr_core::locks::lock_state::{BackendLockState, SharedLockState};
use pgr_core::locks::server::{Exported, Server, Transaction};
use pgr_core::locks::survey::{Activity, Login, PREPARED_SLOT};
use pgr_core::locks::table::Table;
use pgr_core::replica;
use pgr_core::shmem::cancels::Cancels;
use pgr_core::shmem::control::Reports;
use pgr_core::shmem::exports::Export;
use pgr_core::shmem::part::ProcessKind;
use pgr_core::shmem::stamps::Stamps;
use pgr_core::shmem::{ProcSlot, Shared, SlotNo, clock};
use pgr_core::xact_log::id;
use pgr_core::xact_log::orphans::Hold;
use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// This server.
#[derive(Clone, Copy)]
pub struct Postgres(pub Shared);

impl Postgres {
    /// Cancels the query of a process or ends its session, if the process takes part in the group.
    pub fn signal(&self, pid: i32, terminates: bool) {
        if self.processes().iter().any(|(_, known)| *known == pid) {
            group_locks::signal(pid, terminates);
        }
    }

    /// Wakes all processes that take part in the group's locks.
    pub fn wake_all(&self) {
        self.processes()
            .into_iter()
            .for_each(|(slot, _)| latch::wake(SlotNo(slot)));
    }

    fn slot(&self, slot: u32) -> &ProcSlot {
        self.0.slot(SlotNo(slot))
    }

    fn pid(&self, slot: u32) -> i32 {
        self.slot(slot).pid.load(Ordering::SeqCst).cast_signed()
    }
}

/// The result of a look into the lock manager, which fails only for want of memory. Then nobody
/// seems to be in the way, and certification decides.
fn or_nothing<T: Default>(found: Result<T>) -> T {
    found.unwrap_or_else(|error| {
        elog::log(
            sys::WARNING,
            &format!("could not look at sessions and their locks: {error}"),
        );
        T::default()
    })
}

impl Server for Postgres {
    fn now(&self) -> Duration {
        clock::since_boot()
    }

    fn visible(&self) -> Gid {
        shmem::order().shown()
    }

    fn lock_state(&self) -> &SharedLockState {
        shmem::lock_state()
    }

    fn with_table<T>(&self, body: impl FnOnce(&mut Table<'_>) -> T) -> T {
        group_locks::with_table(body)
    }

    fn hash_integer(&self, value: i64) -> u64 {
        heap::hash_integer(value)
    }

    fn slots(&self) -> u32 {
        self.0.slots().len() as u32
    }

    fn backend_state(&self, slot: u32) -> &BackendLockState {
        &self.slot(slot).backend_state
    }

    fn transaction(&self, slot: u32) -> Transaction {
        let id = group_locks::transaction_of(slot);
        Transaction { slot, id }
    }

    fn weak_holders(&self, remote_lock: Lock) -> Vec<Transaction> {
        let database = shmem::group().database.load(Ordering::SeqCst);
        let Some(tag) = group_locks::tag_of(remote_lock.key, database) else {
            return Vec::new();
        };
        let found = victim::blockers(&tag, remote_lock.mode.lock_number()).map(|b| b.running);
        let all = or_nothing(found).into_iter().map(|local| Transaction {
            slot: local.process.cast_unsigned(),
            id: local.id,
        });
        let is_awaited = |t: &Transaction| {
            matches!(
                self.slot(t.slot).part(),
                Some(ProcessKind::Session | ProcessKind::Parallel | ProcessKind::Autovacuum)
            )
        };
        all.filter(is_awaited).collect()
    }

    fn has_unpinned_holder(&self, remote_lock: Lock) -> bool {
        let database = shmem::group().database.load(Ordering::SeqCst);
        let tag = group_locks::tag_of(remote_lock.key, database).filter(|_| two_phase::has_any());
        let Some(mark) = tag.and_then(two_phase::unpinned_mark) else {
            return false;
        };
        let found = victim::blockers(&mark, remote_lock.mode.lock_number());
        or_nothing(found.map(|holders| holders.prepared || !holders.running.is_empty()))
    }

    fn weak_locks(&self) -> Vec<(u32, Lock)> {
        let of_session = |held: sys::PgrHeldLock| {
            let (
                slot,
                RelationLock {
                    database, relation, ..
                },
            ) = (held.process.cast_unsigned(), held.lock);
            let is_shown = slot < self.slots()
                && self.slot(slot).part() == Some(ProcessKind::Session)
                && databases::is_replicated(database);
            let tag = locks::relation_tag(database, relation);
            let key = group_locks::key_of(&tag, databases::number(database));
            let modes = held.lock.modes().map(Mode::of_lock);
            let weak = modes.filter(move |mode| is_shown && mode.is_weak());
            weak.map(move |mode| (slot, Lock { key, mode }))
        };
        // An error lies in this memory.
        let all = Context::scratch(c"pgr locks")
            .map(|memory| or_nothing(memory.within(locks::on_user_relations)));
        or_nothing(all).into_iter().flat_map(of_session).collect()
    }

    fn urge(&self, holder: Transaction, waited: Duration) {
        let holder = victim::Local {
            process: holder.slot.cast_signed(),
            id: holder.id,
        };
        if victim::autovacuum(holder) == victim::Autovacuum::Yes
            && waited >= victim::deadlock_timeout()
        {
            victim::cancel(holder);
        }
    }

    fn leader(&self, slot: u32) -> u32 {
        group_locks::leader_of(slot)
    }

    fn local_waits(&self) -> Vec<(u32, u64, u32)> {
        let slots: HashMap<i32, u32> = (self.processes().into_iter())
            .map(|(slot, pid)| (pid, slot))
            .collect();
        let waits = || {
            let mut waits = Vec::new();
            for (pid, slot) in &slots {
                if self.backend_state(*slot).is_yielding(pid.cast_unsigned()) {
                    continue;
                }
                let (since, pids) = group_locks::blocking_pids(*slot)?;
                waits.extend(pids.contains(&0).then_some((*slot, since, PREPARED_SLOT)));
                let leader = self.leader(*slot);
                if leader != *slot && (since != 0 || self.backend_state(*slot).is_waiting()) {
                    waits.push((leader, 0, *slot));
                }
                waits.extend(
                    pids.iter()
                        .filter_map(|pid| Some((*slot, since, *slots.get(pid)?))),
                );
            }
            Ok(waits)
        };
        match Context::scratch(c"pgr waits") {
            Ok(memory) => or_nothing(memory.within(waits)),
            Err(error) => or_nothing(Err(error)),
        }
    }

    fn processes(&self) -> Vec<(u32, i32)> {
        let all = (0..self.slots()).map(|slot| (slot, self.pid(slot)));
        all.filter(|(_, pid)| *pid != 0).collect()
    }

    fn role(&self, slot: u32) -> Vec<u8> {
        let oid = Some(group_locks::role_of(slot));
        let name = self.slot(slot).user.get();
        Login {
            name: name.as_bytes(),
            oid,
        }
        .encode()
    }

    fn reading(&self, role: u32, lsn: u64) -> Option<Vec<u8>> {
        failover::reading(role, lsn).map(|reading| reading.encoded())
    }

    fn has_late_writer(&self, database: u32) -> bool {
        let mark = u64::from(database) + 1;
        (self.0.slots().iter()).any(|slot| slot.writes_late_in.load(Ordering::SeqCst) == mark)
    }

    fn consumers(&self) -> Vec<(u32, Vec<u8>)> {
        let processes = self.processes();
        let used = slots::all().into_iter().filter(failover::is_used);
        let consumer = |used: LocalSlot| {
            let (slot, _) = processes.iter().find(|(_, pid)| *pid == used.active_pid)?;
            Some((*slot, used.name.as_bytes().to_vec()))
        };
        used.filter_map(consumer).collect()
    }

    fn exports(&self) -> Vec<Exported> {
        let exported = |export: &Export| {
            Some(Exported {
                member: MemberId(export.member.load(Ordering::SeqCst) as u16),
                number: export.id() as u32,
                slot: export.holder()?.0,
            })
        };
        shmem::chores().exports.all().filter_map(exported).collect()
    }

    fn activity(&self) -> Vec<(u32, Activity)> {
        let describe = |(slot, _)| {
            let (database, mut columns) = match activity::of(slot) {
                Ok(found) => found.filter(|(database, _)| databases::is_replicated(*database))?,
                Err(error) => return Some(Err(error)),
            };
            match Hold::from_bits(self.0.slot(SlotNo(slot)).group_xid.load(Ordering::SeqCst)) {
                Hold::Exactly(number) => activity::name_writer(&mut columns, Some(id::xid(number))),
                // The member that asks names the others, unless it has the previous release.
                _ if shmem::group().may_have_previous_release() => {
                    activity::name_writer(&mut columns, None);
                }
                _ => {}
            }
            let (database, role) = (databases::number(database), self.role(slot));
            Some(Ok((
                slot,
                Activity {
                    database,
                    role,
                    columns,
                },
            )))
        };
        let all = Context::scratch(c"pgr activity").map(|memory| {
            // An error lies in this memory.
            or_nothing(
                memory.within(|| self.processes().into_iter().filter_map(describe).collect()),
            )
        });
        activity::forget();
        or_nothing(all)
    }
}

impl replica::Server for Postgres {
    fn monotonic(&self) -> Duration {
        clock::now()
    }

    fn reports(&self) -> &Reports {
        shmem::reports()
    }

    fn cancels(&self) -> &Cancels {
        &shmem::sessions().cancels
    }

    fn stamps(&self) -> Stamps<'_> {
        self.0.stamps()
    }
}
