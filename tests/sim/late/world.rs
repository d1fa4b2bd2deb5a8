//! The order, the members and their clients, moved by one seed.

use super::judge::{Committed, is_serializable};
use super::member::{MEMBERS, Member, Memory, Setup};
use super::transaction::{self, INVERTED, Kind, Progress, Step, TABLES, Transaction};
use super::{Plant, Variant};
use bytes::Bytes;
use pgr_core::certifier::parameters::GroupParameters;
use pgr_core::certifier::pins::PinStep;
use pgr_core::certifier::replicated::{Birth, Replicated};
use pgr_core::certifier::reports::Report;
use pgr_core::changeset::decode::Changeset;
use pgr_core::changeset::header::{
    FLAG_DETACHED, FLAG_MAY_BE_LATE, FLAG_PINS, FLAG_SCHEMA, ISOLATION_SERIALIZABLE,
};
use pgr_core::changeset::{Key, LockMode};
use pgr_core::coordinator::message::{self, Message};
use pgr_core::coordinator::{Event, Outcome};
use pgr_core::gcs::{self, Delivery};
use pgr_core::ids::{Gid, Incarnation, MemberId, MessageId};
use pgr_core::locks::directory::Order;
use pgr_core::shmem::stamps::SnapshotBounds;
use pgr_core::writeset::key::KEY_RELATION;
use pgr_core::writeset::read_set::ReadSet;
use pgr_core::writeset::table_mode;
use std::collections::{BTreeMap, VecDeque};
use support::rng::Rng;

/// How often each thing has happened.
pub type Counts = BTreeMap<&'static str, u64>;

const STEPS: usize = 2500;

pub struct World {
    rng: Rng,
    plant: Plant,
    variant: Variant,
    setup: Setup,
    members: Vec<Member>,
    /// For each member, the steps for which it stands still, and how quick it is otherwise.
    pauses: [(u64, u64); MEMBERS],
    is_upgraded: bool,
    /// The position of the order before which nobody stamps, although the rule holds.
    unstamped: u64,
    /// Faults in a thousand steps, and rows in a table.
    faults: u64,
    rows: u64,
    /// The higher, the more kinds of transactions there are beside plain writers.
    kinds: u64,
    /// Of a thousand clients that begin, so many commit a prepared transaction.
    decisions: u64,
    log: Vec<(MessageId, Bytes)>,
    /// The last GID and the digest after each message.
    verdicts: Vec<(Gid, u64)>,
    /// Client `n` is on member `n % MEMBERS`.
    clients: Vec<Option<Transaction>>,
    last_xid: u64,
    /// By xid, also after a crash of their member.
    sent: BTreeMap<u64, Committed>,
    prepared: Vec<u64>,
    /// The GIDs at which foreign commits have pinned their keys, by xid.
    held: BTreeMap<u64, Option<Gid>>,
    /// The table of the schema change that is under way, and its xid.
    locked: Option<(u32, u64)>,
    /// The GID of each table's last schema change.
    indexes: BTreeMap<u32, Gid>,
    /// Its position in the order.
    reshapes: BTreeMap<u32, u64>,
    committed: Vec<Committed>,
    happened: Vec<&'static str>,
}

