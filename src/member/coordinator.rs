//! The coordinator's process. It runs one incarnation of the member after the other.
//!
//! Before an incarnation begins, this server must have no helper left, and no transaction without a
//! verdict. Only transactions that have passed may still wait for their turn; the new incarnation
//! adopts them. So the last visible GID is exact then, and the group's log contains what follows
//! it.

mod newcomer;

use super::host::{self, PgHost};
use super::moving::{self, Moving};
use super::renumber::{self, Way};
use super::{
    backup, collations, healing, health, helpers, no_data, prepared, rejoin, subscription, trust,
};
use crate::coordinator::message::{Capabilities, feature};
use crate::coordinator::{GroupParameters, RecoveryAction, Ticket, compatibility};
use crate::datadir::database_list::List;
use crate::datadir::group_file::{self, DIR, State};
use crate::datadir::left_group::Left;
use crate::datadir::{crashes, diverged, new_copy};
use crate::gcs::egcs::kind;
use crate::gcs::egcs::members::TOO_OLD;
use crate::gcs::egcs::tls::Trust;
use crate::gcs::options::{self, Network, Options};
use crate::group_state::{GroupState, MemberRole};
use crate::ids::{Gid, GroupId, MemberId, Oid};
use crate::limits::POOL_BLOCK_BYTES;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::sequence::with_ranges;
use crate::pg::{elog, guc, latch, shmem, sys};
use crate::process::announce::announce;
use crate::process::starting::{self, Stage};
use crate::process::wait::{Topic, Wait};
use crate::process::{databases, left};
use crate::runtime::backend::Choice;
use crate::runtime::event_loop::{End, Loop};
use crate::runtime::places::Place;
use crate::runtime::start::{self, Site, StartError, Started};
use crate::runtime::{self, join};
use crate::shmem::imsg::message::{ToCoordinator, ToWorker};
use crate::shmem::imsg::wake;
use crate::shmem::layout::{phase, role};
use crate::shmem::ranges::Ranges;
use crate::shmem::{Class, SlotNo};
use crate::transport;
use newcomer::Newcomer;
use std::collections::BTreeMap;
use std::ffi::{CStr, c_char, c_int};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::ptr;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How the coordinator waits while it runs no member.
const WAIT: Wait = Wait::on(sys::WAIT_EVENT_REPLICATION_COORDINATOR_MAIN)
    .woken_by(Topic::Requests)
    .woken_by(Topic::Group);

/// Main function of the process. Returns when the process must end.
pub fn main() -> Result<()> {
    // SAFETY: once, at the start of a background worker.
    guard::call0(|e| unsafe { sys::pgr_shim_coordinator_begin(e) })?;
    guard::install_panic_hook();
    elog::install_tracing();
    // SAFETY: the callback may run at any time until shared memory is gone.
    guard::call0(|e| unsafe { sys::pgr_shim_on_exit(Some(on_exit), e) })?;
    shmem::shared()
        .slot(shmem::my_slot())
        .role
        .store(role::COORDINATOR, Ordering::SeqCst);
    shmem::reports()
        .coordinator_slot
        .store(shmem::my_slot().0 + 1, Ordering::SeqCst);
    health::watch_disks()?;
    if starting::stage() == Stage::Forming {
        // The previous coordinator ended while it formed a group.
        unform()?;
    }
    while !ending() {
        if shmem::group().database.load(Ordering::SeqCst) == 0 {
            idle()?;
        } else {
            live(None)?;
        }
    }
    Ok(())
}

fn ending() -> bool {
    // SAFETY: a flag of this process.
    unsafe { sys::pgr_shim_shutdown_requested() }
}

/// Called when the process exits. Workers get no more answers, and helpers must end too.
extern "C" fn on_exit(_code: c_int, _argument: sys::Datum) {
    guard::boundary_nofail(|| {
        shmem::reports().coordinator_slot.store(0, Ordering::SeqCst);
        subscription::run(false);
        helpers::stop_all();
        let state = shmem::group().state();
        if matches!(
            state,
            GroupState::Online | GroupState::NoQuorum | GroupState::Joining | GroupState::Witness
        ) {
            // The next coordinator begins a new incarnation.
            announce(GroupState::Recovering);
        }
        shmem::shared()
            .slot(shmem::my_slot())
            .role
            .store(role::NONE, Ordering::SeqCst);
        shmem::shared().pool().reclaim(shmem::my_slot());
    });
}

