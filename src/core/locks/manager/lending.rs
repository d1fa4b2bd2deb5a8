//! This member as a home that lends its tables and sequences (`loan.rs`).
//!
//! A loan request follows an ordinary request, and is looked at once: when that request has been
//! answered or queued. If the loan can't be made then, the session's next request brings the loan
//! request again. All requests that a loan has kept back are answered before the next loan is made.

use super::Manager;
use crate::bounds;
use crate::ids::MemberId;
use crate::limits::FILTER_WORDS_MAX;
use crate::locks::filter::{self, Filter};
use crate::locks::frame::Message;
use crate::locks::key::{Held, Key, Owner, Space};
use crate::locks::loan::{Loan, LoanRequest, Return};
use crate::locks::server::Server;
use crate::locks::table::Table;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The longest turn of the home's own sessions, however long a loan has delayed them.
const OWN_TURN_MAX: Duration = Duration::from_millis(500);
/// A filter takes time to make and to send. So a table gets one only after one loan request for
/// every so many of its keys, and a session with few rows ends before that.
const KEYS_PER_LOAN_REQUEST: usize = 64 << 10;
/// The count of loan requests for a table begins anew after this many ticks without a loan request.
const CROWDED_TICKS: u32 = 20;

/// A table or sequence that is lent.
#[derive(Debug, Default)]
struct Lent {
    borrower: MemberId,
    /// The ids of the keys that stay with the home, in ascending order.
    listed: Vec<u64>,
    /// The words of a filter that stands for that list, if there is one.
    filter: Vec<u64>,
}

impl Lent {
    fn stays(&self, id: u64) -> bool {
        // The whole relation may be in a filter by chance.
        self.listed.binary_search(&id).is_ok()
            || id != Key::whole(Space::DEFAULT).id && filter::contains(&self.filter, id)
    }
}

/// A table with too many keys for a list.
#[derive(Debug)]
struct Crowded {
    /// The loan requests that are still to be turned down.
    requests: usize,
    /// Ticks since the last one.
    ticks: u32,
}

#[derive(Debug)]
struct Asked {
    /// Version of the directory for which it was made.
    version: u64,
    since: Duration,
    request: LoanRequest,
}

#[derive(Debug, Default)]
pub(super) struct State {
    lent: BTreeMap<Space, Lent>,
    asked: BTreeMap<Owner, Asked>,
    /// The borrowers that have not answered their recall yet.
    recalled: BTreeSet<MemberId>,
    /// The spaces that are not lent until some time, because it is the turn of this member.
    own_turns: BTreeMap<Space, Duration>,
    /// The tables that could not be lent in this tick. Finding that out may take long.
    refused: BTreeSet<Space>,
    crowded: BTreeMap<Space, Crowded>,
    /// When each member has last had its turn.
    last_turns: BTreeMap<MemberId, Duration>,
}

impl State {
    pub fn is_idle(&self) -> bool {
        self.lent.is_empty() && self.asked.is_empty()
    }

    pub fn tick(&mut self) {
        self.refused.clear();
        self.crowded.retain(|_, crowded| {
            crowded.ticks += 1;
            crowded.ticks < CROWDED_TICKS
        });
    }

    /// The most words of a member's next filter. Half of its room stays for further tables.
    fn filter_room(&self, borrower: MemberId) -> usize {
        let own = self.lent.values().filter(|lent| lent.borrower == borrower);
        (FILTER_WORDS_MAX - own.map(|lent| lent.filter.len()).sum::<usize>()) / 2
    }

    /// The member that has borrowed a space.
    pub fn borrower(&self, space: Space) -> Option<MemberId> {
        self.lent.get(&space).map(|lent| lent.borrower)
    }

    /// The borrower for which a request of `member` must wait, if it is for this key. A whole
    /// relation and a sequence count as keys that are not listed.
    pub fn in_way(&self, member: MemberId, key: Key) -> Option<MemberId> {
        let lent = self.lent.get(&key.space)?;
        (lent.borrower != member && !lent.stays(key.id)).then_some(lent.borrower)
    }
}

impl<S: Server> Manager<S> {
    pub(super) fn asked_for_loan(&mut self, owner: Owner, version: u64, request: LoanRequest) {
        let since = self.server.now();
        let asked = Asked {
            version,
            since,
            request,
        };
        self.lending.asked.insert(owner, asked);
    }

    /// Makes the loans that are due, and recalls those for which requests wait. Called when all has
    /// been granted that can be.
    pub(super) fn lend(&mut self) {
        if self.lending.is_idle() {
            return;
        }
        let mut owners = Vec::from_iter(self.lending.asked.keys().copied());
        owners.retain(|owner| !self.granting.defers(*owner) && !self.prefetch.defers(*owner));
        owners.sort_by_key(|owner| self.lending.last_turns.get(&owner.member).copied());
        for owner in owners {
            let asked = self
                .lending
                .asked
                .remove(&owner)
                .expect("it was just there");
            // A session that waits for a lock would leave its loan unused.
            if !self.home.is_queued(owner) {
                self.fulfil(owner.member, asked);
            }
        }
        let in_way = self
            .deferred_keys()
            .filter_map(|(member, key)| self.lending.in_way(member, key));
        for borrower in BTreeSet::from_iter(in_way) {
            if self.lending.recalled.insert(borrower) {
                self.send(borrower, Message::Recall {});
            }
        }
    }

