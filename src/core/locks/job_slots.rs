//! Where the manager gives jobs to maintenance workers, and gets their results. The job slots are
//! in the table of locks. All bytes 0 are their initial state.

use super::job::{Failure, Job};
use crate::codec::Codec;
use crate::ids::Gid;
use crate::limits::MAINTENANCE_WORKERS_MAX;

/// Room for a job, or for a failure with most of its message.
const NOTE_BYTES: usize = 512;
/// A job that is forgotten before its end is applied is done once more.
const DONE_KEPT: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
enum Stage {
    Vacant = 0,
    /// The note has a job.
    Offered,
    Taken,
    /// The note has the result.
    Finished,
    /// The maintenance worker was told to end.
    Dismissed,
}

/// The process in a job slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(C)]
pub struct MaintenanceWorker {
    /// Process slot of the maintenance worker.
    pub slot: u32,
    /// PID of the maintenance worker; 0 for no process.
    pub pid: i32,
}

/// The place of one maintenance worker.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct JobSlot {
    stage: Stage,
    database: u32,
    maintenance_worker: MaintenanceWorker,
    note: [u8; NOTE_BYTES],
}

impl JobSlot {
    fn write(&mut self, stage: Stage, note: &impl Codec) {
        note.put(&mut &mut self.note[..]);
        self.stage = stage;
    }

    fn read<T: Codec>(&mut self, from: Stage, to: Stage) -> Option<T> {
        let note = (self.stage == from).then(|| T::get(&mut &self.note[..]))??;
        self.stage = to;
        Some(note)
    }

    /// The process in this job slot, if there is one.
    #[must_use]
    pub fn maintenance_worker(&self) -> Option<MaintenanceWorker> {
        Some(self.maintenance_worker).filter(|maintenance_worker| maintenance_worker.pid != 0)
    }

    /// Gives the slot to a new process. Returns the number of the database to which that must
    /// connect, or `None` if it is not needed.
    pub fn attach(&mut self, maintenance_worker: MaintenanceWorker) -> Option<u32> {
        (self.stage == Stage::Offered && self.maintenance_worker().is_none()).then(|| {
            self.maintenance_worker = maintenance_worker;
            self.database
        })
    }

    /// Takes the job, and the GID that its session had seen.
    pub fn take(&mut self) -> Option<(Job, Gid)> {
        self.read(Stage::Offered, Stage::Taken)
    }

    /// The job that the process has taken, and has not left yet.
    #[must_use]
    pub fn job_under_way(&self) -> Option<Job> {
        matches!(self.stage, Stage::Taken | Stage::Dismissed)
            .then(|| Job::get(&mut &self.note[..]))?
    }

    /// Notes the result of that job.
    pub fn finish(&mut self, mut failure: Option<Failure>) {
        if let Some(failure) = &mut failure {
            failure.message.truncate(NOTE_BYTES - 16);
        }
        if self.stage == Stage::Taken {
            self.write(Stage::Finished, &failure);
        }
    }

    /// Called when the process ends. A job that it has not taken gets another one.
    pub fn leave(&mut self, unfinished: Failure) {
        self.finish(Some(unfinished));
        self.maintenance_worker.pid = 0;
        if self.stage == Stage::Dismissed {
            self.stage = Stage::Vacant;
        }
    }

    pub(super) fn take_result(&mut self) -> Option<Option<Failure>> {
        self.read(Stage::Finished, Stage::Vacant)
    }

    /// Takes the job back. Returns the process that must be ended for that.
    pub(super) fn dismiss(&mut self) -> Option<MaintenanceWorker> {
        let works = matches!(self.stage, Stage::Taken | Stage::Dismissed);
        self.stage = if works {
            Stage::Dismissed
        } else {
            Stage::Vacant
        };
        self.maintenance_worker().filter(|_| works)
    }
}

/// All job slots.
#[derive(Debug)]
#[repr(C)]
pub struct JobSlots {
    /// By their numbers.
    pub all: [JobSlot; MAINTENANCE_WORKERS_MAX],
    done: [u64; DONE_KEPT],
    next_done: usize,
}

impl Default for JobSlots {
    fn default() -> JobSlots {
        let job_slot = JobSlot {
            stage: Stage::Vacant,
            database: 0,
            maintenance_worker: MaintenanceWorker { slot: 0, pid: 0 },
            note: [0; NOTE_BYTES],
        };
        JobSlots {
            all: [job_slot; MAINTENANCE_WORKERS_MAX],
            done: [0; DONE_KEPT],
            next_done: 0,
        }
    }
}

impl JobSlots {
    /// Puts a job into a job slot, if possible into one whose maintenance worker is in its database
    /// already.
    pub(super) fn offer(&mut self, job: Job, after: Gid) -> Option<usize> {
        let fits = |job_slot: &JobSlot| {
            job_slot.stage == Stage::Vacant
                && (job_slot.maintenance_worker().is_none() || job_slot.database == job.database)
        };
        let fitting = self
            .all
            .iter_mut()
            .enumerate()
            .filter(|(_, job_slot)| fits(job_slot));
        let (number, job_slot) =
            fitting.min_by_key(|(_, job_slot)| job_slot.maintenance_worker().is_none())?;
        job_slot.database = job.database;
        job_slot.write(Stage::Offered, &(job, after));
        Some(number)
    }

    pub(super) fn note_done(&mut self, job: u64) {
        self.done[self.next_done] = job;
        self.next_done = (self.next_done + 1) % DONE_KEPT;
    }

    /// Whether this member has lately done the job with this id.
    #[must_use]
    pub fn has_done(&self, job: u64) -> bool {
        job != 0 && self.done.contains(&job)
    }
}
