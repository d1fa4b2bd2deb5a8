//! What must hold of locks, leases and values. The checker sees the total order, and what sessions
//! hold and are told. Of the lock managers it sees only the directory.

use super::changeset::Changeset;
use super::reference::Reference;
use super::rivals::Rivals;
use pgr_core::certifier::pins::PinStep;
use pgr_core::gcs::TICK_MS;
use pgr_core::ids::{Gid, Incarnation, MemberId};
use pgr_core::limits::DRAW_TICKS;
use pgr_core::locks::directory::{Directory, Order};
use pgr_core::locks::enclosed::Decision;
use pgr_core::locks::key::{Lock, Space};
use pgr_core::locks::server::Server;
use pgr_core::sequence::Range;
use std::collections::{BTreeMap, BTreeSet};
use support::machine::Machine;

/// Who has sent a changeset: its member, the slot of its session, and its number there.
pub type Sender = (MemberId, Incarnation, usize, u64);

/// How often each kind of thing has happened.
pub type Counts = BTreeMap<&'static str, u64>;

/// A session's place in the line for a value.
#[derive(Clone, Copy)]
pub struct Turn {
    /// The GID that has given its transaction an id.
    pub id: Gid,
    /// When it asked for that, and the version of the directory then.
    pub asked: u64,
    pub version: u64,
}

#[derive(Default)]
pub struct Checker {
    pub counts: Counts,
    /// The directory at the end of the order.
    pub directory: Directory,
    /// For each site, how many members hold locks as far as it knows, and when that last rose.
    known: BTreeMap<usize, (usize, u64)>,
    /// For each site whose member has lagged, when that ended.
    lagged: BTreeMap<usize, u64>,
    /// The changesets that were sent, by their bytes.
    sent: BTreeMap<Vec<u8>, (Sender, Changeset)>,
    /// Those that have passed. For other members, their rows are free.
    pub passed: BTreeSet<Sender>,
    /// Ids of the prepared transactions.
    pub prepared: Vec<u64>,
    /// The transactions whose keys are pinned while foreign servers commit, with the GID of that.
    holds: BTreeMap<u64, Gid>,
    /// The values of the sequence that changesets have got.
    pub ranges: BTreeMap<Gid, Range>,
    /// On how many members each job was done.
    pub jobs: BTreeMap<u64, usize>,
    pub reference: Reference,
    /// Last GID that was committed under each lock.
    committed: BTreeMap<Lock, Gid>,
    /// Highest GID of whose commit any client has learnt.
    pub learnt: Gid,
    /// How the first one has.
    learnt_by: &'static str,
    /// Highest GID whose session has ended its transaction.
    pub ended: Gid,
    /// Highest GID whose COMMIT waits for promises.
    pub awaited: Gid,
    /// For the commits of these sessions, the member and the fencing token of their locks.
    origins: BTreeMap<Gid, (MemberId, u64)>,
    /// For some sites, the µs for which their sessions may hold an answer.
    pub hold_limits: BTreeMap<usize, u64>,
    values: BTreeMap<Space, BTreeSet<i64>>,
    /// The values that sessions have got in line, by the GIDs of their ids.
    in_line: BTreeMap<Gid, i64>,
    pub rivals: Rivals,
    /// The leader that has delivered last.
    pub leader: MemberId,
    /// For each member, the leader when it has last sent enclosed locks.
    leaders: BTreeMap<MemberId, MemberId>,
}

impl Checker {
    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// A client learns of a commit, and so of all earlier ones.
    pub fn learns(&mut self, gid: Gid, by: &'static str) {
        if gid > self.learnt {
            (self.learnt, self.learnt_by) = (gid, by);
        }
    }

    /// A statement begins on a server. If it has a lease, it must see all that clients have learnt.
    pub fn leased_read(&mut self, machine: &Machine) {
        if let Some(promised) = machine.lock_state.fresh_from(machine.now()) {
            let (seen, needed) = (promised.max(machine.visible()), self.learnt);
            let by = self.learnt_by;
            assert!(
                seen >= needed,
                "stale read: {seen} after {needed}, known by a {by}"
            );
            self.count("leased read");
        }
    }

