use super::*;
use crate::certifier::Config;
use crate::changeset::header::{FLAG_FURTHER, FLAG_STRICT};
use crate::ids::{GroupId, Oid};

const TABLE: u32 = 16384;
const PINNED: Result<bool, Refusal> = Err(Refusal::Pinned(TABLE));

struct Order {
    certifier: Certifier,
    pins: Pins,
    header: Header,
}

impl Order {
    fn new() -> Order {
        let mut certifier = Certifier::new(Config { keys_max: 64 });
        certifier.member_added(MemberId(1), Gid::ZERO);
        let header = Header {
            flags: FLAG_FURTHER,
            group: GroupId(1),
            origin: MemberId(1),
            incarnation: Incarnation(1),
            isolation: 1,
            xid: 7,
            snapshot_gid: Gid::ZERO,
            commit_ts: 0,
            database: Oid(5),
        };
        Order {
            certifier,
            pins: Pins::default(),
            header,
        }
    }

    /// Whether a changeset passes whose origin has seen everything. The pins go through a
    /// checkpoint before.
    fn send(
        &mut self,
        step: Option<PinStep>,
        keys: &[(u64, LockMode, u8)],
    ) -> Result<bool, Refusal> {
        self.send_at(self.certifier.last_gid(), step, keys)
    }

    fn send_at(
        &mut self,
        seen: Gid,
        step: Option<PinStep>,
        keys: &[(u64, LockMode, u8)],
    ) -> Result<bool, Refusal> {
        let restored = Pins::decoded(&self.pins.encoded());
        assert_eq!(restored.as_ref(), Some(&self.pins));
        assert_eq!(
            step.as_ref()
                .and_then(|step| PinStep::decoded(&step.encoded())),
            step
        );
        let header = Header {
            snapshot_gid: seen,
            ..self.header
        };
        let keys = keys.iter().map(|&(hash, mode, flags)| Key {
            hash,
            lock_gid: seen,
            relation: TABLE,
            mode,
            flags,
        });
        let verdict = self
            .pins
            .certify(&mut self.certifier, (&header, step.as_ref()), keys);
        verdict.map(|verdict| matches!(verdict, Verdict::Pass { .. }))
    }
}

fn prepare(name: &str) -> Option<PinStep> {
    let (name, owner, locks) = (name.into(), Vec::new(), Vec::new());
    Some(PinStep::Prepare {
        name,
        owner,
        limit: 2,
        locks,
    })
}

fn decide(name: &str, commits: bool) -> Option<PinStep> {
    Some(PinStep::Decide {
        name: name.into(),
        commits,
    })
}

const fn write(hash: u64) -> (u64, LockMode, u8) {
    (hash, LockMode::Update, 0)
}

const fn read(hash: u64) -> (u64, LockMode, u8) {
    (hash, LockMode::Share, KEY_READ)
}

#[test]
fn a_session_learns_the_prepared_holders_of_a_key_one_after_the_other() {
    let mut order = Order::new();
    let shared = (1, LockMode::KeyShare, KEY_LOCK_ONLY);
    assert_eq!(order.send(prepare("a"), &[shared, read(2)]), Ok(true));
    assert_eq!(
        order.send(Some(PinStep::Hold { xid: 7 }), &[write(3)]),
        Ok(true)
    );
    assert_eq!(order.send(prepare("b"), &[shared]), Ok(true));
    let holder = |order: &Order, hash, mode, after| order.pins.next_holder(hash, mode, Gid(after));
    let all = [0, 1, 3].map(|after| holder(&order, 1, LockMode::Update, after));
    assert_eq!(all, [Some(Gid(1)), Some(Gid(3)), None]);
    assert_eq!(holder(&order, 1, LockMode::NoKeyUpdate, 0), None);
    assert_eq!(holder(&order, 2, LockMode::Update, 0), None, "only read");
    assert_eq!(holder(&order, 3, LockMode::Update, 0), None, "not prepared");
    assert_eq!(order.send(decide("a", false), &[]), Ok(true));
    assert_eq!(holder(&order, 1, LockMode::Update, 0), Some(Gid(3)));
}

