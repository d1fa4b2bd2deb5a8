//! Jobs that this member does for sessions of other members.
//!
//! A job ends with the remote strong lock of its session. So a cancel, an error and a lost fencing
//! token need no message of their own.

use super::{Manager, Output};
use crate::codec::Codec;
use crate::ids::Gid;
use crate::locks::frame::Ticket;
use crate::locks::home::Answers;
use crate::locks::job::{Failure, Job};
use crate::locks::job_slots::{JobSlot, MaintenanceWorker};
use crate::locks::key::Owner;
use crate::locks::request::Answer;
use crate::locks::server::Server;
use crate::locks::survey::Edge;
use std::collections::BTreeMap;
use std::time::Duration;

/// A process that has not come to its job slot is asked for again after this time.
const START_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug)]
enum Progress {
    /// No job slot is free.
    Queued,
    /// The slot of the job, and when a process was last asked for.
    JobInSlot(usize, Duration),
    Finished(Option<Failure>),
}

#[derive(Debug)]
struct Entry {
    job: Job,
    after: Gid,
    progress: Progress,
    /// Number of the question by which the session waits for the result.
    collector: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    entries: BTreeMap<Owner, Entry>,
    pub is_due: bool,
}

impl State {
    /// Handles the release of a session's locks, which also withdraws its question.
    pub fn released(&mut self, owner: Owner) {
        if let Some(entry) = self.entries.get_mut(&owner) {
            (entry.collector, self.is_due) = (None, true);
        }
    }

    /// The encoded result of a session's job, once there is one.
    pub fn result(&self, owner: Owner) -> Option<Vec<u8>> {
        match &self.entries.get(&owner)?.progress {
            Progress::Finished(failure) => Some(failure.encoded()),
            _ => None,
        }
    }
}

fn end(MaintenanceWorker { pid, .. }: MaintenanceWorker) -> Output {
    Output::Signal {
        pid,
        terminates: true,
    }
}

impl<S: Server> Manager<S> {
    pub(super) fn delegated(&mut self, owner: Owner, job: Job, after: Gid) {
        let entry = Entry {
            job,
            after,
            progress: Progress::Queued,
            collector: None,
        };
        if let Some(earlier) = self.maintenance_workers.entries.insert(owner, entry) {
            self.dismiss(&earlier);
        }
        self.maintenance_workers.is_due = true;
    }

    /// Lets a session wait for its job. Returns false if this member has none.
    pub(super) fn collect(&mut self, owner: Owner, number: u64) -> bool {
        self.maintenance_workers.is_due = true;
        let entry = self.maintenance_workers.entries.get_mut(&owner);
        entry.map(|entry| entry.collector = Some(number)).is_some()
    }

    fn job_in_slot<T>(&self, job_slot: usize, body: impl FnOnce(&mut JobSlot) -> T) -> T {
        self.server
            .with_table(|table| body(&mut table.head.job_slots.all[job_slot]))
    }

    fn dismiss(&mut self, entry: &Entry) {
        if let Progress::JobInSlot(job_slot, _) = entry.progress {
            self.out
                .extend(self.job_in_slot(job_slot, JobSlot::dismiss).map(end));
        }
    }

    /// Ends all jobs, also those of an earlier incarnation.
    pub(super) fn dismiss_all(&mut self) {
        self.maintenance_workers = State::default();
        self.server.with_table(|table| {
            let working = table
                .head
                .job_slots
                .all
                .iter_mut()
                .filter_map(JobSlot::dismiss);
            self.out.extend(working.map(end));
        });
    }

    /// Starts and ends jobs, and answers the sessions that need not wait any more.
    pub(super) fn serve_jobs(&mut self, answers: &mut Answers) {
        if !std::mem::take(&mut self.maintenance_workers.is_due) {
            return;
        }
        for (owner, mut entry) in std::mem::take(&mut self.maintenance_workers.entries) {
            let has_remote_lock = self.remote_locks.holds(owner, entry.job.key());
            if has_remote_lock {
                self.advance(&mut entry);
            }
            // Nobody waits for a sick member. It does the work later.
            let lasts = has_remote_lock
                && (matches!(entry.progress, Progress::Finished(_)) || !self.around.is_sick);
            let answer = match entry.progress {
                Progress::Finished(Some(_)) => Some(Answer::Busy {}),
                Progress::Queued | Progress::JobInSlot(..) if lasts => None,
                _ => Some(Answer::Granted { gid: self.last_gid }),
            };
            if let Some(answer) = answer
                && let Some(number) = entry.collector.take()
            {
                if matches!(entry.progress, Progress::Finished(None)) {
                    self.server
                        .with_table(|table| table.head.job_slots.note_done(entry.job.id));
                }
                answers.push((
                    owner.member,
                    Ticket {
                        slot: owner.slot,
                        number,
                    },
                    answer,
                ));
            }
            if lasts {
                self.maintenance_workers.entries.insert(owner, entry);
            } else {
                self.dismiss(&entry);
            }
        }
    }

    fn advance(&mut self, entry: &mut Entry) {
        let now = self.server.now();
        let called = match entry.progress {
            Progress::Queued if !self.around.is_sick => self
                .server
                .with_table(|table| table.head.job_slots.offer(entry.job, entry.after)),
            Progress::JobInSlot(job_slot, asked) => {
                match self.job_in_slot(job_slot, |job_slot| {
                    (job_slot.take_result(), job_slot.maintenance_worker())
                }) {
                    (Some(result), _) => {
                        entry.progress = Progress::Finished(result);
                        None
                    }
                    (None, maintenance_worker) => (maintenance_worker.is_none()
                        && now > asked + START_TIMEOUT)
                        .then_some(job_slot),
                }
            }
            _ => None,
        };
        if let Some(job_slot) = called {
            entry.progress = Progress::JobInSlot(job_slot, now);
            self.out.push(
                match self.job_in_slot(job_slot, |job_slot| job_slot.maintenance_worker()) {
                    Some(maintenance_worker) => Output::Wake(maintenance_worker.slot),
                    None => Output::StartMaintenanceWorker(job_slot),
                },
            );
        }
    }

    /// The sessions that wait for maintenance workers of this member.
    pub(super) fn edges_to_maintenance_workers(&self) -> impl Iterator<Item = Edge> {
        self.maintenance_workers
            .entries
            .iter()
            .filter_map(|(owner, entry)| {
                let Progress::JobInSlot(job_slot, _) = entry.progress else {
                    return None;
                };
                let maintenance_worker =
                    self.job_in_slot(job_slot, |job_slot| job_slot.maintenance_worker())?;
                Some(Edge::local(
                    *owner,
                    entry.collector?,
                    self.owner(maintenance_worker.slot),
                ))
            })
    }
}
