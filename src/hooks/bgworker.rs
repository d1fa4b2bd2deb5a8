//! Start of the server's processes, and the gate that lets them into a replicated database.

use super::{errors, recovery, xids};
use crate::member::restored;
use crate::member::resync::inherited;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::{backend, catalog, decoding, elog, guc, shmem, sys};
use crate::process::wait::{Topic, Wait};
use crate::process::{databases, disks, drain, left, membership, rights};
use crate::utility::classify;
use pgr_core::datadir::diverged;
use pgr_core::datadir::resync_files::{self, Adoption, locations};
use pgr_core::datadir::small_bounds;
use pgr_core::group_state::{GroupState, MemberRole};
use pgr_core::ids::FIRST_NORMAL_OID;
use std::ffi::c_int;
use std::os::fd::IntoRawFd;
use std::path::Path;
use std::sync::atomic::Ordering;

/// Seconds after which the postmaster restarts a coordinator that ended with an error.
const COORDINATOR_RESTART_SECONDS: c_int = 2;

/// Runs in the postmaster while it has no other process, and before it reads the control file.
pub fn adopt_copy() -> Result<()> {
    let failed = |e| {
        PgError::new(
            "58030",
            format!("could not replace the data by the new copy: {e}"),
        )
    };
    match resync_files::adopt(Path::new(shmem::DATA_DIR)).map_err(failed)? {
        Adoption::NoCopy => {}
        Adoption::Refused(why) => {
            elog::log(
                sys::WARNING,
                &format!("this server keeps its data, because {why}"),
            );
        }
        Adoption::Done { lost_slots } => {
            let news =
                "the data was replaced by a copy of another member; unlogged tables are empty";
            elog::log(sys::LOG, news);
            // The copy has the group's configuration.
            crate::pg::configuration::reload_server();
            for slot in lost_slots {
                elog::log(
                    sys::WARNING,
                    &format!("replication slot \"{slot}\" is lost with the old data"),
                );
            }
        }
    }
    locations::move_spares_out(Path::new(shmem::DATA_DIR)).map_err(|e| {
        let message = format!("could not move a tablespace out of the data directory: {e}");
        PgError::new("58030", message)
    })
}

fn shrink_bounds() -> std::io::Result<()> {
    let requested = small_bounds::requested()?;
    if let Some(seed) = small_bounds::settle(Path::new(shmem::DATA_DIR), requested)? {
        small_bounds::apply(seed)?;
        let news = format!("this server is for tests only: it has the small bounds of seed {seed}");
        elog::log(sys::LOG, &news);
    }
    Ok(())
}

/// Runs in the postmaster before it reads shared_preload_libraries. All later processes inherit the
/// results.
pub fn postmaster_start() -> Result<()> {
    guard::install_panic_hook();
    guc::started();
    if guc::gcs().is_none() {
        return Ok(());
    }
    shrink_bounds()
        .map_err(|e| PgError::new("55000", format!("could not use small bounds: {e}")))?;
    let wake = nix::sys::eventfd::EventFd::from_value_and_flags(
        0,
        nix::sys::eventfd::EfdFlags::EFD_NONBLOCK | nix::sys::eventfd::EfdFlags::EFD_CLOEXEC,
    )
    .map_err(|e| PgError::new("58000", format!("could not create an eventfd: {e}")))?;
    // Every process of the server inherits the descriptor, and it is never closed.
    shmem::set_wake_fd(std::os::fd::OwnedFd::from(wake).into_raw_fd());
    classify::install();
    errors::install();
    xids::install();
    super::consistency::install();
    // SAFETY: in the postmaster, where static workers are registered.
    guard::call0(|e| unsafe { sys::pgr_shim_register_coordinator(COORDINATOR_RESTART_SECONDS, e) })
}

/// Lets this process into its database, or returns the reason why it can't enter.
pub fn gate() -> Result<()> {
    // SAFETY: variables and state of this process.
    let (mine, client) = unsafe { (sys::MyDatabaseId, sys::pgr_shim_is_client()) };
    if client && !decoding::is_in_recovery() {
        restored::complete()?;
    }
    if shmem::try_shared().is_none() {
        return Ok(());
    }
    if client {
        recovery::warn_of_unbuilt_indexes()?;
    }
    if !client || decoding::is_in_recovery() {
        return Ok(());
    }
    let is_monitor = crate::pg::databases::is_monitor()?;
    membership::set_monitor(is_monitor);
    if left::has(mine) && !membership::may_see_old_data() {
        return Err(left::closed());
    }
    if !databases::is_replicated(mine) {
        if let Some(why) = rights::doubt().filter(|_| backend::is_client()) {
            return Err(rights::unknown(why));
        }
        return inherited::check_entry(mine);
    }
    if crate::pg::databases::is_extension_worker() {
        await_open()?;
    }
    if let Err(closed) = check_open() {
        // SAFETY: a variable that the postmaster has set.
        let is_upgrade = unsafe { sys::IsBinaryUpgrade };
        let name = crate::pg::databases::name(mine)?.unwrap_or_default();
        if is_upgrade || !databases::is_for_repairs(name.to_bytes()) || !is_monitor {
            return Err(closed);
        }
        if has_tables()? {
            let notice = "the replicated databases are not open on this server; this one may be out of date, and takes no writes";
            elog::log(sys::NOTICE, notice);
        }
        membership::begin_repairs();
    }
    drain::enter();
    if let Some(why) = obstacle_to_writes() {
        if !membership::may_see_old_data() {
            return Err(rights::unknown(&why));
        }
        backend::set_default_read_only(true)?;
        set_read_only(true);
        elog::log(
            sys::NOTICE,
            &format!("the database takes no writes now, because {why}"),
        );
    }
    Ok(())
}

