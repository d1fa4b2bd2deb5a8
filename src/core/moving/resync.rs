//! Decides when a failed member takes a new copy, restarts with it, or tries to apply again.
//!
//! A member that restarts does not vote for a moment, so failed members take turns. A failed member
//! claims the turn in the total order, and acts when its claim is the only one. Of two claims, that
//! of the lower member number stays. A claim lasts until its member votes again.

use crate::certifier::reports::Role;
use crate::coordinator::{MemberStats, PassiveStats};
use crate::gcs::TICK_MS;
use crate::ids::MemberId;

/// Ticks after which the claim of a member that is not connected counts no more.
const ABSENT_TICKS: u32 = (300_000 / TICK_MS) as u32;
/// Ticks for which a leader delays its restart, so that another member can take over.
const HAND_OVER_TICKS: u32 = (5_000 / TICK_MS) as u32;

/// How far a failed member is with its new copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CopyStage {
    /// It may take none now.
    Barred,
    /// It may take one.
    Due,
    /// It is taking one.
    UnderWay,
    /// The copy is whole, and waits for the restart.
    Whole,
}

/// What a failed member knows at a tick.
pub struct Situation<'a> {
    /// This member.
    pub me: MemberId,
    /// Its state as a failed member.
    pub passive: PassiveStats,
    /// All members.
    pub members: &'a [MemberStats],
    /// Whether another member is connected.
    pub connected: &'a dyn Fn(MemberId) -> bool,
    /// Whether this member is the leader.
    pub leads: bool,
    /// Its new copy.
    pub copy: CopyStage,
    /// Whether it is time to try the changeset again.
    pub is_retry_due: bool,
}

/// What a failed member does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResyncStep {
    /// Claims the turn.
    Claim,
    /// Gives the turn back, and ends a copy that is under way.
    Yield,
    /// Begins to copy this member.
    Copy(MemberId),
    /// Restarts the server with the copy.
    Restart,
    /// Begins a new incarnation, which tries the changeset again.
    Retry,
}

impl Situation<'_> {
    fn others(&self) -> impl Iterator<Item = &MemberStats> + Clone {
        self.members.iter().filter(|m| m.info.id != self.me)
    }

    /// The members that can give a copy.
    #[must_use]
    pub fn providers(&self) -> Vec<MemberId> {
        let is_past = |m: &&MemberStats| m.last_committed >= self.passive.needs;
        let able = self.others().filter(|m| m.role == Role::Applies);
        let ids = able.filter(is_past).map(|m| m.info.id);
        ids.filter(|id| (self.connected)(*id)).collect()
    }

    /// Whether the group can spare this member's vote. A group of two never can, so there the
    /// failed member does not wait for that.
    #[must_use]
    pub fn is_spare(&self) -> bool {
        let voters = self.members.iter().filter(|m| m.info.voter).count();
        let present = |m: &&MemberStats| m.info.voter && (self.connected)(m.info.id);
        voters <= 2 || self.others().filter(present).count() * 2 > voters
    }
}

/// This failed member's part in taking turns.
#[derive(Debug, Default)]
pub struct CopyClaim {
    claims: bool,
    absent_ticks: u32,
    leading_ticks: u32,
    /// Counts copies, so that the next one asks another provider.
    copies: usize,
}

impl CopyClaim {
    /// Creates a turn whose first provider depends on `seed`.
    #[must_use]
    pub fn new(seed: u32) -> CopyClaim {
        CopyClaim {
            copies: seed as usize,
            ..CopyClaim::default()
        }
    }

    /// Counts a tick, and returns what is to be done.
    pub fn tick(&mut self, now: &Situation) -> Option<ResyncStep> {
        let wanted = self.wanted(now);
        let rival = self.lowest_rival(now);
        let has_work = wanted.is_some() || now.copy == CopyStage::UnderWay;
        let claims = has_work && rival.is_none_or(|rival| self.claims && now.me < rival);
        if claims != self.claims {
            (self.claims, self.leading_ticks) = (claims, 0);
            return Some(if claims {
                ResyncStep::Claim
            } else {
                ResyncStep::Yield
            });
        }
        let step = wanted.filter(|_| now.passive.is_claim_ordered && rival.is_none())?;
        if let ResyncStep::Copy(_) = step {
            self.copies += 1;
        } else if now.leads && self.leading_ticks < HAND_OVER_TICKS {
            self.leading_ticks += 1;
            return None;
        }
        Some(step)
    }

    fn wanted(&self, now: &Situation) -> Option<ResyncStep> {
        let providers = now.providers();
        match now.copy {
            _ if !now.is_spare() => None,
            CopyStage::UnderWay => None,
            CopyStage::Whole => Some(ResyncStep::Restart),
            CopyStage::Due if !providers.is_empty() => {
                Some(ResyncStep::Copy(providers[self.copies % providers.len()]))
            }
            CopyStage::Due | CopyStage::Barred => {
                (now.is_retry_due && now.passive.has_log).then_some(ResyncStep::Retry)
            }
        }
    }