    /// What the requests are for that this home has not answered or queued, and who asks.
    fn deferred_keys(&self) -> impl Iterator<Item = (MemberId, Key)> {
        (self.granting.deferred_keys()).chain(self.prefetch.deferred_keys())
    }

    fn fulfil(&mut self, member: MemberId, mut asked: Asked) {
        let is_here = |space: &Space| {
            space.is_relation() && self.is_current(*space, asked.version) && self.is_served(*space)
        };
        asked.request.tables.retain(is_here);
        asked.request.sequences.retain(is_here);
        // A request for the spaces of two borrowers would otherwise never find both of them back.
        let of_others = self.deferred_keys().filter(|(other, _)| *other != member);
        let awaited = BTreeSet::from_iter(of_others.map(|(_, key)| key.space));
        let (now, request, lending) = (self.server.now(), asked.request, &mut self.lending);
        lending.own_turns.retain(|_, until| now < *until);
        // All or nothing. Two borrowers with a part each would exchange the parts for every row.
        let is_taken = |space| {
            lending.borrower(space).is_some_and(|other| other != member)
                || awaited.contains(&space)
                || member != self.me && lending.own_turns.contains_key(&space)
        };
        if request.spaces().any(is_taken) {
            return;
        }
        lending.last_turns.insert(member, now);
        if member == self.me {
            // Its sessions need no loan, only as much time without one as they have waited.
            let until = now + now.saturating_sub(asked.since).min(OWN_TURN_MAX);
            (lending.own_turns).extend(request.spaces().map(|space| (space, until)));
            return;
        }
        let mut loan = Loan {
            last_set: request.last_set,
            ..Loan::default()
        };
        for table in request.tables {
            self.lend_table(member, table, &mut loan);
        }
        for sequence in request.sequences {
            self.lend_values(member, sequence, &mut loan);
        }
        if !loan.tables.is_empty() || !loan.values.is_empty() {
            self.send(member, Message::Loan { loan });
        }
    }

    fn may_lend(&self, space: Space) -> bool {
        !bounds::LOANS_MAX.is_reached_by(self.lending.lent.len())
            && !self.lending.lent.contains_key(&space)
    }

    fn lend_table(&mut self, borrower: MemberId, space: Space, loan: &mut Loan) {
        if !self.may_lend(space) || self.lending.refused.contains(&space) {
            return;
        }
        match self.lending.crowded.get_mut(&space) {
            Some(crowded) if crowded.requests > 0 => {
                (crowded.requests, crowded.ticks) = (crowded.requests - 1, 0);
            }
            Some(_) => {
                self.lending.crowded.remove(&space);
                self.lend_with_filter(borrower, space, loan);
            }
            None => self.lend_with_list(borrower, space, loan),
        }
    }

    /// Marks a table as lent if `note` accepts each key that stays with the home. Returns whether
    /// it has.
    fn begin_loan(
        &self,
        borrower: MemberId,
        space: Space,
        loan: &mut Loan,
        mut note: impl FnMut(u64) -> bool,
    ) -> bool {
        debug_assert!(
            (self.deferred_keys()).all(|(member, key)| member == borrower || key.space != space),
            "{space:?} is lent before a request that waits for it"
        );
        // This member's sessions must take no key between the list and the loan.
        self.server.with_table(|table| {
            // Whoever has the whole relation does not record its keys.
            let has_all = (self.home.keys_in_use(table, space, borrower))
                .all(|id| id != Key::whole(space).id && note(id));
            if has_all {
                table.loans_mut().lend(space);
                loan.tables.push(space);
                loan.gid = loan.gid.max(table.last_gid_in(space));
            }
            has_all
        })
    }

    fn lend_with_list(&mut self, borrower: MemberId, space: Space, loan: &mut Loan) {
        let (room, mut listed) = (
            bounds::LISTED_KEYS_MAX.get() - loan.listed.len(),
            Vec::new(),
        );
        let note = |id| {
            listed.push(id);
            !bounds::LISTED_KEYS_MAX.note(listed.len() > room)
        };
        if self.begin_loan(borrower, space, loan, note) {
            listed.sort_unstable();
            listed.dedup();
            loan.listed.extend(&listed);
            let lent = Lent {
                borrower,
                listed,
                ..Lent::default()
            };
            self.lending.lent.insert(space, lent);
        } else if listed.len() > room {
            let requests = self.keys_to_learn(space, borrower) / KEYS_PER_LOAN_REQUEST;
            self.lending
                .crowded
                .insert(space, Crowded { requests, ticks: 0 });
        } else {
            self.lending.refused.insert(space);
        }
    }

