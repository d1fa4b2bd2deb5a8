//! START, STOP and ABANDON REPLICATION, ALLOW WRITES, and the checks that all commands share.

use crate::member::system_views;
use crate::member::{admission, coordinator, site, subscription};
use crate::pg::backend::HeldInterrupts;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::sequence::{self, Tuple};
use crate::pg::{backend, elog, guc, relation, shmem, sys, transaction};
use crate::process::starting::{self, StartStage, Starting};
use crate::process::wait::{Topic, Wait};
use crate::process::{channel, databases, left};
use pgr_core::datadir::database_list::List;
use pgr_core::datadir::group_file::DIR;
use pgr_core::datadir::join_signal;
use pgr_core::group_state::GroupState;
use pgr_core::ids::{Gid, GroupId};
use pgr_core::limits::GROUP_NAME_BYTES_MAX;
use pgr_core::release;
use pgr_core::runtime::rejoin;
use pgr_core::shmem::imsg::message::{ToCoordinator, ToWorker};
use std::ffi::{CStr, c_int};
use std::path::Path;
use std::sync::atomic::Ordering;

pub(super) mod suitable;

/// ALTER DATABASE `name` START REPLICATION IN GROUP `group` [USING `gcs`].
///
/// The group is formed after all transactions have ended that were not captured from their
/// beginning. Until then an error or a cancel leaves no traces. Afterwards neither can happen.
///
/// Returns false if this server is in that group already, which is to add the database.
pub fn start(name: &CStr, group: &CStr, gcs: Option<&CStr>, top_level: bool) -> Result<bool> {
    let statement = c"ALTER DATABASE ... START REPLICATION";
    privileged("start")?;
    not_in_block(top_level, statement)?;
    let database = current_database(name, "starts")?;
    let group = check_start(group, gcs)?;
    if databases::has_group() && !databases::is_replicated(database) && is_own_group(&group) {
        return Ok(false);
    }
    start_group(database, &group, Others::StayLocal).map(|()| true)
}

/// Whether this server's group has this name.
pub(super) fn is_own_group(group: &str) -> bool {
    shmem::group().group_name.get() == group
}

/// Checks the server and the arguments of START REPLICATION. Returns the name of the group.
pub(super) fn check_start(group: &CStr, gcs: Option<&CStr>) -> Result<String> {
    let configured = configured()?;
    if let Some(using) = gcs.map(CStr::to_string_lossy).filter(|u| *u != configured) {
        return Err(PgError::new("0A000", format!("this server's group communication is \"{configured}\", not \"{using}\""))
            .hint("Set \"replication_gcs\" in postgresql.conf and restart the server, or leave out USING."));
    }
    check_wal_level()?;
    if guc::awaits_standby() {
        return Err(crate::worker::durability::no_standbys());
    }
    let group = group.to_string_lossy().into_owned();
    if group.len() > GROUP_NAME_BYTES_MAX || group.is_empty() {
        return Err(PgError::new(
            "42622",
            format!("\"{group}\" is not a name for a group"),
        ));
    }
    Ok(group)
}

/// What becomes of the server's other databases when a group begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Others {
    StayLocal,
    Follow,
}

/// Forms a group with the database of the session.
pub(super) fn start_group(database: u32, group: &str, others: Others) -> Result<()> {
    // These checks are repeated below. Here they only give an early answer.
    suitable::check()?;
    suitable::check_prepared()?;

    let guard = MembershipGuard::take()?;
    check_no_group()?;
    if let Some(place) = site::answers_elsewhere(group) {
        return Err(PgError::new("55000", format!("this server has left replication group \"{group}\", which goes on without it"))
            .detail(format!("A member of it answers at {place}."))
            .hint("To take part again, empty this server's data directory and run pgr join. For a group of its own choose another name."));
    }
    if left::has(database) {
        left::allow_writes()?;
    }
    databases::unmark_all()?;
    super::local_objects::make_logged()?;
    if others == Others::StayLocal {
        super::local_objects::declare_others()?;
    }
    system_views::create_all()?;
    let mut id = 0;
    // SAFETY: a place for eight bytes.
    if !unsafe { sys::pgr_shim_strong_random(&raw mut id) } || id == 0 {
        return Err(PgError::new(
            "58000",
            "could not get random bytes for the group's id",
        ));
    }
    // The group begins with what this command has done so far. In addition, the session must not
    // keep a snapshot, because CREATE INDEX CONCURRENTLY would wait for it.
    transaction::next()?;
    Wait::on(sys::WAIT_EVENT_REPLICATION_START)
        .woken_by(Topic::Transactions)
        .woken_by(Topic::Group)
        .until(|| Ok(starting::stage() == StartStage::None && !coordinator::is_busy()))?;
    // Captured changes refer to these positions.
    admission::begin_at(
        GroupId(id),
        group,
        Gid::ZERO,
        &List::of_one(GroupId(id), database),
    );
    // Its only member is this one.
    shmem::group()
        .level
        .store(release::CURRENT.into(), Ordering::Relaxed);
    let _starting = close_for_start(database)?;
    // The coordinator answers at once, and a cancel would have no effect any more.
    let _held = HeldInterrupts::new();
    guard.request(ToCoordinator::StartGroup, "start replication")
}

