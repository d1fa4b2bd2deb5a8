//! The lock manager in the coordinator's process: its view of the server, and what it wants done.

use super::outbox::Outbox;
use crate::pg::background::Background;
use crate::pg::guard::Result;
use crate::pg::heap::Context;
use crate::pg::locks::{self, RelationLock};
use crate::pg::slots::{self, LocalSlot};
use crate::pg::{activity, elog, group_locks, heap, latch, shmem, sys, victim};
use crate::process::wait::{self, Topic};
use crate::process::{databases, failover};
use bytes::Bytes;
use pgr_core::codec::Codec;
use pgr_core::coordinator::Event;
use pgr_core::datadir::stocks;
use pgr_core::ids::{Gid, Incarnation, MemberId};
use pgr_core::locks::board::{Board, Seat};
use pgr_core::locks::directory::Directory;
use pgr_core::locks::frame::Ticket;
use pgr_core::locks::key::{Lock, Mode};
use pgr_core::locks::manager::{Manager, Output};
use pgr_core::locks::request::Answer;
use pgr_core::locks::server::{Exported, Server, Transaction};
use pgr_core::locks::stock::Saved;
use pgr_core::locks::survey::{Activity, Login};
use pgr_core::locks::table::Table;
use pgr_core::mode::Release;
use pgr_core::shmem::exports::Export;
use pgr_core::shmem::imsg::message::ToWorker;
use pgr_core::shmem::part::Part;
use pgr_core::shmem::{Chain, ProcSlot, Shared, SlotNo, clock};
use pgr_core::writeset::hash::VALUE_SEED;
use std::collections::{HashMap, VecDeque};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A member that stops goes on for at most so long, to give up its tenure.
const LEAVE_TIME: Duration = Duration::from_millis(500);
/// A session can take a long answer for so long.
const LONG_ANSWER_TIME: Duration = Duration::from_secs(5);

/// PostgreSQL, as the lock manager sees it.
pub struct Postgres(Shared);

impl Postgres {
    fn slot(&self, slot: u32) -> &ProcSlot {
        self.0.slot(SlotNo(slot))
    }

    fn pid(&self, slot: u32) -> i32 {
        self.slot(slot).pid.load(Ordering::SeqCst).cast_signed()
    }
}

/// The result of a look into the lock manager, which fails only for want of memory. Then nobody
/// seems to be in the way, and certification decides.
fn or_nothing<T>(found: Result<Vec<T>>) -> Vec<T> {
    found.unwrap_or_else(|error| {
        elog::log(
            sys::WARNING,
            &format!("could not look at sessions and their locks: {error}"),
        );
        Vec::new()
    })
}

impl Server for Postgres {
    fn now(&self) -> Duration {
        clock::since_boot()
    }

    fn visible(&self) -> Gid {
        shmem::order().shown()
    }

    fn board(&self) -> &Board {
        shmem::board()
    }