impl World {
    pub fn new(seed: u64, plant: Plant, variant: Variant) -> World {
        let mut rng = Rng::new(seed);
        let parameters = GroupParameters {
            checkpoint_messages: rng.pick(&[2, 10, 1000]),
            keys_max: rng.pick(&[12, 1000, 1000]),
            ..GroupParameters::default()
        };
        let setup = Setup {
            parameters,
            non_voter: rng.per_mille(200).then_some(MemberId(2)),
        };
        let is_sudden = plant == Plant::RuleBeginsWithoutNewRoster;
        let is_upgraded = rng.per_mille(200) && !is_sudden || variant == Variant::Upgraded;
        let birth = match is_upgraded {
            true => Vec::new(),
            false => Birth::default().checkpoint(&parameters),
        };
        let start = |at: usize| {
            let id = (MemberId(at as u16 + 1), Incarnation(1));
            let birth = vec![(0, Gid(0), Bytes::from(birth.clone()))];
            Member::start(id, setup, birth, Gid(0), plant)
        };
        World {
            members: (0..MEMBERS).map(start).collect(),
            pauses: [(); MEMBERS].map(|()| (0, rng.pick(&[200, 600, 1000]))),
            faults: rng.pick(&[0, 2, 6]).max(2 * u64::from(is_upgraded)),
            rows: rng.pick(&[1, 2, 4]),
            kinds: rng.pick(&[20, 24, 40, 40]),
            clients: (0..rng.between(3, 6)).map(|_| None).collect(),
            decisions: rng.pick(&[if is_upgraded { 10 } else { 100 }, 300]),
            unstamped: u64::from(is_sudden) * rng.between(20, 100),
            rng,
            plant,
            variant,
            setup,
            is_upgraded,
            log: Vec::new(),
            verdicts: Vec::new(),
            last_xid: 0,
            sent: BTreeMap::new(),
            prepared: Vec::new(),
            held: BTreeMap::new(),
            locked: None,
            indexes: BTreeMap::new(),
            reshapes: BTreeMap::new(),
            committed: Vec::new(),
            happened: Vec::new(),
        }
    }

    /// Returns whether the history is serializable.
    pub fn run(mut self, counts: &mut Counts) -> bool {
        if self.is_upgraded {
            self.prepare_in_the_past();
        }
        for _ in 0..STEPS {
            let client = self.rng.below(self.clients.len() as u64) as usize;
            let at = self.rng.below(MEMBERS as u64) as usize;
            if self.rng.per_mille(self.faults) {
                self.fault(at);
            }
            if self.pauses[at].0 > 0 {
                self.pauses[at].0 -= 1;
            } else if self.rng.per_mille(self.pauses[at].1) {
                self.serve(at);
            }
            if self.rng.per_mille(600) {
                self.act(client);
            }
        }
        for what in self.happened {
            *counts.entry(what).or_default() += 1;
        }
        is_serializable(&self.committed)
    }

    /// Begins the log with a transaction that release 0.5.0 has prepared.
    fn prepare_in_the_past(&mut self) {
        let (xid, member) = (1, &mut self.members[0]);
        let read = (self.rng.pick(&TABLES[1..]), Some(self.rng.below(self.rows)));
        let written = (INVERTED, Some(self.rng.below(self.rows)));
        let (low, high, settled) = (Gid(0), Gid(0), 0);
        let mut own = Transaction {
            xid,
            kind: Kind::Prepared,
            steps: [Step::Read(read), Step::Write(written)].into(),
            truth: Committed {
                snapshot: high,
                gid: None,
                read: Vec::new(),
                written: Vec::new(),
            },
            bounds: SnapshotBounds { low, high, settled },
            stamps: false,
            is_sent: false,
            is_old: true,
            reads: ReadSet::new(low),
            keys: Vec::new(),
        };
        while !own.steps.is_empty() {
            own.step(0, member, Gid(0));
        }
        let keys = own.keys.iter().copied().chain(own.reads.keys());
        let kind = (FLAG_PINS, ISOLATION_SERIALIZABLE);
        let bytes = transaction::encode(member, xid, kind, keys, Some(prepare_step(xid)));
        let (member, incarnation) = member.core.identity();
        let id = MessageId {
            member,
            incarnation,
            number: 1,
        };
        self.log.push((
            id,
            message::changeset(Report::default(), bytes.into()).joined(),
        ));
        self.sent.insert(xid, own.truth);
        self.last_xid = xid;
        // That life of the member is over.
        self.restart(0);
    }

    fn fault(&mut self, at: usize) {
        match self.rng.below(10) {
            0..=3 if self.plant == Plant::RestartKeepsTheToken => {
                let memory = Memory::new();
                memory.stamps().set_needed(self.members[at].token() != 0);
                memory.stamps().cover_all();
                self.members[at].memory = memory;
                self.end_clients(at);
            }
            0..=3 => self.restart(at),
            4..=5 => self.pauses[at].0 = self.rng.between(10, 200),
            // The member may not learn of that for a while, or take long to ask for a new token.
            _ => {
                let (member, other) = (MemberId(at as u16 + 1), (at + 1) % MEMBERS);
                let fencing_token = self.members[other].directory.fencing_token(member);
                self.members[other].step(Event::Locks(Order::Expel {
                    member,
                    fencing_token,
                }));
            }
        }
    }

