//! The oracle is a certifier that forgets nothing.

use super::Source;
use crate::certifier::{Certifier, Config, Verdict};
use crate::changeset::{Key, LockMode};
use crate::ids::{Gid, MemberId};
use crate::writeset::database::scoped;
use crate::writeset::key::{
    KEY_CHECK_FROM_LOCK, KEY_LOCK_ONLY, KEY_PLAIN, KEY_READ, KEY_RELATION, KEY_WRITES_ONLY,
};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const ONE: MemberId = MemberId(1);
const CLASSES: u32 = 1259;
const BUSY: u32 = 20_000;
const QUIET: u32 = 20_001;
const ROWS: Source = Source {
    database: 0,
    is_schema: false,
};
const SCHEMA: Source = Source {
    database: 0,
    is_schema: true,
};

fn certifier(keys_max: usize) -> Certifier {
    let mut certifier = Certifier::new(Config { keys_max });
    certifier.member_added(ONE, Gid::ZERO);
    certifier.begin_summary();
    certifier
}

/// Key number 0 of a table is that of the relation.
fn key(relation: u32, number: u64, mode: LockMode, flags: u8, lock_gid: u64) -> Key {
    Key {
        hash: u64::from(relation) << 32 | number,
        lock_gid: Gid(lock_gid),
        relation,
        mode,
        flags: flags | if number == 0 { KEY_RELATION } else { 0 },
    }
}

fn certify(certifier: &mut Certifier, source: Source, keys: &[Key]) -> Verdict {
    let keys = keys.iter().copied().map(scoped(source.database));
    certifier.certify_from(source, ONE, certifier.last_gid(), keys)
}

fn passes(verdict: Verdict) -> bool {
    matches!(verdict, Verdict::Pass { .. })
}

/// Locks new rows of a table, until all before them is far below the floor.
fn flood(certifier: &mut Certifier) {
    let before = certifier.last_gid();
    for row in 1..200 {
        let now = certifier.last_gid().0;
        let keys = [key(BUSY, row, LockMode::Update, KEY_LOCK_ONLY, now)];
        assert!(passes(certify(certifier, ROWS, &keys)));
    }
    assert!(certifier.floor() > before);
}

#[test]
fn an_old_key_fails_only_for_what_was_done_in_its_place() {
    let mut certifier = certifier(20);
    let locked = |relation, number| [key(relation, number, LockMode::Update, KEY_LOCK_ONLY, 0)];
    assert!(passes(certify(&mut certifier, SCHEMA, &locked(CLASSES, 7))));
    flood(&mut certifier);
    let mut old =
        |source, relation, number| certify(&mut certifier, source, &locked(relation, number));
    let lost = Verdict::Conflict {
        relation: CLASSES,
        gid: Gid(1),
        origin: ONE,
    };
    assert_eq!(old(SCHEMA, CLASSES, 7), lost);
    assert_eq!(old(ROWS, BUSY, 1000), Verdict::BelowFloor);
    let elsewhere = Source {
        database: 5,
        ..ROWS
    };
    assert!(passes(old(elsewhere, BUSY, 1)));
    assert!(passes(old(SCHEMA, CLASSES, 8)));
    assert!(passes(old(SCHEMA, BUSY, 0)));
    assert!(passes(old(ROWS, QUIET, 1)));
}

#[test]
fn a_busy_table_does_not_blur_the_rows_of_a_quiet_one() {
    let mut certifier = certifier(160);
    let locked = |number| [key(QUIET, number, LockMode::Update, KEY_LOCK_ONLY, 0)];
    for number in 1..=3 {
        assert!(passes(certify(&mut certifier, ROWS, &locked(number))));
    }
    flood(&mut certifier);
    let lost = Verdict::Conflict {
        relation: QUIET,
        gid: Gid(2),
        origin: ONE,
    };
    assert_eq!(certify(&mut certifier, ROWS, &locked(2)), lost);
    assert!(passes(certify(&mut certifier, ROWS, &locked(4))));
    let rows = certifier.summary.as_ref().map(|summary| summary.rows.len());
    assert_eq!(rows, Some(3));
}

#[test]
fn nothing_is_known_of_the_time_before_the_summary() {
    let mut certifier = Certifier::new(Config { keys_max: 20 });
    flood(&mut certifier);
    certifier.begin_summary();
    let begun = certifier.last_gid().0;
    flood(&mut certifier);
    let mut since = |gid| {
        let keys = [key(QUIET, 1, LockMode::Update, 0, gid)];
        certify(&mut certifier, ROWS, &keys)
    };
    assert_eq!(since(begun - 1), Verdict::BelowFloor);
    assert!(passes(since(begun)));
}

#[test]
fn the_summary_is_bounded_and_ends_with_the_old_transactions() {
    let mut certifier = certifier(20);
    let entries = |certifier: &Certifier| certifier.summary.as_ref().map(|s| s.entries.len());
    for object in 1..200 {
        let keys = [key(CLASSES, object, LockMode::Update, 0, object - 1)];
        assert!(passes(certify(&mut certifier, SCHEMA, &keys)));
        assert!(entries(&certifier) <= Some(20));
    }
    let keys = [key(CLASSES, 1, LockMode::Update, KEY_CHECK_FROM_LOCK, 0)];
    assert_eq!(certify(&mut certifier, SCHEMA, &keys), Verdict::BelowFloor);
    certifier.report_horizon(ONE, certifier.last_gid());
    assert_eq!(entries(&certifier), Some(0));
}

const FLAGS: [u8; 6] = [
    0,
    KEY_PLAIN,
    KEY_LOCK_ONLY,
    KEY_READ,
    KEY_CHECK_FROM_LOCK,
    KEY_LOCK_ONLY | KEY_WRITES_ONLY | KEY_CHECK_FROM_LOCK,
];

/// The `lock_gid` of each key is its age.
fn changesets() -> impl Strategy<Value = (Source, Vec<Key>, u64)> {
    let one = (0..3_usize, 0..3_u64, 0..4_usize, 0..FLAGS.len(), 0..60_u64).prop_map(
        |(relation, number, mode, flags, age)| {
            let relation = [CLASSES, BUSY, QUIET][relation];
            key(relation, number, LockMode::ALL[mode], FLAGS[flags], age)
        },
    );
    let source = (0..2_u32, any::<bool>()).prop_map(|(database, is_schema)| Source {
        database,
        is_schema,
    });
    (source, prop::collection::vec(one, 1..3), 0..400_u64)
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        cases: 64,
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_conflict_is_missed_or_invented(
        steps in prop::collection::vec(changesets(), 300),
        keys_max in 15..50_usize,
    ) {
        let config = Config { keys_max };
        let (mut bounded, mut oracle) = (certifier(config.keys_max), certifier(1 << 20));
        for (source, mut keys, horizon_age) in steps {
            let last = bounded.last_gid().0;
            for key in &mut keys {
                key.lock_gid = Gid(last.saturating_sub(key.lock_gid.0));
            }
            match certify(&mut bounded, source, &keys) {
                Verdict::BelowFloor => {}
                verdict => {
                    prop_assert_eq!(passes(verdict), passes(certify(&mut oracle, source, &keys)));
                }
            }
            bounded.report_horizon(ONE, Gid(last.saturating_sub(horizon_age)));
            if horizon_age % 7 == 0 {
                let (mut bytes, mut again) = (Vec::new(), Vec::new());
                bounded.encode(&mut bytes);
                bounded = Certifier::decode(config, &bytes).expect("a checkpoint");
                bounded.encode(&mut again);
                prop_assert_eq!(bytes, again);
            }
        }
    }
}
