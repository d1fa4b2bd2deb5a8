//! The change of the group's secret by one edit on each machine.
//!
//! A member whose file loses the secret that it uses keeps that one as its *former* secret. It goes
//! on using it until the others accept the new one, and accepts it until they use the new one.
//! Members tell each other fingerprints for that.
//!
//! Invariant: while all members are connected, each accepts the secret that any other uses.

use super::secret::Secret;
use std::time::Duration;

/// A member without a majority uses each of the two secrets for so long.
const TURN: Duration = Duration::from_secs(3);

/// What a member tells of its secrets.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Fingerprints {
    /// The first one in its file.
    pub configured: u32,
    /// The first ones that it accepts, beginning with the one that it uses. The rest is 0.
    accepted: [u32; 4],
}

/// A number that tells secrets apart, and nothing else of them. It is not 0.
#[must_use]
pub fn fingerprint(secret: &Secret) -> u32 {
    let [a, b, c, d, ..] = blake3::derive_key("postgres-r fingerprint of a secret", secret);
    u32::from_le_bytes([a, b, c, d]).max(1)
}

impl Fingerprints {
    /// That of the secret which the member uses.
    #[must_use]
    pub fn in_use(self) -> u32 {
        self.accepted[0]
    }

    /// Whether the member accepts the secret with this fingerprint.
    #[must_use]
    pub fn accepts(self, fingerprint: u32) -> bool {
        self.accepted.contains(&fingerprint)
    }

    /// As three numbers.
    #[must_use]
    pub fn words(self) -> [u64; 3] {
        let [a, b, c, d] = self.accepted.map(u64::from);
        [self.configured.into(), a << 32 | b, c << 32 | d]
    }

    /// Reverses [`Fingerprints::words`].
    #[must_use]
    pub fn of_words([configured, first, second]: [u64; 3]) -> Fingerprints {
        Fingerprints {
            configured: configured as u32,
            accepted: [first >> 32, first, second >> 32, second].map(|word| word as u32),
        }
    }
}

/// What a member knows of the others.
#[derive(Clone, Debug)]
pub struct Others {
    /// Of each connected one. `None` until it has told.
    pub connected: Vec<Option<Fingerprints>>,
    /// The size of the group; 0 if it is not known yet.
    pub members: usize,
}

/// The secrets of a member.
#[derive(Clone, PartialEq, Eq)]
pub struct Rotation {
    /// As in its file; at least one.
    configured: Vec<Secret>,
    former: Option<Secret>,
    uses_former: bool,
    /// Whether the others have accepted the new secret. If not, its use is only a try.
    is_accepted: bool,
}

impl Rotation {
    /// Begins with the secrets in the file, and the former one of a change that has not ended.
    #[must_use]
    pub fn new(configured: Vec<Secret>, former: Option<Secret>) -> Rotation {
        let former = former.filter(|former| !configured.contains(former));
        Rotation {
            configured,
            former,
            uses_former: former.is_some(),
            is_accepted: false,
        }
    }

    /// Takes the new content of the file.
    pub fn reload(&mut self, configured: Vec<Secret>) {
        if configured != self.configured {
            let proven = self.former.filter(|_| !self.is_accepted);
            *self = Rotation::new(configured, proven.or(self.configured.first().copied()));
        }
    }

    /// The secret that must outlast a restart, beside the file.
    #[must_use]
    pub fn former(&self) -> Option<Secret> {
        self.former
    }

    /// All that the member accepts, beginning with the one that it uses.
    #[must_use]
    pub fn in_force(&self) -> Vec<Secret> {
        let mut all = self.configured.clone();
        if let Some(former) = self.former {
            all.insert(usize::from(!self.uses_former), former);
        }
        all
    }

    /// What it tells the others.
    #[must_use]
    pub fn fingerprints(&self) -> Fingerprints {
        let all = self.in_force();
        Fingerprints {
            configured: fingerprint(&self.configured[0]),
            accepted: std::array::from_fn(|i| all.get(i).map_or(0, fingerprint)),
        }
    }

    /// Takes the next step of a change, if there is one.
    pub fn advance(&mut self, others: &Others, now: Duration) {
        let Some(former) = self.former else { return };
        if others.members == 0 || 2 * (others.connected.len() + 1) <= others.members {
            // The others may have ended the change without this member, or not have begun it.
            self.uses_former = (now.as_secs() / TURN.as_secs()).is_multiple_of(2);
            return;
        }
        let (old, new) = (fingerprint(&former), fingerprint(&self.configured[0]));
        let all = |is: &dyn Fn(Fingerprints) -> bool| {
            (others.connected.iter()).all(|told| told.is_some_and(is))
        };
        self.is_accepted = all(&|other| other.accepts(new));
        self.uses_former = !self.is_accepted;
        if self.is_accepted && all(&|other| other.in_use() != old) {
            self.former = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::SECRET_BYTES;
    use proptest::prelude::*;

    const OLD: Secret = [1; SECRET_BYTES];
    const NEW: Secret = [2; SECRET_BYTES];
    const TYPO: Secret = [3; SECRET_BYTES];

    fn advance(group: &mut [Rotation], member: usize) {
        let others = (0..group.len()).filter(|other| *other != member);
        let others = Others {
            connected: Vec::from_iter(others.map(|other| Some(group[other].fingerprints()))),
            members: group.len(),
        };
        group[member].advance(&others, Duration::ZERO);
    }

    #[test]
    fn a_member_that_was_away_tries_both_secrets() {
        let mut away = Rotation::new(vec![NEW], Some(OLD));
        let nobody = Others {
            connected: Vec::new(),
            members: 3,
        };
        let tried = [0, 1, 2].map(|turn| {
            away.advance(&nobody, TURN * turn);
            away.in_force()
        });
        assert_eq!(tried, [[OLD, NEW], [NEW, OLD], [OLD, NEW]]);
    }

    #[test]
    fn a_change_in_three_steps_keeps_no_former_secret() {
        let mut member = Rotation::new(vec![OLD], None);
        for step in [vec![OLD, NEW], vec![NEW, OLD], vec![NEW]] {
            member.reload(step.clone());
            assert_eq!(member.in_force(), step);
        }
    }

    proptest! {
        #[test]
        fn members_accept_each_other_throughout_and_end_with_the_new_secret(
            steps in prop::collection::vec((0..3_usize, 0..5_u8), 0..40),
        ) {
            let mut group = [(); 3].map(|()| Rotation::new(vec![OLD], None));
            let last = [(0, 0), (1, 0), (2, 0)].into_iter().chain((0..9).map(|n| (n % 3, 4)));
            for (member, action) in steps.into_iter().chain(last) {
                let own = &mut group[member];
                match action {
                    0 => own.reload(vec![NEW]),
                    1 if own.configured == [OLD] && member == 0 => own.reload(vec![TYPO]),
                    2 if own.uses_former => *own = Rotation::new(own.configured.clone(), own.former),
                    _ => advance(&mut group, member),
                }
                let told = group.each_ref().map(Rotation::fingerprints);
                prop_assert!(told.iter().all(|a| told.iter().all(|b| a.accepts(b.in_use()))));
                prop_assert_eq!(told, told.map(|one| Fingerprints::of_words(one.words())));
            }
            prop_assert!(group.iter().all(|member| member.in_force() == [NEW]));
        }
    }
}