/// Handles requests of sessions while no incarnation of the member runs. Returns the session that
/// has requested START REPLICATION, if any.
fn requests() -> Option<SlotNo> {
    let shared = shmem::shared();
    // All slots are checked, because the marks of requests to an earlier coordinator are gone.
    wake::take_dirty(shared, |_| ());
    let mut start = None;
    for (from, slot) in (0..).map(SlotNo).zip(shared.slots()) {
        while slot.replies_up.pop().is_some() {}
        while let Some(words) = slot.requests_up.pop() {
            match ToCoordinator::try_from(words) {
                Ok(ToCoordinator::StartGroup)
                    if start.is_none() && shmem::group().database.load(Ordering::SeqCst) == 0 =>
                {
                    start = Some(from);
                }
                // The session has repeated its request before this process began.
                Ok(ToCoordinator::StartGroup) if start == Some(from) => {}
                Ok(ToCoordinator::StartGroup) => {
                    refuse(from, "this server is a member of a group already")
                }
                Ok(ToCoordinator::StopGroup) => match abandon_membership() {
                    Ok(()) => answer(from, ToWorker::Done),
                    Err(e) => refuse(from, &e.to_string()),
                },
                Ok(ToCoordinator::Multicast {
                    ticket, changeset, ..
                }) => {
                    shared.pool().free(changeset);
                    answer(from, ToWorker::NotPrimary { ticket });
                }
                Ok(
                    ToCoordinator::ReadBarrier { ticket }
                    | ToCoordinator::OrderBarrier { ticket }
                    | ToCoordinator::AwaitVisibleEverywhere { ticket, .. }
                    | ToCoordinator::AwaitFree { ticket, .. }
                    | ToCoordinator::Reserve { ticket, .. },
                ) => answer(from, ToWorker::NotPrimary { ticket }),
                _ => {}
            }
        }
    }
    start
}

fn answer(to: SlotNo, message: ToWorker) {
    // The session waits only for this answer, so its queue has room.
    let _ = shmem::shared().slot(to).replies_down.push(message.into());
    latch::wake(to);
}

fn refuse(to: SlotNo, reason: &str) {
    shmem::group().failure.set(reason);
    answer(to, ToWorker::Failed);
}

/// Waits for START REPLICATION while no database is replicated.
fn idle() -> Result<()> {
    let mut newcomer = Newcomer::new();
    let session = WAIT.find(|| {
        host::serve_interrupts()?;
        if !databases::has_group() {
            newcomer.join_if_empty()?;
        }
        // ACCEPT REPLICATION makes this server a member without a request.
        if ending() || shmem::group().database.load(Ordering::SeqCst) != 0 {
            return Ok(Some(None));
        }
        Ok(newcomer.start.or_else(requests).map(Some))
    })?;
    session.flatten().map_or(Ok(()), form)
}

/// Waits after the member has ended: until it may try again, or until an administrator acts. Only
/// STOP REPLICATION is possible.
fn rest(pause: Option<Duration>) -> Result<()> {
    let is_over = || !databases::has_group() || ending();
    let look = || {
        if !is_over() {
            host::serve_interrupts()?;
            requests();
        }
        Ok(is_over())
    };
    if !WAIT.at_most(pause).until(look)? {
        announce(GroupState::Recovering);
    }
    Ok(())
}

/// Sets the group that this server is about to belong to, and the position of its data.
pub fn begin_at(group: GroupId, name: &str, gid: Gid, list: &List) {
    shmem::group().group_id.store(group.0, Ordering::Relaxed);
    shmem::group().group_name.set(name);
    databases::begin_with(list);
    for turn in [&shmem::order().logged, &shmem::order().visible] {
        turn.start(gid);
    }
    shmem::group().recovered_gid.store(gid.0, Ordering::Relaxed);
    with_ranges(Ranges::clear);
    crate::pg::group_locks::with_table(|table| table.head.stocks.clear());
    shmem::board().forget_group();
    shmem::order().replaced_gid.store(0, Ordering::SeqCst);
    shmem::reports().login_gid.store(0, Ordering::SeqCst);
    shmem::shared().answers().clear();
    shmem::order().row_hashes.clear();
}

