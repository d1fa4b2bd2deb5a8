//! When homes move. Each move stops the grants of its spaces for a round trip or two, and helps
//! only if it lasts. So a relation leaves the default home only while one member has it nearly
//! alone, or several that are much nearer to each other than to that home.
//!
//! The choice of a home affects only speed. A move is safe at any time, because it takes effect in
//! the total order, and the new home learns all held locks before it grants one:
//!
//! - A message carries the version of the directory for which it was made. The receiver keeps it
//!   until it has that version, and ignores what was meant for an earlier home.
//! - A home grants nothing in a new epoch until all members with a fencing token have reported.

use super::Manager;
use crate::bounds;
use crate::ids::MemberId;
use crate::locks::directory::Order;
use crate::locks::frame::Message;
use crate::locks::key::{Owner, Space};
use crate::locks::server::Server;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// No home moves while a member has been silent for so many ticks, because it would have to report.
const QUIET_TICKS: u32 = 3;
/// The default home follows a leader that has led for this many ticks.
const LEAD_TICKS: u32 = 20;
/// A relation moves only if it had so many transactions in a period.
const USES_MIN: u64 = 8;
/// A member is near another if it is so many times nearer to that than to the default home, and by
/// this time. The first factor moves a relation, and the second keeps it there.
const NEARER_TO_GO: u32 = 4;
const NEARER_TO_STAY: u32 = 2;
const NEARER_BY: Duration = Duration::from_millis(4);
/// A relation stays where it is while members other than its next home hold more of its keys. That
/// home would grant nothing until it had learned them all.
const STAYING_KEYS: usize = 16 << 10;
/// A new home learns about so many keys in the time of a round trip between zones.
const KEYS_PER_TRIP: usize = 1024;
/// A full directory makes room for other relations once in so many periods.
const FULL_PERIODS: u32 = 30;

#[derive(Debug, Default)]
struct Fetch {
    /// How often the member has asked. It does so with each round trip.
    trips: usize,
    /// The locks that would have to move, if they were counted in this period.
    keys: Option<usize>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// Transactions of this period that have asked the manager, by relation and member.
    uses: BTreeMap<Space, BTreeMap<MemberId, u64>>,
    /// The last round of each session that was counted.
    counted: BTreeMap<(Space, Owner), u32>,
    /// Relations that have moved in this period, and in the one before.
    moved: [BTreeSet<Space>; 2],
    /// The relations that members have asked for, in this period or the one before.
    fetches: BTreeMap<(Space, MemberId), Fetch>,
    /// The leader, and for how many ticks it has been that.
    leader: (Option<MemberId>, u32),
    /// Periods for which the directory has been full.
    full: u32,
}

impl State {
    /// Counts a request. Those of one round count once; a request for values has none.
    pub fn count_use(&mut self, space: Space, owner: Owner, round: Option<u32>) {
        let is_new = |round| self.counted.insert((space, owner), round) != Some(round);
        if space.is_relation() && round.is_none_or(is_new) {
            let members = self.uses.entry(space).or_default();
            *members.entry(owner.member).or_default() += 1;
        }
    }

    pub fn moved(&mut self, space: Space) {
        self.moved[0].insert(space);
        self.fetches.retain(|(other, _), _| *other != space);
    }
}

impl<S: Server> Manager<S> {
    fn may_move_to(&self, member: MemberId) -> bool {
        !self.around.unfit.contains(&member)
            && self.links.values().all(|link| link.silence < QUIET_TICKS)
    }

    /// Hands the default home to the leader, whose transactions then need no trip but their commit.
    pub(super) fn follow_leader(&mut self) {
        let (leader, ticks) = &mut self.homes.leader;
        let is_same = std::mem::replace(leader, self.around.leader) == self.around.leader;
        *ticks = if is_same { ticks.saturating_add(1) } else { 0 };
        if !is_same && self.since() != 0 {
            self.publish_shards();
        }
        let is_settled =
            |member| self.directory.has_lease(member) || self.around.declining.contains(&member);
        if let (Some(heir), LEAD_TICKS..) = self.homes.leader
            && self.directory.default.member == self.me
            && heir != self.me
            && is_settled(heir)
            && self.may_move_to(heir)
        {
            self.order(Order::Yield { heir });
        }
    }