    fn end_clients(&mut self, at: usize) {
        let clients = self.clients.iter_mut().skip(at).step_by(MEMBERS);
        clients.for_each(|client| *client = None);
    }

    /// The server crashes, and its WAL may lack what it has shown.
    fn restart(&mut self, at: usize) {
        self.end_clients(at);
        let old = &mut self.members[at];
        let visible = Gid(old.visible.0.saturating_sub(self.rng.below(3)));
        let mut checkpoints = std::mem::take(&mut old.checkpoints);
        checkpoints.retain(|checkpoint| checkpoint.1 <= visible);
        let state = &checkpoints.last().expect("that of the birth").2;
        let state = Replicated::decode(state, &self.setup.parameters).expect("a checkpoint");
        if !state.questions.open().is_empty() {
            self.happened.push("question in a checkpoint");
        }
        let (me, incarnation) = old.core.identity();
        let id = (me, Incarnation(incarnation.0 + 1));
        *old = Member::start(id, self.setup, checkpoints, visible, self.plant);
    }

    /// Lets a member send, deliver, commit and look after its fencing token and its lease.
    fn serve(&mut self, at: usize) {
        let horizon = self.clients.iter().skip(at).step_by(MEMBERS).flatten();
        let horizon = horizon.filter(|one| one.kind != Kind::Importer);
        let horizon = horizon.map(|one| one.bounds.low).min();
        self.log.extend(self.members[at].outbox.pop_front());
        for _ in 0..self.rng.below(4) {
            self.deliver(at);
        }
        let member = &mut self.members[at];
        if !member.is_online() && member.seq == self.log.len() as u64 {
            member.gcs(gcs::Event::CaughtUp);
        }
        if member.visible < member.last_gid() && self.rng.per_mille(600) {
            member.visible = member.visible.next();
        }
        if self.rng.per_mille(500) {
            member.step(Event::Progress {
                last_committed: member.visible,
                flushed: Gid(0),
                horizon: horizon.unwrap_or(member.visible).min(member.visible),
            });
        }
        let is_new = member.seq < 20;
        if !member.outbox.is_empty() || !self.rng.per_mille(if is_new { 500 } else { 60 }) {
            return;
        }
        member.step(Event::Tick);
        member.step(Event::LeadsOwnRelease(false));
        if member.directory.version == 0 {
            return;
        }
        let order = match (member.core.identity().0, member.lease()) {
            _ if member.token() == 0 => Order::Enter {},
            _ if !member.votes() || !self.rng.per_mille(300) => return,
            (_, 0) => Order::Lease {},
            (member, lease) => {
                (self.rng).pick(&[Order::Return { lease }, Order::Revoke { member, lease }])
            }
        };
        member.step(Event::Locks(order));
    }

