//! What members tell each other of their health, who should lead, and how fast they may commit.
//!
//! These frames go beside the total order, so that a member is heard whose disk or majority is
//! gone. Nothing that members must agree on depends on them. Earlier releases drop them.
//!
//! A frame is [`FIRST_BYTE`] and the fields of [`Frame`] in their order, little endian. Later
//! releases may append more.

mod clocks;
mod fitness;
mod lag;
mod pace;
#[cfg(test)]
mod tests;
mod writers;

use crate::codec::Codec;
use crate::gcs::Leadership;
use crate::gcs::egcs::kind::ByLibrary;
use crate::gcs::side::Side;
use crate::group_state::{GroupState, MemberRole};
use crate::ids::{Gid, MemberId};
use crate::shmem::clock::Bounds;
use bytes::{Buf, BufMut, Bytes};
use fitness::{Fitness, Form};
use lag::History;
use pace::Pace;
use std::collections::BTreeMap;
use std::time::Duration;
use writers::Writers;

pub use lag::Time;

const FIRST_BYTE: u8 = Side::Vitals as u8;
/// Time between two frames to a member, unless there is news or this one is behind.
const INTERVAL: Duration = Duration::from_millis(500);
/// What a member has said counts for so long.
const VALIDITY: Duration = Duration::from_secs(3);
/// The copy that a member has given holds the log for so long after that member's last word.
const COPY_VALIDITY: Duration = Duration::from_secs(600);
/// A member that is further behind gets no leadership for its priority.
const LAG_MAX: Duration = Duration::from_secs(1);

/// What a member says of itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Vitals {
    /// Its state, as its clients see it.
    pub state: GroupState,
    /// What it is meant to be.
    pub role: MemberRole,
    /// Its `replication_leader_priority`.
    pub priority: u16,
    /// The term of its engine.
    pub term: u64,
    /// New leaders that it has seen in this incarnation.
    pub elections: u64,
    /// Last GID that it has got.
    pub ordered: Gid,
    /// Last GID that it shows.
    pub committed: Gid,
    /// Time that a flush of its group log takes.
    pub flush: Option<Duration>,
    /// Its [versions](crate::gcs::egcs::kind::versions) of the collation libraries.
    pub collations: ByLibrary<u16>,
    /// Its `max_prepared_transactions`. Earlier releases and witnesses tell none.
    pub max_prepared: Option<u32>,
    /// What its clock shows, as a `TimestampTz`. It is read after the time of the tick.
    pub clock: Option<i64>,
    /// The GID after which a copy that it has given needs the log. It is told only with a clock.
    pub copy: Option<Gid>,
}