/// Returns when the database of the session has committed all that is not captured. Its commits
/// wait as long as the result exists.
pub(super) fn close_for_start(database: u32) -> Result<Starting> {
    let starting = Starting::begin(database)?;
    // This also waits for transactions that have been prepared by now.
    // SAFETY: the transaction holds no lock that another one could wait for.
    guard::call0(|e| unsafe { sys::pgr_shim_wait_for_transactions(e) })?;
    suitable::check()?;
    suitable::check_logged()?;
    settle_sequences()?;
    starting.close()?;
    // The group's log doesn't contain what was committed without the group.
    transaction::flush_all()?;
    Ok(starting)
}

/// Returns `replication_gcs`, which must be set.
pub(super) fn configured() -> Result<String> {
    guc::gcs().ok_or_else(|| {
        PgError::new("55000", "this server is not configured for replication")
            .hint("Set \"replication_gcs\" in postgresql.conf, for example to 'egcs:listen=127.0.0.1:7001', and restart the server.")
    })
}

/// Why `wal_level = minimal` is refused.
pub const NEEDS_WAL: &str = "replication needs \"wal_level\" to be \"replica\" or \"logical\"";

pub(super) fn check_wal_level() -> Result<()> {
    // SAFETY: reads a setting.
    if unsafe { sys::pgr_shim_wal_is_minimal() } {
        return Err(PgError::new("55000", NEEDS_WAL)
            .detail("New members copy this server with a base backup.")
            .hint("Set \"wal_level\" in postgresql.conf and restart the server."));
    }
    Ok(())
}

/// Refuses a server that replicates a database already.
pub(super) fn check_no_group() -> Result<()> {
    if shmem::group().database.load(Ordering::SeqCst) == 0 {
        return Ok(());
    }
    let other = shmem::group().group_name.get();
    Err(PgError::new(
        "0A000",
        format!("this server is a member of replication group \"{other}\" already"),
    )
    .detail("A server belongs to one group.")
    .hint("ALTER DATABASE ... STOP REPLICATION ends its membership."))
}

/// Makes the tuple of each sequence exact, also after a crash and in a copy of this server. No
/// session is left that logs sequence values in advance.
fn settle_sequences() -> Result<()> {
    for oid in sequence::permanent()? {
        let mode = sys::AccessShareLock as c_int;
        let Some(rel) = relation::open(oid, mode)? else {
            continue;
        };
        loop {
            let found = sequence::read(rel)?;
            let settled = Tuple::new(found.state(), 0);
            if found.is_settled() || sequence::write(rel, Some(found), settled)? {
                break;
            }
        }
        relation::close(rel, mode)?;
    }
    Ok(())
}

/// ALTER DATABASE `name` STOP REPLICATION. This server leaves its group, and the database becomes
/// an ordinary one.
pub fn stop(name: &CStr, top_level: bool) -> Result<()> {
    privileged("stop")?;
    not_in_block(top_level, c"ALTER DATABASE ... STOP REPLICATION")?;
    replicated(name)?;
    if databases::all().len() > 1 {
        elog::log(
            sys::NOTICE,
            "this server leaves the replication group with all its databases",
        );
    }
    if guc::gcs().is_none() {
        return leave_unconfigured();
    }
    let has_begun = !lacks_majority();
    if has_begun {
        match leave(ToCoordinator::StopGroup, "stop replication")? {
            Leaving::Alone => return Ok(()),
            Leaving::OthersStay => {
                tell_of_no_writes(name);
                return Ok(());
            }
            Leaving::NoMajority => {}
        }
    }
    let message = "cannot leave the replication group without a majority of its members";
    let name = name.to_string_lossy();
    let error = PgError::new("55000", message).hint(format!(
        "Start more members. If they are lost for good, run ALTER DATABASE \"{name}\" ABANDON REPLICATION on the member with the highest last_ordered_gid."
    ));
    Err(match has_begun {
        true => error.detail(
            "This member has begun to leave, and goes on with that when a majority is back.",
        ),
        false => error,
    })
}

