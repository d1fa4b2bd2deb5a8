//! What claims and enclosed locks mean for certification.

use super::bench::*;
use crate::certifier::Verdict;
use crate::certifier::pins::{PREFIX, PinStep};
use crate::certifier::replicated::Replicated;
use crate::certifier::reports::Report;
use crate::changeset::decode::Changeset;
use crate::changeset::encode::Builder;
use crate::changeset::header::{
    FLAG_DETACHED, FLAG_LOCKS_LISTED, FLAG_PINS, FLAG_RISING_TIME, FLAG_SCHEMA, FLAG_STRICT,
    FLAG_TABLES_COVERED,
};
use crate::changeset::{Key, LockMode};
use crate::codec::Codec;
use crate::coordinator::message;
use crate::coordinator::testing::changeset;
use crate::coordinator::{Event, Outcome};
use crate::ids::{FIRST_NORMAL_OID, Gid, Incarnation, MemberId, MessageId};
use crate::locks::directory::{Claim, Order};
use crate::locks::enclosed::Decision;
use crate::writeset::hash::{KeyHash, What};
use crate::writeset::key::{KEY_CHECK_FROM_LOCK, KEY_LOCK_ONLY, KEY_READ, KEY_RELATION};
use bytes::Bytes;

const FENCING_TOKENS: [u64; 2] = [3, 4];

fn from_other(b: &mut Bench, payload: Bytes) {
    let (incarnation, number) = (Incarnation(1), b.seq + 1);
    b.deliver(
        MessageId {
            member: OTHER,
            incarnation,
            number,
        },
        payload,
    );
}

/// Both members have a fencing token.
fn locking() -> Bench {
    let mut b = Bench::online();
    b.step(Event::Locks(Order::Enter {}));
    b.deliver_own();
    from_other(&mut b, message::locks(Report::default(), Order::Enter {}));
    b
}

fn claim(fencing_token: u64, is_covered: bool) -> Claim {
    Claim {
        fencing_token,
        is_covered,
        has_waited: true,
        ..Claim::default()
    }
}

/// A key that was locked before all commits.
fn key(flags: u8) -> Key {
    let (lock_gid, mode) = (Gid::ZERO, LockMode::Update);
    Key {
        hash: 1,
        lock_gid,
        relation: 16384,
        mode,
        flags,
    }
}

/// The verdict on a changeset of this member.
fn verdict(b: &mut Bench, claim: Claim, flags: u8) -> Outcome {
    let changeset = changeset(GROUP, ME, LIFE, Gid(b.position), 0, &[key(flags)]).into();
    b.step(Event::Multicast {
        encloses: false,
        worker: 7,
        ticket: 1,
        changeset,
        claim: Some(claim),
    });
    b.deliver_own();
    b.verdicts().pop().expect("a verdict").2
}

#[test]
fn a_changeset_behind_the_end_of_its_fencing_token_fails() {
    let mut b = locking();
    let expel = Order::Expel {
        member: ME,
        fencing_token: FENCING_TOKENS[0],
    };
    from_other(&mut b, message::locks(Report::default(), expel));
    assert_eq!(
        verdict(&mut b, claim(FENCING_TOKENS[0], true), 0),
        Outcome::Fenced
    );
    assert_eq!(
        verdict(&mut b, claim(0, false), 0),
        Outcome::Pass {
            gid: Gid(1),
            time: 0
        }
    );
}

#[test]
fn enclosed_locks_count_only_if_they_were_granted_in_the_present_directory() {
    let version = FENCING_TOKENS[0].max(FENCING_TOKENS[1]);
    let earlier = version - 1;
    for (decision, passes) in [
        (Decision::Granted { version }, true),
        (Decision::Granted { version: earlier }, false),
        (Decision::Refused { relation: 9 }, false),
        (Decision::Open {}, false),
    ] {
        let mut b = locking();
        let theirs = changeset(GROUP, OTHER, Incarnation(1), Gid::ZERO, 0, &[key(0)]);
        let content = [message::enclosure(Vec::new()), theirs].concat().into();
        let sent = message::enclosing(Report::default(), claim(FENCING_TOKENS[1], true), content);
        let payload = message::decided(&sent, |_, _| decision).expect("a decision");
        from_other(&mut b, payload.joined());
        // A changeset with the same key passes only if theirs has not.
        let mine = verdict(&mut b, claim(FENCING_TOKENS[0], false), 0);
        assert_eq!(
            mine == Outcome::Pass {
                gid: Gid(1),
                time: 0
            },
            !passes,
            "{decision:?}"
        );
    }
}