/// Makes this server one that has a copy of a group's database, and has not joined yet. The
/// coordinator goes on from there.
pub fn enter(state: &State, list: &List, invitation: Option<&str>) -> Result<()> {
    let data_dir = Path::new(shmem::DATA_DIR);
    let entered = configured().and_then(|options| {
        let failed = |e: std::io::Error| e.to_string();
        start::forget(&data_dir.join(DIR)).map_err(|e| e.to_string())?;
        forget_failures().map_err(failed)?;
        if let Some(invitation) = invitation {
            backup::accept(&options.secret, invitation).map_err(failed)?;
        }
        begin_at(state.group, &state.name, state.gid, list);
        shmem::group()
            .features
            .store(state.features, Ordering::Relaxed);
        shmem::with_state_lock(|| {
            list.write(data_dir).map_err(failed)?;
            state.write(data_dir).map_err(failed)?;
            shmem::group()
                .state
                .store(GroupState::Recovering as u32, Ordering::SeqCst);
            shmem::group()
                .database
                .store(state.database.0, Ordering::SeqCst);
            Ok(())
        })
    });
    entered.map_err(|e: String| {
        PgError::new(
            "58030",
            format!("could not prepare this server for its group: {e}"),
        )
    })?;
    announce(GroupState::Recovering);
    Ok(())
}

/// Removes what failures in an earlier group have left.
fn forget_failures() -> std::io::Result<()> {
    let data_dir = Path::new(shmem::DATA_DIR);
    diverged::remove(data_dir)?;
    crashes::forget(data_dir)?;
    new_copy::withdraw(data_dir)?;
    new_copy::forget_inherited(data_dir)?;
    new_copy::settle(data_dir)
}

/// Handles START REPLICATION: forms a group of one member.
fn form(session: SlotNo) -> Result<()> {
    if !starting::take() {
        refuse(session, "the statement was cancelled");
        return Ok(());
    }
    let group = shmem::group().id();
    let database = Oid(starting::database());
    let has_data = no_data::set(false).map_err(|e| e.to_string());
    let formed = has_data.and_then(|()| site(true)).and_then(|site| {
        // Removes remains of an earlier attempt that has not written the state file.
        start::forget(&site.dir).map_err(|e| e.to_string())?;
        forget_failures().map_err(|e| e.to_string())?;
        start::bootstrap(&site, group, guc::begins_with_locks()).map_err(|e| e.to_string())?;
        let features = feature::ALL.into();
        shmem::group().features.store(features, Ordering::Relaxed);
        // This file makes the server a member, so it is written last.
        let state = State {
            group,
            name: shmem::group().group_name.get(),
            database,
            gid: Gid::ZERO,
            features,
        };
        shmem::with_state_lock(|| state.write(Path::new(shmem::DATA_DIR)))
            .map_err(|e| format!("could not write file \"{}\": {e}", group_file::NAME))
    });
    if let Err(reason) = formed {
        starting::end();
        refuse(session, &reason);
        return Ok(());
    }
    announce(GroupState::Recovering);
    live(Some(session))
}

/// Cleans up after an unfinished START REPLICATION. If the group has not begun, nothing of it
/// remains.
fn unform() -> Result<()> {
    if shmem::group().database.load(Ordering::SeqCst) == 0 {
        abandon_membership()?;
    }
    starting::end();
    Ok(())
}

