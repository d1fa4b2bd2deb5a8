//! What members tell each other of their health: who should lead, who has earned a read lease, and
//! how fast they may commit.
//!
//! These frames go beside the total order, so that a member is heard whose disk or majority is
//! gone. Nothing that members must agree on depends on them.

mod clocks;
mod distances;
mod fitness;
mod frame;
mod lag;
mod lease;
mod pace;
mod placement;
mod progress;
mod promise_times;
mod quickness;
#[cfg(test)]
mod tests;

use crate::gcs::egcs::kind::ByLibrary;
use crate::gcs::{Leadership, TICK_MS};
use crate::group_state::{GroupState, MemberRole};
use crate::ids::{Gid, MemberId};
use crate::shmem::clock::Bounds;
use bytes::Bytes;
use distances::{Distances, Smoothed};
use fitness::{Fitness, Form};
use frame::Frame;
use lag::History;
use lease::Lease;
use pace::Pace;
use placement::Placement;
use progress::Progress;
use promise_times::PromiseTimes;
use std::collections::BTreeMap;
use std::time::Duration;

pub use frame::{LeaseWish, Vitals};
pub use lag::Time;

/// Most time between two frames to a member, unless there is news or this one is behind.
const INTERVAL: Duration = Duration::from_millis(500);
/// Each frame measures a round trip. So about this many go to other members in each tick.
const FRAMES_A_TICK: usize = 6;
/// What a member has said counts for so long.
const VALIDITY: Duration = Duration::from_secs(3);
/// The copy that a member has given holds the log for so long after that member's last word.
const COPY_VALIDITY: Duration = Duration::from_secs(600);
/// A member that is further behind gets no leadership for its priority, or for the writers.
const LAG_MAX: Duration = Duration::from_secs(1);

/// The last frame of another member.
#[derive(Clone, Debug)]
struct PeerVitals {
    frame: Frame,
    at: Time,
    round_trip: Option<Duration>,
    lag: Duration,
    clock: Option<clocks::Reading>,
    history: PeerHistory,
}

/// What follows from all its frames.
#[derive(Clone, Debug, Default)]
struct PeerHistory {
    round_trip: Smoothed,
    flush: Smoothed,
    progress: Progress,
}

impl PeerVitals {
    /// The clock in this very frame.
    fn last_clock(&self) -> Option<clocks::Reading> {
        self.frame.vitals.clock.map(|shown| clocks::Reading {
            shown,
            at: self.at,
            delay_max: self.round_trip,
        })
    }
}

/// The health of a member, as this one knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Health {
    /// `None` if it is silent.
    pub vitals: Option<Vitals>,
    /// The age of the oldest transaction that it does not show. `None` for a member without data.
    pub lag: Option<Duration>,
    /// The time of a frame to it and back.
    pub round_trip: Option<Duration>,
}

/// This member's knowledge of the health of all.
#[derive(Debug)]
pub struct Monitor {
    me: MemberId,
    own: Vitals,
    /// The last leader, with its term.
    led: Option<Leadership>,
    requested_leader: Option<(MemberId, Time)>,
    heard: BTreeMap<MemberId, PeerVitals>,
    told: BTreeMap<MemberId, Time>,
    history: History,
    pace: Pace,
    fitness: Fitness,
    placement: Placement,
    lease: Lease,
    /// The timed commits of this member.
    pub promise_times: PromiseTimes,
    own_flush: Smoothed,
    /// As of the end of the last period, which was at that time.
    distances: (Distances, Time),
    /// Whether an administrator has asked for this member, and no other one has led since.
    is_chosen: bool,
}

impl Monitor {
    /// The lowest `max_prepared_transactions` that another member has told.
    #[must_use]
    pub fn max_prepared(&self) -> Option<u32> {
        self.heard
            .values()
            .filter_map(|peer| peer.frame.vitals.max_prepared)
            .min()
    }

    /// Whether a member has told its vitals.
    #[must_use]
    pub fn has_heard(&self, member: MemberId) -> bool {
        self.heard.contains_key(&member)
    }

    /// The lowest GID after which the copy of any member needs the log. Any member may lead when it
    /// joins.
    #[must_use]
    pub fn copy(&self, now: Time) -> Option<Gid> {
        let heard = self.heard.values().filter(|p| now - p.at < COPY_VALIDITY);
        let others = heard.filter_map(|peer| peer.frame.vitals.copy);
        others.chain(self.own.copy).min()
    }

