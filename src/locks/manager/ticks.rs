//! What the manager asks of the total order, and when: its own tenure and lease, the end of those
//! of silent members, and new homes.

use super::{Manager, Output, Surroundings};
use crate::ids::MemberId;
use crate::limits::{EXPEL_DOWN_TICKS, EXPEL_TICKS, MOVE_TICKS, READ_LEASE};
use crate::locks::directory::Order;
use crate::locks::key::Space;
use crate::locks::server::Server;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// An order that has had no effect is sent again after at most so many ticks.
const REPEAT_TICKS: u64 = 5;
/// A member expels others only when it has been in step with the group for so many ticks. Until
/// then their silence may be its own fault.
const STEADY_TICKS: u32 = 3;
/// A new leader expels its vanished predecessor after so many. It has just heard of a majority.
const VANISHED_TICKS: u32 = 5;
/// It asks for another lease when it has been in step for so many.
const LEASE_AGAIN_TICKS: u32 = 10;
/// No home moves while a member has been silent for so many, because it would have to report.
const QUIET_TICKS: u32 = 3;
/// A relation moves to a member that has made nine tenths of its requests in [`MOVE_TICKS`], and at
/// least so many.
const MOVE_REQUESTS_MIN: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct State {
    count: u64,
    /// Orders that were sent lately.
    sent: Vec<Order>,
    /// Ticks for which the tenure has been confirmed without a gap, since the lease has changed.
    steady: u32,
    /// Whether this incarnation has had a lease.
    had_lease: bool,
    /// Requests of other members for this member's relations.
    requests: BTreeMap<Space, BTreeMap<MemberId, u32>>,
    /// Relations that have moved in this period of [`MOVE_TICKS`], and in the one before.
    moved: [BTreeSet<Space>; 2],
}

impl State {
    pub fn count_request(&mut self, space: Space, from: MemberId) {
        if space.is_relation() {
            *self
                .requests
                .entry(space)
                .or_default()
                .entry(from)
                .or_default() += 1;
        }
    }

    pub fn moved(&mut self, space: Space) {
        self.moved[0].insert(space);
    }

    pub fn lease_changed(&mut self) {
        self.steady = 0;
    }

    /// The next switch to group locks begins with a lease at once.
    pub fn switched_off(&mut self) {
        self.had_lease = false;
    }
}

impl<S: Server> Manager<S> {
    /// Handles a tick of the coordinator.
    pub fn tick(&mut self, around: Surroundings) {
        self.around = around;
        if !self.directory.is_on {
            return;
        }
        let now = self.server.now();
        let ticks = &mut self.ticks;
        ticks.count += 1;
        if ticks.count.is_multiple_of(REPEAT_TICKS) {
            ticks.sent.clear();
        }
        let is_confirmed = self.server.board().is_confirmed(now, READ_LEASE);
        ticks.steady = if is_confirmed {
            ticks.steady.saturating_add(1)
        } else {
            0
        };
        self.tick_links();
        self.yield_homes();
        self.ask_for_standing();
        self.ask_for_confirmation();
        self.expel_silent();
        self.free_advisory(now);
        self.flush_all();
        self.home.recheck();
        self.bars.recheck();
        self.bars.urge(&self.server);
        self.deputies.is_due = true;
        self.tick_promises();
        self.tick_surveys();
        if self.ticks.count.is_multiple_of(MOVE_TICKS) {
            self.move_homes();
        }
    }

    /// Tells that the member has opened or closed, which can't wait for the next tick.
    pub fn set_open(&mut self, is_open: bool) {
        self.around.is_open = is_open;
        self.ask_for_standing();
    }

    pub(super) fn order(&mut self, order: Order) {
        if self.around.is_open && !self.ticks.sent.contains(&order) {
            self.ticks.sent.push(order);
            self.out.push(Output::Order(order));
        }
    }