/// Runs one incarnation of the member and handles its end.
fn live(command: Option<SlotNo>) -> Result<()> {
    match GroupState::from_u32(shmem::group().state.load(Ordering::SeqCst)) {
        Some(GroupState::Recovering | GroupState::Joining) => {}
        // The member has ended, and this process was restarted.
        _ => {
            return match diverged::read(Path::new(shmem::DATA_DIR)) {
                Ok(Some(reason)) => replace_data(&reason),
                _ => rest(None),
            };
        }
    }
    let mut passed = quiesce()?;
    shmem::applied().firing.reset();
    let recovered = shmem::order().shown();
    if passed.is_empty() {
        shmem::order().logged.start(recovered);
    }
    passed.retain(|gid, _| *gid > recovered);
    let lsn = shmem::server().logged_lsn.load(Ordering::Relaxed);
    if lsn != 0 {
        // SAFETY: the end of a record that was inserted.
        guard::call0(|e| unsafe { sys::pgr_shim_wal_flush(lsn, e) })?;
    }
    let mut waiting = command;
    let mut interrupted = None;
    let end = catch_unwind(AssertUnwindSafe(|| {
        begin_and_run(recovered, passed, &mut waiting, &mut interrupted)
    }));
    let end = end.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<&str>().map(|s| (*s).to_owned());
        let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
        Err(format!(
            "the coordinator panicked: {}",
            text.unwrap_or_default()
        ))
    });
    subscription::run(false);
    helpers::stop_all();
    transport::keep(&[]);
    if starting::stage() == Stage::Forming {
        unform()?;
        if let (Some(session), Ok(End::Failed(reason, _)) | Err(reason)) = (command, &end) {
            refuse(session, reason);
        }
        return interrupted.map_or(Ok(()), Err);
    }
    if let Some(error) = interrupted {
        return Err(error);
    }
    match end {
        Ok(End::Stopped) => Ok(()),
        Ok(End::Left) => {
            let left = abandon_membership();
            if let Some(session) = waiting {
                match &left {
                    Ok(()) => answer(session, ToWorker::Done),
                    Err(e) => refuse(session, &e.to_string()),
                }
            }
            left
        }
        Ok(End::Failed(reason, cure)) => {
            match cure {
                RecoveryAction::NewCopy => needs_copy(&reason),
                RecoveryAction::Rejoin => renounce(&reason)?,
                RecoveryAction::Time | RecoveryAction::Restart => {}
            }
            fails(&reason, cure, waiting)
        }
        Err(reason) => {
            if reason.contains(TOO_OLD) {
                needs_copy(&reason);
            }
            let is_wrong = matches!(diverged::read(Path::new(shmem::DATA_DIR)), Ok(Some(_)));
            let cure = if is_wrong {
                RecoveryAction::NewCopy
            } else {
                RecoveryAction::Time
            };
            fails(&reason, cure, waiting)
        }
    }
}

/// Keeps the reason why this server needs a new copy over restarts.
fn needs_copy(reason: &str) {
    if let Err(e) = diverged::write(Path::new(shmem::DATA_DIR), reason) {
        elog::log(sys::WARNING, &format!("could not keep this failure: {e}"));
    }
}

/// Keeps this member from voting again under its number.
fn renounce(reason: &str) -> Result<()> {
    let member = shmem::group().me();
    runtime::rejoin::renounce(&Path::new(shmem::DATA_DIR).join(DIR), member, reason)
        .map_err(|e| PgError::new("58030", format!("could not keep this failure: {e}")))
}

/// Handles a failure of the member. Returns when it may try again.
fn fails(reason: &str, cure: RecoveryAction, waiting: Option<SlotNo>) -> Result<()> {
    failed(reason);
    if let Some(session) = waiting {
        answer(session, ToWorker::Failed);
    }
    if cure == RecoveryAction::NewCopy {
        return replace_data(reason);
    }
    rest(rejoin::pause().filter(|_| cure != RecoveryAction::Restart))
}

/// Takes a new copy, because the data is of no use any more, and restarts the server with it. Waits
/// as long as that is not possible.
fn replace_data(reason: &str) -> Result<()> {
    let mut newcomer = Newcomer::new();
    // A witness needs no copy, and goes on without a restart.
    let goes_on = || shmem::group().state() == GroupState::Recovering;
    let is_over = || !databases::has_group() || goes_on() || ending();
    WAIT.until(|| {
        if !is_over() {
            newcomer.replace_data(reason)?;
            host::serve_interrupts()?;
            requests();
        }
        Ok(is_over())
    })
    .map(drop)
}