    /// A session has held its answer for so many µs.
    pub fn holds_answer(&self, site: usize, time: u64) {
        let is_in_time = self.hold_limits.get(&site).is_none_or(|max| time <= *max);
        assert!(is_in_time, "site {site} holds an answer for {time} µs");
    }

    /// The members that hold locks, with their fencing tokens.
    pub fn tokens(&self) -> Vec<(MemberId, u64)> {
        let members = self.directory.fencing_tokens.keys();
        Vec::from_iter(members.map(|member| (*member, self.directory.fencing_token(*member))))
    }

    pub fn origin(&self, gid: Gid) -> Option<MemberId> {
        self.origins.get(&gid).map(|(member, _)| *member)
    }

    /// The last commit with locks under this fencing token.
    pub fn last_commit(&self, member: MemberId, fencing_token: u64) -> Gid {
        let last = self
            .origins
            .iter()
            .rfind(|(_, of)| **of == (member, fencing_token));
        last.map_or(Gid::ZERO, |(gid, _)| *gid)
    }

    /// A member begins or ceases to lag.
    pub fn lags(&mut self, site: usize, lags: bool, now: u64) {
        self.count("lagging");
        self.lagged.insert(site, if lags { u64::MAX } else { now });
    }

    /// How many members other than that of a site have lagged since a time. Nobody waits for their
    /// jobs.
    pub fn laggards(&self, beside: usize, since: u64) -> usize {
        let has_lagged = |(site, until): &(&usize, &u64)| **site != beside && **until >= since;
        self.lagged.iter().filter(has_lagged).count()
    }

    /// The number of members that hold locks.
    pub fn members(&self) -> usize {
        self.directory.fencing_tokens.len()
    }

    /// Whether a site has known all members that hold locks since before a time. A member that
    /// it learns of later gets no job from it, and catches up by the order.
    pub fn knew_all(&self, site: usize, time: u64) -> bool {
        let (members, since) = self.known[&site];
        members >= self.members() && time > since
    }

    /// The member of a site has this directory, at this time.
    pub fn follow(&mut self, site: usize, directory: &Directory, now: u64) {
        let (members, since) = self.known.entry(site).or_default();
        if directory.fencing_tokens.len() > *members {
            *since = now;
        }
        *members = directory.fencing_tokens.len();
        if directory.version > self.directory.version {
            self.directory = directory.clone();
        }
    }

    pub fn sent(&mut self, bytes: Vec<u8>, sender: Sender, changeset: Changeset) {
        if !changeset.enclosed.is_empty() {
            self.leaders.insert(sender.0, self.leader);
        }
        self.sent.insert(bytes, (sender, changeset));
    }

    /// Whether these are the bytes of a changeset of [`Checker::sent`].
    pub fn knows(&self, bytes: &[u8]) -> bool {
        self.sent.contains_key(bytes)
    }

    /// Such a changeset has its place in the order, and this GID if it has passed.
    pub fn judged(&mut self, bytes: &[u8], gid: Option<Gid>) {
        let (sender, changeset) = self.sent[bytes].clone();
        let (xid, step) = (changeset.xid, changeset.step.as_ref());
        let has_locks = !changeset
            .claim
            .is_some_and(|claim| self.directory.fences(sender.0, claim));
        let locks = if has_locks { &changeset.locks[..] } else { &[] };
        self.ordered(locks);
        let ends_hold = matches!(step, Some(PinStep::Use {} | PinStep::Release { .. }));
        let was_held = ends_hold && self.holds.remove(&xid).is_some();
        let Some(gid) = gid else {
            assert_eq!(changeset.values, 0, "a request for values fails");
            return assert!(!was_held, "pinned keys fail");
        };
        assert!(
            has_locks || was_held,
            "GID {gid} has lost its locks, and passes"
        );
        match step {
            Some(PinStep::Prepare { .. }) => self.prepared.push(xid),
            Some(PinStep::Decide { .. }) => {
                self.prepared.retain(|other| *other != xid);
                self.count("decision");
            }
            Some(PinStep::Hold { .. }) => drop(self.holds.insert(xid, gid)),
            Some(PinStep::Use {}) if !has_locks => self.count("pins without locks"),
            _ if changeset.changes_schema => self.count("schema change"),
            _ => {}
        }
        if changeset.values > 0 {
            let first = 1 + (self.ranges.len() as u64 * changeset.values) as i64;
            self.ranges.insert(
                gid,
                Range {
                    first,
                    step: 1,
                    count: changeset.values,
                },
            );
        }
        let wrong = self.reference.passed(gid, &changeset);
        assert_eq!(wrong, None);
        if !changeset.is_hold() {
            self.passed.insert(sender);
            if let Some(claim) = changeset.claim {
                self.origins.insert(gid, (sender.0, claim.fencing_token));
                self.awaited = if claim.is_awaited { gid } else { self.awaited };
            }
            let put_off = changeset.put_off.iter().filter(|_| has_locks);
            let all = locks.iter().map(|(lock, _)| lock).chain(put_off);
            self.committed.extend(all.map(|lock| (*lock, gid)));
        }
        self.count("commit");
    }

