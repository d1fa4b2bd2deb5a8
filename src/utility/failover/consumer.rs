//! A consumer's use of a failover slot: it starts where the group says, and gets and confirms
//! positions in place of LSNs.

use super::{
    ANNOUNCED, await_free, await_keeper, catch_up, copy_id, does_not_exist, has_slots,
    has_stale_copy, is_shared, lsns, share, title,
};
use crate::member::failover::{make, send};
use crate::pg::decoding::{self, RawRecord};
use crate::pg::guard::{PgError, Result};
use crate::pg::slots::{self, LocalSlot};
use crate::pg::{elog, shmem, sys};
use crate::process::wait::{self, Topic};
use crate::process::{failover, xact_log};
use pgr_core::failover::mark::SlotMark;
use pgr_core::failover::position::{self, Lsn, Reading};
use pgr_core::failover::registry::{Hold, NO_TWO_PHASE, Request, Slot};
use pgr_core::failover::table_sync;
use pgr_core::failover::trail::Trail;
use pgr_core::failover::wal::{Record, WalPoint};
use pgr_core::ids::{Gid, GroupId};
use pgr_core::xact_log::id;
use std::cell::RefCell;
use std::mem::ManuallyDrop;

/// The failover slot that this process has acquired for a consumer.
struct Open {
    /// The slot's entry in the group's list, as it was when the output started.
    slot: Slot,
    group: GroupId,
    database: u32,
    start: WalPoint,
    trail: Trail,
    /// The last confirmation.
    confirmed: WalPoint,
    /// The version of the group's list of slots at which it last checked that it still has the
    /// hold. `None` if it only peeks or advances, which takes no hold.
    checked: Option<u64>,
}

thread_local! {
    static OPEN: ManuallyDrop<RefCell<Option<Open>>> = const { ManuallyDrop::new(RefCell::new(None)) };
}

/// Runs `work` on the open slot. It must call nothing that may end the process, because the exit
/// closes the slot, which is borrowed here.
fn with<T>(work: impl FnOnce(&mut Open) -> T) -> T {
    OPEN.with(|open| work(open.borrow_mut().as_mut().expect("a slot is open")))
}

/// Stops translating between positions and LSNs. Returns whether a slot was open.
pub(super) fn close() -> bool {
    decoding::set_translates(false);
    OPEN.with(|open| open.take().is_some())
}

/// Called before a slot is acquired for a consumer.
pub fn wanted(name: &[u8]) -> Result<()> {
    if !failover::is_member() {
        return Ok(());
    }
    let is_own = slots::find(name).is_some_and(|local| !local.failover);
    if copy_id(name).is_some() || !is_own && has_slots() {
        catch_up()?;
        let has_copy = |slot: &Slot| {
            let is_made = slots::find(name).is_some_and(|local| !local.is_ephemeral);
            !slot.is_announced() && is_made && copy_id(name) == Some(slot.id)
        };
        let lacks_copy = || failover::by_name(name).is_some_and(|slot| !has_copy(&slot));
        if !await_keeper(|| Ok(!lacks_copy() && !has_stale_copy(name)))? && lacks_copy() {
            // If the copy's mark can't be read, report that error, which names the cause.
            slots::find(name).as_ref().map(failover::mark).transpose()?;
            return Err(not_ready(name).detail(
                "This member has no copy of it yet. If it can't make one, its log says why.",
            ));
        }
    }
    failover::flush().map(drop)
}

fn not_ready(name: &[u8]) -> PgError {
    let message = format!("{} can't be used on this member yet", title(name));
    PgError::new("55000", message).hint(
        "Use a member on which pg_stat_replication_failover_slots shows the slot as \"ready\".",
    )
}

fn no_position(slot: &Slot, value: u64) -> PgError {
    let (value, title) = (position::text(value), title(&slot.name));
    PgError::new("22023", format!("{value} is no position of {title}"))
        .detail("Members write different WAL, so a failover slot has positions of the replication group in place of LSNs.")
        .hint("Use a position that the slot has sent, one of pg_stat_replication_failover_slots, or an LSN that this role has just read with pg_current_wal_lsn().")
}

/// A slot of the group, and this member's copy, which is acquired.
struct Acquired {
    local: LocalSlot,
    mark: SlotMark,
    slot: Slot,
}

