//! Membership changes: servers that join, learners that become voters, and members that are
//! removed. The log has at most one uncommitted change at a time.

use super::kind;
use super::log::Member;
use super::members::{JoinReply, JoinRequest};
use super::node::{Node, RETRY_TICKS};
use super::ready::conf_change;
use super::wire::{Change, Frame};
use crate::gcs::Output;
use crate::ids::MemberId;
use crate::limits::{HALF_OPEN_MAX, IN_STEP_ENTRIES_MAX, MEMBERS_MAX};
use bytes::Bytes;
use raft::ProgressState;
use raft::eraftpb::ConfChangeType;

/// A request to join that has no answer after this many ticks should be tried elsewhere.
const JOIN_TICKS: usize = 20 * RETRY_TICKS;
/// Ticks between two attempts to hand the leadership over.
const TRANSFER_TICKS: usize = 8 * RETRY_TICKS;

impl Node {
    /// Accepts a request to join. The answer follows when this member delivers the membership
    /// change.
    pub(super) fn join(&mut self, connection: u64, request: Bytes) {
        let refusal = match JoinRequest::decode(request.clone()) {
            Err(e) => Some(JoinReply::Refused(format!("the request to join {e}"))),
            Ok(_) if self.joins.len() >= HALF_OPEN_MAX => {
                Some(JoinReply::Retry("too many servers are joining".into()))
            }
            Ok(_) => None,
        };
        if let Some(reply) = refusal {
            return self.answer(connection, &reply);
        }
        self.joins.insert(connection, (request, 0));
        self.answer_joins();
        self.push_join(connection);
    }

    fn answer(&mut self, connection: u64, reply: &JoinReply) {
        self.joins.remove(&connection);
        self.out.push(Output::JoinReply {
            connection,
            bytes: reply.encode(),
        });
    }

    /// Answers the servers that have become members.
    pub(super) fn answer_joins(&mut self) {
        let mut answers = Vec::new();
        for (&connection, (request, _)) in &self.joins {
            let nonce = JoinRequest::decode(request.clone()).map(|r| r.nonce);
            let members = self.order.members();
            if let Some(m) = members.values().find(|m| Ok(m.nonce) == nonce) {
                let reply = JoinReply::Accepted {
                    member: m.id,
                    members: members.values().cloned().collect(),
                };
                answers.push((connection, reply));
            }
        }
        for (connection, reply) in answers {
            self.answer(connection, &reply);
        }
    }

    /// Passes on the leader's refusal. This member itself repeats requests that can be tried again.
    pub(super) fn join_refused(&mut self, connection: u64, reply: Bytes) {
        if let Ok(reply @ (JoinReply::Refused(_) | JoinReply::Outdated)) = JoinReply::decode(reply)
            && self.joins.contains_key(&connection)
        {
            self.answer(connection, &reply);
        }
    }

    pub(super) fn retry_joins(&mut self) {
        let connections: Vec<u64> = self.joins.keys().copied().collect();
        for connection in connections {
            let age = self.joins.get_mut(&connection).map(|(_, age)| {
                *age += RETRY_TICKS;
                *age
            });
            if age.is_some_and(|age| age > JOIN_TICKS) {
                let reply = JoinReply::Retry("no majority of the group answered in time".into());
                self.answer(connection, &reply);
            } else {
                self.push_join(connection);
            }
        }
    }

    fn push_join(&mut self, connection: u64) {
        let Some((request, _)) = self.joins.get(&connection) else {
            return;
        };
        let request = request.clone();
        if self.is_leader() {
            if let Err(reply @ (JoinReply::Refused(_) | JoinReply::Outdated)) =
                self.consider_join(request)
            {
                self.answer(connection, &reply);
            }
        } else if let Some(leader) = self.other_leader() {
            let frame = Frame::Join {
                connection,
                request,
            };
            self.send(leader, &frame);
        }
    }