    fn deliver(&mut self, at: usize) {
        let member = &mut self.members[at];
        let Some((id, payload)) = self.log.get(member.seq as usize).cloned() else {
            return;
        };
        let parsed = message::parse(&payload).expect("a message");
        let changeset = match &parsed {
            Message::Changeset(_, bytes) => Changeset::parse(bytes).ok(),
            _ => None,
        };
        let has = |flag| {
            changeset
                .as_ref()
                .is_some_and(|c| c.header().flags & flag != 0)
        };
        member.is_special = (has(FLAG_SCHEMA), has(FLAG_DETACHED));
        member.seq += 1;
        let (seq, before) = (member.seq, member.last_gid());
        member.gcs(gcs::Event::Deliver(Delivery {
            seq,
            index: seq,
            id,
            payload: payload.clone(),
        }));
        let verdict = member.core.digest();
        if let Some(known) = self.verdicts.get(seq as usize - 1) {
            return assert_eq!(*known, verdict, "members differ at {seq}");
        }
        self.verdicts.push(verdict);
        if matches!(parsed, Message::Answer(_, _, Some(_))) {
            self.happened.push("objection");
        }
        if let Some(changeset) = changeset {
            let gid = (verdict.0 > before).then_some(verdict.0);
            if let Some(question) = gid.and(message::question(&payload)) {
                let mut read = self.sent[&changeset.header().xid].read.iter();
                let is_reshaped = read.any(|item| self.reshapes.get(&item.0) > Some(&question));
                assert!(
                    !is_reshaped,
                    "question {question} has outlived a schema change"
                );
                assert_eq!(
                    PinStep::of(&changeset),
                    None,
                    "a late writer has pinned keys"
                );
                self.count_late(at, &changeset);
            }
            self.judged(&changeset, gid);
        }
    }

    fn count_late(&mut self, at: usize, changeset: &Changeset<'_>) {
        let member = &self.members[at];
        let snapshot = self.sent[&changeset.header().xid].snapshot;
        let tokens = &member.directory.fencing_tokens;
        let is_one_away = tokens.len() < MEMBERS;
        let leases = tokens.values().filter(|token| token.lease != 0).count();
        let kinds = [
            (true, "late writer"),
            (is_one_away, "late writer beside an absent member"),
            (
                (1..tokens.len()).contains(&leases),
                "late writer beside a member without a lease",
            ),
            (
                self.setup
                    .non_voter
                    .is_some_and(|id| tokens.contains_key(&id)),
                "late writer beside a member without a vote",
            ),
            (self.is_upgraded, "late writer after an upgrade"),
            (snapshot < member.floor(), "late writer below the floor"),
        ];
        let kinds = kinds.into_iter().filter(|(is_so, _)| *is_so);
        self.happened.extend(kinds.map(|(_, what)| what));
    }

    fn judged(&mut self, changeset: &Changeset<'_>, gid: Option<Gid>) {
        let xid = changeset.header().xid;
        if let Some((table, _)) = self.locked.take_if(|(_, holder)| *holder == xid) {
            self.indexes.extend(gid.map(|gid| (table, gid)));
            self.reshapes
                .extend(gid.map(|_| (table, self.verdicts.len() as u64)));
            self.happened.extend(gid.map(|_| "schema change"));
        }
        let xid = match PinStep::of(changeset) {
            _ if gid.is_none() => return,
            Some(PinStep::Prepare { .. }) => return self.prepared.push(xid),
            Some(PinStep::Hold { .. }) => return self.held.extend([(xid, gid)]),
            Some(PinStep::Use {}) => {
                let (since, own) = (self.held.remove(&xid).flatten(), &self.sent[&xid]);
                let is_between = |other: &&Committed| other.gid > since;
                let mut between = self.committed.iter().filter(is_between);
                if between.any(|other| own.has_read_what(other)) {
                    self.happened.push("late foreign commit");
                }
                xid
            }
            Some(PinStep::Decide { name, .. }) => {
                self.happened.push("commit prepared");
                let xid = u64::from_le_bytes(name.try_into().expect("an xid"));
                self.prepared.retain(|other| *other != xid);
                xid
            }
            _ => xid,
        };
        let truth = self.sent.remove(&xid).expect("it commits once");
        self.committed.push(Committed { gid, ..truth });
    }

