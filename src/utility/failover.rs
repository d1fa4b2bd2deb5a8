//! Creates, alters and drops failover slots for all members (`failover/README.md`).

pub mod consumer;
pub mod lsns;

use super::databases::await_others;
use crate::member::failover::{can_hold, make, send};
use crate::pg::guard::{PgError, Result};
use crate::pg::slots::{self, LocalSlot};
use crate::pg::{backend, decoding, elog, guc, latch, shmem, sys};
use crate::process::view::others;
use crate::process::wait::{Topic, Wait};
use crate::process::{channel, databases, failover};
use crate::worker::inquiry::{self, Poll, Silence};
use crate::worker::{abort_request, barrier, errors};
use pgr_core::failover::mark::SlotMark;
use pgr_core::failover::position::{self, Lsn};
use pgr_core::failover::registry::{Hold, NO_TWO_PHASE, Request, Slot};
use pgr_core::failover::table_sync::{self, Presence};
use pgr_core::group_state::GroupState;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::limits::FAILOVER_SLOTS_MAX;
use pgr_core::shmem::answers::{Answer, Subject};
use pgr_core::shmem::members::MemberRow;
use std::cell::Cell;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// How long a session waits for the keeper of a member to do what is due: to make or drop a copy,
/// or to end the hold of a consumer that has gone.
const KEEPER_TIMEOUT: Duration = Duration::from_secs(5);

thread_local! {
    /// The id of the slot that this session has announced.
    static ANNOUNCED: Cell<Option<Gid>> = const { Cell::new(None) };
}

/// Returns whether a condition has come true within [`KEEPER_TIMEOUT`].
fn await_keeper(is_done: impl FnMut() -> Result<bool>) -> Result<bool> {
    Wait::on(sys::WAIT_EVENT_REPLICATION_FAILOVER_SLOT)
        .woken_by(Topic::Slots)
        .woken_by(Topic::Group)
        .at_most(KEEPER_TIMEOUT)
        .until(is_done)
}

fn catch_up() -> Result<()> {
    channel::attach(false);
    barrier::catch_up().map_err(|error| match &*error.sqlstate() {
        "25006" => errors::refused_now("cannot use a failover slot now", shmem::group().state()),
        _ => error,
    })
}

/// Whether the group has failover slots, or may get some.
fn has_slots() -> bool {
    failover::is_member() && databases::is_whole_server()
}

/// Whether the failover slots of a database belong to the group.
fn is_shared(database: u32) -> bool {
    has_slots() && databases::is_replicated(database)
}

fn is_copier() -> bool {
    failover::is_internal(std::process::id().cast_signed())
}

/// The id of the slot whose copy has this name here, if one has.
fn copy_id(name: &[u8]) -> Option<Gid> {
    let mark = failover::mark(&slots::find(name)?);
    mark.ok().flatten().map(|mark| mark.id)
}

/// Whether this member still has the copy of a dropped slot with this name.
fn has_stale_copy(name: &[u8]) -> bool {
    copy_id(name).is_some_and(|id| failover::by_id(id).is_none())
}

fn title(name: &[u8]) -> String {
    format!("replication slot \"{}\"", String::from_utf8_lossy(name))
}

fn exists(name: &[u8]) -> PgError {
    PgError::new("42710", format!("{} already exists", title(name)))
}

fn does_not_exist(name: &[u8]) -> PgError {
    PgError::new("42704", format!("{} does not exist", title(name)))
}

fn is_active(slot: &Slot) -> PgError {
    let (title, member) = (title(&slot.name), slot.hold.member);
    let message = format!("{title} is active on member {member} of the replication group");
    PgError::new("55006", message)
}

/// Returns a slot once no other member uses it.
fn await_free(id: Gid, name: &[u8]) -> Result<Slot> {
    let find = || failover::by_id(id).ok_or_else(|| does_not_exist(name));
    await_keeper(|| Ok(!can_hold(find()?.hold.member)))?;
    let slot = find()?;
    if can_hold(slot.hold.member) {
        return Err(is_active(&slot));
    }
    Ok(slot)
}

/// Whether the permanent logical slots of this session belong to the group, whatever it asks for.
fn shares_all() -> bool {
    is_shared(backend::database()) && !guc::keeps_slots_on_member()
}