    /// A changeset that has enclosed locks has its place in the order.
    pub fn decided(&mut self, origin: MemberId, decision: Decision, has_passed: bool) {
        let holds = decision.holds_in(&self.directory);
        self.count(match decision {
            Decision::Open {} => "enclosed locks left open",
            Decision::Refused { .. } => "enclosed refusal",
            Decision::Granted { .. } if has_passed => "enclosed commit",
            Decision::Granted { .. } if holds => "enclosed conflict",
            Decision::Granted { .. } => "enclosed locks of a former home",
        });
        if self.leaders[&origin] != self.leader {
            self.count("enclosed locks across a change of the leader");
        }
    }

    /// The group has given up on the foreign commit that has pinned its keys at this GID.
    pub fn unpinned(&mut self, gid: Gid) {
        self.holds.retain(|_, held| *held != gid);
    }

    /// A message of a lock manager has its place in the order.
    pub fn order(&mut self, order: Order) {
        self.count(match order {
            Order::Expel { .. } => "expel",
            Order::Revoke { .. } => "revoke",
            Order::Move { .. } => "move",
            Order::Leave { .. } => "leave",
            Order::Return { .. } => "return",
            Order::Yield { .. } => "yield",
            _ => "other order",
        });
    }

    /// The last GID that the next holder of a lock must see.
    pub fn last_rival(&self, lock: Lock) -> Gid {
        let is_rival =
            |(other, _): &(&Lock, &Gid)| other.key == lock.key && other.mode.conflicts(lock.mode);
        self.committed
            .iter()
            .filter(is_rival)
            .map(|(_, gid)| *gid)
            .max()
            .unwrap_or_default()
    }

    /// A transaction is about to be certified. It has taken each lock when its member showed that
    /// GID.
    fn ordered(&self, locks: &[(Lock, Gid)]) {
        for (lock, seen) in locks
            .iter()
            .filter(|(lock, _)| lock.key.space.is_relation())
        {
            let last = self.last_rival(*lock);
            assert!(
                last <= *seen,
                "lost update: {lock:?} is held since {seen}, before {last}"
            );
        }
    }

    /// The highest value of a sequence that a session has got.
    pub fn highest(&self, space: Space) -> i64 {
        self.values
            .get(&space)
            .and_then(|all| all.last().copied())
            .unwrap_or(0)
    }

    /// A session gets a value. `before` was the highest when it asked.
    pub fn value(&mut self, space: Space, value: i64, before: i64) {
        let is_new = self.values.entry(space).or_default().insert(value);
        assert!(
            is_new && value > before,
            "{space:?} goes back to {value}, after {before}"
        );
        self.count("value");
    }

    /// A session has got this value in its turn. Values follow the order of ids, unless the home
    /// may have moved, or given up on the session.
    pub fn value_in_line(&mut self, turn: Turn, value: i64, now: u64) {
        // The first tick may come at once, and clocks differ by up to a tenth.
        let patience = u64::from(DRAW_TICKS - 1) * TICK_MS * 900;
        if now - turn.asked >= patience || turn.version != self.directory.version {
            return;
        }
        let lower = self.in_line.range(..turn.id).next_back();
        let higher = self.in_line.range(turn.id..).next();
        assert!(
            lower.is_none_or(|(_, v)| *v < value) && higher.is_none_or(|(_, v)| *v > value),
            "value {value} for the id of GID {} is out of line with {lower:?} and {higher:?}",
            turn.id
        );
        self.in_line.insert(turn.id, value);
        self.count("value in line");
    }
}