    /// One of these members that has no room for more commits.
    #[must_use]
    pub fn full_witness(&self, members: &[MemberId]) -> Option<MemberId> {
        let is_full = |id: &_| {
            self.heard
                .get(id)
                .is_some_and(|p| p.frame.vitals.is_log_full)
        };
        members.iter().copied().find(is_full)
    }

    /// What time it can be, in a group of so many `members`.
    #[must_use]
    pub fn time_bounds(&self, members: usize, now: Time) -> Bounds {
        clocks::agreed(self.readings(), members, now)
    }

    /// The same by as many other clocks as make a majority with this member's.
    #[must_use]
    pub fn seconded_time(&self, members: usize, now: Time) -> Bounds {
        clocks::shared_by(members / 2, self.readings(), now)
    }

    /// Whether this member can tell how far its clock is from that of another one, or never will.
    #[must_use]
    pub fn has_compared_clocks(&self, member: MemberId) -> bool {
        let is_measured = |reading: clocks::Reading| reading.delay_max.is_some();
        (self.heard.get(&member)).is_some_and(|peer| peer.clock.is_none_or(is_measured))
    }

    /// How far the clock of a member, which may be down, is at least ahead of this one's.
    #[must_use]
    pub fn clock_ahead(&self, member: MemberId, now: Time) -> Option<Duration> {
        let reading = self.heard.get(&member)?.clock?;
        Some(reading.ahead_of(self.own.clock?, now))
    }

    /// One reading of each other member's clock.
    fn readings(&self) -> impl Iterator<Item = clocks::Reading> {
        let direct = self
            .heard
            .iter()
            .filter_map(|(id, p)| Some((*id, p.clock?)));
        let relayed = self.heard.values().flat_map(|peer| {
            let others = peer.frame.other_clocks.iter();
            others.filter_map(|other| Some((other.member, other.reading(peer.last_clock()?))))
        });
        // Of several readings of one clock, the last one counts. One without a delay says least.
        let mut all = Vec::from_iter(relayed.chain(direct));
        all.sort_by_key(|(_, reading)| reading.delay_max.is_some());
        let mut readings = BTreeMap::new();
        readings.extend(all);
        readings.remove(&self.me);
        readings.into_values()
    }

    /// Begins an incarnation.
    #[must_use]
    pub fn new(me: MemberId) -> Monitor {
        Monitor {
            me,
            own: Vitals::default(),
            led: None,
            requested_leader: None,
            heard: BTreeMap::new(),
            told: BTreeMap::new(),
            history: History::default(),
            pace: Pace::default(),
            fitness: Fitness::default(),
            placement: Placement::default(),
            lease: Lease::new(me),
            promise_times: PromiseTimes::default(),
            own_flush: Smoothed::default(),
            distances: Default::default(),
            is_chosen: false,
        }
    }

    /// Records who leads. Returns the leader if it is a new one.
    pub fn led_by(&mut self, leadership: Leadership, now: Time) -> Option<MemberId> {
        if leadership.term != self.own.term {
            (self.own.term, self.requested_leader) = (leadership.term, None);
        }
        let leader = leadership.leader.filter(|_| self.led != Some(leadership))?;
        self.own.elections += u64::from(self.led.replace(leadership).is_some());
        self.is_chosen &= leader == self.me;
        self.placement.begin_term(leader, now);
        Some(leader)
    }

    /// Counts a commit that would be quicker if its member led.
    pub fn wrote(&mut self, origin: MemberId) {
        self.placement.count(origin);
    }

    /// The time between two commits of this member that keeps the lag of the `voters` below
    /// `bound`. `commits` counts them. To be called after each [`Monitor::tick`].
    pub fn pace(
        &mut self,
        bound: Option<Duration>,
        commits: u64,
        voters: &[MemberId],
        now: Time,
    ) -> Option<Duration> {
        // Commits wait for no late member, and don't slow down for it either.
        let fit = self.fit(voters, now);
        let fit =
            Vec::from_iter(fit.filter_map(|(id, v)| (v.lease != LeaseWish::Late).then_some(id)));
        let matters = |id| fit.contains(&id);
        self.pace
            .tick(bound, (self.own.ordered, commits), matters, now)
    }

    /// Those of the `voters` that can do all that a leader does.
    pub fn fit(&self, voters: &[MemberId], now: Time) -> impl Iterator<Item = (MemberId, Vitals)> {
        let heard = voters
            .iter()
            .filter_map(move |id| Some((*id, self.recent(*id, now)?.frame.vitals)));
        heard.filter(|(_, vitals)| vitals.is_fit())
    }