/// Looks up the failover slot of which the acquired slot is a copy, and waits until no other member
/// uses it. `None` if the acquired slot belongs to this server alone. `value` is the LSN or
/// position that the consumer has passed.
fn acquired(value: u64) -> Result<Option<Acquired>> {
    let local = slots::acquired();
    let name = local.name.as_bytes();
    let mark = match failover::mark(&local)? {
        Some(mark) => mark,
        None if lsns::own(value).is_none() => {
            let (value, title) = (position::text(value), title(name));
            return Err(PgError::new("22023", format!("{value} is no LSN of this server"))
                .detail(format!("It is a position of a replication group, and {title} is no failover slot of one."))
                .hint("Let the consumer start anew."));
        }
        None if is_due_to_be_shared(&local) => match share(&local) {
            Err(PgError::Raised(refusal)) => {
                let (title, why) = (title(name), refusal.message);
                elog::log(
                    sys::WARNING,
                    &format!("{title} stays on this member only: {why}"),
                );
                return Ok(None);
            }
            mark => mark?,
        },
        None => return Ok(None),
    };
    let slot = await_free(mark.id, name)?;
    Ok(Some(Acquired { local, mark, slot }))
}

/// Whether a slot of this member should now become a slot of the group, because it has had the
/// option `failover` since before the group supported that. The change is put off while a
/// subscriber copies tables with slots that show LSNs (`failover/table_sync.rs`).
fn is_due_to_be_shared(local: &LocalSlot) -> bool {
    let copies_tables = |other: &LocalSlot| {
        let name = other.name.as_bytes();
        other.database == local.database && table_sync::is_name(name) && copy_id(name).is_none()
    };
    local.failover
        && !local.two_phase
        && is_shared(local.database)
        && !slots::all().iter().any(copies_tables)
}

/// The GIDs that an LSN of some member stands for, capped at the last GID that is visible here.
fn meaning(lsn: Lsn) -> Result<Option<Reading>> {
    let shown = shmem::order().shown();
    let (seen, passed) = (shown, shown);
    Ok(lsns::meaning(lsn)?.map(|reading| reading.earliest(Reading { seen, passed })))
}

impl Acquired {
    /// The GID up to which a consumer wants to read or advance, given its position or LSN.
    fn bound(&self, value: u64) -> Result<Gid> {
        let shown = shmem::order().shown();
        match position::gid(value) {
            Some(gid) => Ok(gid.min(shown)),
            None if position::is_beyond_all(value) => Ok(shown),
            None => Ok(meaning(value)?
                .ok_or_else(|| no_position(&self.slot, value))?
                .passed),
        }
    }

    /// The GID after which the output starts, for a consumer that has passed an LSN instead of a
    /// position. If no member knows that LSN, the result is 0, and the output starts at what is
    /// confirmed. The consumer may then get changes again, but misses none.
    fn start_of(&self, lsn: Lsn) -> Result<Gid> {
        if let Some(reading) = meaning(lsn)? {
            return Ok(reading.seen);
        }
        // A lower LSN needs no warning, whichever member it is from. Either it dates from before
        // the slot became a failover slot, or the copy here has confirmed it, so that PostgreSQL
        // would ignore it, too.
        if lsn > self.slot.former_lsn.max(self.local.confirmed_lsn) {
            let (lsn, title) = (position::text(lsn), title(&self.slot.name));
            let warning = format!(
                "no member of the replication group knows what {lsn} stands for, so {title} starts at what its consumer has confirmed"
            );
            elog::log(sys::WARNING, &warning);
        }
        Ok(Gid::ZERO)
    }

    /// Fails if this member's copy begins too late for a consumer that has everything up to
    /// `known`.
    fn check_ready(&self, known: Gid) -> Result<()> {
        let needed = (failover::consumed(&self.slot).max(self.slot.confirmed)).max(known);
        if self.mark.since <= needed {
            return Ok(());
        }
        let [since, needed] = [self.mark.since, needed].map(|g| position::text(position::after(g)));
        let detail = format!("Its copy here begins at {since}, and the consumer is at {needed}.");
        Err(not_ready(&self.slot.name).detail(detail))
    }

    /// Takes the hold, which keeps the consumers of other members out. Returns a version of the
    /// group's list in which this member has it.
    fn take(&mut self) -> Result<u64> {
        let (id, member) = (self.slot.id, shmem::group().me());
        loop {
            let stale = self.slot.hold;
            let since = make(vec![Request::Take { id, stale }])?;
            let version = failover::shared().version();
            self.slot = await_free(id, &self.slot.name)?;
            if self.slot.hold == (Hold { member, since }) {
                return Ok(version);
            }
        }
    }

