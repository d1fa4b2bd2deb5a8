//! The production certifier, pins and directory at the end of the order.

use crate::changeset::{Changeset, Grain};
use crate::check::Check;
use crate::world::Plant;
use pgr_core::certifier::Verdict;
use pgr_core::certifier::pins::{Refusal, Step};
use pgr_core::changeset::header::{FLAG_DETACHED, FLAG_STRICT, Header};
use pgr_core::coordinator::{GroupParameters, Replicated, birth_with_locks};
use pgr_core::ids::{Gid, GroupId, Incarnation, MemberId, Oid};

pub struct Verdicts {
    pub state: Replicated,
    /// Ids of the prepared transactions.
    pub prepared: Vec<u64>,
    plant: Option<Plant>,
}

fn header((origin, incarnation): (MemberId, Incarnation), flags: u16) -> Header {
    Header {
        flags,
        group: GroupId(1),
        origin,
        incarnation,
        isolation: 1,
        xid: 0,
        snapshot_gid: Gid::ZERO,
        commit_ts: 0,
        database: Oid(5),
    }
}

impl Verdicts {
    pub fn new(keys_max: usize, plant: Option<Plant>) -> Verdicts {
        let parameters = GroupParameters {
            keys_max,
            ..GroupParameters::default()
        };
        let state = Replicated::decode(&birth_with_locks(&parameters), &parameters);
        Verdicts {
            state: state.expect("a checkpoint"),
            prepared: Vec::new(),
            plant,
        }
    }

    /// Gives a GID to a request for values.
    pub fn values(&mut self, sender: (MemberId, Incarnation)) -> Gid {
        let header = header(sender, FLAG_DETACHED);
        let verdict = self
            .state
            .judge((&header, None), None, std::iter::empty(), 1);
        assert!(matches!(verdict, Ok(Verdict::Pass { .. })));
        self.state.last_gid()
    }

    /// The flags of a changeset. A plant gives some the rules of release 0.3.0.
    fn flags(&self, changeset: &Changeset) -> u16 {
        let is_decision = changeset.session.is_none();
        let is_lax = match self.plant {
            Some(Plant::TrustsPrepared) => is_decision,
            Some(Plant::TrustsExpelled) => {
                changeset.step == Some(Step::Use {}) && changeset.grain != Grain::Twins
            }
            Some(Plant::TrustsTwins) => changeset.step.is_none(),
            _ => false,
        };
        let detached = if is_decision || changeset.is_hold() {
            FLAG_DETACHED
        } else {
            0
        };
        detached | if is_lax { 0 } else { FLAG_STRICT }
    }

    /// Returns the GID of a changeset if it passes.
    pub fn judge(
        &mut self,
        sender: (MemberId, Incarnation),
        changeset: &Changeset,
        check: &mut Check,
    ) -> Option<Gid> {
        let header = Header {
            xid: changeset.xid,
            snapshot_gid: changeset.snapshot,
            ..header(sender, self.flags(changeset))
        };
        let (step, claim) = (changeset.step.as_ref(), changeset.claim);
        let has_locks = !claim.is_some_and(|claim| self.state.directory.fences(sender.0, claim))
            || self.plant == Some(Plant::NoFence);
        if !has_locks && self.state.fences((&header, step), claim) {
            check.count("fenced");
            return None;
        }
        let locks = if has_locks { &changeset.locks[..] } else { &[] };
        check.ordered(locks);
        let is_promised = self.state.pins.is_held(&header, step);
        let verdict = self
            .state
            .judge((&header, step), claim, changeset.keys().into_iter(), 1);
        let Ok(Verdict::Pass { gid, .. }) = verdict else {
            check.require(!is_promised, || format!("pinned keys fail: {verdict:?}"));
            check.count(match verdict {
                Err(Refusal::Pinned(_)) => "pinned",
                Ok(Verdict::Conflict { .. }) => "conflict",
                _ => "refused",
            });
            return None;
        };
        match step {
            Some(Step::Prepare { .. }) => self.prepared.push(changeset.xid),
            Some(Step::Decide { .. }) => {
                self.prepared.retain(|xid| *xid != changeset.xid);
                check.count("decision");
            }
            Some(Step::Use {}) if !has_locks => check.count("pins without locks"),
            _ => {}
        }
        check.passed(
            gid,
            changeset,
            if changeset.is_hold() { &[] } else { locks },
        );
        Some(gid)
    }
}
