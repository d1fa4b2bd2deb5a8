//! Made-up transactions, with the kinds of keys and flags that the release's sessions send.

use crate::group::Group;
use crate::member::GROUP;
use crate::release::hash::{KeyHash, What};
use crate::release::key::{
    KEY_BLIND, KEY_LOCK_ONLY, KEY_ORDER, KEY_READ, KEY_RELATION, KEY_UNIQUE, KEY_WRITES_ONLY,
};
use crate::release::table_mode::{self, COMER, ROW_LOCKER, TableKey, WRITER};
use crate::release::*;
use pgr_core::changeset::Key;
use pgr_core::changeset::LockMode::{self, KeyShare, NoKeyUpdate, Share, Update};
use pgr_core::changeset::encode::Builder;
use pgr_core::changeset::header::Header;
use pgr_core::coordinator::message;
use pgr_core::ids::{Gid, Incarnation, MemberId, Oid};

pub const TABLES: [u32; 5] = [16384, 16390, 16396, 16402, KEYLESS];
const KEYLESS: u32 = 16408;
const SEQUENCE: u32 = 16414;
/// `pg_class`, `pg_index` and `pg_largeobject_metadata`.
const CATALOGS: [u32; 3] = [1259, 2610, 2995];
const FURTHER_DATABASE: u32 = 20_000;

/// A transaction before it is sent.
#[derive(Clone, Default)]
pub struct Transaction {
    pub member: u16,
    pub incarnation: u32,
    pub database: u32,
    pub flags: u16,
    pub is_serializable: bool,
    pub xid: u64,
    pub keys: Vec<Key>,
    /// Its fencing token, whether its locks cover its keys, and whether it has waited for them.
    pub claim: Option<(u64, bool, bool)>,
    pub stamp: Option<(u8, u64)>,
    /// What the recording calls it.
    pub kind: &'static str,
}

fn of_table(relation: u32, (what, mode, flags): TableKey, since: u64) -> Key {
    key(
        relation,
        KeyHash::new(relation, what).finish(),
        mode,
        flags,
        since,
    )
}

pub fn of_row(relation: u32, row: u64, mode: LockMode, flags: u8, since: u64) -> Key {
    key(
        relation,
        KeyHash::new(relation, What::Row).add(row).finish(),
        mode,
        flags,
        since,
    )
}

/// The key that orders the steps of prepared transactions with one name.
pub fn of_name(name: &[u8], since: u64) -> Key {
    of_row(0, name[0].into(), Update, KEY_BLIND, since)
}

pub fn writer(relation: u32, since: u64) -> Key {
    of_table(relation, WRITER, since)
}

impl Group {
    /// One without keys.
    pub fn begin(&mut self, member: u16, kind: &'static str) -> Transaction {
        let is_further = self.era >= 3 && self.rng.percent(12);
        let (is_covered, has_waited) =
            (!self.rng.percent(self.mix.uncovered), self.rng.percent(92));
        let claims = self.claims();
        let own = &self.members[&member];
        Transaction {
            member,
            incarnation: own.incarnation,
            database: if is_further { FURTHER_DATABASE } else { 0 },
            xid: 1000,
            claim: claims.then_some((own.token, is_covered, has_waited)),
            kind,
            ..Transaction::default()
        }
    }

    /// A GID at which a transaction of this member may have taken a lock.
    fn since(&mut self, member: u16) -> u64 {
        let (horizon, shown) = (self.members[&member].horizon, self.members[&member].shown);
        match self.rng.below(10) {
            0..4 => shown,
            4..8 => shown.saturating_sub(self.rng.below(5)).max(horizon),
            _ => horizon + self.rng.below(shown - horizon + 1),
        }
    }

