//! Raises the level of a group that an earlier release has run, and keeps this member closed as
//! long as the group has a weaker mode than that of this release.
//!
//! [`Message::Level`](super::message::Message::Level) does all of an upgrade, and keeps the
//! previous release out for good. So it waits for the members that may still run that:
//!
//! | the group | the level is raised |
//! |---|---|
//! | is older than the previous release, whose members are refused anyway | by the first majority |
//! | has the current mode | when all members have announced this release |
//! | has a weaker mode | likewise, or when the leader has met no such member for a while |
//!
//! The upgrade would change the ids of transactions that run on such a member. A leader has a
//! connection with each member that can commit.

use super::event::{Effect, RecoveryAction};
use super::message;
use super::step::Coordinator;
use crate::group_state::GroupState;
use crate::limits::UPGRADE_TICKS;
use crate::release::{self, CURRENT, PREVIOUS};

const NEEDS_STOP: &str = "the group was last run by a release before 0.6.0, and this server connects with no such member: stop all members, and start a majority with this release";
const NEEDS_UPDATE: &str = "the group has local locks or old defaults, with which this release serves no client: run ALTER SYSTEM UPDATE REPLICATION on a member with release 0.6.0, or upgrade all members";

#[derive(Debug, Default)]
pub(super) struct Upgrade {
    /// Whether the group had the current mode after the last event.
    pub is_current: bool,
    /// Ticks for which this member has led, and met no member of the previous release.
    ticks_alone: u32,
}

impl Coordinator {
    /// The lowest level that a member may have. The log may not be read up to the stored one yet.
    pub(super) fn level(&self) -> u8 {
        self.config.level.max(self.replicated.level())
    }

    /// Fails if the order has a level that this release lacks.
    pub(super) fn check_level(&mut self, out: &mut Vec<Effect>) {
        if self.replicated.level() > CURRENT {
            self.fail("the group has been upgraded to a later release".into(), out);
        }
    }

    /// Counts a tick, and orders the level if it is time. `is_alone` says that this member leads,
    /// and meets no member of the previous release.
    pub(super) fn upgrade_if_due(&mut self, is_alone: bool, out: &mut Vec<Effect>) {
        let ticks = &mut self.upgrade.ticks_alone;
        *ticks = if is_alone { ticks.saturating_add(1) } else { 0 };
        if self.replicated.level() >= CURRENT || !self.may_send_status() {
            return;
        }
        if !release::may_have_previous(self.level())
            || self.heard.common(&self.view).level >= CURRENT
            || !self.upgrade.is_current && self.upgrade.ticks_alone >= UPGRADE_TICKS
        {
            self.offer_status(message::level(self.sender(), CURRENT), out);
        }
    }

    /// Follows a change of the group's mode. The lock manager knows only of the current one.
    pub(super) fn follow_mode(&mut self, out: &mut Vec<Effect>) {
        let is_current = self.replicated.is_current();
        if std::mem::replace(&mut self.upgrade.is_current, is_current) == is_current {
            return;
        }
        if is_current {
            // The writers of the weaker mode have waited for no member.
            self.availability.raise(self.replicated.last_gid());
            self.show_directory(0, out);
        } else if matches!(self.state, GroupState::Online | GroupState::NoQuorum) {
            self.fail_until(RecoveryAction::Time, NEEDS_UPDATE.into(), out);
        }
    }

    /// What an administrator must do so that this member opens.
    pub(super) fn upgrade_step(&self) -> Option<&'static str> {
        match self.level() {
            ..PREVIOUS if self.availability.is_lost() => Some(NEEDS_STOP),
            PREVIOUS if !self.upgrade.is_current && self.availability.may_send() => {
                Some(NEEDS_UPDATE)
            }
            _ => None,
        }
    }
}