    /// Whether this member, whose disk takes so long for a `flush`, can't keep up with the
    /// `voters`. To be called after each [`Monitor::tick`].
    pub fn lags(&mut self, flush: Option<Duration>, voters: &[MemberId], now: Time) -> bool {
        let fit = self.fit(voters, now).map(
            |(
                _,
                Vitals {
                    committed, flush, ..
                },
            )| Form { committed, flush },
        );
        let (fit, committed) = (Vec::from_iter(fit), self.own.committed);
        self.fitness.judge(
            Form { committed, flush },
            self.history.lag(committed, now),
            self.own.lease == LeaseWish::Late,
            &fit,
            now,
        )
    }

    /// Asks for another leader, for a while.
    pub fn request_leader(&mut self, leader: MemberId, now: Time) {
        self.requested_leader = Some((leader, now));
        self.is_chosen = leader == self.me;
        self.told.clear();
    }

    /// Records this member's vitals, except for term and elections. Returns the frames that are due
    /// for the `connected` members.
    pub fn tick(
        &mut self,
        own: Vitals,
        connected: &[MemberId],
        now: Time,
    ) -> Vec<(MemberId, Bytes)> {
        // Origins pace their commits by these frames.
        let is_behind = self.history.lag(own.committed, now) >= pace::LAG_MIN;
        let news = |vitals: Vitals| (vitals.state, vitals.priority, vitals.copy, vitals.lease);
        if is_behind || news(own) != news(self.own) {
            self.told.clear();
        }
        self.own_flush.add(own.flush);
        self.own = Vitals {
            term: self.own.term,
            elections: self.own.elections,
            ..own
        };
        self.history.ordered(own.ordered, now);
        self.requested_leader
            .take_if(|(_, since)| now - *since > VALIDITY);
        let skipped = connected.len().saturating_sub(1) / FRAMES_A_TICK;
        let interval = INTERVAL.min(Duration::from_millis(TICK_MS * skipped as u64));
        self.told
            .retain(|id, at| connected.contains(id) && now - *at < interval);
        let due = connected.iter().filter(|id| !self.told.contains_key(id));
        let frames: Vec<_> = due
            .map(|id| (*id, self.frame_for(*id, now).encode()))
            .collect();
        self.told.extend(frames.iter().map(|(id, _)| (*id, now)));
        frames
    }

    fn frame_for(&self, id: MemberId, now: Time) -> Frame {
        Frame {
            vitals: self.own,
            requested_leader: self.requested_leader.map(|(leader, _)| leader),
            sent: now,
            echo: self
                .recent(id, now)
                .map(|heard| heard.frame.sent + (now - heard.at)),
            other_clocks: (self.heard.iter())
                .filter(|(other, _)| **other != id)
                .filter_map(|(other, peer)| peer.clock?.relay(*other, self.own.clock?, now))
                .collect(),
            links: self.links(now),
        }
    }

    /// Handles a frame of another member. One that can't be read is dropped.
    pub fn frame(&mut self, from: MemberId, bytes: Bytes, now: Time) {
        let Some(frame) = Frame::decode(bytes) else {
            return;
        };
        self.history.ordered(frame.vitals.ordered, now);
        // The echo may be of another life of this machine, with another clock.
        let round_trip = frame.echo.and_then(|echo| now.checked_sub(echo));
        let round_trip = round_trip.filter(|time| *time < VALIDITY * 10);
        // Without its delay, a reading gives no upper bound. So an older one is worth more.
        let older = self.heard.get(&from).and_then(|peer| peer.clock);
        let older = older.filter(|older| older.delay_max.is_some() && round_trip.is_none());
        let history = self.learn_from(from, &frame, round_trip, now);
        let mut heard = PeerVitals {
            history,
            at: now,
            round_trip,
            clock: None,
            lag: self.history.lag(frame.vitals.committed, now),
            frame,
        };
        heard.clock = older.or(heard.last_clock());
        let frame = &heard.frame;
        // A member that has just started needs an echo, before it can check its clock.
        if frame.echo.is_none() {
            self.told.remove(&from);
        }
        // A request may arrive after the election that it has caused.
        if let Some(requested) = frame
            .requested_leader
            .filter(|_| frame.vitals.term >= self.own.term.saturating_sub(1))
        {
            self.is_chosen = requested == self.me;
        }
        let ordered = self.own.ordered.max(frame.vitals.ordered);
        // What is on its way there, or has been reported on the way back, waits for no helper.
        let lag = heard.lag.saturating_sub(round_trip.unwrap_or_default());
        (self.pace).heard(from, frame.vitals.committed, ordered, lag, now);
        self.heard.insert(from, heard);
    }