    /// One that reads, locks and changes rows.
    pub fn of_rows(&mut self, member: u16) -> Transaction {
        let mut t = self.begin(member, "rows");
        let since = self.since(member);
        t.is_serializable = self.rng.percent(self.mix.serializable);
        if t.is_serializable {
            t.kind = "serializable";
            for _ in 0..=self.rng.below(2) {
                let (table, row) = (self.rng.pick(&TABLES), self.rng.below(self.mix.rows));
                let mode = self
                    .rng
                    .pick(&[KeyShare, KeyShare, KeyShare, NoKeyUpdate, Update]);
                t.keys.push(of_table(
                    table,
                    (What::Relation, mode, KEY_RELATION | KEY_READ),
                    since,
                ));
                t.keys.push(of_row(table, row, Share, KEY_READ, since));
            }
        }
        for _ in 0..=self.rng.below(2) {
            self.statement(&mut t, since);
        }
        if self.era >= 4 && !t.is_serializable && self.rng.percent(90) {
            t.flags |= PLAIN;
        }
        t
    }

    fn statement(&mut self, t: &mut Transaction, since: u64) {
        let (table, row) = (self.rng.pick(&TABLES), self.rng.below(self.mix.rows));
        let twins = if table == KEYLESS && t.claim.is_some() {
            KEY_WRITES_ONLY
        } else {
            0
        };
        let new = if self.era >= 5 {
            KEY_UNIQUE | KEY_WRITES_ONLY
        } else {
            KEY_UNIQUE
        };
        let (intent, mode, flags) = match self.rng.below(100) {
            0..35 => (WRITER, NoKeyUpdate, twins),
            35..48 => (WRITER, Update, twins),
            48..58 => (self.rng.pick(&[WRITER, COMER]), Update, new),
            58..62 => (WRITER, Update, KEY_UNIQUE | KEY_CHECK_FROM_LOCK),
            62..84 => (
                ROW_LOCKER,
                self.rng.pick(&LockMode::ALL),
                KEY_LOCK_ONLY | twins,
            ),
            84..90 => return self.lock_table(t, table, since),
            90..93 => return t.keys.push(of_row(CATALOGS[2], row % 3, Update, 0, since)),
            93..95 => {
                t.keys.push(of_table(
                    KEYLESS,
                    (What::Relation, Update, KEY_RELATION | KEY_ORDER),
                    since,
                ));
                return t.keys.push(writer(KEYLESS, since));
            }
            _ => {
                let mut replaced = Coarse::default();
                match self.rng.percent(60) {
                    true => replaced.written = Some(Gid(since)),
                    false => replaced.locked = Some(Gid(since)),
                }
                return t.keys.extend(table_mode::coarse(table, &replaced));
            }
        };
        t.keys.push(of_table(table, intent, since));
        t.keys.push(of_row(table, row, mode, flags, since));
    }

    fn lock_table(&mut self, t: &mut Transaction, table: u32, since: u64) {
        let keys = table_mode::keys(2 + self.rng.below(7) as i32);
        t.keys
            .extend(keys.iter().map(|key| of_table(table, *key, since)));
    }

    /// One with more keys than the certifier keeps.
    pub fn of_many_rows(&mut self, member: u16) -> Transaction {
        let (mut t, since) = (self.begin(member, "rows"), self.since(member));
        t.keys.push(writer(TABLES[0], since));
        t.keys
            .extend((100..410).map(|row| of_row(TABLES[0], row, Update, 0, since)));
        t
    }

    /// One that uses no table of users.
    pub fn of_catalog(&mut self, member: u16) -> Transaction {
        let (mut t, since) = (self.begin(member, "catalog"), self.since(member));
        let catalog = self.rng.pick(&CATALOGS);
        match self.rng.below(4) {
            0 => self.lock_table(&mut t, catalog, since),
            1 => {}
            _ => t.keys.extend([
                writer(catalog, since),
                of_row(catalog, self.rng.below(3), Update, 0, since),
            ]),
        }
        t.claim = t.claim.map(|claim| {
            if self.rng.percent(50) {
                claim
            } else {
                (0, false, false)
            }
        });
        t
    }

    pub fn of_schema(&mut self, member: u16) -> Transaction {
        let (mut t, since) = (self.begin(member, "schema"), self.since(member));
        let (table, catalog) = (self.rng.pick(&TABLES), self.rng.pick(&CATALOGS[..2]));
        t.flags = SCHEMA
            | if self.edition() >= 2 {
                TABLES_COVERED
            } else {
                0
            };
        let latest = self.since(member).max(since);
        t.keys.extend([
            writer(catalog, latest),
            of_row(catalog, self.rng.below(3), Update, 0, latest),
        ]);
        if self.rng.percent(70) {
            self.lock_table(&mut t, table, since);
        }
        if self.rng.percent(60) {
            self.statement(&mut t, since);
        }
        t
    }

