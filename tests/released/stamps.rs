//! Members of 0.4.0 beside one of the present release.
//!
//! A statement of 0.4.0 without BEGIN may send its locks with its changeset: it *rides*. A leader
//! of 0.4.0 takes the locks, and says so by a stamp in the message. The present release only reads
//! stamps. Clients see none of this, so the group log must show that it has happened.

use crate::counters::{Counters, KINDS, Write};
use local_group::Server;
use local_group::server::wait_for;
use pgr_core::certifier::stamp::Stamp;
use pgr_core::coordinator::message;
use pgr_core::gcs::egcs::disk::{Disk, FileDisk};
use pgr_core::gcs::egcs::log::{EntryKind, Record};
use pgr_core::gcs::egcs::segment::{Header, Scan};
use pgr_core::gcs::egcs::wire::decode_batch;
use std::collections::{BTreeMap, BTreeSet};
use support::{TIMEOUT, TestGroup, watch};

/// The only member that is upgraded.
pub const NEW: usize = 1;

/// A changeset of a write, as the group has ordered it.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    /// Index and term of its entry. The leader of that term has ordered it.
    index: u64,
    term: u64,
    /// `None` if the statement had its locks.
    stamp: Option<Stamp>,
}

/// What a member's group log has.
#[derive(Default)]
struct Log {
    /// The last attempt of an acknowledged write is the one that has committed.
    attempts: BTreeMap<Write, Vec<Attempt>>,
    /// The last entry that a checkpoint may cover. A restart certifies all later ones again.
    checkpoint: u64,
}

impl Log {
    fn read(server: &Server) -> Log {
        let disk = FileDisk::open(server.data.join("pg_group/log"));
        let (mut log, mut entries) = (Log::default(), BTreeMap::new());
        for name in BTreeSet::from_iter(disk.list().expect("the group's log")) {
            let bytes = match disk.whole(&name) {
                // A member that runs has just removed this segment.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                    return Log::read(server);
                }
                read => read.expect("a segment"),
            };
            let scan = Header::decode(&bytes).map(|header| Scan::new(&header, bytes));
            for found in scan.into_iter().flatten() {
                match found.record {
                    Record::Entry(entry) => {
                        // It supersedes what an earlier leader had put from there on.
                        entries.split_off(&entry.index);
                        entries.insert(entry.index, entry);
                    }
                    Record::Checkpoint(state) | Record::Restore(state, _) => {
                        log.checkpoint = log.checkpoint.max(state.index + 1);
                    }
                    Record::HardState(_) => {}
                }
            }
        }
        // A message that was sent again counts once.
        let mut seen = BTreeSet::new();
        for entry in entries.into_values().filter(|e| e.kind == EntryKind::Batch) {
            for (id, payload) in decode_batch(entry.data).expect("a batch") {
                if let Some(write) = Write::find(&payload).filter(|_| seen.insert(id)) {
                    log.attempts.entry(write).or_default().push(Attempt {
                        index: entry.index,
                        term: entry.term,
                        stamp: message::stamp(&payload),
                    });
                }
            }
        }
        log
    }

    fn of(&self, acknowledged: Write) -> &[Attempt] {
        let attempts = self.attempts.get(&acknowledged);
        attempts.unwrap_or_else(|| panic!("the log lacks {acknowledged:?}"))
    }
}

/// The attempt with which an acknowledged write has committed, if its locks rode.
fn granted(attempts: &[Attempt]) -> Option<&Attempt> {
    let last = attempts.last();
    last.filter(|last| matches!(last.stamp, Some(Stamp::Granted { .. })))
}

/// Makes a member the leader, and returns its term.
fn lead(group: &TestGroup, leader: usize) -> u64 {
    let server = group.member(leader).expect("member");
    let choose = format!("ALTER DATABASE app SET LEADER NUMBER {leader}");
    let term = format!(
        "SELECT term FROM pg_stat_replication_health WHERE is_leader AND member_id = {leader}"
    );
    let term = wait_for(TIMEOUT, || {
        let mut client = watch(server, "app").ok()?;
        client.batch_execute(&choose).ok()?;
        Some(client.query_one(&term, &[]).ok()?.get::<_, i64>(0))
    });
    term.unwrap_or_else(|| panic!("member {leader} does not lead")) as u64
}

/// Lets a member lead until each kind of statement has had a write whose attempts are as wanted.
/// Only acknowledged writes count, and only if this leader has ordered all their attempts.
fn await_all_kinds(
    group: &TestGroup,
    counters: &Counters,
    (leader, what): (usize, &str),
    is_wanted: impl Fn(&[Attempt]) -> bool,
) {
    let (begun, mut missing) = (counters.sent(), KINDS.to_vec());
    wait_for(TIMEOUT, || {
        // A loaded machine may have had an election.
        let term = lead(group, leader);
        let writes = counters.acknowledged_since(&begun);
        // The new member commits after these writes, so it has stored and applied them.
        counters.go_on(group);
        let log = Log::read(&group.servers[NEW - 1]);
        for write in writes {
            let attempts = log.of(write);
            if attempts.iter().all(|attempt| attempt.term == term) && is_wanted(attempts) {
                missing.retain(|kind| *kind != write.kind());
            }
        }
        missing.is_empty().then_some(())
    });
    assert!(missing.is_empty(), "no {missing:?} {what}");
}

/// The new member crashes, and recovers from a log with changesets whose locks were granted.
fn recovers_granted_changesets(group: &TestGroup, counters: &Counters) {
    let (new, begun) = (&group.servers[NEW - 1], counters.sent());
    let recovered = wait_for(TIMEOUT, || {
        counters.go_on(group);
        let writes = counters.acknowledged_since(&begun);
        counters.go_on(group);
        new.kill().unwrap_or_else(|e| panic!("{e}"));
        let log = Log::read(new);
        counters.go_on(group);
        group.start(NEW);
        counters.go_on(group);
        let mut committed = writes.iter().filter_map(|write| granted(log.of(*write)));
        committed.find(|it| it.index > log.checkpoint).map(drop)
    });
    recovered.expect("a granted changeset after the last checkpoint");
}

/// Members 2 and 3 run 0.4.0.
pub fn riders_meet_both_releases(group: &TestGroup, counters: &Counters) {
    let was_granted = |attempts: &[Attempt]| granted(attempts).is_some();
    let old_leader = (3, "has committed with a stamp of the old leader");
    await_all_kinds(group, counters, old_leader, was_granted);
    recovers_granted_changesets(group, counters);

    let ran_again = |attempts: &[Attempt]| {
        let (last, earlier) = attempts.split_last().expect("an attempt");
        assert_eq!(last.stamp, None, "a rider has passed the new leader");
        let mut stamps = earlier.iter().filter_map(|attempt| attempt.stamp);
        assert!(
            stamps.clone().all(|stamp| stamp == Stamp::Missing {}),
            "the new leader has stamped: {attempts:?}"
        );
        stamps.next().is_some()
    };
    let new_leader = (NEW, "has ridden to the new leader and run again");
    await_all_kinds(group, counters, new_leader, ran_again);
    // The next member to stop is then a leader to which another one sends riders.
    lead(group, 2);
}
