//! Clauses of the rule that random histories reach seldom, or never.

use super::member::Memory;
use super::transaction::TABLES;
use pgr_core::certifier::questions::Questions;
use pgr_core::changeset::LockMode;
use pgr_core::coordinator::{Notice, Outcome};
use pgr_core::ids::{Gid, MemberId};
use pgr_core::limits::LATE_KEYS_MAX;
use pgr_core::replica::late_writers::LateWriters;
use pgr_core::shmem::stamps::ReadCheck;
use pgr_core::writeset::footprint::{Access, Footprint};

fn row(relation: u32, hash: u64) -> Access {
    let mode = LockMode::Update;
    Access {
        hash,
        mode,
        relation,
    }
}

fn pass(writers: &mut LateWriters, gid: Gid, written: Vec<Access>) {
    let (memory, question) = (Memory::new(), gid.0);
    let opened = Notice::Opened {
        question,
        footprint: Footprint {
            snapshot: Gid(1),
            read: Vec::new(),
            written,
        },
        is_asked: false,
    };
    for notice in [opened, Notice::Closed(question, Some(gid))] {
        writers.follow(notice, memory.stamps());
    }
}

fn fails(writers: &mut LateWriters, read: Access, snapshot: Gid) -> bool {
    let (read, low, high) = (Some(read), snapshot, snapshot);
    writers.check((0, 0), ReadCheck { read, low, high });
    matches!(writers.answers()[..], [(_, Outcome::Conflict { .. })])
}

#[test]
fn a_forgotten_late_writer_fails_the_older_readers_of_its_table() {
    let (mut writers, [table, busy, other]) = (LateWriters::default(), TABLES);
    pass(&mut writers, Gid(3), vec![row(table, 0)]);
    assert!(!fails(&mut writers, row(table, u64::MAX), Gid(2)));

    let many = (1..LATE_KEYS_MAX as u64).map(|hash| row(busy, hash));
    pass(&mut writers, Gid(4), many.collect());
    for hash in [0, u64::MAX] {
        assert!(fails(&mut writers, row(table, hash), Gid(2)));
        assert!(!fails(&mut writers, row(table, hash), Gid(3)));
    }
    assert!(!fails(&mut writers, row(other, u64::MAX), Gid(2)));
}

#[test]
fn nobody_is_asked_about_a_snapshot_from_before_the_rule_or_the_roster() {
    let mut questions = Questions::default();
    let of = |snapshot| Footprint {
        snapshot: Gid(snapshot),
        read: vec![row(TABLES[0], 0)],
        written: vec![row(TABLES[1], 1)],
    };
    assert!(!questions.ask(1, of(5)));
    for (token, since) in [(1, 5), (2, 9)] {
        questions.set_roster(Some([(MemberId(1), token)].into()), Gid(since));
        assert!(!questions.ask(token, of(since - 1)));
        assert!(questions.ask(token, of(since)));
    }
}