/// Like [`gate`], for physical replication, which has no database but gets all data.
pub fn sender_gate() -> Result<()> {
    if shmem::try_shared().is_none() || decoding::is_in_recovery() {
        return Ok(());
    }
    membership::set_monitor(crate::pg::databases::is_monitor()?);
    rights::doubt().map_or(Ok(()), |why| Err(rights::unknown(why)))
}

/// Waits until the database is open, unless it never will be. Many workers are started only once.
fn await_open() -> Result<()> {
    // Helpers could not prune what they replace while this member catches up.
    crate::pg::snapshots::forget_catalog_snapshot();
    let stays_closed = || guc::gcs().is_none() || shmem::group().state() == GroupState::Witness;
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_START).woken_by(Topic::Group);
    crate::pg::databases::mortal(|| wait.until(|| Ok(check_open().is_ok() || stays_closed())))
        .map(drop)
}

/// Whether users keep rows in the database of this process.
fn has_tables() -> Result<bool> {
    let relations = catalog::rows(sys::RelationRelationId, 0, &[])?;
    Ok(relations.iter().any(|row| {
        row.number(sys::Anum_pg_class_oid) >= FIRST_NORMAL_OID
            && matches!(row.letter(sys::Anum_pg_class_relkind), b'r' | b'm')
    }))
}

/// Does the same for a client that has only named its database. The name is not known at all times,
/// so [`gate`] follows.
pub fn prefetched_gate(database: &[u8]) -> Result<()> {
    if shmem::try_shared().is_none() {
        return Ok(());
    }
    if database.is_empty() {
        return check_right();
    }
    // A witness has none of the group's databases, so it does not know their names.
    let is_replicated = !databases::is_for_repairs(database)
        && (shmem::applied().databases.has_name(database)
            || databases::is_whole_server() && guc::member_role() == MemberRole::Witness);
    if !is_replicated || decoding::is_in_recovery() {
        return Ok(());
    }
    check_open()
}

/// Returns an error if the data of this server may be wrong. A base backup would be, too.
fn check_right() -> Result<()> {
    if shmem::group().state() == GroupState::Witness {
        let message = "this server can't be copied, because it is a witness without data";
        return Err(PgError::new("57P03", message).hint("Copy another member of the group."));
    }
    if shmem::group().state() != GroupState::Failed {
        return Ok(());
    }
    let Ok(Some(reason)) = diverged::read(Path::new(shmem::DATA_DIR)) else {
        return Ok(());
    };
    let message = "this server can't be copied, because its data may be wrong";
    Err(PgError::new("57P03", message)
        .detail(reason)
        .hint("Copy another member of the group."))
}

/// Called when a transaction begins in a session that [`gate`] has made read-only.
pub fn lift_read_only() -> Result<()> {
    if obstacle_to_writes().is_none() {
        set_read_only(false);
        backend::set_default_read_only(false)?;
    }
    Ok(())
}

fn set_read_only(on: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_is_read_only = on };
}

/// Why the replicated database, which is open, takes no writes now.
fn obstacle_to_writes() -> Option<String> {
    match disks::shown_state() {
        GroupState::NoQuorum => Some("its replication group has no majority".into()),
        GroupState::Stalled => Some(disks::problem()),
        _ => None,
    }
}

/// Returns an error if the replicated database is closed to clients.
fn check_open() -> Result<()> {
    if shmem::group().database.load(Ordering::SeqCst) == 0 {
        return Ok(());
    }
    let state = shmem::group().state();
    let group = shmem::group().group_name.get();
    let closed = |why: &str, hint: &str| {
        PgError::new(
            "57P03",
            "the replicated database is not open on this server",
        )
        .detail(format!("{why} replication group \"{group}\"."))
        .hint(hint)
    };
    // SAFETY: a variable that the postmaster has set.
    if unsafe { sys::IsBinaryUpgrade } {
        return Err(PgError::new(
            "55000",
            format!("pg_upgrade can't take a member of replication group \"{group}\""),
        )
        .hint("Start this server as usual, and run ALTER DATABASE ... STOP REPLICATION."));
    }
    let other = "Connect to another member of the group.";
    let step = shmem::reports().upgrade_step.get();
    match state {
        GroupState::Online
        | GroupState::NoQuorum
        | GroupState::Stalled
        | GroupState::Lagging
        | GroupState::Draining
        | GroupState::Drained => Ok(()),
        GroupState::Witness => Err(closed("It has no data, as a witness of", other)),
        GroupState::Off | GroupState::Recovering if guc::gcs().is_none() => Err(closed(
            "\"replication_gcs\" is not set, and the database belongs to",
            "Set \"replication_gcs\" and restart the server.",
        )),
        GroupState::Off | GroupState::Recovering | GroupState::Joining if !step.is_empty() => {
            Err(closed(
                "It waits for a step of the upgrade of",
                &format!("{}.", crate::worker::errors::capitalized(&step)),
            ))
        }
        GroupState::Off | GroupState::Recovering => Err(closed(
            "It is catching up with",
            "Try again in a moment, or connect to another member of the group.",
        )),
        GroupState::Joining => Err(closed("It is joining", other)),
        GroupState::Left => Err(closed("It is leaving", "Try again in a moment.")),
        GroupState::Failed => {
            let reason = shmem::group().failure.get();
            Err(closed(
                &format!("It has failed ({reason}) as a member of"),
                other,
            ))
        }
    }
}