    /// Called by the leader. Proposes the membership change if that is possible now.
    pub(super) fn consider_join(&mut self, request: Bytes) -> Result<(), JoinReply> {
        let refuse = |why: String| Err(JoinReply::Refused(why));
        let request = match JoinRequest::decode(request) {
            Ok(r) => r,
            Err(e) => return refuse(format!("the request to join {e}")),
        };
        let members = self.order.members();
        if request.group != self.config.group {
            return refuse("the copy belongs to another group".into());
        }
        if !kind::may_join(
            &self.config.fingerprint,
            &request.fingerprint,
            self.collations,
        ) {
            return refuse(format!(
                "the server is not of the members' kind: it is \"{}\", they are \"{}\"",
                request.fingerprint, self.config.fingerprint
            ));
        }
        if members.values().any(|m| m.nonce == request.nonce) {
            return Ok(());
        }
        if request.nonce == 0 || !request.address.contains(':') {
            return refuse("the request to join has no address".into());
        }
        if self.raft.store().mark_for(request.gid).is_none() {
            return Err(JoinReply::Outdated);
        }
        let is_old = |m: &&Member| {
            m.address.eq_ignore_ascii_case(&request.address) || Some(m.id) == request.replaces
        };
        if let Some(old) = members.values().find(is_old) {
            let id = old.id;
            let alive = id == self.config.me || self.peers.get(&id).is_some_and(|p| p.up);
            if alive {
                return refuse(format!(
                    "member {id} is connected and has the address \"{}\"",
                    old.address
                ));
            }
            // That server lost its identity, and returns as a new member.
            self.removals.insert(id);
            self.retry_removals();
            return Err(JoinReply::Retry(format!("member {id} is being dropped")));
        }
        let number = self.order.next_member();
        if members.len() >= MEMBERS_MAX || number == u16::MAX {
            return refuse(format!("the group has {} members already", members.len()));
        }
        let change = Change::Add(Member {
            id: MemberId(number),
            voter: false,
            nonce: request.nonce,
            gid: request.gid,
            address: request.address,
        });
        if self.propose_change(&change) {
            Ok(())
        } else {
            let why = "another membership change is under way";
            Err(JoinReply::Retry(why.into()))
        }
    }

    /// Proposes a change unless another one is in progress.
    fn propose_change(&mut self, change: &Change) -> bool {
        let (id, in_raft) = change.in_raft();
        // Raft wants one in any case. It is not applied then.
        let kind = in_raft.unwrap_or(ConfChangeType::AddNode);
        // A leader knows all changes only after an entry of its own term is committed.
        let r = &self.raft.raft;
        if r.has_pending_conf() || !r.commit_to_current_term() || r.lead_transferee.is_some() {
            return false;
        }
        let proposed = self
            .raft
            .propose_conf_change(change.encode(), conf_change(kind, id));
        proposed.is_ok()
    }

    /// Called by the leader. Proposes another address of a member, unless somebody has it.
    pub(super) fn move_member(&mut self, id: MemberId, address: String) {
        let members = self.order.members();
        if members.contains_key(&id) && members.values().all(|m| m.address != address) {
            self.propose_change(&Change::Move(id, address));
        }
    }

    /// Lets a learner that has caught up vote.
    pub(super) fn promote(&mut self) {
        if !self.is_leader() || self.raft.raft.has_pending_conf() {
            return;
        }
        let committed = self.raft.raft.raft_log.committed;
        let in_step = self.order.members().values().find(|m| {
            let progress = self.raft.raft.prs().get(u64::from(m.id.0));
            !m.voter
                && !self.removals.contains(&m.id)
                && !self.wants_no_vote(m.id)
                && progress.is_some_and(|p| {
                    p.state == ProgressState::Replicate
                        && p.matched > 0
                        && p.matched + IN_STEP_ENTRIES_MAX >= committed
                })
        });
        if let Some(id) = in_step.map(|m| m.id) {
            self.propose_change(&Change::Promote(id));
        }
    }

    fn wants_no_vote(&self, id: MemberId) -> bool {
        self.abstains && id == self.config.me || self.peers.get(&id).is_some_and(|p| p.abstains)
    }