    fn with_table<T>(&self, body: impl FnOnce(&mut Table<'_>) -> T) -> T {
        group_locks::with_table(body)
    }

    fn hash_integer(&self, value: i64) -> u64 {
        heap::hash_integer(value, VALUE_SEED)
    }

    fn slots(&self) -> u32 {
        self.0.slots().len() as u32
    }

    fn seat(&self, slot: u32) -> &Seat {
        &self.slot(slot).seat
    }

    fn transaction(&self, slot: u32) -> Transaction {
        let id = group_locks::transaction_of(slot);
        Transaction { slot, id }
    }

    fn weak_holders(&self, bar: Lock) -> Vec<Transaction> {
        let database = shmem::group().database.load(Ordering::SeqCst);
        let Some(tag) = group_locks::tag_of(bar.key, database) else {
            return Vec::new();
        };
        let found = victim::blockers(&tag, bar.mode.lock_number()).map(|b| b.running);
        let all = or_nothing(found).into_iter().map(|local| Transaction {
            slot: local.process.cast_unsigned(),
            id: local.id,
        });
        let is_awaited = |t: &Transaction| match (
            self.slot(t.slot).part(),
            shmem::board().mode().waits_at_origin(),
        ) {
            (Some(Part::Session | Part::Parallel | Part::Autovacuum), true) => true,
            // Helpers deal with maintenance, as they do without the group's locks.
            (Some(Part::Session), false) => self.slot(t.slot).upkeep().is_none(),
            _ => false,
        };
        all.filter(is_awaited).collect()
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
                && self.slot(slot).part() == Some(Part::Session)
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
            for slot in slots.values() {
                let (since, pids) = group_locks::blocking_pids(*slot)?;
                let leader = self.leader(*slot);
                if leader != *slot && (since != 0 || self.seat(*slot).is_waiting()) {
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
        let oid = shmem::group()
            .all_run(Release::V0_4)
            .then(|| group_locks::role_of(slot));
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
            let (database, columns) = match activity::of(slot) {
                Ok(found) => found.filter(|(database, _)| databases::is_replicated(*database))?,
                Err(error) => return Some(Err(error)),
            };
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

fn warn_of_gaps(error: &std::io::Error) {
    let text = format!("could not keep the unused values of sequences over a restart: {error}");
    elog::log(sys::WARNING, &text);
}

/// The lock manager of an incarnation.
pub struct Locks {
    /// The manager itself.
    pub manager: Manager<Postgres>,
    identity: (MemberId, Incarnation),
    shared: Shared,
    outputs: Vec<Output>,
    /// What the core gets in the next turn.
    pub events: VecDeque<Event>,
    /// Long answers, oldest first. Their sessions may never take them.
    posted: VecDeque<(Instant, Chain)>,
    leaving_since: Option<Instant>,
    /// [`Board::standing`] after the last turn.
    standing: (bool, u64, u64),
}

impl Locks {
    /// Begins an incarnation.
    #[must_use]
    pub fn new(shared: Shared, me: MemberId, incarnation: Incarnation) -> Locks {
        let mut manager = Manager::new(Postgres(shared), me, incarnation);
        match stocks::take(Path::new(shmem::DATA_DIR), (me, incarnation)) {
            Ok(saved) => {
                manager.restore(saved.and_then(|s| Saved::decoded(&s)).unwrap_or_default())
            }
            Err(error) => warn_of_gaps(&error),
        }
        Locks {
            manager,
            identity: (me, incarnation),
            shared,
            outputs: Vec::new(),
            events: VecDeque::new(),
            posted: VecDeque::new(),
            leaving_since: None,
            standing: Default::default(),
        }
    }

    /// Handles a new directory. `is_open`: it is news, and not read again after a start.
    pub fn follow(&mut self, directory: Directory, last_gid: Gid, is_open: bool) {
        let old = self.manager.directory();
        let tell = |text: String| elog::log(sys::LOG, &format!("replication group: {text}"));
        for (member, tenure) in old.tenures.iter().filter(|_| is_open) {
            match directory
                .tenures
                .get(member)
                .filter(|new| new.since == tenure.since)
            {
                None if directory.expelled > old.version => {
                    tell(format!("member {member} has lost its locks"))
                }
                Some(new) if new.lease == 0 && tenure.lease != 0 => {
                    tell(format!("member {member} has lost its read lease"))
                }
                _ => {}
            }
        }
        self.manager.follow(directory, last_gid);
    }

    /// Carries out what the manager wants, and appends its frames.
    pub fn drain(&mut self, outbox: &mut Outbox, frames: &mut Vec<(MemberId, Bytes)>) {
        let mut outputs = std::mem::take(&mut self.outputs);
        self.manager.drain(&mut outputs);
        for output in outputs.drain(..) {
            match output {
                Output::Answer(Ticket { slot, number }, answer) => {
                    outbox.answer_soon(SlotNo(slot), ToWorker::Locks { number, answer });
                }
                Output::Findings(ticket, findings) => {
                    let message = self.post(ticket.number, &findings.encode());
                    outbox.answer_soon(SlotNo(ticket.slot), message);
                }
                Output::Grant(Ticket { slot, number }, grant) => {
                    let gid = grant.gid;
                    let message = match grant.is_plain() {
                        true => ToWorker::Locks {
                            number,
                            answer: Answer::Granted { gid },
                        },
                        false => self.post(number, &grant.encoded()),
                    };
                    outbox.answer_soon(SlotNo(slot), message);
                }
                Output::Wake(slot) => outbox.wake_soon(SlotNo(slot)),
                // The manager asks again if no process comes.
                Output::StartDeputy(desk) => drop(Background::Deputy.start(desk as u32)),
                Output::Frame(to, bytes) => frames.push((to, bytes.into())),
                Output::Order(order) => self.events.push_back(Event::Locks(order)),
                // No session has the coordinator's slot.
                Output::Confirm => self.events.push_back(Event::ReadBarrier {
                    worker: shmem::my_slot().0,
                    ticket: 0,
                }),
                Output::Signal { pid, terminates } => {
                    if Postgres(self.shared)
                        .processes()
                        .iter()
                        .any(|(_, known)| *known == pid)
                    {
                        group_locks::signal(pid, terminates);
                    }
                }
            }
        }
        self.outputs = outputs;
        let standing = shmem::board().standing();
        if std::mem::replace(&mut self.standing, standing) != standing {
            wait::notify(Topic::Group);
        }
    }

    fn post(&mut self, number: u64, bytes: &[u8]) -> ToWorker {
        let Some(answer) = self.shared.pool().post_bytes(bytes, shmem::my_slot()) else {
            let answer = Answer::Busy {};
            return ToWorker::Locks { number, answer };
        };
        self.posted.push_back((Instant::now(), answer));
        ToWorker::Long { number, answer }
    }

    /// Frees the long answers that have waited for so long.
    fn free_posted(&mut self, age: Duration) {
        while let Some((_, chain)) = self.posted.pop_front_if(|(at, _)| at.elapsed() >= age) {
            self.shared.pool().free(chain);
        }
    }

    /// Handles a tick.
    pub fn tick(&mut self, around: pgr_core::locks::manager::Surroundings) {
        self.manager.tick(around);
        self.free_posted(LONG_ANSWER_TIME);
    }

    /// Gives up the tenure, so that the others need not wait for its end. Returns whether the
    /// member must go on for that.
    pub fn is_leaving(&mut self) -> bool {
        let since = *self.leaving_since.get_or_insert_with(Instant::now);
        since.elapsed() < LEAVE_TIME && !self.manager.leave()
    }

    /// Ends the incarnation. `has_left`: the server is no member any more.
    pub fn close(&mut self, has_left: bool) {
        if self.leaving_since.is_some() && !has_left {
            let saved = self.manager.save().encoded();
            if let Err(error) = stocks::write(Path::new(shmem::DATA_DIR), self.identity, &saved) {
                warn_of_gaps(&error);
            }
        }
        self.manager.close(has_left);
        self.free_posted(Duration::ZERO);
        (0..self.shared.slots().len() as u32)
            .filter(|slot| Postgres(self.shared).pid(*slot) != 0)
            .for_each(|slot| latch::wake(SlotNo(slot)));
    }
}
