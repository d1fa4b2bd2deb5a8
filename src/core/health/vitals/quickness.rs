//! The part of the [`Monitor`] that knows how quick the members are, and what follows from that.

use super::distances::{Distances, Measured};
use super::frame::{Frame, LeaseWish, Link};
use super::lag::Time;
use super::promise_times::Voters;
use super::{Monitor, PeerHistory, VALIDITY};
use crate::ids::MemberId;
use crate::shmem::leases::{LeaseRow, NoLease};
use std::collections::BTreeMap;
use std::time::Duration;

/// Measurements are summed up, and decisions are taken, once in this time.
const PERIOD: Duration = Duration::from_secs(1);

impl Monitor {
    /// What this member tells of the others.
    pub(super) fn links(&self, now: Time) -> BTreeMap<MemberId, Link> {
        let link = |id: &MemberId| {
            let heard = self.recent(*id, now);
            let round_trip = heard.and_then(|h| h.history.round_trip.get().or(h.round_trip));
            let promises = self.promise_times.tallies.get(id).copied();
            Link {
                round_trip_us: round_trip.map(|time| time.as_micros() as u32),
                promises: promises.unwrap_or_default(),
            }
        };
        self.heard.keys().map(|id| (*id, link(id))).collect()
    }

    /// Adds a member's new frame to what its earlier ones have told.
    pub(super) fn learn_from(
        &mut self,
        from: MemberId,
        frame: &Frame,
        round_trip: Option<Duration>,
        now: Time,
    ) -> PeerHistory {
        let mut history = PeerHistory::default();
        if let Some(last) = self.heard.get_mut(&from) {
            for (member, link) in &frame.links {
                if let Some(before) = last.frame.links.get(member) {
                    (self.lease).add(from, *member, link.promises.since(before.promises));
                }
            }
            history.progress = last.history.progress;
            if now - last.at < VALIDITY {
                history = std::mem::take(&mut last.history);
            }
        }
        history.round_trip.add(round_trip);
        history.flush.add(frame.vitals.flush);
        (history.progress).heard(frame.vitals.position(), self.own.position(), now);
        history
    }

    /// Whether a member that was heard before has been silent for a while, or has delivered nothing
    /// although there is more. A connection with it says neither.
    #[must_use]
    pub fn is_adrift(&self, id: MemberId, now: Time) -> bool {
        self.has_heard(id) && self.recent(id, now).is_none() || self.stands_behind(id, now)
    }

    /// Whether a member is heard, and has long delivered nothing although there is more.
    #[must_use]
    pub fn stands_behind(&self, id: MemberId, now: Time) -> bool {
        self.recent(id, now).is_some_and(|heard| {
            (heard.history.progress.behind_since).is_some_and(|since| heard.at - since >= VALIDITY)
        })
    }

    /// Sums up what was measured. `voters` has all of them. To be called before each
    /// [`Monitor::tick`].
    pub fn measure(&mut self, voters: &[MemberId], now: Time) {
        let mut timed = Voters {
            majority: voters.len() / 2 + 1,
            ..Voters::default()
        };
        for &id in voters {
            match self.recent(id, now) {
                _ if id == self.me => timed.assumed.push(Duration::ZERO),
                Some(heard) if heard.frame.vitals.promises() => {
                    timed.promising.push(id);
                }
                heard => timed
                    .assumed
                    .extend(heard.and_then(|h| h.history.round_trip.get())),
            }
        }
        let before = self.promise_times.tallies.clone();
        self.promise_times.tick(&timed, now);
        for (id, tally) in &self.promise_times.tallies {
            let new = tally.since(before.get(id).copied().unwrap_or_default());
            self.lease.add(self.me, *id, new);
        }
        if now - self.distances.1 >= PERIOD {
            self.end_period(voters, now);
        }
    }

    fn end_period(&mut self, voters: &[MemberId], now: Time) {
        self.own_flush.end_period();
        for heard in self.heard.values_mut() {
            heard.history.round_trip.end_period();
            heard.history.flush.end_period();
        }
        let round_trips = |links: &BTreeMap<MemberId, Link>| {
            let time = |link: &Link| Some(Duration::from_micros(link.round_trip_us?.into()));
            let known = links
                .iter()
                .filter_map(|(id, link)| Some((*id, time(link)?)));
            known.collect()
        };
        let own = Measured {
            votes: voters.contains(&self.me),
            flush: self.own_flush.get(),
            round_trips: round_trips(&self.links(now)),
        };
        let others = self.heard.keys().filter_map(|id| {
            let heard = self.recent(*id, now)?;
            let measured = Measured {
                votes: voters.contains(id),
                flush: heard.history.flush.get(),
                round_trips: round_trips(&heard.frame.links),
            };
            Some((*id, measured))
        });
        let all = others.chain([(self.me, own)]).collect();
        let distances = Distances::new(&all, voters.len() / 2 + 1);
        (self.lease).end_period(voters, distances.is_close(self.me), now);
        if let Some(leader) = self.led.and_then(|led| led.leader) {
            let others = self.fit(voters, now).map(|(id, _)| id);
            let fit = Vec::from_iter(others.chain(self.own.is_fit().then_some(self.me)));
            let of_leader = self
                .recent(leader, now)
                .map_or(self.own, |h| h.frame.vitals);
            let is_late = of_leader.lease == LeaseWish::Late;
            self.placement
                .end_period((leader, is_late), &fit, &distances, now);
        }
        self.distances = (distances, now);
    }

    /// The round trips between the members, each pair in both orders.
    #[must_use]
    pub fn round_trips(&self) -> &BTreeMap<(MemberId, MemberId), Duration> {
        &self.distances.0.round_trips
    }

    /// Whether this member's promises keep coming much later than a majority's.
    #[must_use]
    pub fn is_late(&self) -> bool {
        self.lease.is_late
    }

    /// Counts that others have taken this member's read lease away.
    pub fn lease_revoked(&mut self, now: Time) {
        self.lease.revoked(now);
    }

    /// Counts a tick in which this member's connections have lost packets.
    pub fn lost_packets(&mut self, now: Time) {
        self.lease.lost_packets(now);
    }

    /// Whether its promises should not wait for its helpers.
    #[must_use]
    pub fn promises_early(&self, now: Time) -> bool {
        self.lease.promises_early(now)
    }

    /// The row of a member in the view of leases.
    #[must_use]
    pub fn lease_row(&self, id: MemberId, lacks: Option<NoLease>, now: Time) -> LeaseRow {
        let promises = self.lease.shown(id, now);
        LeaseRow {
            id,
            lacks,
            timed: promises.timed,
            late: promises.late,
            promise_us: promises.promise_us,
            delay_us: promises.delay_us,
        }
    }
}