#[test]
fn locks_excuse_only_a_key_of_a_whole_relation_and_only_if_all_had_them() {
    for (theirs, mine, flags, passes) in [
        (true, true, KEY_RELATION, true),
        (false, true, KEY_RELATION, false),
        (true, false, KEY_RELATION, false),
        (true, true, KEY_RELATION | KEY_READ, false),
        (true, true, 0, false),
    ] {
        let mut b = locking();
        let written = [key(flags & !KEY_READ)];
        let rows = changeset(GROUP, OTHER, Incarnation(1), Gid::ZERO, 0, &written).into();
        from_other(
            &mut b,
            message::claimed(Report::default(), claim(FENCING_TOKENS[1], theirs), rows).joined(),
        );
        b.committed(1);
        let outcome = verdict(
            &mut b,
            claim(FENCING_TOKENS[0], mine),
            flags | KEY_CHECK_FROM_LOCK,
        );
        assert_eq!(
            outcome
                == Outcome::Pass {
                    gid: Gid(2),
                    time: 0
                },
            passes,
            "{theirs} {mine} {flags}: {outcome:?}"
        );
    }
}

/// Certifies a changeset of the state's last GID, and takes the state through a checkpoint.
fn passes(
    state: &mut Replicated,
    (origin, is_covered): (MemberId, bool),
    (flags, step): (u16, Option<&PinStep>),
    keys: &[Key],
) -> bool {
    let bytes = changeset(
        GROUP,
        origin,
        LIFE,
        state.last_gid(),
        flags | FLAG_STRICT,
        &[],
    );
    let header = *Changeset::parse(&bytes).expect("a changeset").header();
    let claim = claim(state.directory.fencing_token(origin), is_covered);
    let verdict = state.judge((&header, step), Some(claim), keys.iter().copied(), 1);
    *state = Replicated::decode(&state.encode(), &PARAMETERS).expect("a checkpoint");
    matches!(verdict, Ok(Verdict::Pass { .. }))
}

/// Whether a key of a whole `relation` is excused, after another member has written under it and
/// has then had these changesets committed.
fn is_excused_after(relation: u32, later: &[(u16, Option<PinStep>)]) -> bool {
    is_excused(relation, |state| {
        for (flags, step) in later {
            assert!(passes(state, (OTHER, true), (*flags, step.as_ref()), &[]));
        }
    })
}

fn is_excused(relation: u32, later: impl FnOnce(&mut Replicated)) -> bool {
    let mut state = locking().core.replicated;
    let whole = Key {
        relation,
        ..key(KEY_RELATION | KEY_CHECK_FROM_LOCK)
    };
    assert!(passes(&mut state, (OTHER, true), (0, None), &[whole]));
    later(&mut state);
    passes(&mut state, (ME, true), (0, None), &[whole])
}

fn prepare() -> PinStep {
    PinStep::Prepare {
        name: b"a".to_vec(),
        owner: Vec::new(),
        limit: 1,
        locks: Vec::new(),
    }
}

fn decide(commits: bool) -> PinStep {
    let name = b"a".to_vec();
    PinStep::Decide { name, commits }
}

#[test]
fn a_commit_of_a_prepared_transaction_ends_the_reliance_on_locks_that_it_has_not_listed() {
    let (table, catalog) = (FIRST_NORMAL_OID, 1259);
    for (relation, flags, commits, is_excused) in [
        (table, 0, false, true),
        (table, 0, true, false),
        (table, FLAG_LOCKS_LISTED, true, true),
        (catalog, FLAG_LOCKS_LISTED, true, false),
    ] {
        let later = [
            (flags, Some(prepare())),
            (FLAG_DETACHED, Some(decide(commits))),
        ];
        assert_eq!(is_excused_after(relation, &later), is_excused, "{later:?}");
    }
}

#[test]
fn the_list_of_a_transaction_that_was_prepared_without_locks_does_not_count() {
    for is_covered in [false, true] {
        let mut state = locking().core.replicated;
        let (step, locked) = (prepare(), key(KEY_LOCK_ONLY));
        let prepares = (FLAG_LOCKS_LISTED, Some(&step));
        assert!(passes(&mut state, (OTHER, is_covered), prepares, &[locked]));
        let whole = Key {
            lock_gid: state.last_gid(),
            ..key(KEY_RELATION)
        };
        let decides = (FLAG_DETACHED, Some(&decide(true)));
        assert!(passes(&mut state, (OTHER, false), decides, &[]));
        assert_eq!(
            passes(&mut state, (ME, true), (0, None), &[whole]),
            is_covered
        );
    }
}