    /// A changeset without a transaction: values of a sequence, or the end of a database.
    pub fn detached(&mut self, member: u16) -> Transaction {
        let (mut t, shown) = (self.begin(member, "sequence"), self.members[&member].shown);
        (t.flags, t.claim) = (DETACHED, None);
        t.keys = vec![of_row(SEQUENCE, 0, Update, KEY_BLIND, shown)];
        #[cfg(since = "3")]
        if self.era >= 3 && self.rng.percent(40) {
            let dropped = if self.era >= 4 && self.rng.percent(40) {
                0
            } else {
                FURTHER_DATABASE
            };
            (t.kind, t.flags, t.database) = ("drop_database", DETACHED | SCHEMA, 0);
            t.keys = vec![pgr_core::writeset::database::existence(
                dropped,
                Gid(shown),
                Update,
                0,
            )];
        }
        t
    }

    /// Completes a changeset whose entries are in `builder`.
    pub fn finish(&mut self, t: &Transaction, mut builder: Builder<Vec<u8>>) -> (Vec<u8>, i64) {
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        let own = &self.members[&t.member];
        // The members' clocks differ.
        let time = self.time + i64::from(t.member % 3) * 2_000;
        t.keys.iter().for_each(|key| builder.key(*key).unwrap());
        let (header, keys, entries) = builder.finish(Header {
            flags: t.flags
                | flag(t.database != 0, FURTHER)
                | flag(self.era >= 4, STRICT)
                | flag(self.era >= 5, RISING_TIME),
            group: GROUP,
            origin: MemberId(t.member),
            incarnation: Incarnation(t.incarnation),
            isolation: if t.is_serializable { 3 } else { 1 },
            xid: t.xid,
            snapshot_gid: Gid(own.shown),
            commit_ts: time,
            database: Oid(t.database.max(5)),
        });
        ([&header[..], &keys, &entries].concat(), time)
    }

    /// Delivers a transaction, and returns whether it has passed.
    pub fn commit(&mut self, t: &Transaction, builder: Builder<Vec<u8>>) -> bool {
        let (content, time) = self.finish(t, builder);
        let sender = self.sender(t.member);
        let payload = match (t.claim, t.stamp) {
            #[cfg(since = "3")]
            (Some((token, is_covered, has_waited)), stamp) => {
                let claim = locks::claim(token, is_covered, has_waited);
                match stamp {
                    Some(stamp) => locks::stamped(sender, claim, stamp, content.clone()),
                    None => message::claimed(sender, claim, content.clone().into()).joined(),
                }
            }
            _ => changeset(sender, content.clone()),
        };
        // Releases after 0.4.0 skip a changeset whose stamp is not valid.
        let verdict = self
            .deliver(t.member, payload, time)
            .or(t.stamp.map(|_| "Unstamped".into()));
        let verdict = verdict.expect("a verdict");
        println!("# {} {verdict}", t.kind);
        if verdict == "Late" {
            self.ask(t, content);
        }
        verdict == "Pass"
    }

    pub fn commit_plainly(&mut self, t: &Transaction) -> bool {
        self.commit(t, Builder::new(Vec::new(), Vec::new()))
    }

    #[cfg(since = "3")]
    pub fn commit_step(&mut self, t: &Transaction, step: PinStep) -> bool {
        #[cfg(since = "4")]
        use pgr_core::codec::Codec;
        #[cfg(not(since = "4"))]
        use pgr_core::locks::codec::Codec;
        let (mut builder, mut content) = (Builder::new(Vec::new(), Vec::new()), Vec::new());
        step.put(&mut content);
        builder
            .message(pgr_core::certifier::pins::PREFIX, &content)
            .unwrap();
        self.commit(
            &Transaction {
                flags: t.flags | PINS,
                ..t.clone()
            },
            builder,
        )
    }
}