    fn lowest_rival(&mut self, now: &Situation) -> Option<MemberId> {
        let rivals = now.others().filter(|m| m.role == Role::Resyncing);
        let rivals = rivals.map(|m| m.info.id);
        self.absent_ticks = match rivals.clone().all(now.connected) {
            true => 0,
            false => self.absent_ticks.saturating_add(1),
        };
        let counts = |id: &MemberId| (now.connected)(*id) || self.absent_ticks <= ABSENT_TICKS;
        rivals.filter(counts).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gcs::MemberInfo;
    use crate::ids::Gid;
    use Role::{Applies, Passive, Resyncing};

    /// Members from number 1 on. Those that apply have GID 7.
    fn members(roles: &[Role]) -> Vec<MemberStats> {
        let member = |(id, role): (u16, &Role)| MemberStats {
            info: MemberInfo {
                id: MemberId(id),
                address: String::new(),
                voter: true,
            },
            role: *role,
            minor: 0,
            last_committed: Gid(if *role == Applies { 7 } else { 6 }),
            flushed: Gid::ZERO,
            horizon: Gid::ZERO,
        };
        (1..).zip(roles).map(member).collect()
    }

    fn of(me: u16, members: &[MemberStats]) -> Situation<'_> {
        Situation {
            me: MemberId(me),
            passive: PassiveStats {
                needs: Gid(7),
                has_log: true,
                is_claim_ordered: members[usize::from(me) - 1].role == Resyncing,
            },
            members,
            connected: &|_| true,
            leads: false,
            copy: CopyStage::Due,
            is_retry_due: false,
        }
    }

    #[test]
    fn of_two_failed_members_one_heals_after_the_other() {
        let (mut second, mut third) = (CopyClaim::default(), CopyClaim::default());
        let mut tick = |roles| {
            let all = members(roles);
            (second.tick(&of(2, &all)), third.tick(&of(3, &all)))
        };
        let (claim, copy) = (Some(ResyncStep::Claim), Some(ResyncStep::Copy(MemberId(1))));
        assert_eq!(tick(&[Applies, Passive, Passive]), (claim, claim));
        assert_eq!(tick(&[Applies, Passive, Passive]), (None, None));
        assert_eq!(
            tick(&[Applies, Resyncing, Resyncing]),
            (None, Some(ResyncStep::Yield))
        );
        assert_eq!(tick(&[Applies, Resyncing, Passive]), (copy, None));
        assert_eq!(tick(&[Applies, Applies, Passive]).1, claim);
        assert_eq!(tick(&[Applies, Applies, Resyncing]).1, copy);
        let next = Some(ResyncStep::Copy(MemberId(2)));
        assert_eq!(tick(&[Applies, Applies, Resyncing]).1, next);
    }

    #[test]
    fn a_restart_waits_until_the_vote_is_spare_and_another_member_leads() {
        let (all, mut turn) = (
            members(&[Applies, Resyncing, Applies]),
            CopyClaim::default(),
        );
        let mut now = of(2, &all);
        (now.copy, now.leads) = (CopyStage::Whole, true);
        now.connected = &|id| id.0 != 3;
        assert_eq!(turn.tick(&now), None);
        now.connected = &|_| true;
        assert_eq!(turn.tick(&now), Some(ResyncStep::Claim));
        assert_eq!(turn.tick(&now), None);
        now.leads = false;
        assert_eq!(turn.tick(&now), Some(ResyncStep::Restart));
        assert!(of(2, &all[..2]).is_spare());
    }

    #[test]
    fn the_claim_of_a_member_that_stays_away_expires() {
        let all = members(&[Applies, Resyncing, Passive, Applies, Applies]);
        let (mut now, mut turn) = (of(3, &all), CopyClaim::default());
        now.connected = &|id| id.0 != 2;
        assert!((0..ABSENT_TICKS).all(|_| turn.tick(&now).is_none()));
        assert_eq!(turn.tick(&now), Some(ResyncStep::Claim));
    }

    #[test]
    fn without_a_provider_a_failed_member_only_tries_again() {
        let (all, mut turn) = (
            members(&[Applies, Resyncing, Passive]),
            CopyClaim::default(),
        );
        let mut now = of(2, &all);
        now.passive.needs = Gid(8);
        assert_eq!(turn.tick(&now), None);
        now.is_retry_due = true;
        assert_eq!(turn.tick(&now), Some(ResyncStep::Claim));
        assert_eq!(turn.tick(&now), Some(ResyncStep::Retry));
        now.passive.has_log = false;
        assert_eq!(turn.tick(&now), Some(ResyncStep::Yield));
    }
}
