//! The coordinator's process. It runs one incarnation of the member after the other.
//!
//! Before an incarnation begins, this server must have no helper left, and no transaction without a
//! verdict. Only transactions that have passed may still wait for their turn; the new incarnation
//! adopts them. So the last visible GID is exact then, and the group's log contains what follows
//! it.

mod newcomer;
mod requests;

use super::admission::{abandon_membership, forget_failures};
use super::host::PgHost;
use super::interrupts::{self, ending};
use super::moving::{self, Moving};
use super::postgres::Postgres;
use super::renumber::{self, Way};
use super::site::{self, all_seeds, check_seeds, configured, network, site_of};
use super::stocks;
use super::{backup, health, helpers, no_data, prepared, rejoin, resync, subscription};
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{decoding, elog, guc, latch, shmem, sys, version};
use crate::process::announce::announce;
use crate::process::starting::{self, StartStage};
use crate::process::wait::{Topic, Wait};
use crate::process::{databases, membership};
use newcomer::Newcomer;
use pgr_core::certifier::replicated::Birth;
use pgr_core::column_version::{Counter, FIRST_MINOR};
use pgr_core::coordinator::{RecoveryAction, WorkerTicket, check_minor};
use pgr_core::datadir::group_file::{self, DIR, State};
use pgr_core::datadir::join_signal;
use pgr_core::datadir::{crashes, diverged, resync_files};
use pgr_core::group_state::GroupState;
use pgr_core::ids::{Gid, GroupId, MemberId, Oid};
use pgr_core::release;
use pgr_core::runtime::event_loop::{Loop, LoopExit};
use pgr_core::runtime::start::{self, Site, Started};
use pgr_core::runtime::start_error::StartError;
use pgr_core::runtime::{self, join};
use pgr_core::shmem::imsg::message::ToWorker;
use pgr_core::shmem::layout::{phase, role};
use pgr_core::shmem::{Class, SlotNo};
use pgr_core::transport;
use requests::{answer, refuse};
use std::collections::BTreeMap;
use std::ffi::c_int;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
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
    if starting::stage() == StartStage::Forming {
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

/// Called when the process exits. Workers get no more answers, and helpers must end too.
extern "C" fn on_exit(_code: c_int, _argument: sys::Datum) {
    guard::boundary_nofail(|| {
        shmem::reports().coordinator_slot.store(0, Ordering::SeqCst);
        subscription::stop();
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

/// Waits for START REPLICATION while no database is replicated.
fn idle() -> Result<()> {
    let mut newcomer = Newcomer::new();
    let session = WAIT.find(|| {
        interrupts::serve_interrupts()?;
        if !databases::has_group() {
            newcomer.join_if_empty()?;
        }
        // An empty server becomes a member without a request.
        if ending() || shmem::group().database.load(Ordering::SeqCst) != 0 {
            return Ok(Some(None));
        }
        Ok(newcomer.start.or_else(requests::serve).map(Some))
    })?;
    session.flatten().map_or(Ok(()), form)
}

/// Waits after the member has ended: until it may try again, or until an administrator acts. Only
/// STOP REPLICATION is possible.
fn rest(pause: Option<Duration>) -> Result<()> {
    let is_over = || !databases::has_group() || ending();
    let look = || {
        if !is_over() {
            interrupts::serve_interrupts()?;
            requests::serve();
        }
        Ok(is_over())
    };
    if !WAIT.at_most(pause).until(look)? {
        announce(GroupState::Recovering);
    }
    Ok(())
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
    let formed = has_data
        .and_then(|()| site::describe(true))
        .and_then(|site| {
            // Removes remains of an earlier attempt that has not written the state file.
            start::forget(&site.dir).map_err(|e| e.to_string())?;
            forget_failures().map_err(|e| e.to_string())?;
            join_signal::settle(Path::new(shmem::DATA_DIR)).map_err(|e| e.to_string())?;
            // The session has flushed all WAL, so no version of a column is higher.
            let has_column_versions = site.minor >= FIRST_MINOR;
            let birth = Birth {
                column_versions: has_column_versions.then(|| Counter(decoding::flushed())),
            };
            start::bootstrap(&site, group, birth).map_err(|e| e.to_string())?;
            let state = State {
                group,
                name: shmem::group().group_name.get(),
                database,
                gid: Gid::ZERO,
                level: release::CURRENT,
                has_column_versions,
            };
            membership::adopt_formats(&state);
            // This file makes the server a member, so it is written last.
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
    resync::show_obstacle(None);
    let mut passed = quiesce()?;
    shmem::applied().firing.reset();
    let recovered = shmem::order().shown();
    if passed.is_empty() {
        shmem::order().logged.start(recovered);
    }
    passed.retain(|gid, _| *gid > recovered);
    let lsn = shmem::server().logged_lsn.load(Ordering::Relaxed);
    if lsn != 0 {
        decoding::flush(lsn)?;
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
    subscription::stop();
    helpers::stop_all();
    transport::keep(&[]);
    if starting::stage() == StartStage::Forming {
        unform()?;
        if let (Some(session), Ok(LoopExit::Failed(reason, _)) | Err(reason)) = (command, &end) {
            refuse(session, reason);
        }
        return interrupted.map_or(Ok(()), Err);
    }
    if let Some(error) = interrupted {
        return Err(error);
    }
    match end {
        Ok(LoopExit::Stopped) => Ok(()),
        Ok(LoopExit::Left) => {
            let left = abandon_membership();
            if let Some(session) = waiting {
                match &left {
                    Ok(()) => answer(session, ToWorker::Done),
                    Err(e) => refuse(session, &e.to_string()),
                }
            }
            left
        }
        Ok(LoopExit::Failed(reason, cure)) => {
            match cure {
                RecoveryAction::Resync => needs_copy(&reason),
                RecoveryAction::Rejoin => renounce(&reason)?,
                RecoveryAction::Time | RecoveryAction::Restart => {}
            }
            fails(&reason, cure, waiting)
        }
        Err(reason) => {
            let cure = if lacks_copy() {
                RecoveryAction::Resync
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

/// Whether such a reason is kept.
fn lacks_copy() -> bool {
    matches!(diverged::read(Path::new(shmem::DATA_DIR)), Ok(Some(_)))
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
    if cure == RecoveryAction::Resync {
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
            interrupts::serve_interrupts()?;
            requests::serve();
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
fn quiesce() -> Result<BTreeMap<Gid, WorkerTicket>> {
    let shared = shmem::shared();
    let passed = WAIT.woken_by(Topic::Transactions).find(|| {
        interrupts::serve_interrupts()?;
        // Multicasts to an earlier incarnation were not sent, so they are refused.
        requests::serve();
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
fn passed_workers() -> Option<BTreeMap<Gid, WorkerTicket>> {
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
    passed: BTreeMap<Gid, WorkerTicket>,
    waiting: &mut Option<SlotNo>,
    interrupted: &mut Option<PgError>,
) -> std::result::Result<LoopExit, String> {
    if let Some(reason) = diverged::read(Path::new(shmem::DATA_DIR)).map_err(|e| e.to_string())? {
        return Err(reason);
    }
    if shmem::group().has_column_versions() {
        check_minor(version::MINOR)?;
    }
    backup::check_signal()?;
    let group = shmem::group().id();
    let Some(()) = fetch_secret(group)? else {
        return Ok(LoopExit::Stopped);
    };
    let (site, network) = (site::describe(false)?, network()?);
    shmem::reports().join_problem.set("");
    let identity = match site.identity() {
        Err(error) if error.is_loss() => {
            let Some(()) = come_back(&site, group, recovered, &error)? else {
                return Ok(LoopExit::Stopped);
            };
            site.identity()
        }
        found => found,
    };
    let identity = identity
        .map_err(|e| e.to_string())?
        .filter(|i| i.member.0 != 0);
    if identity.is_none() {
        backup::check_snapshot()?;
        announce(GroupState::Joining);
        let Some(()) = join_group(&site, group, recovered)? else {
            return Ok(LoopExit::Stopped);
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
        return Ok(LoopExit::Stopped);
    }
    if resync_files::is_fresh(data_dir) {
        prepared::copied();
    }
    // This incarnation may get beyond a copy that an earlier one has taken.
    resync::discard();
    crashes::collect(data_dir).map_err(|e| format!("could not count crashes of helpers: {e}"))?;
    let record = moving::recover(&site, &network)?;
    let started = match start::restart(&site, recovered) {
        Err(error) => {
            let Some(()) = come_back(&site, group, recovered, &error)? else {
                return Ok(LoopExit::Stopped);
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
    join_signal::settle(data_dir).map_err(|e| e.to_string())?;
    subscription::wake_launcher();
    parts.core.adopt(passed);
    if let Some(why) = no_uring {
        elog::log(
            sys::LOG,
            &format!("replication group: using poll, because io_uring is not available: {why}"),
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
    let host = PgHost::new(&site, recovered, waiting.take(), moving);
    let mut main_loop = Loop::new(
        host,
        Postgres(shmem::shared()),
        parts,
        stocks::take(&identity),
    )
    .map_err(|e| format!("could not start the coordinator's loop: {e}"))?;
    let end = main_loop.run();
    let saved = main_loop.close();
    main_loop.host().close();
    if let Some(saved) = saved {
        stocks::save(&identity, &saved);
    }
    if main_loop.core().is_passive() {
        // A passive member has not ended, so another incarnation follows.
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
    let member = member.map_err(|why| match lacks_copy() {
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
        requests::serve();
        if let Err(e) = interrupts::serve_interrupts() {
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
        Err(e @ join::JoinError::Outdated(_)) => {
            needs_copy(&e.to_string());
            Err(e.to_string())
        }
        Err(e) => Err(e.to_string()),
    }
}