impl Vitals {
    /// Whether the member can do all that a leader does.
    fn is_fit(&self) -> bool {
        self.state == GroupState::Online && self.role == MemberRole::Voter
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Frame {
    vitals: Vitals,
    /// The member that an administrator wants as the leader after this term.
    requested_leader: Option<MemberId>,
    /// The sender's clock.
    sent: Time,
    /// `sent` of the receiver's last frame, plus the time for which the sender has had that.
    echo: Option<Time>,
    /// The clocks of third members. A receiver that has just started may never hear them.
    other_clocks: Vec<clocks::Relayed>,
}

impl Frame {
    fn encode(&self) -> Bytes {
        let v = &self.vitals;
        let micros = |time: Option<Duration>| time.map_or(u64::MAX, |time| time.as_micros() as u64);
        let mut out = vec![FIRST_BYTE, v.state as u8, v.role as u8];
        out.put_u16_le(v.priority);
        for word in [
            v.term,
            v.elections,
            v.ordered.0,
            v.committed.0,
            micros(v.flush),
        ] {
            out.put_u64_le(word);
        }
        v.collations
            .into_iter()
            .for_each(|version| out.put_u16_le(version));
        out.put_u16_le(self.requested_leader.map_or(0, |member| member.0));
        out.put_u64_le(micros(Some(self.sent)));
        out.put_u64_le(micros(self.echo));
        if v.max_prepared.is_some() || v.clock.is_some() {
            out.put_u32_le(v.max_prepared.unwrap_or(u32::MAX));
        }
        if let Some(time) = v.clock {
            out.put_i64_le(time);
            self.other_clocks.put(&mut out);
            v.copy.iter().for_each(|gid| gid.put(&mut out));
        }
        out.into()
    }

    fn decode(mut bytes: Bytes) -> Option<Frame> {
        let time = |micros| (micros != u64::MAX).then(|| Duration::from_micros(micros));
        bytes.try_get_u8().ok()?;
        let mut frame = Frame {
            vitals: Vitals {
                max_prepared: None,
                clock: None,
                copy: None,
                state: GroupState::from_u32(bytes.try_get_u8().ok()?.into())?,
                role: MemberRole::from_u8(bytes.try_get_u8().ok()?)?,
                priority: bytes.try_get_u16_le().ok()?,
                term: bytes.try_get_u64_le().ok()?,
                elections: bytes.try_get_u64_le().ok()?,
                ordered: Gid(bytes.try_get_u64_le().ok()?),
                committed: Gid(bytes.try_get_u64_le().ok()?),
                flush: time(bytes.try_get_u64_le().ok()?),
                collations: [bytes.try_get_u16_le().ok()?, bytes.try_get_u16_le().ok()?],
            },
            requested_leader: Some(MemberId(bytes.try_get_u16_le().ok()?))
                .filter(|member| member.0 != 0),
            sent: time(bytes.try_get_u64_le().ok()?)?,
            echo: time(bytes.try_get_u64_le().ok()?),
            other_clocks: Vec::new(),
        };
        frame.vitals.max_prepared = bytes.try_get_u32_le().ok().filter(|max| *max != u32::MAX);
        frame.vitals.clock = bytes.try_get_i64_le().ok();
        let rest = &mut &bytes[..];
        frame.other_clocks = Codec::get(rest).unwrap_or_default();
        frame.vitals.copy = Codec::get(rest);
        Some(frame)
    }
}

/// The last frame of another member.
#[derive(Clone, Debug)]
struct PeerVitals {
    frame: Frame,
    at: Time,
    round_trip: Option<Duration>,
    lag: Duration,
    clock: Option<clocks::Reading>,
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
    /// `None` if it is silent, or of an earlier release.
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
    writers: Writers,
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

    /// What time it can be, in a group of so many `members`.
    #[must_use]
    pub fn time_bounds(&self, members: usize, now: Time) -> Bounds {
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
        clocks::agreed(readings.into_values(), members, now)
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
            writers: Writers::default(),
            is_chosen: false,
        }
    }

    /// Records who leads. Returns the leader if it is a new one.
    pub fn led_by(&mut self, leadership: Leadership) -> Option<MemberId> {
        if leadership.term != self.own.term {
            (self.own.term, self.requested_leader) = (leadership.term, None);
        }
        let leader = leadership.leader.filter(|_| self.led != Some(leadership))?;
        self.own.elections += u64::from(self.led.replace(leadership).is_some());
        self.is_chosen &= leader == self.me;
        self.writers.begin_term(self.own.elections > 0);
        Some(leader)
    }

    /// Counts a commit that would be quicker if its member led.
    pub fn wrote(&mut self, origin: MemberId) {
        self.writers.count(origin);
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
        let fit = Vec::from_iter(self.fit(voters, now).map(|(id, _)| id));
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
        let news = |vitals: Vitals| (vitals.state, vitals.priority, vitals.copy);
        if is_behind || news(own) != news(self.own) {
            self.told.clear();
        }
        self.writers.tick(now);
        self.own = Vitals {
            term: self.own.term,
            elections: self.own.elections,
            ..own
        };
        self.history.ordered(own.ordered, now);
        self.requested_leader
            .take_if(|(_, since)| now - *since > VALIDITY);
        self.told
            .retain(|id, at| connected.contains(id) && now - *at < INTERVAL);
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
        let mut heard = PeerVitals {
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
        (self.pace).heard(from, frame.vitals.committed, ordered, heard.lag, now);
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
            let writer = self.writers.main().filter(|_| !self.is_chosen);
            fit.retain(|(id, heard)| {
                let rank = (heard.frame.vitals.priority, Some(*id) == writer);
                rank > (self.own.priority, false) && heard.lag < LAG_MAX
            });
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
        fit.into_iter().map(|(id, _)| id).collect()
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