#[test]
fn keys_stay_taken_until_the_decision_whatever_the_floor() {
    for commits in [true, false] {
        let mut order = Order::new();
        let parent = (2, LockMode::KeyShare, KEY_LOCK_ONLY);
        assert_eq!(order.send(prepare("a"), &[write(1), parent]), Ok(true));
        order.certifier.report_horizon(MemberId(1), Gid(1));
        assert_eq!(order.send(None, &[write(1)]), PINNED);
        assert_eq!(order.send(None, &[write(2)]), PINNED);
        assert_eq!(order.send(None, &[(2, LockMode::NoKeyUpdate, 0)]), Ok(true));
        let before = order.certifier.last_gid();
        assert_eq!(order.send(decide("a", commits), &[]), Ok(true));
        assert!(order.pins.is_empty() && order.pins.index.is_empty());
        assert_eq!(order.send_at(before, None, &[write(1)]), Ok(!commits));
        assert_eq!(order.send(None, &[write(1), write(2)]), Ok(true));
    }
}

#[test]
fn the_first_decision_wins_and_names_and_places_are_counted() {
    let mut order = Order::new();
    assert_eq!(order.send(prepare("a"), &[]), Ok(true));
    assert_eq!(order.send(prepare("a"), &[]), Err(Refusal::NameInUse));
    assert_eq!(order.send(prepare("b"), &[]), Ok(true));
    assert_eq!(order.send(prepare("c"), &[]), Err(Refusal::TooMany));
    assert_eq!(order.send(decide("a", true), &[]), Ok(true));
    assert_eq!(
        order.send(decide("a", false), &[]),
        Err(Refusal::NotPrepared)
    );
    let many: Vec<_> = (0..64).map(write).collect();
    assert_eq!(order.send(prepare("a"), &many), Err(Refusal::TooLarge));
    assert_eq!(order.send(prepare("a"), &[]), Ok(true));
    assert_eq!(
        order.send_at(Gid(1), decide("a", true), &[]),
        Err(Refusal::Unseen)
    );
}

#[test]
fn reads_are_pinned_against_serializable_writers() {
    let mut order = Order::new();
    assert_eq!(order.send(prepare("a"), &[read(1), write(2)]), Ok(true));
    assert_eq!(order.send(None, &[write(1)]), Ok(true));
    order.header.isolation = ISOLATION_SERIALIZABLE;
    assert_eq!(order.send(None, &[write(1)]), PINNED);
    assert_eq!(
        order.send(None, &[read(2), write(3)]),
        Ok(true),
        "it comes before"
    );
    assert_eq!(order.send(prepare("b"), &[read(2), write(4)]), PINNED);
}

#[test]
fn a_database_with_a_prepared_transaction_stays() {
    let mut order = Order::new();
    assert_eq!(order.send(prepare("a"), &[]), Ok(true));
    let end = |database| {
        [write(
            existence(database, Gid::ZERO, LockMode::Update, 0).hash,
        )]
    };
    assert_eq!(order.send(None, &end(5)), PINNED);
    assert_eq!(order.send(None, &end(6)), Ok(true));
}

#[test]
fn a_held_commit_passes_with_the_keys_that_it_has_held() {
    let (hold, uses) = (|| Some(PinStep::Hold { xid: 7 }), || Some(PinStep::Use {}));
    let mut order = Order::new();
    assert_eq!(order.send(hold(), &[write(1)]), Ok(true));
    assert_eq!(order.send(None, &[write(1)]), PINNED);
    assert_eq!(order.send_at(Gid::ZERO, uses(), &[write(1)]), Ok(true));
    assert!(order.pins.is_empty());

    assert_eq!(order.send(hold(), &[write(1)]), Ok(true));
    assert_eq!(order.send(None, &[write(2)]), Ok(true));
    assert_eq!(
        order.send_at(Gid(3), uses(), &[write(1), write(2)]),
        Ok(false)
    );
    assert!(order.pins.is_empty());
}

