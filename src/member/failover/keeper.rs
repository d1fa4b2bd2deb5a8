//! The process that keeps this member's copies of failover slots: it has them made, moves them and
//! drops them. It also tells the group what consumers have confirmed here, and when they have gone.
//!
//! The keeper runs while the group has failover slots. All it does follows from the group's list
//! and from this server's slots, so it can end at any time.

use super::{can_hold, post};
use crate::pg::background::Background;
use crate::pg::guard::Result;
use crate::pg::slots::{self, LocalSlot};
use crate::pg::{self, decoding, elog, group_locks, guc, schema, shmem, sys, transaction};
use crate::process::wait::{self, Topic, Wait};
use crate::process::{databases, disks, failover};
use crate::worker::detached::Sent;
use pgr_core::failover::mark::SlotMark;
use pgr_core::failover::position::Lsn;
use pgr_core::failover::registry::{Hold, Request, Slot};
use pgr_core::group_state::GroupState;
use pgr_core::ids::Gid;
use std::cell::Cell;
use std::collections::HashMap;
use std::ffi::c_int;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// How often the group is told what consumers have confirmed, and the shortest pause between two
/// moves of a copy.
const INTERVAL: Duration = Duration::from_secs(1);
/// A move decodes from the slot's `restart_lsn` again. The pause after it is so many times as long.
const PAUSE_FACTOR: u32 = 20;
/// The longest pause after a move, or after a failure to make a copy.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A slot is given up if its creator is absent for so long.
const CREATOR_TIMEOUT: Duration = Duration::from_secs(10);

thread_local! {
    /// When the coordinator has last started the process.
    static STARTED: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Called by the coordinator at each tick.
pub fn start_if_due() {
    let shared = failover::shared();
    let is_due = !shared.is_empty() || shared.settled.load(SeqCst) != shared.version();
    if shared.keeper.load(SeqCst) != 0
        || !is_due
        || disks::shown_state() != GroupState::Online
        || STARTED.get().is_some_and(|at| at.elapsed() < INTERVAL)
    {
        return;
    }
    STARTED.set(Some(Instant::now()));
    if let Err(error) = Background::SlotKeeper.start(0) {
        let message = format!("could not start the process that keeps failover slots: {error}");
        elog::log(sys::WARNING, &message);
    }
}

fn identity() -> u64 {
    u64::from(std::process::id()) << 32 | u64::from(shmem::my_slot().0)
}

extern "C" fn on_exit(_code: c_int, _argument: sys::Datum) {
    slots::stop_copier();
    let _ = (failover::shared().keeper).compare_exchange(identity(), 0, SeqCst, SeqCst);
}

/// Main function of the process.
pub fn main() -> Result<()> {
    let (shared, Some(database)) = (failover::shared(), databases::any()) else {
        return Ok(());
    };
    super::connect(database)?;
    transaction::before_exit(on_exit)?;
    let claim = (shared.keeper).compare_exchange(0, identity(), SeqCst, SeqCst);
    if claim.is_err() {
        return Ok(());
    }
    let (group, mut keeper) = (shmem::group().id(), Keeper::default());
    while failover::is_member() && shmem::group().id() == group {
        guc::reload_if_asked()?;
        keeper.follow_requests();
        let (version, slots) = (shared.version(), failover::all());
        // A copier that begins later finds no slot that this list lacks.
        let is_idle = slots.is_empty() && shared.copier.load(SeqCst) == 0;
        let copies = copies();
        // A slot is acquired before it is held, and announced before it is marked. So either list
        // may lack what the other has, unless the group's stood still.
        if shared.version() != version {
            continue;
        }
        match disks::shown_state() {
            GroupState::Online if is_idle && copies.iter().all(Marked::is_own) => {
                shared.settled.store(version, SeqCst);
                break;
            }
            GroupState::Online => keeper.work(&slots, &copies)?,
            GroupState::Off | GroupState::Recovering | GroupState::Joining | GroupState::Left => {}
            _ => dismiss_consumers(&slots, &copies),
        }
        let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_HELPER_MAIN);
        match keeper.pending {
            Some((_, Some(gid))) => wait.woken_at(gid).rest(INTERVAL)?,
            _ => wait.rest(INTERVAL)?,
        }
    }
    Ok(())
}

/// A slot of this server, and its mark if it is a copy.
struct Marked {
    local: LocalSlot,
    mark: Option<SlotMark>,
}

impl Marked {
    fn is_own(&self) -> bool {
        self.mark.is_none()
    }
}

