//! The processes that do jobs. They use their job slots as `src/apply/maintenance_worker.rs` does.

use super::check::Checker;
use pgr_core::locks::job::Failure;
use pgr_core::locks::job_slots::{JobSlot, MaintenanceWorker};
use pgr_core::locks::server::Server;
use support::machine::{Machine, SLOTS};
use support::rng::Rng;

/// A job whose id is a multiple of this lasts until it is dismissed.
pub const ENDLESS: u64 = 5;

struct Process {
    job_slot: usize,
    pid: i32,
    is_attached: bool,
    is_terminated: bool,
    job: Option<u64>,
}

#[derive(Default)]
pub struct MaintenanceWorkers {
    running: Vec<Process>,
    last_pid: i32,
}

impl MaintenanceWorkers {
    pub fn start(&mut self, job_slot: usize) {
        self.last_pid += 1;
        self.running.push(Process {
            job_slot,
            pid: self.last_pid,
            is_attached: false,
            is_terminated: false,
            job: None,
        });
    }

    pub fn terminate(&mut self, pid: i32) {
        self.running
            .iter_mut()
            .for_each(|process| process.is_terminated |= process.pid == pid);
    }

    pub fn are_gone(&self) -> bool {
        self.running.is_empty()
    }

    pub fn step(&mut self, machine: &Machine, rng: &mut Rng, check: &mut Checker) {
        self.running.retain_mut(|process| {
            rng.per_mille(700)
                || machine.with_table(|table| {
                    process.step(&mut table.head.job_slots.all[process.job_slot], rng, check)
                })
        });
    }
}

impl Process {
    /// Returns whether the process goes on.
    fn step(&mut self, job_slot: &mut JobSlot, rng: &mut Rng, check: &mut Checker) -> bool {
        let failure = Failure {
            sqlstate: 1,
            message: vec![b'x'; 1000],
        };
        if !self.is_attached {
            // A fork can fail.
            let maintenance_worker = MaintenanceWorker {
                slot: (SLOTS + self.job_slot) as u32,
                pid: self.pid,
            };
            self.is_attached = rng.per_mille(950) && job_slot.attach(maintenance_worker).is_some();
            return self.is_attached;
        }
        if self.is_terminated || self.job.is_none() && rng.per_mille(50) {
            check.count(if self.is_terminated {
                "maintenance worker dismissed"
            } else {
                "maintenance worker idle"
            });
            job_slot.leave(failure);
            return false;
        }
        match self.job {
            None => self.job = job_slot.take().map(|(job, _)| job.id),
            Some(id) if id.is_multiple_of(ENDLESS) => {}
            Some(id) => {
                let fails = rng.per_mille(50);
                *check.jobs.entry(id).or_default() += usize::from(!fails);
                job_slot.finish(fails.then_some(failure));
                self.job = None;
            }
        }
        true
    }
}