#[test]
fn a_hold_ends_with_its_transaction_its_incarnation_or_its_time() {
    let ends: [fn(&mut Order); 3] = [
        |order| assert_eq!(order.send(Some(PinStep::Release { xid: 7 }), &[]), Ok(true)),
        |order| order.header.incarnation = Incarnation(2),
        |order| order.header.commit_ts = FOREIGN_COMMIT_MICROS + 1,
    ];
    for end in ends {
        let mut order = Order::new();
        assert_eq!(order.send(prepare("a"), &[write(2)]), Ok(true));
        assert_eq!(
            order.send(Some(PinStep::Hold { xid: 7 }), &[write(1)]),
            Ok(true)
        );
        end(&mut order);
        assert_eq!(order.send(None, &[write(1)]), Ok(true));
        assert_eq!(order.send(None, &[write(2)]), PINNED);
    }
}

#[test]
fn refusals_survive_an_imessage() {
    use Refusal::{NameInUse, NotPrepared, Pinned, TooLarge, TooMany, Unseen};
    for refusal in [
        Pinned(0),
        Pinned(u32::MAX),
        NameInUse,
        TooMany,
        TooLarge,
        NotPrepared,
        Unseen,
    ] {
        assert_eq!(Refusal::from_bits(refusal.to_bits()), refusal);
    }
}

#[test]
fn no_time_of_day_ends_the_pins_of_a_foreign_commit() {
    let mut order = Order::new();
    order.header.flags |= FLAG_STRICT;
    assert_eq!(
        order.send(Some(PinStep::Hold { xid: 7 }), &[write(1)]),
        Ok(true)
    );
    for time in [i64::MIN, FOREIGN_COMMIT_MICROS + 1, i64::MAX] {
        order.header.commit_ts = time;
        assert_eq!(order.send(None, &[write(1)]), PINNED);
    }
    assert_eq!(Vec::from_iter(order.pins.foreign_commits()), [Gid(1)]);
    order.pins.unpin(Gid(1));
    assert_eq!(order.send(None, &[write(1)]), Ok(true));
}

#[test]
fn the_summary_has_the_commit_of_a_prepared_transaction_under_its_relation() {
    for has_places in [true, false] {
        let mut order = Order::new();
        if has_places {
            order.certifier.begin_summary();
        }
        assert_eq!(
            order.send(prepare("p"), &[(1, LockMode::Update, 0)]),
            Ok(true)
        );
        order.certifier.begin_summary();
        let (prepared, mut places) = (order.certifier.last_gid(), Vec::new());
        order.pins.put_places(&mut places);
        order.pins = Pins::decoded(&order.pins.encoded()).expect("pins");
        order.pins.get_places(&mut &places[..]).expect("places");
        let commit = PinStep::Decide {
            name: "p".into(),
            commits: true,
        };
        let mut passes = |step, relation, hash, lock_gid: Option<Gid>| {
            let header = Header {
                snapshot_gid: order.certifier.last_gid(),
                ..order.header
            };
            let key = Key {
                hash,
                lock_gid: lock_gid.unwrap_or(header.snapshot_gid),
                relation,
                mode: LockMode::Update,
                flags: crate::writeset::key::KEY_CHECK_FROM_LOCK,
            };
            let verdict =
                (order.pins).certify(&mut order.certifier, (&header, step), [key].into_iter());
            matches!(verdict, Ok(Verdict::Pass { .. }))
        };
        assert!(passes(Some(&commit), TABLE + 1, 2, None));
        assert!((100..200).all(|hash| passes(None, TABLE + 1, hash, None)));
        assert!(!passes(None, TABLE, 1, Some(prepared)));
        assert_eq!(passes(None, TABLE + 2, 3, Some(prepared)), has_places);
    }
}
