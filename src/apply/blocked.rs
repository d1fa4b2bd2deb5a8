//! What a helper does while it waits for a lock.

use super::{current, mailbox};
use crate::ids::Gid;
use crate::pg::guard::{PgError, Result};
use crate::pg::victim::{self, Autovacuum, Cause, Local};
use crate::pg::{guc, shmem, sys};
use crate::process::membership;
use crate::process::wait_rule::{self, Action};
use crate::shmem::clock;
use crate::shmem::layout::role;
use crate::shmem::{ProcSlot, SlotNo};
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
}

thread_local! {
    /// The GID that waits for a prepared transaction at its turn, and since when.
    static STUCK: Cell<Option<(Gid, Instant)>> = const { Cell::new(None) };
    /// Those transactions, as long as the wait lasts.
    static BLOCKERS: RefCell<Vec<Blocker>> = const { RefCell::new(Vec::new()) };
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
    current::check_may_wait()?;
    let Some(cause) = current::get() else {
        return Ok(());
    };
    let in_trigger = membership::enabled();
    // A session can keep an advisory lock beyond its transaction.
    if in_trigger && kind == sys::LOCKTAG_ADVISORY {
        return Err(unavailable("an advisory lock that it needs is taken"));
    }
    guc::reload_if_asked()?;
    let now = Instant::now();
    let blockers = victim::blockers(tag, mode)?;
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
        });
    }
    for blocker in &mut known {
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
        if wait_rule::action(slot, blocker.who.id, cause.gid) == Action::Wait
            || gives_way_later(blocker, slot, now)
        {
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

/// Fails if a prepared transaction has been in the way of the next GID for a while. Pins are to
/// prevent that. Its decision would come later, so this member would stand still for good.
fn check_prepared(is_in_way: bool, now: Instant) -> Result<()> {
    let next = shmem::order().shown().next();
    let is_stuck = is_in_way && current::positions().is_some_and(|(first, _)| first == next);
    let since = STUCK
        .take()
        .filter(|(gid, _)| *gid == next)
        .map_or(now, |(_, since)| since);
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
    if autovacuum == Autovacuum::No && slot.maintenance.load(Ordering::Relaxed) == 0 {
        return false;
    }
    let used = shmem::applied().patience.waits(clock::now_us());
    guc::max_apply_delay().is_none_or(|delay| Duration::from_micros(used) < delay)
}
