use super::*;
use proptest::prelude::*;

/// A server that can join every network but "closed to NUMBER", and finds the others in all but
/// "split".
struct Machine {
    me: MemberId,
    up: [bool; 3],
}

impl Server for Machine {
    fn members(&self) -> BTreeMap<MemberId, bool> {
        (1..).map(MemberId).zip(self.up).collect()
    }
    fn join(&mut self, settings: &Settings) -> Attempt<String> {
        match settings[&self.me].strip_suffix(&self.me.to_string()) {
            Some("closed to ") => Poll::Ready(Err("no daemon".into())),
            Some("slow for ") => Poll::Pending,
            _ => Poll::Ready(Ok(self.me.to_string())),
        }
    }
    fn reach(
        &mut self,
        _: SwapId,
        settings: &Settings,
        _: &BTreeMap<MemberId, String>,
    ) -> Attempt<()> {
        let is_split = settings[&self.me] == "split";
        Poll::Ready(if is_split {
            Err("alone".into())
        } else {
            Ok(())
        })
    }
    fn is_settled(&self) -> bool {
        true
    }
}

/// Three members. One that is down misses messages for good, as if a checkpoint had covered them.
struct Group {
    swaps: [Swap; 3],
    up: [bool; 3],
    uses: [String; 3],
    seq: u64,
    token: u64,
}

impl Group {
    fn new() -> Group {
        Group {
            swaps: [1, 2, 3].map(|me| Swap::new(MemberId(me), Record::default())),
            up: [true; 3],
            uses: ["old"; 3].map(String::from),
            seq: 0,
            token: 0,
        }
    }

    fn machine(&self, i: usize) -> Machine {
        Machine {
            me: self.swaps[i].me,
            up: self.up,
        }
    }

    fn begin(&mut self, i: usize, value: &str) {
        let (machine, settings) = (
            self.machine(i),
            (1..=3).map(|m| (MemberId(m), value.into())),
        );
        self.token += 1;
        self.swaps[i].begin(self.token, settings.collect(), &machine);
    }

    fn crash(&mut self, i: usize) {
        let record = Record::decode(&self.swaps[i].record.encode()).unwrap();
        (self.swaps[i], self.up[i]) = (Swap::new(self.swaps[i].me, record), false);
    }

    fn tick(&mut self, i: usize, loses: bool) {
        let mut machine = self.machine(i);
        let swap = &mut self.swaps[i];
        if std::mem::take(&mut swap.record.is_due) {
            self.uses[i].clone_from(&swap.record.settings[&swap.me]);
        }
        swap.decide(&machine);
        swap.tick(&mut machine, true);
        for message in swap.messages().iter().filter(|_| !loses) {
            self.seq += 1;
            for to in (0..3).filter(|to| self.up[*to]) {
                let message = Message::decode(message.encode()).unwrap();
                self.swaps[to].delivered(self.seq, machine.me, message, true);
            }
        }
    }

    fn run(&mut self) {
        let up = self.up;
        for _ in 0..3 * SWAP_TICKS {
            (0..3).filter(|i| up[*i]).for_each(|i| self.tick(i, false));
        }
    }

    fn progress(&self, i: usize) -> Option<Progress> {
        self.swaps[i]
            .progress()
            .map(|(_, progress)| progress.clone())
    }
}

#[test]
fn nothing_changes_unless_all_can() {
    for (value, why) in [
        ("closed to 2", "member 2: no daemon"),
        ("slow for 3", "member 3 has not answered in time"),
        ("split", ": alone"),
    ] {
        let mut group = Group::new();
        group.begin(0, value);
        group.run();
        let progress = group.progress(0);
        assert!(
            matches!(&progress, Some(Progress::Refused(said)) if said.ends_with(why)),
            "{progress:?}"
        );
        assert_eq!(group.uses, ["old"; 3]);
    }
}

#[test]
fn the_first_of_two_wins_and_a_member_that_was_away_follows() {
    let mut group = Group::new();
    group.crash(2);
    group.begin(0, "first");
    group.begin(1, "second");
    group.run();
    assert_eq!(
        group.progress(0),
        Some(Progress::Switched([MemberId(3)].into()))
    );
    std::assert_matches!(group.progress(1), Some(Progress::Refused(_)));
    assert_eq!(group.uses, ["first", "first", "old"]);
    group.up[2] = true;
    group.run();
    assert_eq!(group.uses, ["first"; 3]);
}

#[test]
fn a_swap_that_was_cancelled_makes_room_for_the_next() {
    let mut group = Group::new();
    group.begin(0, "first");
    group.tick(0, false);
    group.swaps[0].end();
    group.begin(1, "second");
    group.run();
    assert_eq!(group.uses, ["second"; 3]);
}

proptest! {
    #[test]
    fn members_end_alike_whatever_is_lost(steps in prop::collection::vec((0..3usize, 0..60u8), 0..400)) {
        let (mut group, mut refused) = (Group::new(), BTreeSet::new());
        for (i, what) in steps {
            match what {
                _ if !group.up[i] => group.up[i] = what < 10,
                0 => group.crash(i),
                1 => group.swaps[i].end(),
                2 | 3 => group.begin(i, &(group.token + 1).to_string()),
                _ => group.tick(i, what == 4),
            }
            if let Some((token, Progress::Refused(_))) = group.swaps[i].progress() {
                refused.insert(token.to_string());
            }
            prop_assert!(!refused.contains(&group.uses[i]));
        }
        group.up = [true; 3];
        group.run();
        prop_assert!(group.uses.iter().all(|value| *value == group.uses[0] && !refused.contains(value)));
        prop_assert!(group.swaps.iter().all(|swap| swap.record.pending.is_empty() && swap.trial.is_none()));
    }

    #[test]
    fn damage_is_survived_in_messages_and_found_in_records(at: prop::sample::Index, flip in 1..=255u8, cut: bool) {
        let damaged = |mut bytes: Vec<u8>| {
            let at = at.index(bytes.len());
            bytes[at] ^= flip;
            bytes.truncate(if cut { at } else { usize::MAX });
            bytes
        };
        let (settings, asked) = (Settings::from([(MemberId(1), "a".into())]), BTreeSet::from([MemberId(1)]));
        let record = Record { id: 7, settings: settings.clone(), pending: asked.clone(), is_due: true, former: ["b".into()].into() };
        prop_assert!(Record::decode(&damaged(record.encode())).is_err());
        prop_assert_eq!(Record::decode(&record.encode()), Ok(record));
        let message = Message::Prepare { token: 7, asked, settings };
        prop_assert_ne!(Message::decode(damaged(message.encode().into()).into()), Ok(message));
    }
}