    fn lend_with_filter(&mut self, borrower: MemberId, space: Space, loan: &mut Loan) {
        let room = self.lending.filter_room(borrower);
        if let Some(mut filter) = Filter::new(space, self.keys_to_learn(space, borrower), room)
            && self.begin_loan(borrower, space, loan, |id| {
                filter.insert(id);
                true
            })
        {
            let lent = Lent {
                borrower,
                filter: filter.words.clone(),
                ..Lent::default()
            };
            loan.filters.push(filter);
            self.lending.lent.insert(space, lent);
        } else {
            self.lending.refused.insert(space);
        }
    }

    fn lend_values(&mut self, borrower: MemberId, space: Space, loan: &mut Loan) {
        if !self.may_lend(space) {
            return;
        }
        let Some(epoch) = self.open_stock(space, loan.last_set) else {
            return;
        };
        let values = self.server.with_table(|table| {
            // The borrower may add the unused values of the last draw to its own.
            if table.stocks.is_last_shown(space) {
                return None;
            }
            let values = table
                .stocks
                .draw(space, epoch, bounds::LOCKS_IN_SLICE.get() as u32);
            (values.count > 0).then(|| {
                table.loans_mut().lend(space);
                values
            })
        });
        if let Some(values) = values {
            loan.values.push(values);
            self.draw_order.dissolve(space);
            self.lending.lent.insert(
                space,
                Lent {
                    borrower,
                    ..Lent::default()
                },
            );
        }
    }

    /// Asserts that each key has one grantor: all that others than its borrower hold or await of a
    /// table has stayed here.
    pub(super) fn audit_lending(&self, table: &Table<'_>) {
        let lent = &self.lending.lent;
        assert!(
            lent.keys().eq(table.loans().lent()),
            "sessions know other loans"
        );
        for (space, Lent { borrower, .. }) in lent {
            assert!(
                self.is_home_of(*space),
                "{space:?} is lent away from its home"
            );
            assert!(
                self.links.contains_key(borrower),
                "{borrower} has outlasted its token"
            );
        }
        let own = table.all(true).map(|(slot, lock)| (self.owner(slot), lock));
        for (owner, lock) in self.home.in_use().chain(own) {
            let borrower = self.lending.in_way(owner.member, lock.key);
            assert_eq!(
                borrower, None,
                "{owner:?} has or awaits {lock:?}, which is lent"
            );
        }
    }

    /// Handles a borrower that keeps its loans for another round trip.
    pub(super) fn extended(&mut self, borrower: MemberId) {
        self.lending.recalled.remove(&borrower);
    }

    /// Handles a return that was made for this version of the directory.
    pub(super) fn returned(&mut self, borrower: MemberId, version: u64, mut loan: Return) {
        self.lending.recalled.remove(&borrower);
        // For the other spaces, the borrower reports to their new homes.
        let is_lent = |space| {
            self.is_current(space, version) && self.lending.borrower(space) == Some(borrower)
        };
        loan.tables.retain(|table| is_lent(*table));
        loan.held.retain(|held| is_lent(held.lock.key.space));
        let (values, moved): (Vec<_>, _) = loan.values.iter().partition(|v| is_lent(v.sequence));
        self.unused.extend::<Vec<_>>(moved);
        values.iter().for_each(|values| self.put_back(*values));
        self.server.with_table(|table| {
            for Held { slot, round, lock } in loan.held {
                let member = borrower;
                self.home.hold(table, Owner { member, slot }, lock, round);
            }
            for space in &loan.tables {
                table.raise_floor_in(*space, loan.gid);
            }
            for space in (loan.tables.into_iter()).chain(values.iter().map(|v| v.sequence)) {
                self.lending.lent.remove(&space);
                table.loans_mut().end_lending(space);
            }
        });
    }

    /// Ends the loans of a member whose fencing token has expired.
    pub(super) fn forget_borrower(&mut self, member: MemberId) {
        let lending = &mut self.lending;
        lending.asked.retain(|owner, _| owner.member != member);
        lending.last_turns.remove(&member);
        lending.recalled.remove(&member);
        let lost = lending
            .lent
            .extract_if(.., |_, lent| lent.borrower == member);
        let lost = BTreeSet::from_iter(lost.map(|(space, _)| space));
        if lost.is_empty() {
            return;
        }
        self.server.with_table(|table| {
            // It may go on handing out values until its lease ends. So this home takes its own
            // stocks over anew, and waits as it would for a lost predecessor.
            let cursors = table.stocks.hand_over(|space| lost.contains(&space));
            (self.granting.cursors).extend(cursors.into_iter().map(|c| (c.space, c)));
            (lost.iter()).for_each(|space| table.loans_mut().end_lending(*space));
        });
    }

    /// Ends the loans of the spaces that have a new epoch. Their borrowers do so by themselves, and
    /// may leave a recall unanswered.
    pub(super) fn forget_moved_loans(&mut self, has_moved: impl Fn(Space) -> bool) {
        self.lending.recalled.clear();
        let moved = self
            .lending
            .lent
            .extract_if(.., |space, _| has_moved(*space));
        self.server.with_table(|table| {
            moved.for_each(|(space, _)| table.loans_mut().end_lending(space));
        });
    }
}