/// Whoever wants to use a slot is told if its mark can't be read.
fn copies() -> Vec<Marked> {
    let marked = |local| Marked {
        mark: failover::mark(&local).ok().flatten(),
        local,
    };
    slots::all().into_iter().map(marked).collect()
}

fn named<'a>(copies: &'a [Marked], slot: &Slot) -> Option<&'a Marked> {
    (copies.iter()).find(|copy| copy.local.name.as_bytes() == slot.name)
}

/// Whether a slot without a mark is about to get one, or to vanish.
fn is_changing(local: &LocalSlot, slot: &Slot) -> bool {
    local.is_ephemeral || failover::is_used(local) && slot.former_lsn != 0 && !slot.is_announced()
}

/// Ends the streams of a member that gets no commits, so that their consumers go to another one.
fn dismiss_consumers(slots: &[Slot], copies: &[Marked]) {
    let held = slots
        .iter()
        .filter(|slot| slot.hold.member == shmem::group().me());
    for Marked { local, mark } in held.filter_map(|slot| named(copies, slot)) {
        if mark.is_some() && failover::is_used(local) {
            group_locks::signal(local.active_pid, true);
        }
    }
}

/// What the keeper remembers of a slot.
#[derive(Default)]
struct Notes {
    /// Before this it does not move the copy, or try again to have one made.
    paused_until: Option<Instant>,
    /// The last pause after an attempt to have a copy made.
    retry_pause: Duration,
    /// The slot's confirmed GID and the end of WAL at the last move, if no later GID was there.
    moved_for: (Gid, Option<Lsn>),
    /// The slot's last consumed GID when its copy was found invalid.
    invalid_at: Option<Gid>,
    /// Since when the member that creates it is absent.
    abandoned: Option<Instant>,
}

impl Notes {
    fn is_paused(&self) -> bool {
        self.paused_until
            .is_some_and(|until| Instant::now() < until)
    }
}

#[derive(Default)]
struct Keeper {
    notes: HashMap<Gid, Notes>,
    /// The slot of the last copier.
    copied: Gid,
    /// When it has last sent requests.
    told: Option<Instant>,
    /// These requests, until this member has applied them, and their GID once it is known. To wait
    /// for them would keep the keeper from its consumers when the majority is lost.
    pending: Option<(Sent, Option<Gid>)>,
}

impl Keeper {
    /// Forgets the last requests if they are applied or lost. The list may be read afterwards.
    fn follow_requests(&mut self) {
        self.pending.take_if(|(sent, gid)| {
            let ordered = gid.map_or_else(|| sent.ordered(), |gid| Ok(Some(gid)));
            let Ok(ordered) = ordered else { return true };
            *gid = ordered;
            !sent.is_same_incarnation() || gid.is_some_and(|gid| shmem::order().shown() >= gid)
        });
    }

    fn work(&mut self, slots: &[Slot], copies: &[Marked]) -> Result<()> {
        let by_id: HashMap<Gid, &Slot> = slots.iter().map(|slot| (slot.id, slot)).collect();
        self.notes.retain(|id, _| by_id.contains_key(id));
        if !by_id.contains_key(&self.copied) {
            slots::stop_copier();
        }
        self.have_copied(slots, copies)?;
        if self.pending.is_none() {
            self.tell(slots, copies);
        }
        for Marked { local, mark } in copies.iter().filter(|copy| copy.local.active_pid == 0) {
            let Some(mark) = *mark else { continue };
            match by_id.get(&mark.id) {
                None => with_acquired(local, mark.id, |_, _| slots::drop_acquired())?,
                Some(slot) if slot.is_announced() => {}
                Some(slot) => self.keep(local, mark, slot)?,
            }
        }
        Ok(())
    }

    /// Starts the copier for a slot that this member lacks. A session waits for an announced one.
    fn have_copied(&mut self, slots: &[Slot], copies: &[Marked]) -> Result<()> {
        if slots::copier_runs() {
            return Ok(());
        }
        let is_missing = |slot: &&Slot| {
            // A slot of this server's own with that name makes the copier fail, and say why.
            named(copies, slot).is_none_or(|copy| copy.is_own() && !is_changing(&copy.local, slot))
                && !(slot.is_announced() && slot.hold.member == shmem::group().me())
                && !self.notes.get(&slot.id).is_some_and(Notes::is_paused)
        };
        let missing = slots.iter().filter(is_missing);
        let Some(slot) = missing.max_by_key(|slot| slot.is_announced()) else {
            return Ok(());
        };
        if slots::start_copier(databases::oid(slot.database), slot.id)? {
            self.copied = slot.id;
            let notes = self.notes.entry(slot.id).or_default();
            notes.retry_pause = (notes.retry_pause * 2).clamp(INTERVAL, PAUSE_MAX);
            notes.paused_until = Some(Instant::now() + notes.retry_pause);
        }
        Ok(())
    }

