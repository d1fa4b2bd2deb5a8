//! What all members can do: their lowest level, and the largest changeset that they have room for.
//! Each message tells the capabilities of its sender.
//!
//! After a restart a member may run another release, and it does not know the capabilities of the
//! others. So it announces its own, and the others announce theirs again.

use super::message::Capabilities;
use crate::gcs::View;
use crate::ids::{Incarnation, MemberId, MessageId};
use std::collections::BTreeMap;

/// The capabilities that the members have announced.
#[derive(Debug)]
pub struct PeerCapabilities {
    me: MemberId,
    members: BTreeMap<MemberId, (Incarnation, Capabilities)>,
    /// True if a new incarnation of any member may not know this member's capabilities yet.
    is_new: bool,
}

impl PeerCapabilities {
    /// State at the start of an incarnation of this member.
    pub fn new(me: MemberId) -> PeerCapabilities {
        PeerCapabilities {
            me,
            members: BTreeMap::new(),
            is_new: true,
        }
    }

    /// Records the capabilities in a delivered message.
    pub fn delivered(&mut self, id: MessageId, capabilities: Capabilities) {
        let said = (id.incarnation, capabilities);
        let before = self.members.insert(id.member, said);
        self.is_new |=
            id.member != self.me && before.is_none_or(|(life, _)| life != id.incarnation);
    }

    /// Whether this member must announce its capabilities. Resets the flag.
    pub fn take_new(&mut self) -> bool {
        std::mem::take(&mut self.is_new)
    }

    /// Whether this member must announce its capabilities.
    pub fn has_new(&self) -> bool {
        self.is_new
    }

    /// The capabilities that all members of a view have. A member that has not announced any has
    /// level 0.
    pub fn common(&self, view: &View) -> Capabilities {
        let said = |id: &MemberId| self.members.get(id).map(|m| m.1).unwrap_or_default();
        let all = || view.members.iter().map(|m| said(&m.id));
        Capabilities {
            level: all().map(|c| c.level).min().unwrap_or(0),
            changeset_kb: (all().map(|c| c.changeset_kb).filter(|kb| *kb > 0))
                .min()
                .unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gcs::MemberInfo;

    fn view(members: &[u16]) -> View {
        View {
            members: (members.iter())
                .map(|id| MemberInfo {
                    id: MemberId(*id),
                    address: String::new(),
                    voter: true,
                })
                .collect(),
            ..Default::default()
        }
    }

    fn from(member: u16, life: u32) -> MessageId {
        MessageId {
            member: MemberId(member),
            incarnation: Incarnation(life),
            number: 1,
        }
    }

    fn can(level: u8, changeset_kb: u32) -> Capabilities {
        Capabilities {
            level,
            changeset_kb,
        }
    }

    #[test]
    fn the_least_of_all_members_counts_and_who_is_silent_can_nothing() {
        let mut heard = PeerCapabilities::new(MemberId(1));
        heard.delivered(from(1, 1), can(2, 100));
        assert_eq!(heard.common(&view(&[1])), can(2, 100));
        assert_eq!(heard.common(&view(&[1, 2])), can(0, 100));
        heard.delivered(from(2, 1), can(1, 50));
        assert_eq!(heard.common(&view(&[1, 2])), can(1, 50));
        // Member 1 restarts with a lower level.
        heard.delivered(from(1, 2), can(0, 0));
        assert_eq!(heard.common(&view(&[1, 2])), can(0, 50));
        assert_eq!(heard.common(&view(&[2])), can(1, 50));
    }

    #[test]
    fn a_new_life_is_answered_once() {
        let mut heard = PeerCapabilities::new(MemberId(1));
        assert!(heard.take_new(), "its own");
        heard.delivered(from(1, 1), can(1, 1));
        assert!(!heard.take_new());
        heard.delivered(from(2, 1), can(1, 1));
        assert!(heard.has_new() && heard.take_new() && !heard.take_new());
        heard.delivered(from(2, 1), can(1, 1));
        assert!(!heard.take_new());
        heard.delivered(from(2, 2), can(1, 1));
        assert!(heard.take_new());
    }
}
