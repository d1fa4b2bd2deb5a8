//! Passes clients' cancel requests to the other members.
//!
//! A client sends its next query when the server has closed the connection of the cancel request.
//! So that waits until the others have answered, or else the request could hit the next query.

use crate::coordinator::cancel;
use crate::ids::MemberId;
use crate::pg::{elog, group_locks, shmem, sys};
use crate::process::{channel, wait};
use crate::shmem::cancels::Request;
use crate::shmem::imsg::wake;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Longest wait for the other members.
const PATIENCE: Duration = Duration::from_secs(1);
const RECHECK_INTERVAL: Duration = Duration::from_micros(200);

/// Called by the process that has read a cancel request. Returns true if nothing is left to do.
#[must_use]
pub fn forward(request: &Request) -> bool {
    if shmem::try_shared().is_none() {
        return false;
    }
    let is_open = shmem::group().is_open() && channel::has_coordinator();
    let has_others = is_open && shmem::reports().members.get().len() > 1;
    let Some(ticket) = has_others
        .then(|| shmem::sessions().cancels.post(request))
        .flatten()
    else {
        return false;
    };
    wake::ring(shmem::bell());
    // Two machines can have the same PID, so the request goes on even if this one has it.
    serve(request);
    let begun = Instant::now();
    while shmem::sessions().cancels.is_open(ticket) && begun.elapsed() < PATIENCE {
        wait::pause(RECHECK_INTERVAL, sys::WAIT_EVENT_REPLICATION_ANSWER);
    }
    true
}

/// The coordinator's side.
#[derive(Default)]
pub struct Forwarder {
    /// The number of requests at the last look.
    posted: u64,
    /// The requests that were sent on, and the members that have not answered.
    open: BTreeMap<u64, (Instant, BTreeSet<MemberId>)>,
    answers: Vec<(MemberId, Bytes)>,
}

fn serve(request: &Request) {
    if group_locks::has_process(request.pid)
        && let Err(error) = group_locks::cancel(request.pid, &request.key)
    {
        elog::log(sys::LOG, &format!("could not cancel a query: {error}"));
    }
}

impl Forwarder {
    /// Handles a frame of another member.
    pub fn frame(&mut self, from: MemberId, frame: &[u8]) {
        match cancel::decode(frame) {
            Some((ticket, Some(request))) => {
                serve(&request);
                self.answers.push((from, cancel::encode(ticket, None)));
            }
            Some((ticket, None)) => drop(
                self.open
                    .get_mut(&ticket)
                    .map(|(_, left)| left.remove(&from)),
            ),
            None => {}
        }
    }

    /// Appends the frames for the `others`.
    pub fn drain(
        &mut self,
        others: impl Iterator<Item = MemberId> + Clone,
        frames: &mut Vec<(MemberId, Bytes)>,
    ) {
        let cancels = &shmem::sessions().cancels;
        frames.append(&mut self.answers);
        let posted = cancels.posted();
        if std::mem::replace(&mut self.posted, posted) != posted {
            for (ticket, request) in cancels.open() {
                self.open.entry(ticket).or_insert_with(|| {
                    frames.extend(
                        others
                            .clone()
                            .map(|to| (to, cancel::encode(ticket, Some(&request)))),
                    );
                    (Instant::now(), others.clone().collect())
                });
            }
        }
        let is_over = |_: &u64, (since, left): &mut (Instant, BTreeSet<MemberId>)| {
            left.is_empty() || since.elapsed() >= PATIENCE
        };
        self.open
            .extract_if(.., is_over)
            .for_each(|(ticket, _)| cancels.finish(ticket));
    }
}