fn failed(reason: &str) {
    if shmem::group().state() == GroupState::Failed {
        return; // The loop has said so.
    }
    shmem::group().failure.set(reason);
    announce(GroupState::Failed);
    elog::log(
        sys::WARNING,
        &format!("this server takes no part in its replication group: {reason}"),
    );
}

/// Whether another process of this server still works for an incarnation of the member.
pub fn is_busy() -> bool {
    shmem::shared().slots().iter().any(|s| {
        s.role.load(Ordering::SeqCst) == role::HELPER
            || s.phase.load(Ordering::SeqCst) != phase::OPEN
    })
}

/// Waits until no other process of this server works for an earlier incarnation. Transactions that
/// have passed may still wait for their turn; returns them by GID.
fn quiesce() -> Result<BTreeMap<Gid, Ticket>> {
    let shared = shmem::shared();
    let passed = WAIT.woken_by(Topic::Transactions).find(|| {
        host::serve_interrupts()?;
        // Multicasts to an earlier incarnation were not sent, so they are refused.
        requests();
        // This must come after handling the requests. If one of these workers gives up later, the
        // new incarnation gets its message.
        if let Some(passed) = passed_workers() {
            // These blocks belong to changesets that an earlier coordinator sent to helpers, which
            // never took them.
            shared.pool().clear(Class::Apply);
            return Ok(Some(passed));
        }
        Ok(ending().then(BTreeMap::new))
    })?;
    Ok(passed.unwrap_or_default())
}

/// Returns the transactions of this server that have passed and wait for their turn, or `None` if
/// another process still works.
fn passed_workers() -> Option<BTreeMap<Gid, Ticket>> {
    let mut passed = BTreeMap::new();
    let mut others = false;
    for (no, slot) in (0..).zip(shmem::shared().slots()) {
        let is_helper = slot.role.load(Ordering::SeqCst) == role::HELPER;
        match slot.phase.load(Ordering::SeqCst) {
            phase::OPEN if !is_helper => {}
            phase::CERTIFIED if !is_helper => {
                let gid = Gid(slot.gid.load(Ordering::SeqCst));
                passed.insert(gid, (no, slot.ticket.load(Ordering::SeqCst)));
            }
            phase::SENT => {
                // The worker sleeps until its turn, and may already have its verdict.
                latch::wake(SlotNo(no));
                others = true;
            }
            _ => others = true,
        }
    }
    (!others).then_some(passed)
}

