//! What a helper does while it waits for a lock.

use super::{current, mailbox};
use crate::pg::guard::{PgError, Result};
use crate::pg::victim::{self, Autovacuum, Cause, Local};
use crate::pg::{group_locks, guc, shmem, sys};
use crate::process::membership;
use pgr_core::ids::Gid;
use pgr_core::locks::key::Mode;
use pgr_core::session::wait_rule::{self, Action};
use pgr_core::shmem::blockers::Blocker as Kind;
use pgr_core::shmem::layout::{phase, role};
use pgr_core::shmem::part::ProcessKind;
use pgr_core::shmem::{ProcSlot, SlotNo, clock};
use std::cell::{Cell, RefCell};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How often the holders of the lock are examined, in milliseconds.
const BLOCKERS_RECHECK_INTERVAL_MS: i32 = 100;
/// After this wait, other helpers get the changesets that are behind. Most waits end much sooner.
const HAND_ON_AFTER: Duration = Duration::from_millis(50);
/// How long a transaction may take to abort after it was told to. After that its session is
/// terminated. Such a session doesn't serve interrupts, because it is blocked writing to a client
/// that doesn't read, or in the middle of a message.
const GRACE: Duration = Duration::from_secs(5);

/// A transaction that holds a lock for which this helper waits.
#[derive(Clone, Copy)]
struct Blocker {
    who: Local,
    since: Instant,
    told: Option<Instant>,
    is_counted: bool,
}

thread_local! {
    /// The GID that waits for a prepared transaction at its turn, and since when.
    static STUCK: Cell<Option<(Gid, Instant)>> = const { Cell::new(None) };
    /// Those transactions, as long as the wait lasts.
    static BLOCKERS: RefCell<Vec<Blocker>> = const { RefCell::new(Vec::new()) };
}

/// Whether all strong locks of a process on catalogs are those of LOCK TABLE.
extern "C" fn only_locks(process: i32) -> bool {
    let slot = shmem::shared().slots().get(process as usize);
    slot.is_some_and(|slot| slot.only_locks_catalogs.load(Ordering::SeqCst) != 0)
}

/// Whether a helper that wants this lock passes LOCK TABLE. `worker/locks/catalogs.rs` says why.
fn may_pass(tag: &sys::LOCKTAG, mode: i32) -> bool {
    Mode::of_lock(mode).is_weak() && group_locks::is_of_catalog(tag)
}

/// Whether a process is a helper, and only LOCK TABLE on a catalog is in its way. It then gets its
/// lock all the same, when it asks or when its last other blocker goes.
#[must_use]
pub fn passes(process: i32, pid: i32, lock: &group_locks::Contended, mode: i32) -> bool {
    let slot = shmem::try_shared().and_then(|shared| shared.slots().get(process as usize));
    slot.is_some_and(|slot| slot.helper_pid.load(Ordering::SeqCst) == pid.cast_unsigned())
        && may_pass(&lock.tag(), mode)
        && lock.meets_only(mode, only_locks)
}

/// Tells the holders of a lock to abort if they have to give way. Sets a timer to repeat this
/// during the wait, because another holder can get in the way without waking this process.
pub fn look(tag: &sys::LOCKTAG, mode: i32) -> Result<()> {
    let kind = u32::from(tag.locktag_type);
    // These locks are held only for moments, never until the end of a transaction.
    if matches!(
        kind,
        sys::LOCKTAG_RELATION_EXTEND | sys::LOCKTAG_DATABASE_FROZEN_IDS | sys::LOCKTAG_PAGE
    ) {
        return Ok(());
    }
    let mut blockers = victim::blockers(tag, mode)?;
    let is_passable = |who: &Local| may_pass(tag, mode) && only_locks(who.process);
    if !blockers.running.iter().all(is_passable) {
        blockers.running.retain(|who| !is_passable(who));
    }
    if !blockers.prepared && kind != sys::LOCKTAG_ADVISORY {
        let staying = blockers
            .running
            .iter()
            .filter(|who| !is_leaving(**who, tag, mode));
        if staying.count() == 0 {
            return victim::look_again_in(BLOCKERS_RECHECK_INTERVAL_MS);
        }
    }
    current::check_may_wait()?;
    let Some(mut cause) = current::get() else {
        return Ok(());
    };
    if group_locks::is_of_catalog(tag) {
        cause.relation = tag.locktag_field2;
    }
    let in_trigger = membership::enabled();
    // A session can keep an advisory lock beyond its transaction.
    if in_trigger && kind == sys::LOCKTAG_ADVISORY {
        return Err(unavailable("an advisory lock that it needs is taken"));
    }
    guc::reload_if_asked()?;
    let now = Instant::now();
    // A prepared transaction can hold locks indefinitely, so streaming apply gives way. Certified
    // changesets meet such locks only in triggers, or until an earlier decision is applied.
    if blockers.prepared && cause.gid == Gid::UNPLACED {
        return Err(current::gives_way());
    }
    if in_trigger && blockers.prepared {
        return Err(unavailable(
            "a prepared transaction has a lock that it needs",
        ));
    }
    check_prepared(blockers.prepared, now)?;
    let mut known = BLOCKERS.take();
    known.retain(|m| blockers.running.contains(&m.who));
    for who in blockers.running {
        if who.process.cast_unsigned() == shmem::my_slot().0 || known.iter().any(|m| m.who == who) {
            continue;
        }
        known.push(Blocker {
            who,
            since: now,
            told: None,
            is_counted: false,
        });
    }
    for blocker in &mut known {
        // The lock may have been granted to both just now.
        if blocker.since == now && is_passable(&blocker.who) {
            continue;
        }
        let slot = shmem::shared().slot(SlotNo(blocker.who.process.cast_unsigned()));
        let stays = slot.stays_ticket.load(Ordering::Relaxed) == u64::from(blocker.who.id);
        if stays && cause.gid == Gid::UNPLACED {
            return Err(current::gives_way());
        }
        if in_trigger && stays {
            return Err(unavailable(
                "a transaction that is to be committed later has a lock that it needs",
            ));
        }
        if wait_rule::action(slot, blocker.who.id, cause.gid) == Action::Wait {
            continue;
        }
        let (counters, kind) = (&shmem::applied().blockers, kind_of(slot));
        if let Some(kind) = kind
            && !std::mem::replace(&mut blocker.is_counted, true)
        {
            counters.waited(kind, cause.gid);
        }
        if gives_way_later(blocker, slot, now) {
            continue;
        }
        if cause.gid == Gid::UNPLACED {
            // Two that have no place would wait for each other.
            if slot.role.load(Ordering::Relaxed) == role::HELPER {
                return Err(current::gives_way());
            }
            if now - blocker.since < victim::deadlock_timeout() {
                continue;
            }
        }
        let is_firm = !in_trigger;
        let pid = victim::request_abort(slot, blocker.who, Cause { is_firm, ..cause })?;
        if let Some(kind) = kind.filter(|_| blocker.told.is_none()) {
            counters.aborted(kind);
        }
        let told = *blocker.told.get_or_insert(now);
        if let Some(pid) = pid
            && now - told > GRACE
        {
            victim::terminate(pid);
        }
    }
    let is_long = known.iter().any(|b| now - b.since >= HAND_ON_AFTER);
    BLOCKERS.set(known);
    if is_long && cause.gid != Gid::UNPLACED {
        mailbox::hand_on(cause.gid)?;
    }
    victim::look_again_in(BLOCKERS_RECHECK_INTERVAL_MS)
}

