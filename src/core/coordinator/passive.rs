//! A passive member votes, stores the log and certifies, but applies nothing. A member that can't
//! apply a changeset becomes passive. Its state is `Failed`, so its database is closed.
//!
//! The member tells its [`Role`] in the total order, and the others stop waiting for it. It keeps
//! that role in later incarnations until it has caught up. Then it gives the role up, and opens
//! when it has committed all that was ordered before that message. So a writer that did not wait
//! for a passive member still finds its commit on every open member.
//!
//! A member without data ([`MemberRole::Witness`]) is passive from its start, and for good.

use super::dispatch::Dispatch;
use super::event::{Effect, Event, GcsCommand, PassiveStats};
use super::step::Coordinator;
use crate::certifier::reports::Role;
use crate::group_state::{GroupState, MemberRole};
use crate::ids::{Gid, MessageId};

/// This member's way into the passive role, and out of it.
#[derive(Debug, Default)]
pub struct PassiveState {
    /// The lowest GID that helpers have given up, and the reason. Lower GIDs are committed first.
    given_up: Option<(Gid, String)>,
    /// Set while this member is passive: the GID that a new copy must have.
    needs: Option<Gid>,
    /// Whether the log begins after the end of the data.
    lacks_log: bool,
    /// Set while this member claims the turn: the number of its first message that says so.
    claim: Option<u64>,
    is_claim_ordered: bool,
    /// Whether this incarnation has committed what was ordered before it began.
    has_caught_up: bool,
    /// GID of this member's last transaction.
    pub last_own: Gid,
}

impl Coordinator {
    /// Declares that the log begins after the end of the data, so this member can only be
    /// passive. Must be called before the first event.
    pub fn start_beyond_data(&mut self) {
        self.passive.lacks_log = true;
    }

    /// Declares what this member is meant to be. Must be called before the first event.
    pub fn start_as(&mut self, role: MemberRole) {
        self.member_role = role;
        if role == MemberRole::Witness {
            self.passive.needs = Some(self.config.recovered);
        }
    }

    /// The GID that this member reports as flushed, after which the others keep the log for it.
    pub(super) fn needs_log_after(&self) -> Gid {
        if self.member_role != MemberRole::Witness {
            return self.progress.flushed;
        }
        let applying = self.replicated.members().iter();
        let applying = applying.filter(|(id, m)| **id != self.config.me && m.role == Role::Applies);
        (applying.map(|(_, m)| m.report.flushed).min()).unwrap_or_default()
    }

    /// Whether this member votes and applies nothing.
    #[must_use]
    pub fn is_passive(&self) -> bool {
        self.passive.needs.is_some()
    }