fn begin_and_run(
    recovered: Gid,
    passed: BTreeMap<Gid, Ticket>,
    waiting: &mut Option<SlotNo>,
    interrupted: &mut Option<PgError>,
) -> std::result::Result<End, String> {
    if let Some(reason) = diverged::read(Path::new(shmem::DATA_DIR)).map_err(|e| e.to_string())? {
        return Err(reason);
    }
    let group = shmem::group().id();
    let Some(()) = fetch_secret(group)? else {
        return Ok(End::Stopped);
    };
    let (site, network) = (site(false)?, network()?);
    shmem::reports().join_problem.set("");
    let identity = match site.identity() {
        Err(error) if error.is_loss() => {
            let Some(()) = come_back(&site, group, recovered, &error)? else {
                return Ok(End::Stopped);
            };
            site.identity()
        }
        found => found,
    };
    let identity = identity
        .map_err(|e| e.to_string())?
        .filter(|i| i.member.0 != 0);
    if identity.is_none() {
        announce(GroupState::Joining);
        let Some(()) = join_group(&site, group, recovered)? else {
            return Ok(End::Stopped);
        };
        // A server that was interrupted while it joined again has its own prepared transactions.
        if runtime::rejoin::pending(&site.dir).is_none() {
            prepared::copied();
        }
    } else if identity.is_some_and(|i| i.group != group) {
        return Err(format!(
            "folder \"{DIR}\" belongs to another group than file \"{}\"",
            group_file::NAME
        ));
    }
    let data_dir = Path::new(shmem::DATA_DIR);
    if ending() {
        // Helpers may still run, whose marks must not count as crashes.
        return Ok(End::Stopped);
    }
    if new_copy::is_fresh(data_dir) {
        prepared::copied();
    }
    // This incarnation may get beyond a copy that an earlier one has taken.
    healing::discard();
    crashes::collect(data_dir).map_err(|e| format!("could not count crashes of helpers: {e}"))?;
    let record = moving::recover(&site, &network)?;
    let started = match start::restart(&site, recovered) {
        Err(error) => {
            let Some(()) = come_back(&site, group, recovered, &error)? else {
                return Ok(End::Stopped);
            };
            start::restart(&site, recovered)
        }
        started => started,
    };
    let Started {
        mut parts,
        identity,
        no_uring,
    } = started.map_err(|e| e.to_string())?;
    parts.core.adopt(passed);
    if let Some(why) = no_uring {
        elog::log(
            sys::LOG,
            &format!("replication group: using poll, because io_uring is not available: {why}"),
        );
    }
    if guc::insecure_network() {
        elog::log(
            sys::LOG,
            "\"replication_insecure_network\" has no effect: members encrypt what they send to each other",
        );
    }
    shmem::group()
        .member
        .store(identity.member.0.into(), Ordering::SeqCst);
    shmem::group()
        .incarnation
        .store(identity.incarnation.0, Ordering::SeqCst);
    announce(parts.core.state());
    let listen = parts.peers.listeners.main();
    let moving = Moving::new(identity.member, site.clone(), network, listen, record);
    let host = PgHost::new(&identity, &site, recovered, waiting.take(), moving);
    let mut main_loop = Loop::new(host, parts)
        .map_err(|e| format!("could not start the coordinator's loop: {e}"))?;
    let end = main_loop.run();
    main_loop.host().close(end == End::Left);
    if main_loop.core().is_witness() {
        // A witness has not ended, so another incarnation follows.
        announce(GroupState::Recovering);
    }
    *waiting = main_loop.host().take_command();
    *interrupted = main_loop.host().take_interrupted();
    match main_loop.host().take_broken() {
        Some(reason) => Err(reason),
        None => Ok(end),
    }
}

/// If this copy has an invitation in place of the group's secret, asks the group for that. Returns
/// `None` if the process must end.
fn fetch_secret(group: GroupId) -> std::result::Result<Option<()>, String> {
    let options = configured()?;
    let Some((trust, until)) = backup::invited(&options.secret)? else {
        return Ok(Some(()));
    };
    announce(GroupState::Joining);
    let site = site_of(&options, trust)?;
    let secrets = ask_members(|seeds, go_on| join::secrets(&site, seeds, group, until, go_on))?;
    let Some(secrets) = secrets else {
        return Ok(None);
    };
    backup::keep(&options.secret, &secrets).map(Some)
}

/// Mends what keeps the member from starting, if that is possible. Returns `None` if the process
/// must end.
fn come_back(
    site: &Site,
    group: GroupId,
    recovered: Gid,
    error: &StartError,
) -> std::result::Result<Option<()>, String> {
    if let Way::Start = renumber::decide(site, group, error)? {
        return Ok(Some(()));
    }
    announce(GroupState::Joining);
    let former = site.identity().ok().flatten();
    let member = ask_members(|seeds, go_on| {
        join::again(site, seeds, group, former.as_ref(), recovered, go_on)
    });
    let member = member.map_err(|why| match why.contains(TOO_OLD) {
        true => why,
        false => format!("{error}; {why}; {}", renumber::WITHOUT_GROUP),
    });
    Ok(member?.map(has_joined))
}

fn has_joined(member: MemberId) {
    shmem::reports().join_problem.set("");
    elog::log(
        sys::LOG,
        &format!("joined the replication group as member {member}"),
    );
}

/// Makes a copy a member. Returns `None` if the process must end.
fn join_group(
    site: &Site,
    group: GroupId,
    recovered: Gid,
) -> std::result::Result<Option<()>, String> {
    let member = ask_members(|seeds, go_on| join::join(site, seeds, group, recovered, go_on))?;
    Ok(member.map(has_joined))
}

