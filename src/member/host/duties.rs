//! Tells the supervisor what this server knows, and does what that decides.

use super::{PgHost, own_dir};
use crate::member::collations;
use crate::pg::victim::{self, Cause, Local};
use crate::pg::{backend, elog, guc, shmem, sys, two_phase};
use crate::process::{disks, lag_bound, singleton};
use pgr_core::coordinator::supervisor::{Duty, Situation};
use pgr_core::coordinator::vitals::Vitals;
use pgr_core::coordinator::{Event, Stats};
use pgr_core::ids::{Gid, Incarnation, MemberId};
use pgr_core::runtime::rejoin;
use pgr_core::shmem::{SlotNo, clock};
use std::sync::atomic::Ordering;

impl PgHost {
    pub(super) fn supervise(&mut self, stats: &Stats, connected: &dyn Fn(MemberId) -> bool) {
        let now = clock::now();
        let vitals = Vitals {
            clock: Some(backend::now()),
            state: disks::shown_state(),
            priority: guc::leader_priority(),
            committed: shmem::order().shown(),
            flush: self.flushes.mean,
            collations: self.collations,
            max_prepared: self.has_data.then(two_phase::limit),
            ..Vitals::default()
        };
        let situation = Situation {
            now,
            stats,
            connected,
            vitals,
            flushed: self.positions.flushed(),
            log_waits: self.flushes.waiting,
            lag_bound: lag_bound::bound(),
            join_timeout: guc::join_timeout(),
            idle_log_bytes: guc::idle_transaction_log_bytes(),
            may_lag: shmem::board().mode().sheds_slow_members(),
            drain: guc::drains().then(|| self.locks.manager.has_yielded()),
        };
        for duty in self.supervisor.tick(&situation, shmem::reports()) {
            self.fulfil(duty);
        }
        collations::set_differing(self.supervisor.monitor.differing_collations());
    }

    /// Starts or ends the background workers that run on one member only.
    pub(super) fn place_singletons(&self, is_online: bool) {
        let directory = self.locks.manager.directory();
        let incarnation = Incarnation(shmem::group().incarnation.load(Ordering::SeqCst));
        let is_here = match directory.mode().has_senior_singletons() {
            true => directory.senior() == Some((shmem::group().me(), incarnation)),
            false => self.leads,
        };
        singleton::run(is_online && is_here);
    }

    /// Ends the work of a helper on a transaction that won't commit. It may be building an index.
    pub(super) fn interrupt_stream(&self, helper: SlotNo) {
        let id = self.shared.slot(helper).ticket.load(Ordering::SeqCst);
        self.abort(
            helper,
            id,
            Cause {
                gid: Gid::UNPLACED,
                ..Cause::LOG
            },
        );
    }

    fn abort(&self, slot: SlotNo, ticket: u64, cause: Cause) {
        let (process, id) = (slot.0.cast_signed(), ticket as u32);
        if let Err(e) = victim::request_abort(self.shared.slot(slot), Local { process, id }, cause)
        {
            elog::log(
                sys::LOG,
                &format!("replication group: could not end a transaction: {e}"),
            );
        }
    }

    fn fulfil(&mut self, duty: Duty) {
        let tell = |level, news: &str| elog::log(level, &format!("replication group: {news}"));
        match duty {
            Duty::Send(to, frame) => self.frames.push((to, frame)),
            Duty::Warn(problem) => tell(sys::WARNING, &problem),
            Duty::Stalled(true) => tell(sys::WARNING, &disks::problem()),
            Duty::Stalled(false) => tell(sys::LOG, "this server is no longer stalled"),
            Duty::Lagging(lags) => {
                tell(
                    sys::LOG,
                    if lags {
                        disks::LAGS
                    } else {
                        "this server keeps up again"
                    },
                );
                self.locks.events.push_back(Event::Lagging(lags));
            }
            Duty::Fail(reason) => self.broken = Some(reason),
            Duty::Remember(others) => {
                let dir = own_dir();
                if let Err(e) = rejoin::remember(&dir, &others).and_then(|()| rejoin::settle(&dir))
                {
                    tell(sys::WARNING, &format!("could not store the members: {e}"));
                }
            }
            Duty::AbortIdle(of) => self.abort(SlotNo(of.worker), of.ticket, Cause::LOG),
        }
    }
}
