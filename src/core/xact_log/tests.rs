use super::entry::{BACK_MAX, Entry, State};
use super::id::{self, Number};
use super::in_memory::Words;
use super::log::{GidCommit, Log, View};
use super::message::Message;
use super::orphans::{Hold, LOOKS_AWAY, Sighting, Watch};
use crate::codec::Codec;
use crate::ids::{Gid, GroupId, MemberId};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

const GROUP: GroupId = GroupId(7);

/// Whether each XID that has ended has committed.
#[derive(Clone, Default)]
struct Ended(BTreeMap<u32, bool>);

impl View<Infallible> for Ended {
    fn has_ended(&self, xid: u32) -> bool {
        self.0.contains_key(&xid)
    }

    fn has_committed(&self, xid: u32) -> Result<bool, Infallible> {
        Ok(self.0.get(&xid) == Some(&true))
    }
}

fn sure<T>(result: Result<T, Infallible>) -> T {
    let Ok(value) = result;
    value
}

fn turn(gid: u64, xid: u64) -> GidCommit {
    GidCommit {
        group: GROUP,
        gid: Gid(gid),
        xid: xid as u32,
    }
}

/// Random numbers below a bound.
fn dice(seed: u64) -> impl FnMut(u64) -> u64 {
    let mut state = seed;
    move |bound| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 33) % bound
    }
}

#[test]
fn ids_rise_and_are_normal_xids_over_the_end_of_an_epoch() {
    let end = (3 << 30) - 3;
    assert_eq!(id::xid(end - 1), u32::MAX);
    assert_eq!(id::xid(end), 3);
    for number in (1..4).chain(end - 3..end + 3).chain([1 << 40]) {
        assert!(id::xid8(number) < id::xid8(number + 1));
        assert!(id::xid8(number) < 1 << 53, "JavaScript counts exactly");
        assert_eq!(id::of_xid8(id::xid8(number)), Some(number));
        assert_eq!(id::of_xid(id::xid(number), number + 1000), Some(number));
    }
    for own in [0, 2, 750, 5 << 32 | 750, id::xid8(0)] {
        assert_eq!(id::of_xid8(own), None);
    }
    assert_eq!(id::of_xid(750, 1000), None);
    assert_eq!(id::of_xid(id::xid(1001), 1000), None);
}

#[test]
fn entries_holds_and_messages_come_back_as_they_were() {
    use State::{Aborted, Committed, Empty, Open, Prepared};
    let (member, xid) = (MemberId(u16::MAX), u32::MAX);
    for state in [Open(member), Prepared, Committed(xid), Empty(3), Aborted(4)] {
        let entry = Entry {
            opener: xid - 1,
            mark: xid - 2,
            back: BACK_MAX,
            state,
        };
        assert_eq!(Entry::from_words(entry.to_words()), entry);
    }
    for hold in [Hold::Nothing, Hold::Above(0), Hold::Exactly(1)] {
        assert_eq!(Hold::from_bits(hold.to_bits()), hold);
    }
    let (commits, numbers) = (true, vec![1, u64::MAX]);
    let end = Message::End { commits, numbers };
    assert_eq!(Message::decoded(&end.encoded()), Some(end));
    assert_eq!(Message::decoded(&[4, 1, 255, 255, 255, 255]), None);
}

/// One member, with what it should show.
#[derive(Default)]
struct Model {
    log: Log<Words>,
    ended: Ended,
    next_xid: u64,
    last: Number,
    open: Vec<Number>,
    /// With their XIDs.
    prepared: Vec<(Number, u64)>,
}

