//! Timers: elections, and repeating what may have been lost.

use super::node::{Node, RETRY_TICKS};
use crate::ids::MemberId;
use crate::limits::{ELECTION_TICKS, QUORUM_LOST_TICKS};
use raft::StateRole;

/// Own messages are all sent again after this many ticks without a delivery of one.
const RESEND_TICKS: usize = ELECTION_TICKS;
/// A snapshot without an acknowledgement is sent again after this many ticks.
const SNAPSHOT_TICKS: usize = 30 * ELECTION_TICKS;

/// A leader whose host is out of reach is not merely busy. After so many ticks of its silence, the
/// timer for the election runs so many times as fast.
const VANISHED_TICKS: usize = ELECTION_TICKS / 2;
const HASTE: usize = 6;

impl Node {
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        self.silence = self.silence.saturating_add(1);
        self.stalled += 1;
        self.acknowledged = (0, 0);
        let members = self.order.members();
        self.peers
            .retain(|id, peer| peer.up || members.contains_key(id));
        let is_gone = |leader| {
            self.peers
                .get(&leader)
                .is_none_or(|peer| !peer.up || peer.is_unreachable)
        };
        let has_vanished =
            self.silence > VANISHED_TICKS && self.other_leader().is_some_and(is_gone);
        for peer in self.peers.values_mut() {
            (peer.told, peer.is_unreachable) = (false, false);
        }
        self.tell_gone();
        self.tick_barrier();
        if self.may_campaign() {
            self.draw_timeout();
            let hurries = has_vanished || self.has_failed_campaign();
            let fired = (0..if hurries { HASTE } else { 1 }).any(|_| self.raft.tick());
            if fired && !self.is_leader() {
                self.timeout_for.0 = u64::MAX;
            }
        }
        if self.stalled >= RESEND_TICKS {
            self.stalled = 0;
            self.outbox.rewind(0);
        }
        self.watch_snapshots();
        if self.ticks.is_multiple_of(RETRY_TICKS) {
            self.retry_joins();
            self.retry_removals();
        }
        self.promote();
        self.demote();
        if !self.is_leader() {
            self.next_transfer = 0;
        }
    }

    /// Whether this member should repeat its campaign soon. Followers notice a vanished leader at
    /// nearly the same time, so they often split the vote, or ask one that has not noticed yet.
    ///
    /// A pre-vote changes no term, and its late answers still count. A real vote waits for disks,
    /// so it is given up early only after a rejection. The haste ends after a while, because a very
    /// slow group might never elect anybody with it.
    fn has_failed_campaign(&self) -> bool {
        let raft = &self.raft.raft;
        self.silence < QUORUM_LOST_TICKS as usize
            && match raft.state {
                StateRole::PreCandidate => true,
                StateRole::Candidate => {
                    let (_, rejections, _) = raft.prs().tally_votes();
                    rejections > 0
                }
                StateRole::Follower | StateRole::Leader => false,
            }
    }

    /// Tells removed members that they were removed. Most hear it when they send something. But a
    /// member that has just restarted and does not vote sends nothing. It is told after a while, so
    /// that what was ordered before its removal may still reach it.
    fn tell_gone(&mut self) {
        let mut silent = Vec::new();
        for (id, peer) in &mut self.peers {
            if peer.up && self.order.is_gone(*id) {
                peer.gone_ticks += 1;
                if peer.gone_ticks.is_multiple_of(ELECTION_TICKS) {
                    silent.push(*id);
                }
            }
        }
        for id in silent {
            self.send_gone(id);
        }
    }

    /// Whether this member may start an election. A lone voter becomes leader immediately, and Raft
    /// allows that only if its whole log is durable. Raft also searches all committed and
    /// undelivered entries for membership changes, so these entries should be in memory.
    pub(super) fn may_campaign(&self) -> bool {
        let r = &self.raft.raft;
        let log = &r.raft_log;
        self.is_leader()
            || log.persisted == log.last_index()
                && (log.applied == log.committed || self.raft.store().in_memory(log.applied + 1))
    }

    /// Replaces the election timeout that Raft draws from the system's randomness, so that a seed
    /// replays.
    fn draw_timeout(&mut self) {
        let state = (self.raft.raft.term, self.raft.raft.state);
        if self.timeout_for != state {
            self.timeout_for = state;
            // splitmix64
            self.rng = self.rng.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mut z = self.rng;
            z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            z ^= z >> 31;
            self.timeout = ELECTION_TICKS + (z % ELECTION_TICKS as u64) as usize;
        }
        self.raft.raft.set_randomized_election_timeout(self.timeout);
    }

    /// Raft waits forever for the answer to a snapshot, so a lost snapshot has to be reported.
    fn watch_snapshots(&mut self) {
        if !self.is_leader() {
            return;
        }
        let mut lost = Vec::new();
        for (&id, progress) in self.raft.raft.prs().iter() {
            let Ok(member) = u16::try_from(id).map(MemberId) else {
                continue;
            };
            let peer = self.peers.entry(member).or_default();
            if progress.state != raft::ProgressState::Snapshot {
                peer.snapshot_ticks = 0;
                continue;
            }
            peer.snapshot_ticks += 1;
            if peer.snapshot_ticks >= SNAPSHOT_TICKS {
                peer.snapshot_ticks = 0;
                lost.push(id);
            }
        }
        lost.sort_unstable();
        for id in lost {
            self.raft.report_snapshot(id, raft::SnapshotStatus::Failure);
        }
    }
}