    /// Opens the slot, and returns the LSN at which the output starts: after the GID `known`, after
    /// all that is confirmed, and not before the LSN `not_before`.
    fn open(self, known: Gid, not_before: Lsn, checked: Option<u64>) -> Result<Lsn> {
        let Acquired { local, mark, slot } = self;
        failover::follow_two_phase(&local, mark, &slot)?;
        let consumed = failover::consumed(&slot).max(known);
        let start = failover::locate(&local, consumed, slot.confirmed, not_before)?;
        let open = Open {
            slot,
            group: mark.group,
            database: local.database,
            start,
            trail: Trail::new(start),
            confirmed: WalPoint {
                lsn: local.confirmed_lsn,
                gid: Gid::ZERO,
            },
            checked,
        };
        OPEN.with(|place| place.replace(Some(open)));
        decoding::set_translates(true);
        Ok(start.lsn)
    }
}

/// Called for `START_REPLICATION` with the acquired slot. Returns the LSN at which the output
/// starts.
pub fn streams(start: u64) -> Result<Lsn> {
    let Some(mut acquired) = acquired(start)? else {
        return Ok(lsns::own(start).unwrap_or(start));
    };
    let (known, not_before) = match position::gid(start) {
        Some(gid) if gid > shmem::order().shown() => {
            let detail = "The replication group has not come that far.";
            return Err(no_position(&acquired.slot, start).detail(detail));
        }
        Some(gid) if start == position::after(gid) => (gid, 0),
        Some(gid) => (meaning(start)?.map_or(gid, |reading| reading.seen), 0),
        None if acquired.mark.is_original && start <= acquired.slot.former_lsn => {
            (Gid::ZERO, start)
        }
        None if position::is_beyond_all(start) => return Err(no_position(&acquired.slot, start)),
        None if start == 0 => (Gid::ZERO, 0),
        None => (acquired.start_of(start)?, 0),
    };
    acquired.check_ready(known)?;
    let version = acquired.take()?;
    acquired.open(known, not_before, Some(version))
}

/// Called when an SQL function is about to read changes from the acquired slot. The function stops
/// at `upto` unless that is 0, and `upto` is translated to an LSN of this member here. Returns the
/// LSN at which the output starts, or 0 if the slot is not a failover slot.
pub fn reads(upto: &mut u64, end_of_wal: &mut Lsn, consumes: bool) -> Result<Lsn> {
    let Some(mut acquired) = acquired(*upto)? else {
        *upto = lsns::own(*upto).unwrap_or(*upto);
        return Ok(0);
    };
    acquired.check_ready(Gid::ZERO)?;
    if *upto != 0 {
        let gid = acquired.bound(*upto)?;
        // If `upto` is an LSN of this member, read all the way to it. Non-transactional messages
        // may lie between the commit of `gid` and that LSN.
        let own = if lsns::is_own(*upto, gid) { *upto } else { 0 };
        *upto = failover::locate(&acquired.local, gid, gid, 0)?.lsn.max(own);
    }
    let version = consumes.then(|| acquired.take()).transpose()?;
    if consumes {
        // The slot must pass the request for its own hold, or it would never reach the end.
        failover::flush()?;
        *end_of_wal = decoding::flushed();
    }
    acquired.open(Gid::ZERO, 0, version)
}

/// Called by `pg_replication_slot_advance`. `wanted` is its argument, and `lsn` is that argument as
/// PostgreSQL has clamped it to the end of WAL. Returns the LSN to which the slot moves.
pub fn advances(wanted: u64, lsn: Lsn) -> Result<Lsn> {
    let Some(acquired) = acquired(wanted)? else {
        return Ok(lsns::own(wanted).map_or(lsn, |own| own.min(lsn)));
    };
    let (id, gid) = (acquired.slot.id, acquired.bound(wanted)?);
    let consumed = failover::consumed(&acquired.slot);
    if gid < consumed {
        let [wanted, least] = [wanted, position::after(consumed)].map(position::text);
        let message = format!("cannot advance replication slot to {wanted}, minimum is {least}");
        return Err(PgError::new("55000", message));
    }
    acquired.check_ready(gid)?;
    if gid > acquired.slot.confirmed {
        send(vec![Request::Confirm { id, gid }])?;
    }
    acquired.open(gid, 0, None)
}

