//! The manager's assertions fail on planted faults.

use super::{Group, LARGE, OTHER, row};
use pgr_core::locks::server::Server;
use pgr_core::locks::table::Lists;

impl Group {
    fn audit(&self) {
        self.members.iter().for_each(|(_, manager)| manager.audit());
    }

    /// Gives a member a lock, and another one a place in its queue. All is right so far.
    fn contend(&mut self) {
        assert!(self.acquire(LARGE, &[row(1)]));
        assert!(!self.acquire(OTHER, &[row(1)]));
        self.audit();
    }
}

#[test]
#[should_panic(expected = "records belong to no session")]
fn a_lock_that_its_session_has_forgotten_is_found() {
    Group::run("forgotten", |group| {
        group.contend();
        let (machine, _) = &group.members[LARGE.0];
        machine.with_table(|table| {
            assert!(!table.has_no_transaction(LARGE.1));
            table.lists[LARGE.1 as usize] = Lists::default();
        });
        group.audit();
    });
}

#[test]
#[should_panic(expected = "can't be found by its key")]
fn a_lock_that_its_rivals_would_miss_is_found() {
    Group::run("unchained", |group| {
        group.contend();
        let (machine, _) = &group.members[LARGE.0];
        machine.with_table(|table| table.chains.fill(0));
        group.audit();
    });
}
