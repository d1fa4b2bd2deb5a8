use super::mark::SlotMark;
use super::position::{self, Lsn, Output};
use super::registry::{self, Hold, NO_TWO_PHASE, Request, Slot};
use super::table_sync::{self, Presence};
use super::trail::{STEPS_MAX, Trail};
use super::wal::{Record, WalPoint, WalSearch};
use crate::codec::Codec;
use crate::ids::{Gid, GroupId, MemberId};
use crate::limits::FAILOVER_SLOTS_MAX;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

fn seeded() -> ProptestConfig {
    ProptestConfig {
        rng_seed: RngSeed::Fixed(43),
        failure_persistence: None,
        ..ProptestConfig::with_cases(2000)
    }
}

#[test]
fn no_position_of_a_transaction_confirms_it_but_its_end() {
    let output = Output::of(Gid(7));
    let Output {
        begin,
        last_change,
        prepared,
        commit,
        end,
        ..
    } = output;
    assert!(
        [
            position::after(Gid(6)),
            begin,
            last_change,
            prepared - 1,
            prepared,
            commit,
            end
        ]
        .is_sorted_by(|a, b| a < b)
    );
    assert_eq!(
        [begin, commit, end].map(position::gid),
        [6, 6, 7].map(|gid| Some(Gid(gid)))
    );
    assert_eq!(position::text(end), "40000000/70000");
    for lsn in [0, 0x1_6B37_4D48, (1 << 62) - 1, 1 << 63, u64::MAX] {
        assert_eq!(position::gid(lsn), None);
        assert_eq!(position::is_beyond_all(lsn), lsn >= 1 << 63);
    }
}

/// What the group does at a GID.
#[derive(Clone, Copy, Debug)]
enum Turn {
    Commit,
    Prepare,
    Rollback,
}

/// A member's records with their ends, and the GID of each that has output.
type Wal = Vec<(Record, Lsn, Option<Gid>)>;

/// The WAL of a member. `noise` says how many records without a GID follow each record of the
/// group.
fn wal(turns: &[Turn], noise: &[u8]) -> Wal {
    let (mut records, mut noise) = (Vec::new(), noise.iter().cycle());
    for (gid, turn) in (1..).map(Gid).zip(turns) {
        let xid = gid.0 as u32 + 100;
        let two_phase = |record| {
            let label = (Record::Label(xid, gid), None);
            vec![
                label,
                (record, Some(gid)),
                (Record::Commit(gid, None), None),
            ]
        };
        for record in match turn {
            Turn::Commit => vec![(Record::Commit(gid, None), Some(gid))],
            Turn::Prepare => two_phase(Record::Prepare(xid, true)),
            Turn::Rollback => two_phase(Record::Rollback(xid, true)),
        } {
            records.push(record);
            let own = [
                Record::Other,
                Record::Prepare(1, false),
                Record::Message(0, true),
            ];
            let count = usize::from(*noise.next().expect("some noise"));
            records.extend(own.into_iter().take(count).map(|record| (record, None)));
        }
    }
    let placed = records.into_iter().zip((1..).map(|n| n * 8));
    placed
        .map(|((record, gid), end)| (record, end, gid))
        .collect()
}

fn search(wal: &Wal, consumed: Gid, confirmed: Gid, from: Lsn, logged: usize) -> WalPoint {
    let mut search = WalSearch::new(consumed, confirmed, from);
    let mut rest = wal.iter().filter(|(_, end, _)| *end > from);
    let found = rest.find_map(|(record, end, _)| search.read(*record, *end));
    found.unwrap_or_else(|| search.at_end(Gid(logged as u64)))
}

fn turn() -> impl Strategy<Value = Turn> {
    prop_oneof![4 => Just(Turn::Commit), 1 => Just(Turn::Prepare), 1 => Just(Turn::Rollback)]
}