/// Asks members of the group until one answers. Returns `None` if the process must end.
fn ask_members<T>(
    ask: impl FnOnce(
        join::Seeds<'_>,
        &mut dyn FnMut(Option<&str>) -> bool,
    ) -> std::result::Result<T, join::JoinError>,
) -> std::result::Result<Option<T>, String> {
    let known = runtime::rejoin::known(&Path::new(shmem::DATA_DIR).join(DIR)).unwrap_or_default();
    if known.is_empty() {
        check_seeds()
            .map_err(|_| "this copy has not joined its group, and knows no server to ask")?;
    }
    let options = configured()?;
    let (mut broken, mut is_late, begun) = (None, false, Instant::now());
    let mut last = String::new();
    let answer = ask(&|| all_seeds(&options), &mut |news| {
        if let Some(problem) = news.filter(|p| *p != last) {
            elog::log(
                sys::LOG,
                &format!("replication group: could not join yet: {problem}"),
            );
            problem.clone_into(&mut last);
            shmem::reports()
                .join_problem
                .set(&format!("could not join yet: {problem}"));
        }
        requests();
        if let Err(e) = host::serve_interrupts() {
            broken = Some(e.to_string());
        }
        is_late = guc::join_timeout().is_some_and(|longest| begun.elapsed() > longest);
        let goes_on = !ending() && shmem::group().database.load(Ordering::SeqCst) != 0;
        broken.is_none() && !is_late && goes_on
    });
    match answer {
        Ok(answer) => Ok(Some(answer)),
        Err(join::JoinError::Stopped) if broken.is_none() && is_late => {
            Err(format!("no member has taken this server in: {last}"))
        }
        Err(join::JoinError::Stopped) => broken.map_or(Ok(None), Err),
        Err(e) => Err(e.to_string()),
    }
}

/// Returns the address of a member of the group `name`, if this server has left that group and a
/// member answers. So an administrator doesn't create a second group when the existing one is
/// meant.
pub fn answers_elsewhere(name: &str) -> Option<String> {
    let left = Left::read(Path::new(shmem::DATA_DIR)).ok().flatten();
    let left = left.filter(|left| left.name == name)?;
    let options = configured().ok()?;
    // The secret was removed when this server left.
    let trust = trust::load(&options.secret, false).or_else(|_| trust::stranger());
    let site = site_of(&options, trust.ok()?).ok()?;
    let mut places = left.members.into_iter().chain(seeds(&options));
    let found = places.find(|place| join::answers(&site, place, left.group));
    // The coordinator needs this server's name in the system.
    transport::keep(&[]);
    found
}

/// Describes the group that this server leaves, if other members continue with it.
fn leaves() -> Option<Left> {
    let leaves_others = shmem::server().leaves_others.swap(0, Ordering::SeqCst) != 0;
    let database = Oid(shmem::group().database.load(Ordering::SeqCst));
    let me = shmem::group().member.load(Ordering::Relaxed);
    let mut others = shmem::reports().members.get();
    others.retain(|m| u32::from(m.id.0) != me);
    // Other members may have removed this one.
    let go_on = leaves_others || !others.is_empty();
    (go_on && database != Oid(0)).then(|| Left {
        group: shmem::group().id(),
        database,
        members: others.into_iter().map(|m| m.address).collect(),
        has_locks: shmem::board().was_on() || shmem::board().is_on(),
        name: shmem::group().group_name.get(),
    })
}

/// Ends the membership of this server. Its database becomes an ordinary one, but accepts no writes
/// if other members continue with the group.
fn abandon_membership() -> Result<()> {
    let failed = |e: &dyn std::fmt::Display| {
        PgError::new(
            "58030",
            format!("could not remove what belonged to the group: {e}"),
        )
    };
    let others = leaves();
    left::leave(others.as_ref()).map_err(|e| failed(&e))?;
    // The subscriptions that remain now belong to this server alone.
    subscription::wake_launcher();
    healing::discard();
    shmem::reports().members.set(&[]);
    shmem::reports().open_transactions.set(&[]);
    start::forget(&Path::new(shmem::DATA_DIR).join(DIR)).map_err(|e| failed(&e))?;
    match configured() {
        Ok(options) if others.is_some() => backup::forget(&options.secret).map_err(|e| failed(&e)),
        _ => Ok(()),
    }
}