    /// Asks for the tenure or the lease that this member lacks.
    pub(super) fn ask_for_standing(&mut self) {
        if !self.directory.is_on || self.tenure.is_leaving {
            return;
        }
        let Some(own) = self.own_tenure() else {
            return self.order(Order::Enter {});
        };
        let (member, tenure) = (self.me, own.since);
        let is_confirmed = self
            .server
            .board()
            .is_confirmed(self.server.now(), READ_LEASE);
        self.ticks.had_lease |= own.lease != 0;
        if self.server.board().has_resigned(tenure) {
            self.order(Order::Expel { member, tenure });
        } else if !self.server.board().is_confirmed(Duration::ZERO, READ_LEASE) {
            self.ask_for_confirmation();
        } else if own.lease != 0
            && (self.around.heir.is_some() || own.lease == self.promises.returned)
        {
            self.return_lease(own.lease);
        } else if own.lease != 0 && !self.around.is_voter {
            self.order(Order::Revoke {
                member,
                lease: own.lease,
            });
        } else if own.lease == 0
            && self.around.heir.is_none()
            && self.around.is_voter
            && is_confirmed
            && (!self.ticks.had_lease || self.ticks.steady >= LEASE_AGAIN_TICKS)
        {
            self.order(Order::Lease {});
        }
    }

    fn yield_homes(&mut self) {
        match self.around.heir {
            Some(_) if self.around.is_stuck => self.server.board().resign(self.since()),
            Some(heir) if self.directory.is_home(self.me) => self.order(Order::Yield { heir }),
            _ => {}
        }
    }

    fn expel_silent(&mut self) {
        let patience = |member: MemberId| match self.around.connected.contains(&member) {
            _ if self.around.vanished_leader == Some(member) => Some(VANISHED_TICKS),
            _ if self.ticks.steady < STEADY_TICKS => None,
            true => Some(EXPEL_TICKS),
            false => Some(EXPEL_DOWN_TICKS),
        };
        let silent = self
            .links
            .iter()
            .filter(|(m, link)| patience(**m).is_some_and(|ticks| link.silence >= ticks));
        let orders = silent.map(|(member, link)| Order::Expel {
            member: *member,
            tenure: link.tenures.1,
        });
        for order in Vec::from_iter(orders) {
            self.order(order);
        }
    }

    fn free_advisory(&mut self, now: Duration) {
        let is_over = |until: &mut Duration| {
            let is_over = *until != Duration::ZERO && now >= *until;
            if is_over {
                *until = Duration::ZERO;
            }
            is_over
        };
        if is_over(&mut self.tenure.unknown_until) {
            self.server
                .with_table(|table| table.withhold_advisory(false));
        }
        if is_over(&mut self.tenure.withheld_until) {
            self.home.free_withheld();
        }
    }

    fn move_homes(&mut self) {
        self.ticks.moved.swap(0, 1);
        self.ticks.moved[0].clear();
        let requests = std::mem::take(&mut self.ticks.requests);
        let uses = (self.server).with_table(|table| table.take_uses(requests.keys().copied()));
        for ((space, by_member), own) in requests.into_iter().zip(uses) {
            let all = by_member.values().map(|n| u64::from(*n)).sum::<u64>() + u64::from(own);
            let most = by_member.into_iter().max_by_key(|(_, count)| *count);
            if let Some((member, count @ MOVE_REQUESTS_MIN..)) = most
                && u64::from(count) * 10 >= all * 9
                && self.directory.home(space).member == self.me
                && member != self.me
            {
                self.propose_move(space, member);
            }
        }
    }

    pub(super) fn propose_move(&mut self, space: Space, member: MemberId) {
        let has_moved = self.ticks.moved.iter().any(|moved| moved.contains(&space));
        if space.is_relation()
            && !has_moved
            && !self.around.unfit.contains(&member)
            && self.links.values().all(|l| l.silence < QUIET_TICKS)
        {
            let epoch = self.directory.home(space).epoch;
            self.order(Order::Move {
                space,
                member,
                epoch,
            });
        }
    }
}