/// Whether a client's new permanent logical slot fails over although it has not asked for that.
#[must_use]
pub fn is_shared_unasked(name: &[u8]) -> bool {
    shares_all() && !table_sync::is_name(name)
}

/// Called before a slot is created. Returns whether it fails over.
pub fn creates(name: &[u8], is_lasting: bool, asked: bool) -> Result<bool> {
    if !has_slots() || is_copier() {
        return Ok(asked);
    }
    let is_shared = is_lasting && is_shared(backend::database());
    let is_for_tables = is_shared && table_sync::is_name(name);
    if is_shared && (asked || is_for_tables) || failover::by_name(name).is_some() {
        catch_up()?;
    }
    // The last slot of this name may just have been dropped, or its creation may have failed.
    let is_announced = || failover::by_name(name).is_some_and(|slot| slot.is_announced());
    // A copy has no mark yet while it is made, and none any more while it is dropped.
    let is_unsettled = |own: LocalSlot| own.is_ephemeral || failover::is_internal(own.active_pid);
    let is_copied = || {
        slots::find(name)
            .filter(|own| own.failover && own.active_pid != 0)
            .is_some_and(is_unsettled)
    };
    let was_announced = is_announced();
    // The copier of an announcement that is gone may still be about to make its slot.
    let has_copier = || was_announced && failover::shared().copier.load(SeqCst) != 0;
    await_keeper(|| Ok(!(is_announced() || has_copier() || is_copied() || has_stale_copy(name))))?;
    if failover::by_name(name).is_some() {
        return Err(exists(name));
    }
    if is_for_tables {
        follows_main_slot(asked)
    } else {
        Ok(asked)
    }
}

/// Whether a slot with which a subscriber copies a table fails over (`failover/table_sync.rs`).
fn follows_main_slot(asked: bool) -> Result<bool> {
    let is_guess = !asked && shares_all();
    let asked = asked || is_guess;
    let is_main = |name: &[u8], plugin: &[u8]| plugin == b"pgoutput" && !table_sync::is_name(name);
    let presence = |is_active| [Presence::Idle, Presence::Active][usize::from(is_active)];
    let (mut shared, mut own) = (Presence::None, Presence::None);
    let database = backend::database();
    for slot in failover::all() {
        if databases::oid(slot.database) == database && is_main(&slot.name, &slot.plugin) {
            shared = shared.max(presence(slot.hold != Hold::NONE));
        }
    }
    for local in slots::all() {
        if local.database == database
            && is_main(local.name.as_bytes(), local.plugin.as_bytes())
            && failover::mark(&local)?.is_none()
        {
            own = own.max(presence(local.active_pid != 0));
        }
    }
    let (wanted, other) = if asked { (shared, own) } else { (own, shared) };
    let gets = table_sync::gets_asked_kind(wanted, other, is_guess).ok_or_else(|| {
        let message = "cannot tell whether the slot of this subscription is a failover slot";
        PgError::new("55000", message)
            .detail("A table must be copied with a slot of the same kind, and a slot that is in use may be of another kind than the subscription names.")
            .hint(match is_guess {
                true => "Set the subscription's option \"failover\" to true.",
                false => "Give the subscription's option \"failover\" the value that its slot has.",
            })
    })?;
    Ok(gets == asked)
}

/// Called before the acquired slot, which is new, reserves WAL.
pub fn announce() -> Result<()> {
    let local = slots::acquired();
    if local.failover && is_shared(local.database) && !is_copier() {
        announce_for(&local, 0)?;
    }
    Ok(())
}

