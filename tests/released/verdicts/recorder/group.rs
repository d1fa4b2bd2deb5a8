//! A made-up group, which decides by a seed what comes next in the order. Its members lag, restart,
//! come and go, and act on what they knew a moment ago.

use crate::member::{Member, Parameters};
use crate::release::*;
use crate::transaction::{TABLES, Transaction, of_name, of_row, writer};
use bytes::Bytes;
use pgr_core::changeset::LockMode;
use pgr_core::changeset::encode::Builder;
use pgr_core::changeset::fragment::{FragmentsOf, fragment_header};
use pgr_core::coordinator::message::{self, DigestPoint};
use pgr_core::ids::{Gid, MemberId};
use std::collections::BTreeMap;

/// SplitMix64.
pub struct Rng(u64);

impl Rng {
    pub fn below(&mut self, n: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ z >> 31) % n
    }

    pub fn percent(&mut self, n: u64) -> bool {
        self.below(100) < n
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize]
    }

    /// Removes any element.
    fn take<T>(&mut self, from: &mut Vec<T>) -> Option<T> {
        (!from.is_empty()).then(|| from.remove(self.below(from.len() as u64) as usize))
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum Start {
    /// It has local locks, and keeps them.
    Local,
    /// It has the group's locks from its beginning.
    Locking,
    /// It begins with local locks and older members. It switches its locks, and takes new defaults.
    Upgraded,
    /// Like `Locking`, and with many late writers.
    Serializable,
    /// Its transactions are older than the certifier's history. It locks if its release can.
    OldTransactions,
}

/// What the load is like for a while. Some verdicts need a time without commits that lack locks.
#[derive(Default)]
pub struct Mix {
    pub rows: u64,
    /// These are percentages.
    pub serializable: u64,
    pub uncovered: u64,
    entries: u64,
    /// These are weights of actions.
    schema: u64,
    pins: u64,
    large: u64,
    faults: u64,
}

#[derive(Default)]
pub struct Peer {
    pub incarnation: u32,
    pub shown: u64,
    pub horizon: u64,
    /// The fencing token that its sessions rely on, which may have expired.
    pub token: u64,
    is_learner: bool,
    /// Up to these positions, it has an old transaction, applies nothing, or is passive.
    holds_until: u64,
    stalls_until: u64,
    passive_until: u64,
    /// Position of its last request for a reservation.
    reserved: Option<u64>,
}

/// A transaction that has sent fragments.
struct Large {
    transaction: Transaction,
    of: FragmentsOf,
    first: u64,
    builder: Builder<Vec<u8>>,
}

/// A late writer, and the members that have not answered.
struct Question {
    position: u64,
    transaction: Transaction,
    changeset: Vec<u8>,
    awaited: Vec<u16>,
}

pub struct Group {
    pub rng: Rng,
    pub mix: Mix,
    /// The second number of the oldest release among the members.
    pub era: u8,
    pub time: i64,
    pub members: BTreeMap<u16, Peer>,
    core: Member,
    start: Start,
    digest_gids: u64,
    has_rules: bool,
    /// Up to this position, transactions may have begun under the group's locks.
    claims_until: u64,
    last_member: u16,
    begins_entry: bool,
    /// The last digest that members compare, and the last one that member 1 has reported.
    point: DigestPoint,
    reported: DigestPoint,
    large: Vec<Large>,
    prepared: Vec<Vec<u8>>,
    /// Transactions that commit on foreign servers, with the GIDs of their pins.
    held: Vec<(Transaction, Gid)>,
    questions: Vec<Question>,
}

impl Group {
    pub fn new(name: &str, start: Start, parameters: Parameters) -> Group {
        let peer = |id| {
            (
                id,
                Peer {
                    incarnation: 1,
                    ..Peer::default()
                },
            )
        };
        let mut group = Group {
            rng: Rng(u64::from(RELEASE) << 8 | start as u64),
            mix: Mix::default(),
            era: if start == Start::Upgraded {
                RELEASE.min(3)
            } else {
                RELEASE
            },
            time: 1_000_000,
            members: (1..=3).map(peer).collect(),
            core: Member::new(name, parameters),
            start,
            digest_gids: parameters.digest_gids,
            has_rules: false,
            claims_until: 0,
            last_member: 3,
            begins_entry: true,
            point: DigestPoint::default(),
            reported: DigestPoint::default(),
            large: Vec::new(),
            prepared: Vec::new(),
            held: Vec::new(),
            questions: Vec::new(),
        };
        #[cfg(since = "3")]
        if !matches!(start, Start::Local | Start::Upgraded) {
            group.core.begin_with_locks();
        }
        group.view("founded");
        group
    }

    /// Goes on until so many messages are delivered.
    pub fn run(mut self, messages: u64) {
        let mut next_mix = 0;
        while self.core.seq < messages {
            if self.core.seq >= next_mix {
                next_mix += 100;
                self.change_mix();
            }
            if self.start == Start::Upgraded {
                let eras = u64::from(RELEASE) - 2;
                self.era = 3 + (self.core.seq * eras / messages) as u8;
            }
            self.time += if self.rng.below(300) == 0 {
                31_000_000
            } else {
                1_000
            };
            let member = self.any_member();
            self.catch_up(member);
            self.act(member);
        }
    }

    /// Lets a reservation end by its age, and opens more transactions than may be open.
    pub fn cross_limits(mut self) {
        (self.mix.rows, self.mix.entries) = (1000, 100);
        for worker in 0..260 {
            self.begin_large(2, worker);
        }
        while let Some(large) = self.large.pop() {
            self.catch_up(2);
            self.commit_large(large);
        }
        for attempts in [10_005, 5] {
            self.reserve(1, &TABLES[..1]);
            for _ in 0..attempts {
                let (mut t, last) = (self.begin(2, "outlasting"), self.core.digest().0);
                self.members.get_mut(&2).unwrap().shown = last.0;
                t.database = 0;
                t.keys = vec![
                    writer(TABLES[0], last.0),
                    of_row(TABLES[0], 0, LockMode::Update, 0, last.0),
                ];
                self.commit_plainly(&t);
            }
        }
    }

    fn change_mix(&mut self) {
        self.mix = Mix {
            rows: self.rng.pick(&[3, 6, 20]),
            serializable: self.rng.pick(&[5, 30, 70]),
            uncovered: self.rng.pick(&[0, 0, 3, 15]),
            entries: 60,
            schema: self.rng.pick(&[0, 3, 15]),
            pins: self.rng.pick(&[0, 8, 30]),
            large: self.rng.pick(&[0, 0, 3, 14]),
            faults: self.rng.pick(&[0, 2, 6]),
        };
        if self.start == Start::OldTransactions {
            let (seq, mix) = (self.core.seq, &mut self.mix);
            (mix.rows, mix.uncovered, mix.faults, mix.large) = (20, 0, 0, 0);
            (mix.schema, mix.pins) = (25, if (400..600).contains(&seq) { 30 } else { 0 });
            for (id, peer) in &mut self.members {
                // They take turns to end theirs.
                peer.holds_until = if seq / 100 % 3 + 1 == u64::from(*id) {
                    seq + 90
                } else {
                    u64::MAX
                };
            }
        }
        if self.start == Start::Serializable {
            let mix = &mut self.mix;
            (mix.serializable, mix.rows, mix.uncovered) = (95, 4, 0);
            (mix.schema, mix.pins, mix.faults) = (mix.schema / 3, mix.pins / 3, mix.faults / 4);
        }
    }

    fn act(&mut self, member: u16) {
        if self.members[&member].passive_until > self.core.seq {
            return self.status(member);
        }
        #[cfg(since = "6")]
        if self.era == 6 && !self.has_rules && self.takes_rules() {
            self.has_rules = true;
            return self.send(member, "rules", message::rules(self.sender(member)));
        }
        #[cfg(since = "3")]
        if self.follow_directory(member) {
            return;
        }
        let since = |era, weight| if self.era >= era { weight } else { 0 };
        let (mix, reserves) = (
            &self.mix,
            !self.has_locks() || self.members[&member].reserved.is_some(),
        );
        let actions: &[(u64, fn(&mut Group, u16))] = &[
            (60, Group::write),
            (4, Group::status),
            (3, |g, m| g.commit_made(m, Group::detached)),
            (2 + mix.schema / 2, |g, m| {
                g.commit_made(m, Group::of_catalog)
            }),
            (since(2, mix.schema), |g, m| {
                g.commit_made(m, Group::of_schema)
            }),
            (if reserves { 5 } else { 0 }, Group::reservation),
            (mix.large, |g, m| {
                let worker = g.rng.below(4) as u32;
                g.begin_large(m, worker);
            }),
            (4 * self.large.len() as u64, Group::continue_large),
            (mix.faults, Group::fault),
            #[cfg(since = "3")]
            (mix.pins, Group::pin),
            #[cfg(since = "3")]
            (4 * self.prepared.len() as u64 + mix.pins / 8, Group::decide),
            #[cfg(since = "3")]
            (5 * self.held.len() as u64, Group::end_hold),
            #[cfg(since = "3")]
            (
                if self.has_locks() { 2 * mix.faults } else { 0 },
                Group::order,
            ),
            #[cfg(since = "6")]
            (120 * self.questions.len() as u64, Group::answer),
        ];
        let mut lot = self.rng.below(actions.iter().map(|action| action.0).sum());
        for (weight, action) in actions {
            if lot < *weight {
                return action(self, member);
            }
            lot -= weight;
        }
    }

    /// In two logs, transactions stay prepared until the rules of release 0.6.0 hold.
    fn takes_rules(&mut self) -> bool {
        match self.start {
            Start::Upgraded | Start::OldTransactions => self.prepared.len() == 3,
            _ => self.rng.percent(2),
        }
    }

    // ---- members ----

    fn any_member(&mut self) -> u16 {
        self.rng.pick(&Vec::from_iter(self.members.keys().copied()))
    }

    fn peer(&mut self, member: u16) -> &mut Peer {
        self.members.get_mut(&member).unwrap()
    }

    fn catch_up(&mut self, member: u16) {
        let (seq, last) = (self.core.seq, self.core.digest().0.0);
        let lag = self.rng.pick(&[0, 0, 1, 2, 4]);
        let peer = self.peer(member);
        if peer.stalls_until <= seq {
            peer.shown = peer.shown.max(last.saturating_sub(lag));
        }
        if peer.holds_until <= seq {
            peer.horizon = peer.horizon.max(peer.shown.saturating_sub(10));
        }
    }

    /// Whether the incarnation that has begun a transaction can still send it.
    fn is_alive(&self, t: &Transaction) -> bool {
        let is_same =
            |peer: &Peer| peer.incarnation == t.incarnation && peer.passive_until <= self.core.seq;
        self.members.get(&t.member).is_some_and(is_same)
    }

    pub fn sender(&self, member: u16) -> Sender {
        let peer = &self.members[&member];
        sender(peer.horizon, peer.shown, peer.passive_until > self.core.seq)
    }

    pub fn deliver(&mut self, member: u16, payload: Bytes, time: i64) -> Option<String> {
        let sender = (member, self.members[&member].incarnation);
        let verdict = self.core.deliver(sender, self.begins_entry, payload, time);
        self.begins_entry = self.rng.percent(self.mix.entries);
        let (gid, digest) = self.core.digest();
        if gid != self.point.gid && gid.0 % self.digest_gids == 0 {
            self.point = DigestPoint { gid, digest };
        }
        verdict
    }

    fn send(&mut self, member: u16, kind: &str, payload: Bytes) {
        self.deliver(member, payload, 0);
        println!("# {kind}");
    }

    fn view(&mut self, kind: &str) {
        let members = self
            .members
            .iter()
            .map(|(id, peer)| (*id, !peer.is_learner));
        self.core.view(&Vec::from_iter(members));
        self.begins_entry = true;
        println!("# {kind}");
    }

    fn status(&mut self, member: u16) {
        let (mut point, mut kind) = (self.point, "status");
        if member == 1 {
            self.reported = point;
        } else if self.members[&member].passive_until > self.core.seq {
            kind = "passive";
        } else if point == self.reported && self.rng.percent(20) {
            (point.digest, kind) = (member.into(), "wrong_digest");
        }
        self.send(member, kind, message::status(self.sender(member), point));
    }

    /// Member 1 always stays, because it reads the log.
    fn fault(&mut self, member: u16) {
        let (seq, last, count) = (self.core.seq, self.core.digest().0.0, self.members.len());
        match self.rng.below(12) {
            _ if self.members[&member].is_learner => {
                self.peer(member).is_learner = false;
                self.view("promoted");
            }
            0..3 => self.peer(member).holds_until = seq + 350,
            3 => self.peer(member).stalls_until = seq + 150,
            4 | 5 => {
                let peer = self.peer(member);
                (peer.incarnation, peer.token) = (peer.incarnation + 1, 0);
                self.send(
                    member,
                    "restarted",
                    message::status(self.sender(member), self.point),
                );
            }
            6 | 7 if count < 5 => {
                self.last_member += 1;
                let peer = Peer {
                    incarnation: 1,
                    shown: last,
                    horizon: last,
                    is_learner: true,
                    ..Peer::default()
                };
                self.members.insert(self.last_member, peer);
                self.view("joined");
            }
            8 | 9 if count > 3 && member != 1 => {
                self.members.remove(&member);
                self.view("removed");
            }
            10 if self.era >= 3 && member != 1 => self.peer(member).passive_until = seq + 12,
            11 if self.rng.percent(30) => self.commit_made(member, Group::of_many_rows),
            _ => {}
        }
    }

    // ---- transactions ----

    fn commit_made(&mut self, member: u16, make: fn(&mut Group, u16) -> Transaction) {
        let t = make(self, member);
        self.commit_plainly(&t);
    }

    fn write(&mut self, member: u16) {
        let mut t = self.of_rows(member);
        if self.members[&member].reserved.is_some() && self.rng.percent(30) {
            self.peer(member).reserved = None;
            (t.flags, t.kind) = (t.flags | RESERVED, "reserving");
        } else if t.is_serializable && self.has_locks() && self.edition() >= 3 {
            t.flags |= MAY_BE_LATE;
        }
        #[cfg(since = "4")]
        if self.era == 4 && self.has_locks() && t.kind == "rows" && self.rng.percent(30) {
            let version = self.core.directory.version - u64::from(self.rng.percent(15));
            (t.stamp, t.kind) = (
                Some((self.rng.pick(&[0, 1, 1, 1, 1, 2]), version)),
                "stamped",
            );
        }
        self.commit_plainly(&t);
    }

    fn reserve(&mut self, member: u16, tables: &[u32]) {
        let mut relations = message::Relations::default();
        relations[..tables.len()].copy_from_slice(tables);
        self.send(
            member,
            "reserve",
            message::reserve(self.sender(member), relations),
        );
        let seq = self.core.seq;
        self.peer(member).reserved.get_or_insert(seq);
    }

    fn reservation(&mut self, member: u16) {
        let holder = self.any_member();
        if let Some(position) = self.members[&holder]
            .reserved
            .filter(|_| self.rng.percent(60))
        {
            // A release may be meant for an earlier reservation.
            let is_stale = self.rng.percent(20);
            let payload = message::release(
                self.sender(member),
                MemberId(holder),
                position - u64::from(is_stale),
            );
            self.peer(holder).reserved = is_stale.then_some(position);
            self.send(member, "release", payload);
        } else if !self.has_locks() {
            let tables = [self.rng.pick(&TABLES), self.rng.pick(&TABLES)];
            let count = 1 + self.rng.below(2) as usize;
            self.reserve(member, &tables[..count]);
        }
    }

    fn begin_large(&mut self, member: u16, worker: u32) {
        let first = self.core.seq + 1;
        let mut large = Large {
            transaction: Transaction {
                kind: "large",
                ..self.of_rows(member)
            },
            of: FragmentsOf {
                worker,
                ticket: first,
            },
            first,
            builder: Builder::new(Vec::new(), Vec::new()),
        };
        self.send_fragment(&mut large);
        self.large.push(large);
    }

    fn send_fragment(&mut self, large: &mut Large) {
        let text = std::ffi::CString::new([b'x'; 150]).unwrap();
        large.builder.notify(c"channel", &text).unwrap();
        let taken = large.builder.take_entries(Vec::new(), []);
        for nth in 0..taken.ends.len() {
            let (head, range) = taken.fragment(nth, large.of);
            let entries = taken.written(range, false);
            let content = [&fragment_header(head, &entries)[..], &entries].concat();
            let Transaction {
                member, database, ..
            } = large.transaction;
            self.send(
                member,
                "fragment",
                fragment(self.sender(member), database, content),
            );
        }
    }

    fn continue_large(&mut self, other: u16) {
        let mut large = self.rng.take(&mut self.large).unwrap();
        let member = large.transaction.member;
        if !self.is_alive(&large.transaction) {
            return;
        }
        match self.rng.below(20) {
            0..9 => return self.commit_large(large),
            9 => {
                return self.send(
                    member,
                    "drop",
                    message::drop_fragments(self.sender(member), large.of),
                );
            }
            10 => self.send(
                other,
                "applied",
                message::applied(self.sender(other), large.first, 1),
            ),
            #[cfg(since = "6")]
            11 if self.has_rules => self.send(
                other,
                "no_room",
                message::no_room(self.sender(other), large.first),
            ),
            _ => self.send_fragment(&mut large),
        }
        self.large.push(large);
    }

    fn commit_large(&mut self, mut large: Large) {
        large.builder.fragments(large.of).unwrap();
        if large.transaction.is_serializable && self.has_locks() && self.edition() >= 3 {
            large.transaction.flags |= MAY_BE_LATE;
        }
        self.commit(&large.transaction, large.builder);
    }

    pub fn has_locks(&self) -> bool {
        cfg_select! {
            since = "3" => self.core.directory.is_on,
            _ => false,
        }
    }

    /// Whether the next transaction has a claim.
    pub fn claims(&mut self) -> bool {
        self.has_locks() || self.core.seq < self.claims_until && self.rng.percent(60)
    }

    pub fn edition(&self) -> u8 {
        cfg_select! {
            since = "3" => locks::edition(&self.core.directory),
            _ => 0,
        }
    }

    /// Notes the question that the last delivery has opened.
    pub fn ask(&mut self, t: &Transaction, changeset: Vec<u8>) {
        let awaited = self.members.keys().copied().collect();
        self.questions.push(Question {
            position: self.core.seq,
            transaction: t.clone(),
            changeset,
            awaited,
        });
    }

    #[cfg(since = "6")]
    fn answer(&mut self, _: u16) {
        let mut question = self.rng.take(&mut self.questions).unwrap();
        question
            .awaited
            .retain(|member| self.members.contains_key(member));
        if let Some(member) = self.rng.take(&mut question.awaited) {
            let objection = self.rng.percent(6).then_some(TABLES[0]);
            let kind = objection.map_or("agreed", |_| "objected");
            self.send(
                member,
                kind,
                message::answer(self.sender(member), question.position, objection),
            );
            self.questions.push(question);
        } else if self.is_alive(&question.transaction) {
            let Transaction { member, claim, .. } = question.transaction;
            let claim = claim.map(|c| locks::claim(c.0, c.1, c.2)).unwrap();
            let payload = message::again(
                self.sender(member),
                claim,
                question.position,
                question.changeset.into(),
            );
            let verdict = self.deliver(member, payload.joined(), 0);
            println!("# again {}", verdict.unwrap());
        }
    }
}

/// The group's locks, and pins.
#[cfg(since = "3")]
impl Group {
    fn send_order(&mut self, member: u16, kind: &str, order: locks::Order) {
        let before = self.core.directory.version;
        self.deliver(member, message::locks(self.sender(member), order), 0);
        let is_ignored = self.core.directory.version == before;
        println!("# {}", if is_ignored { "ignored_order" } else { kind });
    }

    /// Switches the locks, takes new defaults, or gets a fencing token. Returns whether it did.
    fn follow_directory(&mut self, member: u16) -> bool {
        use locks::Order;
        let (is_on, incarnation) = (self.has_locks(), self.members[&member].incarnation);
        let token =
            locks::token(&self.core.directory, member).filter(|token| token.1 == incarnation);
        if self.start == Start::Upgraded && self.rng.below(if is_on { 500 } else { 120 }) == 0 {
            let kind = if is_on { "switch_off" } else { "switch_on" };
            self.send_order(member, kind, Order::Switch { is_on: !is_on });
            self.claims_until = self.core.seq + 60;
            return true;
        }
        #[cfg(since = "4")]
        if is_on && self.edition() < self.era - 3 && self.rng.below(150) == 0 {
            self.send_order(
                member,
                "update",
                Order::Update {
                    edition: self.era - 3,
                },
            );
            return true;
        }
        let enters = is_on && token.is_none() && self.rng.percent(50);
        if enters {
            self.send_order(member, "enter", Order::Enter {});
        } else if let Some(token) = token {
            self.peer(member).token = token.0;
        }
        enters
    }

    fn order(&mut self, member: u16) {
        use locks::Order;
        let other = self.any_member();
        let of = |member| locks::token(&self.core.directory, member).unwrap_or_default();
        let (own, theirs) = (of(member), of(other));
        let space = pgr_core::locks::key::Space(self.rng.pick(&TABLES), 0);
        let epoch = self.core.directory.home(space).epoch;
        let (kind, order) = match self.rng.below(12) {
            0..3 if other != member => ("expel", locks::expel(other, theirs.0)),
            3 => ("leave", locks::leave(own.0)),
            4 | 5 => (
                "revoke",
                Order::Revoke {
                    member: MemberId(other),
                    lease: theirs.2,
                },
            ),
            6 => (
                "move",
                Order::Move {
                    space,
                    member: MemberId(other),
                    epoch,
                },
            ),
            #[cfg(since = "4")]
            7 if self.era >= 4 => ("return", Order::Return { lease: own.2 }),
            #[cfg(since = "4")]
            8 if self.era >= 4 => (
                "yield",
                Order::Yield {
                    heir: MemberId(other),
                },
            ),
            _ => ("lease", Order::Lease {}),
        };
        self.send_order(member, kind, order);
    }

    fn any_name(&mut self) -> Vec<u8> {
        vec![b'a' + self.rng.below(6) as u8]
    }

    fn pin(&mut self, member: u16) {
        let mut t = match self.rng.below(40) {
            0 => self.of_many_rows(member),
            _ => self.of_rows(member),
        };
        if self.rng.percent(55) {
            let name = self.any_name();
            if self.era >= 5 && self.has_locks() && self.rng.percent(85) {
                t.flags |= LOCKS_LISTED;
            }
            t.kind = "prepare";
            t.keys.push(of_name(&name, self.members[&member].shown));
            let step = PinStep::Prepare {
                name: name.clone(),
                owner: b"owner".to_vec(),
                limit: 3,
                locks: Vec::new(),
            };
            if self.commit_step(&t, step) {
                self.prepared.push(name);
            }
        } else {
            let xid = self.core.seq;
            let hold = Transaction {
                flags: DETACHED,
                xid: 0,
                kind: "hold",
                ..t.clone()
            };
            if self.commit_step(&hold, PinStep::Hold { xid }) {
                self.held.push((
                    Transaction {
                        xid,
                        kind: "use",
                        ..t
                    },
                    self.core.digest().0,
                ));
            }
        }
    }

    fn decide(&mut self, member: u16) {
        let name = match self.rng.take(&mut self.prepared.clone()) {
            Some(name) if self.rng.percent(90) => name,
            _ => self.any_name(),
        };
        let commits = self.rng.percent(70);
        let kind = if commits {
            "commit_prepared"
        } else {
            "rollback_prepared"
        };
        let keys = vec![of_name(&name, self.members[&member].shown)];
        let t = Transaction {
            flags: DETACHED,
            claim: None,
            keys,
            ..self.begin(member, kind)
        };
        if self.commit_step(
            &t,
            PinStep::Decide {
                name: name.clone(),
                commits,
            },
        ) {
            self.prepared.retain(|other| *other != name);
        }
    }

    fn end_hold(&mut self, other: u16) {
        let (t, gid) = self.rng.take(&mut self.held).unwrap();
        #[cfg(since = "4")]
        if self.era >= 4 && (!self.is_alive(&t) || self.rng.percent(12)) {
            self.send(other, "unpin", message::unpin(self.sender(other), gid));
        }
        if !self.is_alive(&t) {
            return;
        }
        if self.rng.percent(15) {
            let release = Transaction {
                flags: DETACHED,
                claim: None,
                ..self.begin(t.member, "release_hold")
            };
            self.commit_step(&release, PinStep::Release { xid: t.xid });
            return;
        }
        if self.has_locks() && other != t.member && self.rng.percent(25) {
            let token = t.claim.map_or(0, |claim| claim.0);
            self.send_order(other, "expel", locks::expel(t.member, token));
        }
        self.commit_step(&t, PinStep::Use {});
    }
}