    /// Whether this incarnation takes no part in the group any more.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        matches!(self.state, GroupState::Failed | GroupState::Left) && !self.is_passive()
    }

    /// Whether this member offers held messages to the engine.
    pub(super) fn sends(&self) -> bool {
        self.state == GroupState::Online || self.is_passive()
    }

    fn ordered_role(&self) -> Role {
        self.replicated.role(self.config.me)
    }

    /// The role that this member's messages tell.
    pub(super) fn role(&self) -> Role {
        if self.is_passive() {
            self.passive
                .claim
                .map_or(Role::Passive, |_| Role::Resyncing)
        } else if self.passive.has_caught_up || self.ordered_role() == Role::Applies {
            Role::Applies
        } else {
            Role::Passive
        }
    }

    /// Whether the total order lacks this member's role.
    pub(super) fn has_new_role(&self) -> bool {
        let role = self.role();
        role != self.ordered_role() || role == Role::Resyncing && !self.passive.is_claim_ordered
    }

    /// Records the role in a delivered message.
    pub(super) fn role_delivered(&mut self, id: MessageId, role: Role) {
        let before = self.replicated.set_role(id.member, role);
        if role != Role::Applies {
            self.flow_control.forget(id.member);
        }
        if id.member != self.config.me {
            return;
        }
        if role == Role::Applies && before != role {
            self.availability.raise(self.replicated.last_gid());
        }
        let is_current = id.incarnation == self.config.incarnation
            && self.passive.claim.is_some_and(|first| id.number >= first);
        self.passive.is_claim_ordered = is_current && role == Role::Resyncing;
    }

    /// Whether the database may open, if this member votes.
    pub(super) fn may_open(&mut self) -> bool {
        if self.is_passive() || !self.availability.opens(self.progress.committed) {
            return false;
        }
        self.passive.has_caught_up = true;
        self.ordered_role() == Role::Applies
    }

    /// Claims the turn to resync, or gives it back.
    pub(super) fn claim(&mut self, claims: bool) {
        self.passive.claim = claims.then(|| self.in_flight.last_sent() + 1);
        self.passive.is_claim_ordered = false;
    }

    /// Records that no helper can apply `gid`.
    pub(super) fn give_up(&mut self, gid: Gid, reason: String) {
        let given_up = &mut self.passive.given_up;
        if given_up.as_ref().is_none_or(|(lowest, _)| gid < *lowest) {
            *given_up = Some((gid, reason));
        }
    }

    /// Makes this member passive if the next GID to commit was given up.
    pub(super) fn settle_given_up(&mut self, out: &mut Vec<Effect>) {
        let next = self.progress.committed.next();
        if let Some((gid, reason)) = self.passive.given_up.take_if(|(gid, _)| *gid <= next) {
            self.become_passive(gid, reason, out);
        }
    }

    /// Handles a checkpoint at `gid` that the data does not reach, and in which this member has
    /// `role`. Returns whether the member goes on as a passive member.
    pub(super) fn skips_to(&mut self, gid: Gid, role: Role, out: &mut Vec<Effect>) -> bool {
        if self.is_passive() {
            self.passive.needs = Some(gid);
        } else if self.passive.lacks_log || role != Role::Applies {
            let next = self.progress.committed.next();
            let reason = format!("GID {next} was not applied, and is no longer in the group log");
            self.become_passive(gid, reason, out);
        }
        self.passive.lacks_log = true;
        self.is_passive()
    }

    fn become_passive(&mut self, needs: Gid, reason: String, out: &mut Vec<Effect>) {
        self.passive.needs = Some(needs);
        self.passive.given_up = None;
        self.dispatch = Dispatch::new((self.config.helpers, self.config.pool), 0, 0);
        self.state = self.state.to(GroupState::Failed);
        self.failure = Some(reason.clone());
        out.push(Effect::StoppedApplying(reason));
        self.refuse_held(out);
        self.refuse_readers(out);
        self.refuse_writers(out);
    }

    /// Changes to a final state.
    pub(super) fn end_in(&mut self, state: GroupState, out: &mut Vec<Effect>) {
        if self.passive.needs.take().is_some() {
            self.state = state;
            out.push(Effect::SetState(state));
        } else {
            self.set_state(state, out);
        }
    }

    /// Keeps a member whose database is closed out of the others' way.
    pub(super) fn passive_tick(&mut self, out: &mut Vec<Effect>) {
        if !self.is_passive() && self.role() == Role::Applies {
            return;
        }
        // No transaction begins here before this GID is committed.
        self.progress.horizon = self.progress.horizon.max(self.replicated.last_gid());
        // The leader runs the subscriptions, and only if its database is open.
        let ahead = self.replicated.members().iter().filter(|(_, m)| {
            m.voter && m.role == Role::Applies && m.report.committed > self.progress.committed
        });
        let ahead = ahead.map(|(id, _)| *id).collect();
        out.push(Effect::Gcs(GcsCommand::HandOver(ahead)));
    }

    /// The GID from which this member must be able to restart.
    ///
    /// A failed member may wait for days, so its log must be bounded like that of a member that is
    /// away. It keeps what no member has in flushed WAL, and what follows a copy that is under way.
    pub(super) fn restart_gid(&self) -> Gid {
        let own = self.progress.flushed.max(self.stable.0);
        if !self.is_passive() || self.role() != Role::Passive {
            return own;
        }
        let members = self.replicated.members().values();
        members.map(|m| m.report.flushed).fold(own, Gid::max)
    }

    pub(super) fn passive_stats(&self) -> Option<PassiveStats> {
        let passive = &self.passive;
        Some(PassiveStats {
            // A helper that commits a transaction of this member records its XID, which means
            // another transaction in a copy. So the copy must have them all.
            needs: passive.needs?.max(passive.last_own),
            has_log: !passive.lacks_log,
            is_claim_ordered: passive.is_claim_ordered,
        })
    }
}

/// Whether a passive member handles this event. Other requests are refused, and helpers are
/// ignored.
pub fn concerns_passive(event: &Event) -> bool {
    matches!(
        event,
        Event::Gcs(_)
            | Event::Sent { .. }
            | Event::DropFragments { .. }
            | Event::Progress { .. }
            | Event::Tick
            | Event::LeadsOwnRelease(_)
            | Event::ClaimResync(_)
            | Event::NoRoomFor(_)
            | Event::RemoveMember(_)
            | Event::Swap(_)
            | Event::StopGroup
            | Event::AbandonGroup
    )
}