/// Lets the other members make their copies. If the session fails from here on, the keeper takes
/// the announcement back.
fn announce_for(local: &LocalSlot, former_lsn: Lsn) -> Result<()> {
    let name = local.name.as_bytes();
    let announce = || -> Result<Gid> {
        ANNOUNCED.set(Some(Gid::ZERO));
        let id = make(vec![Request::Announce {
            name: name.to_vec(),
            database: databases::number(local.database),
            plugin: local.plugin.as_bytes().to_vec(),
            former_lsn,
        }])?;
        ANNOUNCED.set(Some(id));
        Ok(id)
    };
    let mut id = announce()?;
    // An earlier announcement of this name may be one whose session has been cancelled.
    let is_rival = |slot: Slot| slot.id != id && slot.is_announced();
    await_keeper(|| Ok(!failover::by_name(name).is_some_and(is_rival)))?;
    if failover::by_name(name).is_none() {
        id = announce()?;
    }
    match failover::by_name(name) {
        Some(slot) if slot.id == id => match await_copies(&slot)? {
            None => Ok(()),
            Some(error) => {
                make(vec![Request::Release {
                    id,
                    hold: slot.hold,
                }])?;
                Err(refused(&slot, &error))
            }
        },
        None if failover::all().len() >= FAILOVER_SLOTS_MAX => {
            let message =
                format!("a replication group can have at most {FAILOVER_SLOTS_MAX} failover slots");
            Err(PgError::new("53400", message).hint("Drop one first."))
        }
        _ => Err(exists(name)),
    }
}

/// Waits for all members that are online. Each waits for its open transactions, as one server does
/// for all of them. Returns the error of one that can't make a copy.
fn await_copies(slot: &Slot) -> Result<Option<Answer>> {
    let begun = Instant::now();
    // A member may just have opened, and not have told the others yet.
    let is_online = |id: MemberId| {
        shmem::reports().health.of(id).state == Some(GroupState::Online)
            || begun.elapsed() < KEEPER_TIMEOUT
    };
    let is_enough = |poll: &Poll| match poll.objection() {
        None if !shmem::group().is_open() || failover::by_id(slot.id).is_none() => {
            Err(given_up(&slot.name))
        }
        objection => Ok(objection.is_some()),
    };
    let awaits = |member: &MemberRow| member.answers() && is_online(member.id);
    let poll = inquiry::gather(
        Subject::Question(slot.id),
        slot.id,
        Silence::Works(&awaits),
        is_enough,
    )?;
    for member in others().iter().map(|member| member.id) {
        if poll.objection().is_none() && !poll.answers.contains_key(&member) {
            let warning = format!(
                "member {member} of the replication group is away, and can serve {} only after its consumer has passed the member's return",
                title(&slot.name)
            );
            elog::log(sys::WARNING, &warning);
        }
    }
    Ok(poll.objection().cloned())
}

fn refused(slot: &Slot, error: &Answer) -> PgError {
    let known = ["42501", "42710", "53400", "58P01"];
    let (title, member) = (title(&slot.name), error.member);
    let message = format!("member {member} of the replication group can't have a copy of {title}");
    PgError::new(inquiry::sqlstate(error, &known), message)
        .detail(format!("It says: {}.", error.message))
        .hint("Give all members the same settings for logical decoding and the same output plugins, or create the slot without failover and with \"replication_logical_slots\" set to \"member\".")
}

fn given_up(name: &[u8]) -> PgError {
    PgError::new("55000", format!("could not create {}", title(name)))
        .detail("This member has lost its replication group meanwhile.")
        .hint("Try again.")
}

/// Called when the acquired slot, which is new, begins at `lsn`. Returns what its creator is told.
pub fn created(lsn: Lsn) -> Result<u64> {
    match ANNOUNCED.get() {
        Some(id) => Ok(position::after(finish(&slots::acquired(), id)?.since)),
        None => Ok(lsn),
    }
}

/// Gives an announced slot the position of the acquired one.
fn finish(local: &LocalSlot, id: Gid) -> Result<SlotMark> {
    let since = failover::first_gid(local)?;
    let two_phase = if local.two_phase { since } else { NO_TWO_PHASE };
    let mark = SlotMark {
        group: shmem::group().id(),
        id,
        since,
        two_phase,
        is_original: true,
    };
    latch::stop_point(c"replication-slot-announced");
    // The keeper drops a marked slot that the group lacks. A slot that was there before must
    // outlast a failure, and a new one must not last without its mark.
    if local.is_ephemeral {
        failover::set_mark(local, mark)?;
    }
    let held = backend::HeldInterrupts::new();
    let gid = send(vec![Request::Create {
        id,
        confirmed: since,
        two_phase,
    }])?;
    // A helper may need a lock of this transaction before it comes to that GID.
    let gives_up = || abort_request::is_made() || backend::is_terminated();
    barrier::await_visible_unless(gid, sys::WAIT_EVENT_REPLICATION_APPLY, gives_up)?;
    if failover::by_id(id).is_none() {
        return Err(given_up(local.name.as_bytes()));
    }
    if !local.is_ephemeral {
        failover::set_mark(local, mark)?;
    }
    ANNOUNCED.set(None);
    await_others(gid, Duration::ZERO);
    drop(held);
    Ok(mark)
}