    /// Lets a client take a step.
    fn act(&mut self, client: usize) {
        let (at, slot) = (client % MEMBERS, client as u32);
        let Some(mut own) = self.clients[client].take() else {
            return self.begin(client);
        };
        let member = &mut self.members[at];
        let table = match own.steps.front() {
            Some(Step::Read(item) | Step::Write(item)) => item.0,
            _ => 0,
        };
        let index = self.indexes.get(&table).copied().unwrap_or_default();
        let is_locked = self.locked.is_some_and(|(locked, _)| locked == table);
        if own.is_sent {
            if let Some(outcome) = member.outcomes.remove(&own.xid) {
                if own.kind == Kind::Foreign && matches!(outcome, Outcome::BarrierReached { .. }) {
                    (own.kind, own.is_sent) = (Kind::Pinned, false);
                    own.steps = vec![Step::Pause; self.rng.pick(&[0, 8, 30])].into();
                    self.clients[client] = Some(own);
                }
                return;
            }
            if own.kind != Kind::Foreign && self.rng.per_mille(2) {
                let (worker, ticket) = (slot, own.xid);
                return member.step(Event::Abandon { worker, ticket });
            }
        } else if own.steps.is_empty() {
            if own.keys.is_empty() {
                self.happened.extend(match own.kind {
                    Kind::Deferrable => Some("deferred"),
                    Kind::Importer => Some("imported"),
                    _ => None,
                });
                return self.committed.push(own.truth);
            }
            self.commit(slot, &mut own);
        } else if !is_locked && index <= member.visible {
            match own.step(slot, member, index) {
                Progress::GoesOn => {}
                Progress::Uncovered => return self.happened.push("uncovered reader"),
                Progress::MetLateWriter => return self.happened.push("failed reader"),
            }
        }
        self.clients[client] = Some(own);
    }

    /// A key of a read, as the planted bug sends it.
    fn planted(&self, key: Key, kind: Kind, member: &Member) -> Option<Key> {
        // Widening knows of a search by this key, which meets no writer of the model.
        let marks_search = key.flags & KEY_RELATION != 0 && key.mode != LockMode::Update;
        let is_current = self.indexes.get(&key.relation) <= Some(&key.lock_gid)
            && self.locked.is_none_or(|(table, _)| table != key.relation);
        let lock_gid = match (self.plant, kind) {
            (Plant::ReadsEndAtTheFloor, _) => key.lock_gid.max(member.floor()),
            (Plant::OpenSearchesAreNotWidened, Kind::Writer) if marks_search => member.visible,
            (Plant::PreparedSearchesAreNotWidened, Kind::Prepared)
                if marks_search && is_current =>
            {
                return None;
            }
            _ => key.lock_gid,
        };
        Some(Key { lock_gid, ..key })
    }

    fn commit(&mut self, slot: u32, own: &mut Transaction) {
        let at = slot as usize % MEMBERS;
        let planted = |key| self.planted(key, own.kind, &self.members[at]);
        let reads = Vec::from_iter(own.reads.keys().filter_map(planted));
        let is_asked =
            self.log.iter().rev().take(4).any(|(_, payload)| {
                matches!(message::parse(payload), Ok(Message::Answer(_, _, None)))
            });
        let member = &mut self.members[at];
        let may_be_late = if own.stamps { FLAG_MAY_BE_LATE } else { 0 };
        let (flags, step) = match own.kind {
            Kind::Schema => (FLAG_SCHEMA, None),
            Kind::Prepared => (FLAG_PINS | may_be_late, Some(prepare_step(own.xid))),
            Kind::Foreign => {
                let flags = FLAG_PINS | FLAG_DETACHED | may_be_late;
                (flags, Some(PinStep::Hold { xid: own.xid }))
            }
            Kind::Pinned => (FLAG_PINS | may_be_late, Some(PinStep::Use {})),
            _ => (may_be_late, None),
        };
        let is_hidden = self.plant == Plant::OpenQuestionsAreNotOvertaken && is_asked;
        let isolation = ISOLATION_SERIALIZABLE - u8::from(is_hidden);
        let keys = own.keys.iter().copied().chain(reads);
        transaction::multicast(member, (slot, own.xid), (flags, isolation), keys, step);
        self.sent.insert(own.xid, own.truth.clone());
        own.is_sent = true;
    }

