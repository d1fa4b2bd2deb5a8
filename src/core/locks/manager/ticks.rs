//! What the manager asks of the total order, and when: its own fencing token and lease, and the end
//! of those of members that are silent or make no progress.

use super::{Manager, Output, Surroundings};
use crate::gcs::side;
use crate::ids::MemberId;
use crate::limits::{EXPEL_DOWN_TICKS, EXPEL_TICKS, MOVE_TICKS, READ_LEASE};
use crate::locks::directory::Order;
use crate::locks::link::Link;
use crate::locks::server::Server;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// An order that has had no effect is sent again after at most so many ticks.
const REPEAT_TICKS: u64 = 5;
/// A member expels others only when it has been in step with the group for so many ticks. Until
/// then their silence may be its own fault.
const STEADY_TICKS: u32 = 3;
/// It expels one that it still hears only after so many. That one may need longer to be in step.
const LONG_STEADY_TICKS: u32 = 10;
/// When a link has stood still for so many ticks, the member tries whether its own large packets
/// get through. If they don't, it is out of step before it could expel anybody.
const PADDING_TICKS: u32 = 3;
/// A new leader expels its vanished predecessor after this many ticks. The leader has just heard
/// from a majority.
const VANISHED_TICKS: u32 = 5;
/// A member asks for another lease when it has been in step with the group for this many ticks.
const LEASE_AGAIN_TICKS: u32 = 10;
/// A build with assertions audits the manager at one of so many ticks.
const AUDIT_TICKS: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct State {
    count: u64,
    /// Orders that were sent lately.
    sent: Vec<Order>,
    /// Ticks for which the fencing token has been confirmed without a gap, since the lease has
    /// changed.
    steady: u32,
    /// Whether this incarnation has had a lease.
    had_lease: bool,
}

impl State {
    pub fn lease_changed(&mut self) {
        self.steady = 0;
    }
}

impl<S: Server> Manager<S> {
    /// Handles a tick of the coordinator.
    pub fn tick(&mut self, around: Surroundings) {
        let leads = around.leader == Some(self.me);
        self.server.lock_state().leads.store(leads, Relaxed);
        self.around = around;
        if !self.has_begun() {
            return;
        }
        let now = self.server.now();
        (self.server.lock_state().ticked).store(now.as_micros() as u64, Relaxed);
        let ticks = &mut self.ticks;
        ticks.count += 1;
        if ticks.count.is_multiple_of(REPEAT_TICKS) {
            ticks.sent.clear();
        }
        let is_confirmed = self.server.lock_state().is_confirmed(now, READ_LEASE);
        ticks.steady = if is_confirmed {
            ticks.steady.saturating_add(1)
        } else {
            0
        };
        self.tick_links();
        self.yield_homes();
        self.ask_for_token_and_lease();
        self.ask_for_confirmation();
        self.try_connections();
        self.expel_unsound();
        self.free_advisory(now);
        self.server.with_table(|table| table.age_prefetched());
        self.age_unconfirmed();
        self.flush_all();
        self.tick_borrowing();
        self.lending.tick();
        self.draw_order.tick();
        self.home.recheck();
        self.remote_locks.recheck();
        self.remote_locks.urge(&self.server);
        self.maintenance_workers.is_due = true;
        self.tick_promises();
        self.tick_surveys();
        self.follow_leader();
        if self.ticks.count.is_multiple_of(MOVE_TICKS) {
            self.move_homes();
        }
        if cfg!(debug_assertions) && self.ticks.count.is_multiple_of(AUDIT_TICKS) {
            self.audit();
        }
    }

    /// Tells that the member has opened or closed, which can't wait for the next tick.
    pub fn set_open(&mut self, is_open: bool) {
        self.around.is_open = is_open;
        self.ask_for_token_and_lease();
    }

    pub(super) fn order(&mut self, order: Order) {
        debug_assert!(
            !matches!(order, Order::Return { .. })
                || !self.server.lock_state().has_lease.load(Relaxed),
            "statements rely on a lease that is returned"
        );
        if self.around.is_open && !self.ticks.sent.contains(&order) {
            self.ticks.sent.push(order);
            self.out.push(Output::Order(order));
        }
    }

    /// Asks for the fencing token or the lease that this member lacks.
    pub(super) fn ask_for_token_and_lease(&mut self) {
        if !self.has_begun() || self.fencing_token.is_leaving {
            return;
        }
        let Some(own) = self.own_fencing_token() else {
            return self.order(Order::Enter {});
        };
        let (member, fencing_token) = (self.me, own.since);
        let is_confirmed = self
            .server
            .lock_state()
            .is_confirmed(self.server.now(), READ_LEASE);
        self.ticks.had_lease |= own.lease != 0;
        let declines = self.around.heir.is_some() || self.declines_lease();
        if self.server.lock_state().has_resigned(fencing_token) {
            self.order(Order::Expel {
                member,
                fencing_token,
            });
        } else if !self
            .server
            .lock_state()
            .is_confirmed(Duration::ZERO, READ_LEASE)
        {
            self.ask_for_confirmation();
        } else if own.lease != 0 && (declines || own.lease == self.promises.returned) {
            self.return_lease(own.lease);
        } else if own.lease != 0 && !self.around.is_voter {
            self.order(Order::Revoke {
                member,
                lease: own.lease,
            });
        } else if own.lease == 0
            && !declines
            && self.around.is_voter
            && is_confirmed
            && (!self.ticks.had_lease || self.ticks.steady >= LEASE_AGAIN_TICKS)
        {
            self.order(Order::Lease {});
        }
    }

    fn yield_homes(&mut self) {
        match self.around.heir {
            Some(_) if self.around.is_stuck => self.server.lock_state().resign(self.since()),
            Some(heir) if self.directory.is_home(self.me) => self.order(Order::Yield { heir }),
            _ => {}
        }
    }

    fn try_connections(&mut self) {
        let is_due = |link: &Link| link.standstill % EXPEL_DOWN_TICKS == PADDING_TICKS;
        if self.links.values().any(is_due) {
            let padding = |member: &MemberId| Output::Frame(*member, side::padding(true));
            self.out.extend(self.around.connected.iter().map(padding));
        }
    }

    fn expel_unsound(&mut self) {
        let timeout = |member: MemberId| match self.around.connected.contains(&member) {
            _ if self.around.vanished_leader == Some(member) => Some(VANISHED_TICKS),
            _ if self.ticks.steady < STEADY_TICKS => None,
            true => Some(EXPEL_TICKS),
            false => Some(EXPEL_DOWN_TICKS),
        };
        let is_unsound = |(member, link): &(&MemberId, &Link)| {
            let is_stuck = link.standstill >= EXPEL_TICKS || self.around.behind.contains(member);
            timeout(**member).is_some_and(|ticks| link.silence >= ticks)
                || is_stuck && self.ticks.steady >= LONG_STEADY_TICKS
        };
        let unsound = self.links.iter().filter(is_unsound);
        let orders = unsound.map(|(member, link)| Order::Expel {
            member: *member,
            fencing_token: link.fencing_tokens.1,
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
        if is_over(&mut self.fencing_token.unknown_until) {
            self.server
                .with_table(|table| table.withhold_advisory(false));
        }
        if is_over(&mut self.fencing_token.withheld_until) {
            self.home.free_withheld();
        }
    }
}