proptest! {
    #![proptest_config(seeded())]

    /// At each visit the consumer reads some records, confirms some of what it got, and leaves.
    #[test]
    fn a_consumer_that_changes_members_gets_every_gid_once(
        turns in prop::collection::vec(turn(), 1..4 * STEPS_MAX),
        noise in prop::array::uniform3(prop::collection::vec(0..4u8, 1..6)),
        visits in prop::collection::vec((0..3usize, 0..150usize, 0..30u64), 0..8),
    ) {
        let wals = noise.map(|noise| wal(&turns, &noise));
        let (mut slots, mut got, mut stored) = ([0; 3], Vec::new(), position::after(Gid::ZERO));
        for (member, records, unconfirmed) in visits.into_iter().chain([(0, usize::MAX, 0)]) {
            let (wal, known) = (&wals[member], position::gid(stored).expect("a position"));
            let start = search(wal, known, known, slots[member], turns.len());
            let (mut trail, mut sent) = (Trail::new(start), 0);
            for (record, end, gid) in wal.iter().take(records) {
                // A keepalive may come while the record is decoded.
                let output = trail.read(*record, *end);
                stored = stored.max(position::after(trail.passed(sent)));
                prop_assert_eq!(position::gid(stored), Some(got.last().copied().unwrap_or_default()));
                if let Some(gid) = gid.filter(|_| *end > start.lsn) {
                    got.push(gid);
                    stored = output.end;
                }
                sent = *end;
            }
            let flushed = Gid(position::gid(stored).expect("a position").0.saturating_sub(unconfirmed));
            if let Some(place) = trail.confirm(flushed, sent) {
                let passed = wal.iter().filter(|(_, end, _)| *end <= place.lsn);
                prop_assert!(passed.filter_map(|(_, _, gid)| *gid).all(|gid| gid <= flushed));
                slots[member] = place.lsn;
            }
        }
        prop_assert_eq!(got, (1..=turns.len() as u64).map(Gid).collect::<Vec<_>>());
    }

    #[test]
    fn requests_can_be_applied_again_and_keep_the_length_of_a_slot(
        messages in prop::collection::vec((request(), 1..4u16), 0..40),
    ) {
        let mut slots: Vec<Slot> = Vec::new();
        for (at, (request, member)) in (1..).map(Gid).zip(messages) {
            let (requests, before) = (vec![request], slots.clone());
            prop_assert_eq!(Codec::decoded(&requests.encoded()), Some(requests.clone()));
            registry::apply(&mut slots, &requests, MemberId(member), at);
            let mut again = slots.clone();
            registry::apply(&mut again, &requests, MemberId(member), at);
            prop_assert_eq!(&again, &slots);
            for old in &before {
                let Some(new) = slots.iter().find(|slot| slot.id == old.id) else { continue };
                prop_assert_eq!(old.encoded().len(), new.encoded().len());
                prop_assert!(old.is_announced() || old.confirmed <= new.confirmed);
            }
        }
    }
}

fn announce(name: &str) -> Request {
    Request::Announce {
        name: name.into(),
        database: 0,
        plugin: "pgoutput".into(),
        former_lsn: 0,
    }
}

fn request() -> impl Strategy<Value = Request> {
    let gid = || (0..6u64).prop_map(Gid);
    (0..7, gid(), gid(), 0..4u16).prop_map(|(kind, id, gid, member)| {
        let hold = Hold {
            member: MemberId(member),
            since: gid,
        };
        match kind {
            0 => announce(&id.to_string()),
            1 => Request::Create {
                id,
                confirmed: gid,
                two_phase: NO_TWO_PHASE,
            },
            2 => Request::Take { id, stale: hold },
            3 => Request::Confirm { id, gid },
            4 => Request::Release { id, hold },
            5 => Request::TwoPhase { id, from: gid },
            _ => Request::Drop { id, stale: hold },
        }
    })
}

#[test]
fn a_message_outside_of_transactions_is_kept_until_a_later_gid_is_consumed() {
    let commit = |gid| Record::Commit(Gid(gid), None);
    let records = [
        commit(1),
        Record::Other,
        Record::Message(0, true),
        Record::Other,
        commit(2),
        Record::Other,
    ];
    let wal: Wal = records
        .into_iter()
        .zip(1..)
        .map(|(record, end)| (record, end, None))
        .collect();
    let place = |lsn, gid| WalPoint { lsn, gid: Gid(gid) };
    assert_eq!(search(&wal, Gid(1), Gid(1), 0, 2), place(2, 1));
    assert_eq!(search(&wal, Gid(1), Gid(2), 0, 2), place(2, 1));
    assert_eq!(search(&wal, Gid(2), Gid(2), 0, 2), place(6, 2));

    let mut trail = Trail::new(place(1, 1));
    for (record, end, _) in &wal[..4] {
        trail.read(*record, *end);
    }
    // A server that shuts down waits until its consumer has reached what was sent.
    assert_eq!(trail.reached(Gid(1), 4), Some(4));
    assert_eq!(trail.confirm(Gid(99), 4), Some(place(2, 1)));
}

#[test]
fn a_message_that_the_group_has_ordered_comes_once() {
    let records = [
        Record::Commit(Gid(1), None),
        Record::Label(9, Gid(2)),
        Record::Message(9, true),
        Record::Commit(Gid(2), None),
    ];
    let wal: Wal = (records.into_iter().zip(1..))
        .map(|(record, end)| (record, end, None))
        .collect();
    assert_eq!(search(&wal, Gid(1), Gid(1), 0, 2).lsn, 2);
    assert_eq!(search(&wal, Gid(2), Gid(2), 0, 2).lsn, 4);
    let mut trail = Trail::new(WalPoint {
        lsn: 1,
        gid: Gid(1),
    });
    let outputs = Vec::from_iter(wal.iter().map(|(record, end, _)| trail.read(*record, *end)));
    assert_eq!(outputs[2].begin, position::after(Gid(2)));
}

