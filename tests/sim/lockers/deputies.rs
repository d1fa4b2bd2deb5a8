//! The processes that do jobs. They use their desks as `src/apply/deputy.rs` does.

use super::check::Checker;
use pgr_core::locks::desks::{Deputy, Desk};
use pgr_core::locks::job::Failure;
use pgr_core::locks::server::Server;
use support::machine::{Machine, SLOTS};
use support::rng::Rng;

/// A job whose id is a multiple of this lasts until it is dismissed.
pub const ENDLESS: u64 = 5;

struct Process {
    desk: usize,
    pid: i32,
    is_seated: bool,
    is_terminated: bool,
    job: Option<u64>,
}

#[derive(Default)]
pub struct Deputies {
    running: Vec<Process>,
    last_pid: i32,
}

impl Deputies {
    pub fn start(&mut self, desk: usize) {
        self.last_pid += 1;
        self.running.push(Process {
            desk,
            pid: self.last_pid,
            is_seated: false,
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
                    process.step(&mut table.head.desks.all[process.desk], rng, check)
                })
        });
    }
}

impl Process {
    /// Returns whether the process goes on.
    fn step(&mut self, desk: &mut Desk, rng: &mut Rng, check: &mut Checker) -> bool {
        let failure = Failure {
            sqlstate: 1,
            message: vec![b'x'; 1000],
        };
        if !self.is_seated {
            // A fork can fail.
            let deputy = Deputy {
                slot: (SLOTS + self.desk) as u32,
                pid: self.pid,
            };
            self.is_seated = rng.per_mille(950) && desk.sit_down(deputy).is_some();
            return self.is_seated;
        }
        if self.is_terminated || self.job.is_none() && rng.per_mille(50) {
            check.count(if self.is_terminated {
                "deputy dismissed"
            } else {
                "deputy idle"
            });
            desk.leave(failure);
            return false;
        }
        match self.job {
            None => self.job = desk.take().map(|(job, _)| job.id),
            Some(id) if id.is_multiple_of(ENDLESS) => {}
            Some(id) => {
                let fails = rng.per_mille(50);
                *check.jobs.entry(id).or_default() += usize::from(!fails);
                desk.finish(fails.then_some(failure));
                self.job = None;
            }
        }
        true
    }
}