fn configured() -> std::result::Result<Options, String> {
    let value = guc::gcs().unwrap_or_default();
    options::parse(&value)
        .map_err(|e| e.to_string())?
        .ok_or_else(|| "\"replication_gcs\" is not set".to_owned())
}

/// The file with the group's secret.
pub fn secret_file() -> std::result::Result<String, String> {
    configured().map(|options| options.secret)
}

/// Addresses at which to look for members.
fn seeds(options: &Options) -> Vec<String> {
    match &options.network {
        Network::Tcp { seeds, .. } => seeds.iter().map(ToString::to_string).collect(),
        // The coordinator has joined the group.
        system => transport::others(system),
    }
}

/// The same, and then the members that this server has last known.
fn all_seeds(options: &Options) -> Vec<String> {
    let mut all = seeds(options);
    let mut known =
        runtime::rejoin::known(&Path::new(shmem::DATA_DIR).join(DIR)).unwrap_or_default();
    known.retain(|member| !all.contains(&member.address));
    all.extend(known.into_iter().map(|member| member.address));
    all
}

/// Fails if this server would not know whom to ask for a group.
pub fn check_seeds() -> std::result::Result<(), String> {
    match configured()?.network {
        Network::Tcp { seeds, .. } if seeds.is_empty() => {
            Err("\"replication_gcs\" has no seeds to ask".into())
        }
        _ => Ok(()),
    }
}

/// Reads secrets and certificates again.
pub(super) fn new_trust() -> std::result::Result<Trust, String> {
    trust::load(&configured()?.secret, false)
}

/// Describes this server for its group.
fn site(make_secret: bool) -> std::result::Result<Site, String> {
    let options = configured()?;
    let trust = trust::load(&options.secret, make_secret)?;
    site_of(&options, trust)
}

/// How this server is to reach the others.
pub(super) fn network() -> std::result::Result<Network, String> {
    configured().map(|options| options.network)
}

fn site_of(options: &Options, trust: Trust) -> std::result::Result<Site, String> {
    let Place { address, listen } = Place::find(&options.network)?;
    let role = no_data::role()?;
    let fingerprint = match role {
        MemberRole::Witness => compatibility::fingerprint(kind::ANY, kind::ANY),
        _ => compatibility::fingerprint(
            &collation_version('c', c"en_US.UTF-8")?,
            &collation_version('i', c"und")?,
        ),
    };
    Ok(Site {
        dir: Path::new(shmem::DATA_DIR).join(DIR),
        listen,
        address,
        trust,
        fingerprint,
        collations: if role == MemberRole::Witness {
            [false; 2]
        } else {
            collations::stored()
        },
        log_keep_bytes: guc::log_keep_bytes(),
        helpers: guc::helpers(),
        pool: guc::max_helpers(),
        backend: Choice::from_env(),
        capabilities: capabilities(),
        features: shmem::group().features(),
        role,
        parameters: GroupParameters::default(),
    })
}

/// Newest feature that this server can read, and the largest changeset that it has room for.
fn capabilities() -> Capabilities {
    // One block is subtracted because a chain may begin in the middle of its first block.
    let blocks = shmem::shared().largest_apply_blocks() as usize - 1;
    Capabilities {
        features: feature::ALL,
        changeset_kb: ((blocks * POOL_BLOCK_BYTES) >> 10) as u32,
    }
}

/// Version of a collation library. A new version may change the order of a locale. This affects the
/// equality of keys with nondeterministic collations, and the content of partial and expression
/// indexes. The version of a single locale is not enough, because a database can use many.
fn collation_version(provider: char, locale: &CStr) -> std::result::Result<String, String> {
    // SAFETY: a C string that outlives the call.
    let version = guard::call(ptr::null(), |out, e| unsafe {
        sys::pgr_shim_collation_version(provider as c_char, locale.as_ptr(), out, e)
    });
    let version = version.map_err(|e| format!("could not learn the version of collations: {e}"))?;
    if version.is_null() {
        return Ok("none".into());
    }
    // SAFETY: a C string in the current memory context.
    Ok(unsafe { CStr::from_ptr(version) }
        .to_string_lossy()
        .into_owned())
}
