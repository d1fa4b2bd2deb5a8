//! The beginning and the end of a membership.

use super::site::configured;
use super::{backup, resync, subscription};
use crate::pg::guard::{PgError, Result};
use crate::pg::sequence::with_ranges;
use crate::pg::shmem;
use crate::process::announce::announce;
use crate::process::{answers, databases, left, membership};
use pgr_core::datadir::database_list::List;
use pgr_core::datadir::group_file::{DIR, State};
use pgr_core::datadir::join_signal;
use pgr_core::datadir::left_group::Left;
use pgr_core::datadir::{crashes, diverged, resync_files};
use pgr_core::group_state::GroupState;
use pgr_core::ids::{Gid, GroupId, Oid};
use pgr_core::runtime::start;
use pgr_core::shmem::ranges::Ranges;
use std::path::Path;
use std::sync::atomic::Ordering;

/// Sets the group that this server is about to belong to, and the position of its data.
pub fn begin_at(group: GroupId, name: &str, gid: Gid, list: &List) {
    if shmem::group().id() != group {
        answers::forget_group();
        shmem::applied().failover.places.clear();
    }
    shmem::group().group_id.store(group.0, Ordering::Relaxed);
    shmem::group().group_name.set(name);
    shmem::group().set_column_versions(false);
    databases::begin_with(list);
    for turn in [&shmem::order().logged, &shmem::order().visible] {
        turn.start(gid);
    }
    shmem::group().recovered_gid.store(gid.0, Ordering::Relaxed);
    with_ranges(Ranges::clear);
    crate::pg::group_locks::with_table(|table| table.stocks.clear());
    shmem::reports().lacking_gid.store(0, Ordering::SeqCst);
    shmem::lock_state().forget_group();
    shmem::order().recent.clear();
    shmem::order().replaced_gid.store(0, Ordering::SeqCst);
    shmem::reports().catalog_gid.store(0, Ordering::SeqCst);
    shmem::reports().login_gid.store(0, Ordering::SeqCst);
    shmem::shared().answers().clear();
    shmem::order().row_hashes.clear();
    crate::process::singleton::forget_takeovers();
    crate::process::group_time::forget_commits();
}

/// Makes this server one that has a copy of a group's database, and has not joined yet. The
/// coordinator goes on from there.
pub fn enter(state: &State, list: &List) -> Result<()> {
    let data_dir = Path::new(shmem::DATA_DIR);
    let entered = configured().and_then(|_| {
        let failed = |e: std::io::Error| e.to_string();
        start::forget(&data_dir.join(DIR)).map_err(|e| e.to_string())?;
        forget_failures().map_err(failed)?;
        join_signal::settle(data_dir).map_err(failed)?;
        begin_at(state.group, &state.name, state.gid, list);
        membership::adopt_formats(state);
        shmem::with_state_lock(|| {
            list.write(data_dir).map_err(failed)?;
            state.write(data_dir).map_err(failed)?;
            shmem::group().begin_recovery(state.database.0);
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
pub(super) fn forget_failures() -> std::io::Result<()> {
    let data_dir = Path::new(shmem::DATA_DIR);
    diverged::remove(data_dir)?;
    crashes::forget(data_dir)?;
    pgr_core::datadir::comparisons::forget(data_dir)?;
    pgr_core::datadir::holds::forget(data_dir)?;
    resync_files::withdraw(data_dir)?;
    resync_files::forget_inherited(data_dir)?;
    resync_files::settle(data_dir)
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
        name: shmem::group().group_name.get(),
    })
}

/// Ends the membership of this server. Its database becomes an ordinary one, but accepts no writes
/// if other members continue with the group.
pub(super) fn abandon_membership() -> Result<()> {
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
    resync::discard();
    shmem::reports().members.set(&[]);
    shmem::reports().open_transactions.set(&[]);
    start::forget(&Path::new(shmem::DATA_DIR).join(DIR)).map_err(|e| failed(&e))?;
    match configured() {
        Ok(options) if others.is_some() => backup::forget(&options.secret).map_err(|e| failed(&e)),
        _ => Ok(()),
    }
}