/// Makes the acquired slot, which only this member has, one of the group.
fn share(local: &LocalSlot) -> Result<SlotMark> {
    if local.two_phase {
        let message = format!("cannot let {} fail over", title(local.name.as_bytes()));
        return Err(PgError::new("0A000", message)
            .detail("It decodes transactions at PREPARE, and other members can't know which ones it has sent.")
            .hint("Turn its option \"two_phase\" off first, and on again afterwards."));
    }
    announce_for(local, decoding::flushed())?;
    finish(local, ANNOUNCED.get().expect("it is announced"))
}

/// Called before the acquired slot is altered.
pub fn alters(failover: Option<bool>, two_phase: Option<bool>) -> Result<()> {
    let local = slots::acquired();
    let name = local.name.as_bytes();
    let Some(mark) = failover::mark(&local)? else {
        if failover == Some(true) && is_shared(local.database) {
            let two_phase = two_phase.unwrap_or(local.two_phase);
            share(&LocalSlot { two_phase, ..local })?;
        }
        return Ok(());
    };
    if failover == Some(false) {
        let message = format!("cannot turn failover off for {}", title(name));
        return Err(PgError::new("0A000", message)
            .detail("Its consumer has positions of the replication group, and can't go back to LSNs of one member.")
            .hint("Drop the slot and create a new one."));
    }
    let (id, slot) = (mark.id, await_free(mark.id, name)?);
    if let Some(is_on) = two_phase.filter(|is_on| *is_on != (slot.two_phase != NO_TWO_PHASE)) {
        let confirmed = failover::confirmed(&slot);
        let from = if is_on { confirmed } else { NO_TWO_PHASE };
        make(vec![Request::TwoPhase { id, from }])?;
        let two_phase = from;
        failover::follow_two_phase(&local, mark, &Slot { two_phase, ..slot })?;
    }
    Ok(())
}

/// Drops the group's slot with this name. Returns false if it has none, or if this server has one
/// of its own with that name.
pub fn drops(name: &[u8], waits: bool) -> Result<bool> {
    let is_own =
        || slots::find(name).is_some_and(|local| !local.is_ephemeral) && copy_id(name).is_none();
    if is_own() || !has_slots() && copy_id(name).is_none() {
        return Ok(false);
    }
    catch_up()?;
    let Some(id) = failover::by_name(name).map(|slot| slot.id) else {
        await_keeper(|| Ok(!has_stale_copy(name)))?;
        return Ok(false);
    };
    let gid = loop {
        let slot = match await_free(id, name) {
            Err(error) if waits && error.sqlstate() == "55006" => continue,
            slot => slot?,
        };
        if let Some(local) = slots::find(name).filter(failover::is_used) {
            if !waits {
                let message = format!("{} is active for PID {}", title(name), local.active_pid);
                return Err(PgError::new("55006", message));
            }
            await_keeper(|| Ok(!slots::find(name).is_some_and(|local| failover::is_used(&local))))?;
            continue;
        }
        let stale = slot.hold;
        let gid = make(vec![Request::Drop { id, stale }])?;
        if failover::by_id(id).is_none() {
            break gid;
        }
    };
    let _held = backend::HeldInterrupts::new();
    await_keeper(|| Ok(!has_stale_copy(name)))?;
    await_others(gid, Duration::ZERO);
    Ok(true)
}

/// Called if a slot is wanted that the process with this PID has. Returns true after a while if
/// that is about to release it.
pub fn awaits(pid: i32) -> Result<bool> {
    if !failover::is_member() || !failover::is_internal(pid) {
        return Ok(false);
    }
    await_keeper(|| Ok(slots::all().iter().all(|local| local.active_pid != pid))).map(|_| true)
}