#[test]
fn a_commit_without_locks_spares_the_tables_only_if_it_has_no_key_of_one() {
    let (table, catalog) = (FIRST_NORMAL_OID, 1259);
    for (mine, theirs, flags, wanted) in [
        (table, catalog, FLAG_RISING_TIME, true),
        (table, catalog, 0, false),
        (table, table, FLAG_RISING_TIME, false),
        (catalog, catalog, FLAG_RISING_TIME, false),
    ] {
        let (hash, relation) = (2, theirs);
        let keys = [Key {
            hash,
            relation,
            ..key(0)
        }];
        let later = |state: &mut _| assert!(passes(state, (OTHER, false), (flags, None), &keys));
        assert_eq!(is_excused(mine, later), wanted, "{mine} {theirs} {flags}");
    }
}

#[test]
fn a_schema_change_relies_on_locks_only_for_the_rows_of_the_tables_that_it_covers() {
    let (table, catalog) = (FIRST_NORMAL_OID, 1259);
    for (relation, what, flags, wanted) in [
        (table, What::Locks, FLAG_TABLES_COVERED, true),
        (table, What::Locks, 0, false),
        (table, What::Definition, FLAG_TABLES_COVERED, false),
        (catalog, What::Locks, FLAG_TABLES_COVERED, false),
    ] {
        let mut state = locking().core.replicated;
        let hash = KeyHash::new(relation, what).finish();
        let keys = [Key {
            hash,
            relation,
            ..key(KEY_RELATION | KEY_LOCK_ONLY)
        }];
        assert!(passes(&mut state, (OTHER, true), (0, None), &keys));
        let passed = passes(&mut state, (ME, true), (FLAG_SCHEMA | flags, None), &keys);
        assert_eq!(passed, wanted, "{relation} {what:?} {flags}");
    }
}

#[test]
fn a_schema_change_ends_it_for_catalogs_and_for_the_tables_that_it_does_not_cover() {
    let (table, catalog) = (FIRST_NORMAL_OID, 1259);
    let covered = [(FLAG_SCHEMA | FLAG_TABLES_COVERED, None)];
    assert!(is_excused_after(catalog, &[]));
    assert!(is_excused_after(table, &covered));
    assert!(!is_excused_after(catalog, &covered));
    assert!(!is_excused_after(table, &[(FLAG_SCHEMA, None)]));
}

#[test]
fn a_commit_on_foreign_servers_passes_with_a_snapshot_below_the_floor() {
    let mut b = Bench::online();
    let send = |b: &mut Bench, flags, step: Option<PinStep>, keys: &[Key]| {
        let (mut builder, snapshot) = (Builder::new(Vec::new(), Vec::new()), b.core.digest().0);
        keys.iter().for_each(|key| builder.key(*key).expect("room"));
        let flags = flags
            | step
                .as_ref()
                .map_or(0, |_| FLAG_PINS | FLAG_STRICT | FLAG_RISING_TIME);
        let snapshot = if step.is_some() { Gid::ZERO } else { snapshot };
        step.iter()
            .for_each(|step| builder.message(PREFIX, &step.encoded()).expect("room"));
        let empty = changeset(GROUP, OTHER, Incarnation(1), snapshot, flags, &[]);
        let (head, keys, entries) =
            builder.finish(*Changeset::parse(&empty).expect("valid").header());
        let bytes = [&head[..], &keys, &entries].concat();
        from_other(
            b,
            message::changeset(Report::default(), bytes.into()).joined(),
        );
        b.core.digest().0
    };
    send(
        &mut b,
        FLAG_DETACHED,
        Some(PinStep::Hold { xid: 1000 }),
        &[key(0)],
    );
    let (mut hash, mut last) = (1, Gid(1));
    while b.core.replicated.floor() == Gid::ZERO {
        let keys = (hash + 1..hash + 1000).map(|hash| Key {
            hash,
            lock_gid: last,
            ..key(0)
        });
        (last, hash) = (send(&mut b, 0, None, &Vec::from_iter(keys)), hash + 1000);
    }
    assert_eq!(
        send(&mut b, 0, Some(PinStep::Use {}), &[key(0)]),
        last.next()
    );
}

#[test]
fn a_checkpoint_has_the_directory() {
    let state = locking().core.replicated;
    let read = Replicated::decode(&state.encode(), &PARAMETERS).expect("a checkpoint");
    assert_eq!(
        [ME, OTHER].map(|member| read.directory.fencing_token(member)),
        FENCING_TOKENS
    );
}