    /// The transactions of a member, and of those that are so many times nearer to it than to the
    /// default home.
    fn uses_near(&self, home: MemberId, uses: &BTreeMap<MemberId, u64>, factor: u32) -> u64 {
        let round_trip = |from, to| self.around.round_trips.get(&(from, to)).copied();
        let is_near = |member| {
            let both =
                round_trip(member, home).zip(round_trip(member, self.directory.default.member));
            member == home || both.is_some_and(|(near, far)| near * factor + NEARER_BY <= far)
        };
        let near = uses.iter().filter(|(member, _)| is_near(**member));
        near.map(|(_, count)| count).sum()
    }

    /// Ends a period. A relation goes to the member that has nine tenths of its transactions
    /// nearby. It returns to the default home if its own has less than two thirds nearby.
    pub(super) fn move_homes(&mut self) {
        let homes = &mut self.homes;
        homes.moved.swap(0, 1);
        homes.moved[0].clear();
        homes.counted.clear();
        (homes.fetches).retain(|_, fetch| fetch.keys.take().is_some());
        let is_full = bounds::LOCK_HOMES_MAX.is_reached_by(self.directory.homes.len());
        homes.full = if is_full { homes.full + 1 } else { 0 };
        let uses = std::mem::take(&mut homes.uses);
        let own = (self.server).with_table(|table| table.take_uses(uses.keys().copied()));
        for ((space, mut members), own) in uses.into_iter().zip(own) {
            *members.entry(self.me).or_default() += u64::from(own);
            let all = members.values().sum::<u64>();
            let is_central =
                |id: &MemberId| self.uses_near(*id, &members, NEARER_TO_GO) * 10 >= all * 9;
            let central = members.iter().filter(|(id, _)| is_central(id));
            // Among neighbours, it moves on only to one that has it nearly alone.
            let rank =
                |(id, own): &(&MemberId, &u64)| (**own * 10 >= all * 9, **id == self.me, **own);
            let member = match central.max_by_key(rank) {
                Some((member, _)) => *member,
                None if self.uses_near(self.me, &members, NEARER_TO_STAY) * 3 < all * 2 => {
                    self.directory.default.member
                }
                None => self.me,
            };
            if all >= USES_MIN
                && member != self.me
                && self.directory.home(space).member == self.me
                && self.keys_to_learn(space, member) <= STAYING_KEYS
            {
                self.propose_move(space, member);
            }
        }
    }

    /// Asks for a home to move here, because a session keeps taking round trips to it.
    pub(super) fn fetch(&mut self, space: Space) {
        let home = self.directory.home(space).member;
        if home == self.me || !space.is_relation() || self.around.leaves_homes {
            return;
        }
        self.send(home, Message::Fetch { space });
    }

    /// Handles such a request. The relation moves once the member has lost as much time by round
    /// trips as all will lose by the move.
    pub(super) fn fetched(&mut self, member: MemberId, space: Space) {
        if self.directory.home(space).member != self.me || !self.is_served(space) {
            return;
        }
        let last = self
            .homes
            .fetches
            .remove(&(space, member))
            .unwrap_or_default();
        let (trips, keys) = (
            last.trips + 1,
            last.keys
                .or_else(|| Some(self.keys_to_learn(space, member))),
        );
        self.homes
            .fetches
            .insert((space, member), Fetch { trips, keys });
        if keys <= Some(STAYING_KEYS + trips * KEYS_PER_TRIP) {
            self.propose_move(space, member);
        }
    }

    /// The most locks that the other members would report to `heir`, if it became the home.
    pub(super) fn keys_to_learn(&self, space: Space, heir: MemberId) -> usize {
        // Sessions wait while the table is read, so the many keys of a load are not counted.
        let own = self.server.with_table(|table| {
            match table.keys_in(space).take(STAYING_KEYS + 1).count() {
                few @ ..=STAYING_KEYS => few,
                many => many.max(table.rows_of_users(space)),
            }
        });
        own + self.home.holdings.count_beside(space, heir)
    }

    fn propose_move(&mut self, space: Space, member: MemberId) {
        let has_moved = self.homes.moved.iter().any(|moved| moved.contains(&space));
        let has_room = self.directory.homes.len() < bounds::LOCK_HOMES_MAX.get()
            || self.directory.homes.contains_key(&space)
            || self.homes.full >= FULL_PERIODS;
        let may_move = space.is_relation() && !self.around.leaves_homes && !has_moved;
        if may_move && has_room && self.may_move_to(member) {
            let epoch = self.directory.home(space).epoch;
            self.order(Order::Move {
                space,
                member,
                epoch,
            });
        }
    }
}
