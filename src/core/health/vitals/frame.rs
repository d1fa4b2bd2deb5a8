//! A frame of vitals: [`FIRST_BYTE`] and the fields in the order of [`Frame::encode`], little
//! endian. Later releases may append more.

use super::clocks;
use super::lag::Time;
use super::progress::Position;
use super::promise_times::Tally;
use crate::codec::{Codec, fields, variants};
use crate::gcs::egcs::kind::ByLibrary;
use crate::gcs::egcs::rotation::Fingerprints;
use crate::gcs::side::Side;
use crate::group_state::{GroupState, MemberRole};
use crate::ids::{Gid, MemberId};
use bytes::{Buf, BufMut, Bytes};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) const FIRST_BYTE: u8 = Side::Vitals as u8;

/// Whether a voter that is online wants a read lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LeaseWish {
    /// It does.
    #[default]
    Wanted,
    /// Its promises keep coming late. It goes on giving them, to show when they no longer do.
    Late,
    /// `replication_read_lease` is off.
    Off,
}

variants!(LeaseWish {
    0 => Wanted,
    1 => Late,
    2 => Off,
});

/// What a member has measured of another one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Link {
    /// `None` if it does not hear that one.
    pub round_trip_us: Option<u32>,
    pub promises: Tally,
}

fields!(Link {
    round_trip_us,
    promises
});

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
    /// Its `max_prepared_transactions`. Witnesses tell none.
    pub max_prepared: Option<u32>,
    /// What its clock shows, as a `TimestampTz`. It is read after the time of the tick.
    pub clock: Option<i64>,
    /// The number of messages that it has delivered.
    pub delivered: u64,
    /// The GID after which a copy that it has given needs the log.
    pub copy: Option<Gid>,
    /// Whether it wants a read lease.
    pub lease: LeaseWish,
    /// The secrets that it uses and accepts.
    pub secrets: Option<Fingerprints>,
    /// Whether it is a witness whose disk is full of commits that only one server has. The
    /// [previous release](crate::release::PREVIOUS) does not tell that.
    pub is_log_full: bool,
}

impl Vitals {
    /// Whether the member can do all that a leader does.
    pub(super) fn is_fit(&self) -> bool {
        self.state == GroupState::Online && self.role == MemberRole::Voter
    }

    /// Whether it gives promises even without a read lease, so that these can be timed.
    #[must_use]
    pub fn promises(&self) -> bool {
        self.is_fit() && self.lease != LeaseWish::Off
    }

    pub(super) fn position(&self) -> Position {
        Position {
            delivered: self.delivered,
            committed: self.committed,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Frame {
    pub vitals: Vitals,
    /// The member that an administrator wants as the leader after this term.
    pub requested_leader: Option<MemberId>,
    /// The sender's clock.
    pub sent: Time,
    /// `sent` of the receiver's last frame, plus the time for which the sender has had that.
    pub echo: Option<Time>,
    /// The clocks of third members. A receiver that has just started may never hear them.
    pub other_clocks: Vec<clocks::Relayed>,
    pub links: BTreeMap<MemberId, Link>,
}

impl Frame {
    pub fn encode(&self) -> Bytes {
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
        out.put_u32_le(v.max_prepared.unwrap_or(u32::MAX));
        out.put_i64_le(v.clock.unwrap_or(i64::MIN));
        self.other_clocks.put(&mut out);
        ((v.delivered, v.copy), v.lease).put(&mut out);
        self.links.put(&mut out);
        if let Some(secrets) = v.secrets {
            secrets.words().iter().for_each(|word| word.put(&mut out));
            v.is_log_full.put(&mut out);
        }
        out.into()
    }

    pub fn decode(mut bytes: Bytes) -> Option<Frame> {
        let time = |micros| (micros != u64::MAX).then(|| Duration::from_micros(micros));
        bytes.try_get_u8().ok()?;
        let mut frame = Frame {
            vitals: Vitals {
                state: GroupState::from_u32(bytes.try_get_u8().ok()?.into())?,
                role: MemberRole::from_u8(bytes.try_get_u8().ok()?)?,
                priority: bytes.try_get_u16_le().ok()?,
                term: bytes.try_get_u64_le().ok()?,
                elections: bytes.try_get_u64_le().ok()?,
                ordered: Gid(bytes.try_get_u64_le().ok()?),
                committed: Gid(bytes.try_get_u64_le().ok()?),
                flush: time(bytes.try_get_u64_le().ok()?),
                collations: [bytes.try_get_u16_le().ok()?, bytes.try_get_u16_le().ok()?],
                ..Vitals::default()
            },
            requested_leader: Some(MemberId(bytes.try_get_u16_le().ok()?))
                .filter(|member| member.0 != 0),
            sent: time(bytes.try_get_u64_le().ok()?)?,
            echo: time(bytes.try_get_u64_le().ok()?),
            other_clocks: Vec::new(),
            links: BTreeMap::new(),
        };
        let v = &mut frame.vitals;
        v.max_prepared = Some(bytes.try_get_u32_le().ok()?).filter(|max| *max != u32::MAX);
        v.clock = Some(bytes.try_get_i64_le().ok()?).filter(|time| *time != i64::MIN);
        let rest = &mut &bytes[..];
        frame.other_clocks = Codec::get(rest)?;
        ((v.delivered, v.copy), v.lease) = Codec::get(rest)?;
        frame.links = Codec::get(rest)?;
        if !rest.is_empty() {
            let ((a, b), c) = Codec::get(rest)?;
            v.secrets = Some(Fingerprints::of_words([a, b, c]));
            v.is_log_full = rest.first() == Some(&1);
        }
        Some(frame)
    }
}