    /// Sends what was confirmed here, and the holds that have ended.
    fn tell(&mut self, slots: &[Slot], copies: &[Marked]) {
        let (mut requests, mut is_due) = (Vec::new(), false);
        for slot in slots {
            let (id, hold, gid) = (slot.id, slot.hold, failover::consumed(slot));
            if gid > slot.confirmed {
                requests.push(Request::Confirm { id, gid });
            }
            let abandoned = &mut self.notes.entry(id).or_default().abandoned;
            let has_ended = if hold.member == shmem::group().me() {
                !named(copies, slot).is_some_and(|copy| failover::is_used(&copy.local))
            } else if slot.is_announced() && !can_hold(hold.member) {
                abandoned.get_or_insert_with(Instant::now).elapsed() > CREATOR_TIMEOUT
            } else {
                *abandoned = None;
                false
            };
            if has_ended {
                requests.push(Request::Release { id, hold });
                is_due = true;
            }
        }
        if requests.is_empty() || !is_due && self.told.is_some_and(|at| at.elapsed() < INTERVAL) {
            return;
        }
        self.told = Some(Instant::now());
        // If they can't be sent now, the same ones come up again.
        self.pending = post(requests).ok().map(|sent| (sent, None));
    }

    /// Moves a copy to where its slot is, so that it keeps no more WAL than the consumer needs.
    fn keep(&mut self, local: &LocalSlot, mark: SlotMark, slot: &Slot) -> Result<()> {
        let notes = self.notes.entry(slot.id).or_default();
        if local.is_invalid {
            // A new copy is of use only if the consumer goes on elsewhere.
            let has_moved = *notes.invalid_at.get_or_insert(slot.consumed) < slot.consumed;
            if has_moved || slot.hold != Hold::NONE {
                notes.invalid_at = None;
                with_acquired(local, slot.id, |_, _| slots::drop_acquired())?;
            }
            return Ok(());
        }
        let flushed = decoding::flushed();
        let (confirmed, end) = notes.moved_for;
        let is_behind = confirmed != slot.confirmed || end.is_some_and(|end| end != flushed);
        if notes.is_paused() || !is_behind && !failover::lags_in_two_phase(local, mark, slot) {
            return Ok(());
        }
        let begun = Instant::now();
        with_acquired(local, slot.id, |local, mark| {
            // A consumer may have changed the slot before it let go of the copy.
            let Some(slot) = failover::by_id(slot.id).filter(|_| !local.is_invalid) else {
                return Ok(());
            };
            failover::follow_two_phase(local, mark, &slot)?;
            let place = failover::locate(local, slot.consumed, slot.confirmed, 0)?;
            if place.lsn > local.confirmed_lsn {
                slots::advance(place.lsn)?;
            }
            // Other databases may write WAL while the group commits nothing.
            let is_at_end = place.gid >= failover::flush()?;
            notes.moved_for = (slot.confirmed, is_at_end.then_some(flushed));
            Ok(())
        })?;
        let pause = (begun.elapsed() * PAUSE_FACTOR).clamp(INTERVAL, PAUSE_MAX);
        notes.paused_until = Some(Instant::now() + pause);
        Ok(())
    }
}

/// Acquires the copy of the slot with this id, and works on it. A failure is logged, unless a
/// consumer or DROP DATABASE has come first.
fn with_acquired(
    seen: &LocalSlot,
    id: Gid,
    work: impl FnOnce(&LocalSlot, SlotMark) -> Result<()>,
) -> Result<()> {
    transaction::begin()?;
    let attempt = || {
        // DROP DATABASE fails if it finds a slot in use.
        let database = pg::databases::object(seen.database);
        schema::lock(database, sys::AccessShareLock as c_int)?;
        slots::acquire(&seen.name)?;
        let local = slots::acquired();
        match failover::mark(&local)? {
            Some(mark) if mark.id == id => work(&local, mark),
            _ => Ok(()),
        }
    };
    let Err(error) = attempt() else {
        slots::release()?;
        wait::notify(Topic::Slots);
        return transaction::commit();
    };
    if ["40001", "42704", "55006"].contains(&&*error.sqlstate()) {
        // These leave no lightweight lock held. The database's must last as long as the slot does.
        slots::release()?;
        return transaction::abort();
    }
    let message = format!("could not keep failover slot \"{}\": {error}", seen.title());
    transaction::abort()?;
    elog::log(sys::WARNING, &message);
    slots::release()
}