#[test]
fn a_rollback_names_the_position_and_the_xid_of_its_prepare() {
    let mut trail = Trail::new(WalPoint {
        lsn: 50,
        gid: Gid(5),
    });
    trail.read(Record::Label(9, Gid(3)), 10);
    let prepare = trail.read(Record::Prepare(9, true), 20);
    trail.read(Record::Label(9, Gid(6)), 60);
    let rollback = trail.read(Record::Rollback(9, true), 70);
    assert_eq!(
        [prepare.prepared, rollback.prepared],
        [position::after(Gid(3)); 2]
    );
    assert_eq!([prepare.prepare, rollback.prepare], [Some(Gid(3)); 2]);
    assert_eq!(position::previous_xid(Gid(3)), 6);
    assert_eq!(rollback.end, position::after(Gid(6)));
}

#[test]
fn one_member_holds_a_slot_and_an_idle_group_falls_silent() {
    let (id, mut slots) = (Gid(1), Vec::new());
    let mut apply = |at, member, request| {
        registry::apply(&mut slots, &[request], MemberId(member), Gid(at));
        slots
            .iter()
            .map(|slot| (slot.hold.member.0, slot.confirmed.0))
            .collect::<Vec<_>>()
    };
    let hold = |member, since| Hold {
        member: MemberId(member),
        since: Gid(since),
    };
    assert_eq!(apply(1, 1, announce("a")), [(1, 0)]);
    assert_eq!(apply(2, 2, announce("a")), [(1, 0)]);
    let (confirmed, two_phase) = (Gid(3), NO_TWO_PHASE);
    assert_eq!(
        apply(
            5,
            1,
            Request::Create {
                id,
                confirmed,
                two_phase
            }
        ),
        [(0, 3)]
    );
    let stale = Hold::NONE;
    assert_eq!(apply(6, 2, Request::Take { id, stale }), [(2, 3)]);
    assert_eq!(apply(7, 3, Request::Take { id, stale }), [(2, 3)]);
    assert_eq!(apply(8, 3, Request::Drop { id, stale }), [(2, 3)]);
    assert_eq!(apply(9, 2, Request::Confirm { id, gid: Gid(8) }), [(2, 9)]);
    assert_eq!(
        apply(
            20,
            3,
            Request::Take {
                id,
                stale: hold(2, 6)
            }
        ),
        [(3, 9)]
    );
    assert_eq!(
        apply(
            21,
            2,
            Request::Release {
                id,
                hold: hold(2, 6)
            }
        ),
        [(3, 9)]
    );
    assert_eq!(
        apply(
            22,
            1,
            Request::Drop {
                id,
                stale: hold(3, 20)
            }
        ),
        []
    );
    assert_eq!(apply(23, 1, announce("a")), [(1, 0)]);
    assert_eq!(
        apply(
            24,
            2,
            Request::Release {
                id: Gid(23),
                hold: hold(1, 23)
            }
        ),
        []
    );
    for n in 0..=FAILOVER_SLOTS_MAX {
        let count = apply(30 + n as u64, 1, announce(&n.to_string())).len();
        assert_eq!(count, FAILOVER_SLOTS_MAX.min(n + 1));
    }
}

#[test]
fn tables_are_copied_with_a_slot_of_the_main_one_s_kind() {
    assert!(table_sync::is_name(
        b"pg_16394_sync_16385_7589001122334455667"
    ));
    for name in ["pg_1_sync_2", "pg__sync_2_3", "pg_a_sync_2_3", "orders", ""] {
        assert!(!table_sync::is_name(name.as_bytes()), "{name}");
    }
    let all = [Presence::None, Presence::Idle, Presence::Active];
    let (yes, no) = (Some(true), Some(false));
    for (is_guess, both) in [(false, yes), (true, None)] {
        let row = |asked| all.map(|other| table_sync::gets_asked_kind(asked, other, is_guess));
        let wanted = [[yes, no, no], [yes, yes, None], [yes, yes, both]];
        assert_eq!(all.map(row), wanted);
    }
}

#[test]
fn a_mark_is_read_as_written_and_damage_is_found() {
    let folder = &std::env::temp_dir().join(format!("pgr-mark-{}", std::process::id()));
    std::fs::create_dir_all(folder).expect("a folder");
    let file = folder.join("group");
    assert_eq!(SlotMark::read(folder).expect("no file"), None);
    let mark = SlotMark {
        group: GroupId(7),
        id: Gid(8),
        since: Gid(9),
        two_phase: NO_TWO_PHASE,
        is_original: true,
    };
    mark.write(folder).expect("write");
    assert_eq!(SlotMark::read(folder).expect("read"), Some(mark));
    let whole = std::fs::read(&file).expect("read");
    for at in 0..whole.len() {
        let mut changed = whole.clone();
        changed[at] ^= 1;
        for bytes in [&changed[..], &whole[..at]] {
            std::fs::write(&file, bytes).expect("write");
            assert!(SlotMark::read(folder).is_err(), "byte {at}");
        }
    }
    std::fs::remove_dir_all(folder).expect("remove");
}