impl Model {
    /// Gives a GID its turn. If it `crashes`, the commit record is lost and the GID comes again.
    fn step(&mut self, gid: u64, (kind, choice): (u64, usize), crashes: bool) {
        self.next_xid += 1;
        let (log, xid) = (&self.log, self.next_xid);
        let chosen = choice % self.open.len().max(1);
        match (kind, self.open.get(chosen).copied()) {
            (0 | 1, Some(number)) => sure(log.set(number, State::Committed(xid as u32))),
            (2, Some(number)) => sure(log.end(number, State::Aborted(xid as u32))),
            (3, Some(number)) => sure(log.set(number, State::Prepared)),
            (0..6, _) => {
                let number = sure(log.count(turn(gid, xid), State::Open(MemberId(1))));
                assert_eq!(number, self.last + 1);
                assert_eq!(
                    sure(log.counted_at(GROUP, Gid(gid), self.last)),
                    Some(number)
                );
            }
            _ => {
                let number = sure(log.count(turn(gid, xid), State::Committed(xid as u32)));
                assert_eq!(number, self.last + 1);
                log.assign(&[xid], number);
                assert_eq!(sure(log.number_of(xid)), Some(number));
            }
        }
        if crashes {
            self.ended.0.insert(xid as u32, false);
            return;
        }
        if kind < 4 && !self.open.is_empty() {
            let number = self.open.remove(chosen);
            if kind == 3 {
                return self.prepared.push((number, xid));
            }
        } else {
            self.last += 1;
            self.open.extend((kind < 6).then_some(self.last));
        }
        self.ended.0.insert(xid as u32, true);
    }

    fn finish_prepared(&mut self, commits: bool) {
        if let Some((number, xid)) = self.prepared.pop() {
            let state = [State::Aborted, State::Committed][usize::from(commits)];
            sure(self.log.set(number, state(xid as u32)));
            self.ended.0.insert(xid as u32, commits);
        }
    }

    /// `xmax`, and the running numbers.
    fn expected(&self) -> (Number, Vec<Number>) {
        let prepared = self.prepared.iter().map(|(number, _)| number);
        let running = BTreeSet::from_iter(self.open.iter().chain(prepared).copied());
        (self.last + 1, Vec::from_iter(running))
    }
}

#[test]
fn old_snapshots_stay_right_over_crashes_truncation_and_wraparound() {
    for seed in 0..if cfg!(miri) { 1 } else { 40 } {
        let mut dice = dice(seed);
        let mut model = Model {
            next_xid: (1 << 32) - 300,
            ..Model::default()
        };
        let mut taken = Vec::new();
        for gid in 1..600 {
            let what = (dice(8), dice(100) as usize);
            if dice(10) == 0 {
                model.step(gid, what, true);
                // Only a rollback shows early, which is certain by then.
                let shown = sure(model.log.snapshot(&model.ended));
                assert!(what.0 == 2 || (shown.xmax, shown.running) == model.expected());
            }
            model.step(gid, what, false);
            if dice(6) == 0 {
                model.finish_prepared(dice(2) == 0);
            }
            let running = model.prepared.first().map(|(_, xid)| *xid);
            let xmin = running.unwrap_or(model.next_xid + 1);
            taken.push((model.ended.clone(), xmin, model.expected()));
            if dice(50) == 0 {
                taken.drain(..dice(taken.len() as u64) as usize);
                sure(model.log.truncate(taken[0].1));
            }
            let (view, _, (xmax, running)) = &taken[dice(taken.len() as u64) as usize];
            let shown = sure(model.log.snapshot(view));
            assert_eq!(
                (shown.xmax, &shown.running),
                (*xmax, running),
                "seed {seed}"
            );
            assert_eq!(shown.xmin, *running.first().unwrap_or(xmax));
        }
        assert!(sure(model.log.head()).floor > 1, "seed {seed} truncates");
    }
}

#[test]
fn an_idle_log_keeps_no_old_xid_and_counts_on() {
    let log = Log(Words::default());
    sure(log.count(turn(1, 10), State::Committed(10)));
    sure(log.truncate(11));
    let shown = sure(log.snapshot(&Ended::default()));
    assert_eq!((shown.xmin, shown.xmax), (2, 2));
    assert_eq!(sure(log.count(turn(2, 9), State::Committed(9))), 2);
}