/// Called when decoding is set up. If the consumer has just turned `two_phase` on, this tells the
/// group, so that the copies on all members decode at PREPARE from now on.
pub fn decodes() -> Result<()> {
    let local = slots::acquired();
    let (id, was, from) = with(|open| (open.slot.id, open.slot.two_phase, open.start.gid));
    if !local.two_phase || was != NO_TWO_PHASE {
        return Ok(());
    }
    make(vec![Request::TwoPhase { id, from }])?;
    let mark = failover::mark(&local)?.ok_or_else(|| does_not_exist(local.name.as_bytes()))?;
    let two_phase = from;
    failover::set_mark(&local, SlotMark { two_phase, ..mark })
}

/// Called before a record is decoded.
pub fn record(record: RawRecord) -> Result<()> {
    let version = failover::shared().version();
    let (record, output, is_changed) = with(|open| {
        let (record, end) = record.seen_by(open.group, open.database);
        let checked = open.checked.as_mut();
        let is_changed = checked
            .is_some_and(|checked| std::mem::replace(checked, version) != version)
            || open.group != shmem::group().id();
        (record, open.trail.read(record, end), is_changed)
    });
    let prepared_xid = match (record, output.prepare) {
        (
            Record::Prepare(xid, _) | Record::Rollback(xid, _) | Record::Commit(_, Some(xid)),
            Some(gid),
        ) => prepared_xid(xid, gid)?,
        _ => 0,
    };
    decoding::set_output(output, prepared_xid);
    if is_changed { check_hold() } else { Ok(()) }
}

/// The id of a transaction that was prepared at this GID. It is the same on all members, which may
/// send the PREPARE and its end.
fn prepared_xid(xid: u32, prepare: Gid) -> Result<u32> {
    let is_current = shmem::lock_state().is_exact_after(Gid(prepare.0 - 1));
    let number = xact_log::number_of(xid)?.filter(|_| is_current);
    Ok(number.map_or(position::previous_xid(prepare), id::xid))
}

/// Fails if another member has found this one absent, and has taken or dropped the slot.
fn check_hold() -> Result<()> {
    let own = with(|open| open.slot.clone());
    match failover::by_id(own.id) {
        Some(slot) if slot.hold == own.hold => Ok(()),
        Some(slot) => Err(super::is_active(&slot)),
        None => Err(does_not_exist(&own.name)),
    }
}

/// The position that the consumer is told when everything before this LSN is decoded.
#[must_use]
pub fn position(lsn: Lsn) -> u64 {
    with(|open| position::after(open.trail.passed(lsn)))
}

/// Translates the positions in a consumer's status update to LSNs, and notes what it confirms. A
/// value that can't be translated becomes 0. Everything before `sent` is decoded.
pub fn replied([write, flush, apply]: [&mut u64; 3], sent: Lsn) {
    let news = with(|open| {
        let confirmed = position::gid(*flush).and_then(|gid| open.trail.confirm(gid, sent));
        for value in [write, flush, apply] {
            let reached = position::gid(*value).and_then(|gid| open.trail.reached(gid, sent));
            *value = reached.unwrap_or(0);
        }
        let before = std::mem::replace(&mut open.confirmed, confirmed?);
        (open.confirmed.gid > before.gid).then_some((open.slot.id, open.confirmed.gid))
    });
    if let Some((id, gid)) = news {
        failover::confirm(id, gid);
    }
}

/// The LSN to which the slot may move after the consumer's last status update.
#[must_use]
pub fn confirms() -> Lsn {
    with(|open| open.confirmed.lsn)
}

/// Called when an SQL function has consumed everything before this LSN. If the group can't be told,
/// this only warns: an error would discard the function's result, and the consumer would never get
/// those changes.
pub fn consumed(lsn: Lsn) {
    let (slot, gid) = with(|open| (open.slot.clone(), open.trail.passed(lsn)));
    if gid <= slot.confirmed {
        return;
    }
    failover::confirm(slot.id, gid);
    if let Err(error) = send(vec![Request::Confirm { id: slot.id, gid }]) {
        let (title, why) = (title(&slot.name), error.message());
        let warning = format!("other members may return these changes of {title} again: {why}");
        elog::log(sys::WARNING, &warning);
    }
}

/// Called when this process has released its slot.
pub fn released() {
    if failover::is_member() {
        wait::notify(Topic::Slots);
    }
    if ANNOUNCED.take().is_some() | close() {
        failover::wake_keeper();
    }
}
