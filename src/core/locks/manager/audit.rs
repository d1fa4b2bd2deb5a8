//! The invariants of `README.md` that span the manager's parts. Builds with assertions check them
//! at ticks. Those of a single step are asserted where the step is taken.

use super::Manager;
use crate::ids::MemberId;
use crate::limits::LOCKS_IN_SLICE;
use crate::locks::key::Space;
use crate::locks::server::Server;
use crate::locks::table::Table;
use std::sync::atomic::Ordering::SeqCst;

impl<S: Server> Manager<S> {
    /// Panics if the manager's state contradicts itself, the table or the directory.
    pub fn audit(&self) {
        self.audit_fencing_tokens();
        self.audit_lease();
        self.links.values().for_each(|link| link.audit());
        self.remote_locks.audit(self.server.lock_state());
        self.server.with_table(|table| {
            // An audit must not make a turn much longer than it is without one.
            if table.used() + self.home.holdings.len() <= 4 * LOCKS_IN_SLICE {
                table.audit();
                self.audit_home(table);
                self.audit_lending(table);
            }
            self.audit_borrowing(table);
        });
    }

    fn audit_fencing_tokens(&self) {
        let since = self.since();
        let of_table = self.server.with_table(|table| table.fencing_token());
        assert_eq!(of_table, since, "the table has another token's locks");
        let of_sessions = self.server.lock_state().fencing_token();
        assert!(
            of_sessions == 0 || of_sessions == since && self.fencing_token.unreported.is_empty(),
            "sessions use token {of_sessions}, before all reports or in place of {since}"
        );
        let others = self.directory.fencing_tokens.iter();
        let others = others.filter(|(member, _)| since != 0 && **member != self.me);
        let links = self.links.iter().map(|(m, link)| (*m, link.fencing_tokens));
        assert!(
            links.eq(others.map(|(member, token)| (*member, (since, token.since)))),
            "the links are not those of the members with a fencing token"
        );
        for owner in self.remote_locks.owners() {
            assert!(
                self.may_hold(owner.member),
                "{owner:?} has outlasted its token"
            );
        }
    }

    fn may_hold(&self, member: MemberId) -> bool {
        member == self.me || self.links.contains_key(&member)
    }

    fn audit_lease(&self) {
        let lease = self.own_fencing_token().map_or(0, |token| token.lease);
        let is_valid = lease != 0 && lease != self.promises.returned;
        assert!(
            is_valid || !self.server.lock_state().has_lease.load(SeqCst),
            "statements rely on a lease that has ended"
        );
    }

    fn audit_home(&self, table: &Table<'_>) {
        let waiting = self.home.waiting();
        table.audit_contested((self.home.holdings.counted()).chain(waiting.map(|(_, lock)| lock)));
        for (owner, lock) in self.home.in_use() {
            assert!(
                self.may_hold(owner.member),
                "{owner:?} has outlasted its token"
            );
            assert!(
                self.is_home_of(lock.key.space),
                "{lock:?} is not at its home"
            );
        }
    }

    pub(super) fn is_home_of(&self, space: Space) -> bool {
        self.directory.home(space).member == self.me
    }
}