#[test]
fn an_end_does_not_undo_a_commit() {
    let log = Log(Words::default());
    let number = sure(log.count(turn(1, 10), State::Open(MemberId(1))));
    sure(log.set(number, State::Committed(11)));
    sure(log.end(number, State::Aborted(12)));
    assert_eq!(sure(log.state(number)), State::Committed(11));
    assert_eq!(sure(log.state(number + 1)), State::Unknown);
}

#[test]
fn an_orphan_is_one_that_is_gone_or_whose_member_stays_away() {
    let (log, mut watch) = (Log(Words::default()), Watch::default());
    for member in 1..=3 {
        sure(log.count(turn(member.into(), 9), State::Open(MemberId(member))));
    }
    let mut look = |third| {
        let sightings = [Sighting::Running, Sighting::Gone, third];
        sure(watch.look(&log, |_, member| sightings[usize::from(member.0) - 1]))
    };
    assert_eq!(look(Sighting::Away), [2]);
    assert_eq!(look(Sighting::Running), [2], "until its end is ordered");
    sure(log.end(2, State::Aborted(10)));
    for _ in 1..LOOKS_AWAY {
        assert_eq!(look(Sighting::Away), [0; 0]);
    }
    assert_eq!(look(Sighting::Away), [3]);
    for number in [1, 3] {
        assert!(watch.has_open());
        sure(log.end(number, State::Aborted(11)));
        sure(watch.look(&log, |_, _| Sighting::Running));
    }
    assert!(!watch.has_open());
    assert!(Hold::Above(2).covers(3) && !Hold::Above(2).covers(2));
}

#[test]
fn transactions_that_commit_together_keep_their_numbers_however_they_come_again() {
    let log = Log::<Words>::default();
    sure(log.count(turn(1, 10), State::Open(MemberId(1))));
    // GID 4 has no group id, and XID 14 is that of a stranger.
    let batch = [(Gid(2), 11), (Gid(3), 12), (Gid(5), 15), (Gid(6), 16)];
    sure(log.count_together(GROUP, 11, &batch));
    let numbers = |xids: &[u64]| {
        Vec::from_iter(
            xids.iter()
                .map(|xid| sure(log.number_of(*xid)).unwrap_or(0)),
        )
    };
    assert_eq!(numbers(&[11, 12, 13, 14, 15, 16]), [2, 3, 0, 0, 4, 5]);

    // The commit record is lost in a crash.
    assert_eq!(sure(log.count(turn(2, 20), State::Committed(20))), 2);
    sure(log.count_together(GROUP, 21, &[(Gid(3), 21), (Gid(5), 22)]));
    let mut ended = Ended([(10, true), (11, false), (20, true)].into());
    assert_eq!(sure(log.snapshot(&ended)).xmax, 3);
    assert_eq!(sure(log.count(turn(6, 23), State::Committed(23))), 5);
    assert_eq!(numbers(&[21, 22]), [3, 4]);
    ended.0.extend([(21, true), (23, true)]);
    let shown = sure(log.snapshot(&ended));
    assert_eq!((shown.xmax, shown.running), (6, vec![1]));
}

#[test]
fn a_log_goes_on_from_another_one_whatever_it_had_before() {
    for (own, open) in [(0, vec![]), (2000, vec![]), (2000, vec![7, 1100])] {
        let log = Log::<Words>::default();
        for gid in 1..=own {
            sure(log.count(turn(gid, 5), State::Open(MemberId(9))));
        }
        log.adopt(
            1200,
            &Vec::from_iter(open.iter().map(|number| (*number, MemberId(2)))),
            30,
        );
        let ended = Ended([(5, true), (30, true), (31, true)].into());
        assert_eq!(sure(log.snapshot(&ended)).running, open);
        assert_eq!(sure(log.count(turn(9000, 31), State::Committed(31))), 1201);
        let shown = sure(log.snapshot(&ended));
        assert_eq!((shown.xmax, shown.running), (1202, open));
        assert_eq!(sure(log.state(8)), State::Unknown);
    }
}
