//! A maintenance worker: the process that does a job for a session of another member, outside of
//! the order of commits (`locks/manager/maintenance_workers.rs`).

use super::postponed;
use crate::capture::scope::{self, Scope};
use crate::pg::group_locks::{self, with_table};
use crate::pg::guard::{self, Result};
use crate::pg::{self, elog, heap, maintenance_worker, rebuild, shmem, sys, transaction};
use crate::process::databases;
use crate::process::wait::Wait;
use crate::utility::maintenance;
use crate::worker::fresh;
use crate::worker::locks::locker::LOCKER;
use crate::worker::locks::{ask, session};
use pgr_core::ids::Gid;
use pgr_core::locks::job::{Failure, Job, VacuumOptions, Work};
use pgr_core::locks::job_slots::{JobSlot, MaintenanceWorker};
use pgr_core::shmem::part::{ProcessKind, Upkeep};
use std::cell::Cell;
use std::mem::ManuallyDrop;
use std::time::Duration;

/// A maintenance worker waits so long for another job. A statement may have one for each table.
const LINGER: Duration = Duration::from_millis(300);

thread_local! {
    /// The work that the process has begun, and not completed.
    static UNFINISHED: Cell<Option<Work>> = const { Cell::new(None) };
}

fn job_in_slot<T>(body: impl FnOnce(&mut JobSlot) -> T) -> T {
    let number = pg::databases::of_worker() as usize;
    with_table(|table| body(&mut table.head.job_slots.all[number]))
}

fn failure(sqlstate: &str, message: &str) -> Failure {
    Failure {
        sqlstate: guard::pack_sqlstate(sqlstate),
        message: message.into(),
    }
}

/// Main function of the process.
pub fn main() -> Result<()> {
    let me = MaintenanceWorker {
        slot: shmem::my_slot().0,
        pid: group_locks::identity().0,
    };
    let Some(database) = job_in_slot(|job_slot| job_slot.attach(me)) else {
        return Ok(());
    };
    transaction::before_exit(ended)?;
    enter(databases::oid(database), ProcessKind::MaintenanceWorker)?;
    // An error that ends the process lies in this memory when it is reported.
    let memory = ManuallyDrop::new(heap::Context::scratch(c"pgr maintenance")?);
    while let Some((job, after)) = Wait::on(sys::WAIT_EVENT_REPLICATION_HELPER_MAIN)
        .at_most(LINGER)
        .find(|| Ok(job_in_slot(JobSlot::take)))?
    {
        memory.reset();
        let failed = memory
            .within(|| run(&job, after))
            .err()
            .map(|error| failure(&error.sqlstate(), &error.message()));
        if failed.is_some() {
            memory.within(transaction::abort)?;
            tidy_up();
        }
        job_in_slot(|job_slot| job_slot.finish(failed));
        LOCKER.wake_manager();
    }
    Ok(())
}

/// Connects a process that maintains this member's own files.
pub(super) fn enter(database: u32, part: ProcessKind) -> Result<()> {
    rebuild::connect(database)?;
    scope::replace(Scope::Local);
    session::take_part_as(part);
    maintenance_worker::set(c"default_transaction_isolation", "read committed")
}

fn run(job: &Job, after: Gid) -> Result<()> {
    for (name, value) in maintenance_worker::SETTINGS.into_iter().zip(job.settings) {
        maintenance_worker::set(name, &value.to_string())?;
    }
    ask::await_grant(after)?;
    fresh::await_invalidations()?;
    UNFINISHED.set(Some(job.work));
    perform(job.work)?;
    UNFINISHED.set(None);
    Ok(())
}

/// Does the work, durably. Called outside of transactions; after an error one may be open.
pub(super) fn perform(work: Work) -> Result<()> {
    postponed::settings(work.relation())?.adopt()?;
    maintenance::begin(Upkeep::Concurrent)?;
    match work {
        Work::Build { table, index } if maintenance_worker::build(table, index)? => {}
        Work::Build { index, .. } | Work::Rebuild { index, .. } => {
            rebuild::drop_leftovers(index)?;
            rebuild::rebuild(index)?;
        }
        Work::Tidy { index, .. } => rebuild::drop_leftovers(index)?,
        Work::Discard { table, leftover } => rebuild::drop_leftover(table, leftover)?,
        Work::Vacuum { table, options } => maintenance_worker::vacuum(table, options)?,
        Work::Horizons {} => {
            let flags = sys::VACOPT_VACUUM | sys::VACOPT_ONLY_DATABASE_STATS;
            maintenance_worker::vacuum(
                0,
                VacuumOptions {
                    flags,
                    ..VacuumOptions::default()
                },
            )?;
        }
    }
    maintenance::end(None);
    if matches!(
        work,
        Work::Build { .. } | Work::Rebuild { .. } | Work::Discard { .. }
    ) {
        transaction::flush_all()?;
    }
    // An attempt that has failed is tidied up, and then made again.
    match work {
        Work::Tidy { .. } | Work::Discard { .. } => Ok(()),
        _ => postponed::forget_settings(work.relation()),
    }
}

/// Has the copy of an index dropped that the process leaves behind. No user would look for it here.
/// This comes before the job ends, so that the copy never seems to be a user's.
fn tidy_up() {
    if let Some(Work::Rebuild { table, index }) = UNFINISHED.take()
        && let Err(error) = postponed::add(Work::Tidy { table, index })
    {
        elog::log(sys::WARNING, &error.message());
    }
}

extern "C" fn ended(_code: std::ffi::c_int, _argument: sys::Datum) {
    guard::boundary_nofail(|| {
        tidy_up();
        job_in_slot(|job_slot| {
            job_slot.leave(failure(
                "57P01",
                "the process that did the work was terminated",
            ))
        });
    });
}