/// ALTER DATABASE `name` ABANDON REPLICATION. The majority is lost for good, and this server goes
/// on with what it has.
pub fn abandon(name: &CStr, top_level: bool) -> Result<()> {
    privileged("abandon")?;
    not_in_block(top_level, c"ALTER DATABASE ... ABANDON REPLICATION")?;
    replicated(name)?;
    if !lacks_majority() {
        let message = "cannot abandon a replication group that has a majority of its members";
        let name = name.to_string_lossy();
        return Err(PgError::new("55000", message).hint(format!(
            "Run ALTER DATABASE \"{name}\" STOP REPLICATION to leave it."
        )));
    }
    if leave(ToCoordinator::AbandonGroup, "abandon replication")? == Leaving::OthersStay {
        tell_of_no_writes(name);
    }
    warn_of_loss();
    Ok(())
}

/// Does the same for the data of a member on a server without `replication_gcs`, which has no
/// coordinator.
fn leave_unconfigured() -> Result<()> {
    let _guard = MembershipGuard::take()?;
    let others = rejoin::known(&Path::new(shmem::DATA_DIR).join(DIR));
    let was_alone = others.is_some_and(|others| others.is_empty());
    let is_copy = join_signal::is_unasked_snapshot(Path::new(shmem::DATA_DIR));
    if !was_alone || is_copy.unwrap_or(true) {
        give_up_subscriptions()?;
    }
    left::leave(None).map_err(|e| {
        PgError::new(
            "58030",
            format!("could not leave the replication group: {e}"),
        )
    })
}

fn warn_of_loss() {
    elog::log(
        sys::WARNING,
        "what only other members had committed is not in this database",
    );
}

fn tell_of_no_writes(name: &CStr) {
    let name = name.to_string_lossy();
    elog::log(
        sys::NOTICE,
        &format!(
            "database \"{name}\" is closed to clients from now on, until ALTER DATABASE \"{name}\" ALLOW WRITES"
        ),
    );
}

/// Whether this member works without a majority, or can't open its database for lack of one.
fn lacks_majority() -> bool {
    let members = shmem::reports().members.get();
    let voters = || members.iter().filter(|m| m.voter);
    match shmem::group().state() {
        GroupState::NoQuorum => true,
        GroupState::Recovering => voters().filter(|m| m.connected).count() * 2 <= voters().count(),
        _ => false,
    }
}

/// How an attempt to leave has ended.
#[derive(PartialEq, Eq)]
enum Leaving {
    /// The group has ended with this member.
    Alone,
    /// Others may go on with the group, so the database takes no writes.
    OthersStay,
    /// The majority that must agree was lost meanwhile.
    NoMajority,
}

/// This must be on disk before another member runs the subscriptions, because this server may crash
/// after it has left.
fn give_up_subscriptions() -> Result<()> {
    (databases::all().into_iter()).try_for_each(subscription::give_up)?;
    transaction::next()?;
    transaction::flush_all()
}

fn leave(request: ToCoordinator, what: &str) -> Result<Leaving> {
    let guard = MembershipGuard::take()?;
    let others = !is_alone();
    shmem::server()
        .leaves_others
        .store(others.into(), Ordering::SeqCst);
    if others {
        give_up_subscriptions()?;
    }
    let needs_majority = matches!(request, ToCoordinator::StopGroup);
    let is_done = guard.request_unless(request, what, || needs_majority && lacks_majority())?;
    Ok(match (is_done, others) {
        (false, _) => Leaving::NoMajority,
        (true, true) => Leaving::OthersStay,
        (true, false) => Leaving::Alone,
    })
}

fn database_oid(name: &CStr) -> Result<u32> {
    // SAFETY: a C string and a place for the answer.
    guard::call(0, |out, e| unsafe {
        sys::pgr_shim_database_oid(name.as_ptr(), out, e)
    })
}

/// OID of the database `name`, which must be replicated.
pub(super) fn replicated(name: &CStr) -> Result<u32> {
    let database = database_oid(name)?;
    if !databases::is_replicated(database) {
        return Err(PgError::new(
            "55000",
            format!("database \"{}\" is not replicated", name.to_string_lossy()),
        ));
    }
    Ok(database)
}

/// ALTER DATABASE `name` ALLOW WRITES. The server has left its group, and the database becomes
/// independent of it.
pub fn allow_writes(name: &CStr) -> Result<()> {
    privileged("allow writes after")?;
    let database = database_oid(name)?;
    if !left::has(database) {
        let name = name.to_string_lossy();
        return Err(PgError::new(
            "55000",
            format!("database \"{name}\" takes writes already"),
        ));
    }
    left::allow_writes()
}