    /// Forgets the servers that are no members.
    pub fn retain(&mut self, is_member: impl Fn(MemberId) -> bool) {
        self.heard.retain(|id, _| is_member(*id));
    }

    fn recent(&self, id: MemberId, now: Time) -> Option<&PeerVitals> {
        self.heard
            .get(&id)
            .filter(|heard| now - heard.at < VALIDITY)
    }

    /// What a member has last said that it is meant to be.
    #[must_use]
    pub fn role(&self, id: MemberId) -> MemberRole {
        match self.heard.get(&id) {
            Some(heard) => heard.frame.vitals.role,
            None if id == self.me => self.own.role,
            None => MemberRole::Voter,
        }
    }

    /// The collation libraries of which a member with data has last had another version than this
    /// one.
    #[must_use]
    pub fn differing_collations(&self) -> ByLibrary<bool> {
        [0, 1].map(|i| {
            let mut versions = self
                .heard
                .values()
                .map(|heard| heard.frame.vitals.collations[i]);
            versions.any(|version| version != 0 && version != self.own.collations[i])
        })
    }

    /// The health of a member that has `reported` this GID in the total order.
    #[must_use]
    pub fn health(&self, id: MemberId, reported: Gid, is_connected: bool, now: Time) -> Health {
        let said = self
            .heard
            .get(&id)
            .map(|heard| heard.frame.vitals.committed);
        let (vitals, lag, round_trip) = match self.recent(id, now).filter(|_| is_connected) {
            _ if id == self.me => (
                Some(self.own),
                self.history.lag(self.own.committed, now),
                None,
            ),
            Some(heard) => (Some(heard.frame.vitals), heard.lag, heard.round_trip),
            None => (
                None,
                self.history
                    .lag(reported.max(said.unwrap_or_default()), now),
                None,
            ),
        };
        let lag = (self.role(id) != MemberRole::Witness).then_some(lag);
        Health {
            vitals,
            lag,
            round_trip,
        }
    }

    /// Those of the connected `voters` that should lead in place of this member; none if it should
    /// go on.
    #[must_use]
    pub fn successors(&self, voters: &[MemberId], is_stopping: bool, now: Time) -> Vec<MemberId> {
        let heard = voters
            .iter()
            .filter_map(|id| Some((*id, self.recent(*id, now)?)));
        let mut fit: Vec<_> = heard
            .filter(|(_, heard)| heard.frame.vitals.is_fit())
            .collect();
        // A leader that is only catching up will be fit soon.
        let is_unfit = self.own.state.yields()
            || matches!(self.own.state, GroupState::Failed | GroupState::Witness);
        if !is_stopping && !is_unfit {
            let requested = self
                .requested_leaders(now)
                .find(|leader| fit.iter().any(|(id, _)| id == leader));
            if let Some(requested) = requested {
                return vec![requested];
            }
            fit.retain(|(_, heard)| heard.lag < LAG_MAX);
            let priority = |heard: &PeerVitals| heard.frame.vitals.priority;
            if fit
                .iter()
                .all(|(_, heard)| priority(heard) <= self.own.priority)
            {
                fit.retain(|(_, heard)| priority(heard) == self.own.priority && !self.is_chosen);
                let mut better = self.placement.better().iter().copied();
                return Vec::from_iter(better.find(|best| fit.iter().any(|(id, _)| id == best)));
            }
        }
        let Some(best) = fit
            .iter()
            .map(|(_, heard)| heard.frame.vitals.priority)
            .max()
        else {
            return if is_stopping {
                voters.to_vec()
            } else {
                Vec::new()
            };
        };
        fit.retain(|(_, heard)| heard.frame.vitals.priority == best);
        let is_close = |id: &MemberId| self.distances.0.is_close(*id);
        let has_close = fit.iter().any(|(id, _)| is_close(id));
        let best = fit.into_iter().map(|(id, _)| id);
        best.filter(|id| is_close(id) || !has_close).collect()
    }

    /// The leaders that administrators have asked for in this term.
    fn requested_leaders(&self, now: Time) -> impl Iterator<Item = MemberId> {
        let others = self
            .heard
            .keys()
            .filter_map(move |id| self.recent(*id, now));
        let others = others.filter(|heard| heard.frame.vitals.term == self.own.term);
        let own = self.requested_leader.map(|(leader, _)| leader);
        own.into_iter()
            .chain(others.filter_map(|heard| heard.frame.requested_leader))
    }
}