    fn begin(&mut self, client: usize) {
        let member = &mut self.members[client % MEMBERS];
        // A member without a majority opens for reads, however much of its log it has delivered.
        let is_open = member.is_online()
            || member.visible == member.last_gid() && member.directory.version != 0;
        if !is_open || member.visible > member.last_gid() {
            return;
        }
        self.last_xid += 1;
        let xid = self.last_xid;
        if let Some(prepared) = self
            .prepared
            .first()
            .filter(|_| self.rng.per_mille(self.decisions))
        {
            let (name, commits) = (prepared.to_le_bytes().into(), true);
            let (kind, step) = (
                (FLAG_PINS | FLAG_DETACHED, 1),
                PinStep::Decide { name, commits },
            );
            let who = (client as u32, xid);
            return transaction::multicast(member, who, kind, std::iter::empty(), Some(step));
        }
        let kind = match self.rng.below(self.kinds) {
            0..=5 if self.variant == Variant::Foreign && member.token() != 0 => Kind::Foreign,
            0..=19 => Kind::Writer,
            20..=28 => Kind::Reader,
            29..=31 => Kind::Prepared,
            32..=34 => Kind::Importer,
            35..=36 => Kind::Deferrable,
            _ => Kind::Schema,
        };
        let (stamps, now) = (member.memory.stamps(), member.visible);
        let mut back = |most: u64| Gid(now.0.saturating_sub(self.rng.below(most + 1)));
        let (snapshot, low, settled) = match kind {
            Kind::Importer => {
                let snapshot = back(3).max(member.recovered);
                (snapshot, snapshot, 0)
            }
            Kind::Reader => (now, back(1), stamps.settled()),
            _ => (now, now, stamps.settled()),
        };
        let bounds = SnapshotBounds {
            low,
            high: snapshot,
            settled,
        };
        let is_imported_late = kind == Kind::Importer && stamps.is_noted(None, bounds);
        let mut own = Transaction {
            xid,
            kind,
            steps: VecDeque::new(),
            truth: Committed {
                snapshot,
                gid: None,
                read: Vec::new(),
                written: Vec::new(),
            },
            bounds,
            stamps: (stamps.is_needed() || is_imported_late) && member.seq >= self.unstamped,
            is_sent: false,
            is_old: false,
            reads: ReadSet::new(low),
            keys: Vec::new(),
        };
        own.reads.clear_news();
        if kind == Kind::Schema {
            let table = self.rng.pick(&TABLES);
            let is_written = self.clients.iter().flatten().any(|c| c.has_written(table));
            // The verdicts of release 0.5.0 forget a prepared search when its index goes.
            let is_ready = member.is_online() && member.core.has_only_current_writers();
            if is_written || self.locked.is_some() || !is_ready {
                return;
            }
            own.add_table_keys(table, table_mode::keys(table_mode::ACCESS_EXCLUSIVE), now);
            self.locked = Some((table, xid));
            self.commit(client as u32, &mut own);
        } else {
            own.steps = self.steps(kind);
            if kind == Kind::Deferrable && own.stamps {
                own.steps.push_front(Step::Check(None));
            }
        }
        self.clients[client] = Some(own);
    }

    fn steps(&mut self, kind: Kind) -> VecDeque<Step> {
        let (rng, rows) = (&mut self.rng, self.rows);
        let (reads, writes) = match kind {
            Kind::Writer | Kind::Prepared | Kind::Foreign => {
                (rng.below(3), rng.pick(&[1, 1, 1, 2]))
            }
            _ => (rng.between(2, 3), 0),
        };
        // Some outlast the last transaction of an earlier release.
        let long = if self.is_upgraded && self.prepared.contains(&1) {
            50
        } else {
            0
        };
        let mut steps = VecDeque::from(vec![Step::Pause; rng.pick(&[0, 0, long, 12])]);
        for nth in 0..reads + writes {
            let (table, row) = (rng.pick(&TABLES), rng.below(rows));
            let step = match nth < reads {
                true => Step::Read((table, (!rng.per_mille(150)).then_some(row))),
                false => Step::Write((table, Some(row))),
            };
            steps.insert(rng.below(steps.len() as u64 + 1) as usize, step);
        }
        steps
    }
}

fn prepare_step(xid: u64) -> PinStep {
    PinStep::Prepare {
        name: xid.to_le_bytes().into(),
        owner: Vec::new(),
        limit: 2,
        locks: Vec::new(),
    }
}