    /// Takes the vote from a member that wants none, if the voters that remain have a majority
    /// here.
    pub(super) fn demote(&mut self) {
        if !self.is_leader() {
            return;
        }
        let voters = self.order.members().values().filter(|m| m.voter);
        let voters: Vec<MemberId> = voters.map(|m| m.id).collect();
        let Some(&id) = voters.iter().find(|id| self.wants_no_vote(**id)) else {
            return;
        };
        let me = self.config.me;
        let willing = voters.iter().copied().filter(|id| !self.wants_no_vote(*id));
        if self.abstains {
            return self.transfer_to(&willing.collect::<Vec<_>>());
        }
        let is_present = |other: &&MemberId| {
            **other != id && (**other == me || self.peers.get(other).is_some_and(|p| p.up))
        };
        if voters.iter().filter(is_present).count() >= raft::majority(voters.len() - 1) {
            self.propose_change(&Change::Demote(id));
        }
    }

    /// Removes members. The leader proposes the change; other members ask the leader.
    pub(super) fn retry_removals(&mut self) {
        let members = self.order.members();
        self.removals.retain(|id| members.contains_key(id));
        let Some(&id) = self.removals.first() else {
            return;
        };
        let others = members.values().filter(|m| m.voter && m.id != id).count();
        let lone = members.get(&id).is_some_and(|m| m.voter) && others == 0;
        if lone {
            // No voter would remain, so the group ends with this member.
            self.removals.remove(&id);
            if id == self.config.me {
                self.removed();
            }
        } else if !self.is_leader() {
            self.request_removals();
        } else if id == self.config.me {
            self.step_down();
        } else if members.get(&id).is_some_and(|m| m.voter) {
            self.propose_change(&Change::Demote(id));
        } else {
            self.propose_change(&Change::Remove(id));
        }
    }

    /// Passes the removals on to the leader, if that is another member.
    pub(super) fn request_removals(&mut self) {
        if let Some(leader) = self.other_leader() {
            for id in self.removals.clone() {
                self.send(leader, &Frame::Remove(id));
            }
        }
    }

    /// Transfers the leadership to the best of these members. Nothing is ordered during a transfer,
    /// so only a member that is in step is asked, and one that fails is not repeated at once.
    pub(super) fn transfer_to(&mut self, members: &[MemberId]) {
        let raft = &self.raft.raft;
        let staying = members.iter().filter(|id| !self.removals.contains(id));
        let in_step = staying.filter_map(|id| {
            let progress = raft.prs().get(id.0.into())?;
            // `recent_active` is false for a moment after each check of the quorum. Then it must
            // owe no answer.
            let follows = progress.state == ProgressState::Replicate && self.peers.get(id)?.up;
            let follows = follows && (progress.recent_active || progress.ins.count() == 0);
            let is_close = progress.matched + IN_STEP_ENTRIES_MAX >= raft.raft_log.committed;
            (follows && is_close).then_some((progress.matched, *id))
        });
        if let Some((_, id)) = in_step.max().filter(|_| self.ticks >= self.next_transfer) {
            self.next_transfer = self.ticks + TRANSFER_TICKS;
            self.raft.transfer_leader(id.0.into());
        }
    }

    /// Called by a leader that is to be removed. If all voters are, any of them takes over.
    fn step_down(&mut self) {
        let voters = self
            .order
            .members()
            .values()
            .filter(|m| m.voter && m.id != self.config.me);
        let rank = |id: &MemberId| {
            let matched = self
                .raft
                .raft
                .prs()
                .get(id.0.into())
                .map_or(0, |p| p.matched);
            let is_up = self.peers.get(id).is_some_and(|peer| peer.up);
            (
                is_up,
                !self.removals.contains(id),
                matched,
                std::cmp::Reverse(*id),
            )
        };
        if let Some(id) = voters.map(|m| m.id).max_by_key(rank) {
            self.raft.transfer_leader(id.0.into());
        }
    }
}