/// Whether this server is the only remaining member of its group, as far as it knows.
pub fn is_alone() -> bool {
    let me = shmem::group().member.load(Ordering::Relaxed);
    shmem::reports()
        .members
        .get()
        .iter()
        .map(|m| u32::from(m.id.0))
        .eq([me])
}

/// Fails unless the user is a superuser.
pub fn privileged(verb: &str) -> Result<()> {
    if backend::is_superuser() {
        return Ok(());
    }
    Err(
        PgError::new("42501", format!("permission denied to {verb} replication"))
            .detail(format!("Only a superuser may {verb} replication.")),
    )
}

pub fn not_in_block(top_level: bool, statement: &CStr) -> Result<()> {
    // SAFETY: a C string.
    guard::call0(|e| unsafe { sys::pgr_shim_not_in_block(top_level, statement.as_ptr(), e) })
}

/// Returns the OID of the database `name`, which must be that of the session.
pub(super) fn current_database(name: &CStr, verb: &str) -> Result<u32> {
    let oid = database_oid(name)?;
    // SAFETY: a variable of the process.
    if oid == unsafe { sys::MyDatabaseId } {
        return Ok(oid);
    }
    let name = name.to_string_lossy();
    Err(PgError::new(
        "0A000",
        format!("replication of a database {verb} from a session in it"),
    )
    .hint(format!(
        "Connect to database \"{name}\" and run the statement there."
    )))
}

fn failed(what: &str) -> PgError {
    let reason = shmem::group().failure.get();
    PgError::new("58000", format!("could not {what}: {reason}"))
}

/// The right to change this server's membership, which only one session can have. It is stored in
/// shared memory as a PID and returned on drop. If its owner has died, the next session takes it.
pub(super) struct MembershipGuard(());

impl MembershipGuard {
    pub(super) fn take() -> Result<MembershipGuard> {
        let owner = &shmem::server().command_pid;
        // SAFETY: a variable of the process.
        let me = unsafe { sys::MyProcPid }.cast_unsigned();
        let mut held_by = 0;
        while let Err(other) =
            owner.compare_exchange(held_by, me, Ordering::SeqCst, Ordering::SeqCst)
        {
            // SAFETY: asks the kernel about a PID.
            if other != 0 && unsafe { sys::pgr_shim_process_lives(other.cast_signed()) } {
                return Err(PgError::new(
                    "55006",
                    "another session is starting or stopping replication, or changes its engine",
                ));
            }
            held_by = other;
        }
        Ok(MembershipGuard(()))
    }

    /// Sends a request to the coordinator and waits for the answer.
    fn request(&self, message: ToCoordinator, what: &str) -> Result<()> {
        self.request_unless(message, what, || false).map(drop)
    }

    /// Sends a request to the coordinator and waits for the answer. Returns false as soon as
    /// `is_hopeless` says that none can come.
    fn request_unless(
        &self,
        message: ToCoordinator,
        what: &str,
        is_hopeless: impl Fn() -> bool,
    ) -> Result<bool> {
        if shmem::reports().coordinator_slot.load(Ordering::Acquire) == 0 {
            return Err(PgError::new(
                "57P03",
                format!("could not {what}: the coordinator is not running"),
            )
            .hint("The server's log says why; it is started again by itself."));
        }
        channel::attach(false);
        channel::request(message).map_err(|_| {
            PgError::new(
                "53000",
                format!("could not {what}: the coordinator does not take requests"),
            )
        })?;
        let started_on = shmem::reports().coordinator_slot.load(Ordering::Acquire);
        let answer = |message| match message {
            ToWorker::Done => Some(Ok(true)),
            ToWorker::Failed => Some(Err(failed(what))),
            _ => None,
        };
        let look = || {
            if let Some(answer) = channel::find(answer) {
                return answer.map(Some);
            }
            if is_hopeless() {
                return Ok(Some(false));
            }
            if shmem::reports().coordinator_slot.load(Ordering::Acquire) != started_on {
                return Err(PgError::new("57P03", format!("could not {what}: the coordinator has ended"))
                    .hint("The server's log says why. See pg_stat_get_replication_group() for what it did before."));
            }
            Ok(None)
        };
        Ok(Wait::on(sys::WAIT_EVENT_REPLICATION_COORDINATOR_REPLY)
            .woken_by(Topic::Group)
            .find(look)?
            == Some(true))
    }
}

impl Drop for MembershipGuard {
    fn drop(&mut self) {
        shmem::server().command_pid.store(0, Ordering::SeqCst);
    }
}