/// Whether the holder of a lock lets go of it in a moment, and loses no user's work by that.
/// Background work of Postgres-R is cancelled here.
fn is_leaving(who: Local, tag: &sys::LOCKTAG, mode: i32) -> bool {
    let slot = shmem::shared().slot(SlotNo(group_locks::leader_of(who.process.cast_unsigned())));
    let is_concurrent = slot.maintains_concurrently() || victim::autovacuum(who) != Autovacuum::No;
    let is_brief = match u32::from(tag.locktag_type) {
        sys::LOCKTAG_TUPLE => is_concurrent,
        sys::LOCKTAG_RELATION => is_concurrent && Mode::of_lock(mode).is_weak(),
        _ => false,
    };
    let is_ours = matches!(
        slot.part(),
        Some(ProcessKind::MaintenanceWorker | ProcessKind::Builder)
    );
    if is_ours && !is_brief {
        victim::cancel(who);
    }
    is_ours || is_brief
}

/// How a process counts in `pg_stat_replication_blockers`. Those of Postgres-R don't.
fn kind_of(slot: &ProcSlot) -> Option<Kind> {
    match slot.part()? {
        ProcessKind::Session if slot.upkeep().is_some() => Some(Kind::Maintenance),
        ProcessKind::Session | ProcessKind::Parallel => Some(Kind::Session),
        ProcessKind::Autovacuum => Some(Kind::Autovacuum),
        ProcessKind::MaintenanceWorker | ProcessKind::Builder | ProcessKind::Keeper => None,
    }
}

/// Fails if a prepared transaction has been in the way of the next GID for a while. Pins are to
/// prevent that. Its decision would come later, so this member would stand still for good.
fn check_prepared(is_in_way: bool, now: Instant) -> Result<()> {
    let next = shmem::order().shown().next();
    let is_stuck = is_in_way && current::positions().is_some_and(|(first, _)| first.gid == next);
    let since = STUCK
        .take()
        .filter(|(gid, _)| *gid == next)
        .map_or(now, |(_, since)| since);
    if is_stuck && since == now {
        shmem::applied().blockers.waited(Kind::Prepared, next);
    }
    if is_stuck && now - since > GRACE {
        return Err(PgError::new(
            "55P03",
            "a prepared transaction has a lock that is needed",
        ));
    }
    STUCK.set(is_stuck.then_some((next, since)));
    Ok(())
}

/// The error for a trigger that may not get a lock before its own transaction is over.
fn unavailable(why: &str) -> PgError {
    PgError::new("55P03", format!("trigger can't go on: {why}"))
}

/// Whether the blocker is maintenance that is not told to abort yet. Autovacuum is cancelled here.
fn gives_way_later(blocker: &Blocker, slot: &ProcSlot, now: Instant) -> bool {
    let autovacuum = victim::autovacuum(blocker.who);
    if autovacuum == Autovacuum::Yes {
        // As on one server, autovacuum gets some time, because it may be about to end.
        if now - blocker.since >= victim::deadlock_timeout() {
            victim::cancel(blocker.who);
        }
        return true;
    }
    // Maintenance that has sent its results can't end before its turn.
    let is_at_work = slot.upkeep().is_some()
        && !matches!(
            slot.phase.load(Ordering::SeqCst),
            phase::SENT | phase::CERTIFIED
        );
    if autovacuum == Autovacuum::No && !is_at_work {
        return false;
    }
    let used = shmem::applied().timeout.waits(clock::now_us());
    guc::max_apply_delay().is_none_or(|delay| Duration::from_micros(used) < delay)
}
