//! The state of certification as bytes. A restart and a joining member begin with a checkpoint.
//!
//! All numbers are little endian:
//!
//! * magic u32, version u32;
//! * `keys_max`, last GID, floor and digest, u64 each;
//! * number of members, of entries and of turns, u64 each;
//! * for each member in ascending order: number u64, reported low u64;
//! * for each turn of a reservation, by member: see below;
//! * for each GID above the floor in order: origin u32, number of entries u32;
//! * for each entry: hash u64;
//! * for each entry: slot, one byte;
//! * in version 3: for each entry its scope u32, and then the summary;
//! * CRC32 of everything before it.
//!
//! A turn: member u64, position u64 (0 while the member rests), changesets of other members seen or
//! left u32, number of relations u32, relations u32 each (always `RELATIONS_MAX`, filled
//! up with 0).
//!
//! The bytes depend only on the state, not on the progress of purging. So members that processed
//! the same order write the same bytes, even if one of them started from a checkpoint.

use super::history::History;
use super::index::{GID_MAX, Index, Slot};
use super::summary::{Scope, Summary};
use super::{Certifier, Config};
use crate::codec::Codec;
use crate::ids::{Gid, MemberId};
use crate::past::reservation::{RELATIONS_MAX, ReservationState, Reservations};
use std::collections::BTreeMap;
use std::slice::ChunksExact;

const MAGIC: u32 = u32::from_le_bytes(*b"PGRS");
const WITHOUT_SUMMARY: u32 = 2;
const VERSION: u32 = 3;
const HEAD_BYTES: usize = 4 + 4 + 7 * 8;
const CRC_BYTES: usize = 4;
const MEMBER_BYTES: usize = 16;
const TURN_BYTES: usize = 24 + 4 * RELATIONS_MAX;
const COMMIT_BYTES: usize = 8;

/// The bytes are not a state from which this server can continue.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecodeError {
    /// The magic number, the length or the checksum is wrong.
    #[error("the certification state is damaged")]
    Damaged,
    /// Format version that this server does not know.
    #[error("the certification state has format version {0}, this server knows {VERSION}")]
    Version(u32),
    /// `keys_max` of the checkpoint, which differs from this server's. All members need the same.
    #[error("the certification state was made under a bound of {0} keys, not this server's")]
    Bound(u64),
    /// The checksum is right, but the contents contradict each other. The text names the part.
    #[error("the certification state contradicts itself: {0}")]
    Inconsistent(&'static str),
}

impl Certifier {
    /// Appends the state to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        let hashes = self.history.hashes_above(self.floor);
        let gids = self.last_gid().0 - self.floor.0;
        out.reserve(
            HEAD_BYTES
                + self.horizons.len() * MEMBER_BYTES
                + self.reservations.turns().len() * TURN_BYTES
                + gids as usize * COMMIT_BYTES
                + hashes.len() * 13
                + CRC_BYTES,
        );
        out.extend_from_slice(&MAGIC.to_le_bytes());
        (self.summary.as_ref().map_or(WITHOUT_SUMMARY, |_| VERSION)).put(out);
        for word in [
            self.config.keys_max as u64,
            self.last_gid().0,
            self.floor.0,
            self.digest,
            self.horizons.len() as u64,
            hashes.len() as u64,
            self.reservations.turns().len() as u64,
        ] {
            out.extend_from_slice(&word.to_le_bytes());
        }
        for (member, horizon) in &self.horizons {
            out.extend_from_slice(&u64::from(member.0).to_le_bytes());
            out.extend_from_slice(&horizon.0.to_le_bytes());
        }
        for (member, turn) in self.reservations.turns() {
            encode_turn(*member, turn, out);
        }
        for (origin, count) in self.history.commits_above(self.floor) {
            let count = u32::try_from(count).expect("a changeset is smaller than 4 GiB");
            out.extend_from_slice(&u32::from(origin.0).to_le_bytes());
            out.extend_from_slice(&count.to_le_bytes());
        }
        hashes.for_each(|hash| out.extend_from_slice(&hash.to_le_bytes()));
        let slots = self.history.slots_above(self.floor);
        out.extend(slots.map(Slot::byte));
        if let Some(summary) = &self.summary {
            let scopes = self.history.scopes_above(self.floor);
            scopes.for_each(|scope| out.extend_from_slice(&scope.0.to_le_bytes()));
            summary.put(out);
        }
        let crc = crc32fast::hash(&out[start..]);
        out.extend_from_slice(&crc.to_le_bytes());
    }

    /// Reads a state that [`Certifier::encode`] wrote. Memory is limited to a small multiple of
    /// `bytes`.
    pub fn decode(config: Config, bytes: &[u8]) -> Result<Self, DecodeError> {
        use DecodeError::{Bound, Damaged, Inconsistent, Version};

        let (body, crc) = bytes.split_last_chunk::<CRC_BYTES>().ok_or(Damaged)?;
        if crc32fast::hash(body) != u32::from_le_bytes(*crc) {
            return Err(Damaged);
        }
        let mut input = body;
        if number::<u32>(&mut input)? != MAGIC {
            return Err(Damaged);
        }
        let version = number::<u32>(&mut input)?;
        if ![WITHOUT_SUMMARY, VERSION].contains(&version) {
            return Err(Version(version));
        }
        let bound = number::<u64>(&mut input)?;
        if bound != config.keys_max as u64 {
            return Err(Bound(bound));
        }
        let last = Gid(number::<u64>(&mut input)?);
        let floor = Gid(number::<u64>(&mut input)?);
        let digest = number::<u64>(&mut input)?;
        let members = number::<u64>(&mut input)?;
        let entries = number::<u64>(&mut input)?;
        let turns = number::<u64>(&mut input)?;
        if floor > last || last > GID_MAX {
            return Err(Inconsistent("floor and last GID"));
        }
        let gids = last.0 - floor.0;
        if gids.saturating_add(entries) > bound {
            return Err(Inconsistent("more is retained than the bound allows"));
        }

        let mut horizons = BTreeMap::new();
        let members = rows(&mut input, MEMBER_BYTES, members)?;
        for mut row in members {
            let member = u16::try_from(number::<u64>(&mut row)?)
                .map_err(|_| Inconsistent("the number of a member"))?;
            let horizon = Gid(number::<u64>(&mut row)?);
            if horizon > last {
                return Err(Inconsistent("a member reported more than there is"));
            }
            if horizons
                .last_key_value()
                .is_some_and(|(before, _)| *before >= MemberId(member))
            {
                return Err(Inconsistent("members out of order"));
            }
            horizons.insert(MemberId(member), horizon);
        }
        if horizons
            .values()
            .min()
            .is_some_and(|horizon| *horizon > floor)
        {
            return Err(Inconsistent("the floor is below all reports"));
        }

        let turns = rows(&mut input, TURN_BYTES, turns)?;
        let turns = turns.map(decode_turn).collect::<Result<_, _>>()?;
        let reservations =
            Reservations::from_turns(turns).ok_or(Inconsistent("the reservations"))?;

        let commits = rows(&mut input, COMMIT_BYTES, gids)?;
        let mut hashes = rows(&mut input, 8, entries)?;
        let mut slots = rows(&mut input, 1, entries)?;
        let has_summary = version == VERSION;
        let mut scopes = rows(&mut input, 4, if has_summary { entries } else { 0 })?;
        let summary = has_summary.then(|| number::<Summary>(&mut input));
        let summary = summary.transpose()?;
        if !input.is_empty() {
            return Err(Damaged);
        }
        let mut history = History::new(floor);
        let mut index = Index::with_capacity(entries as usize);
        for mut row in commits {
            let origin = u16::try_from(number::<u32>(&mut row)?)
                .map_err(|_| Inconsistent("the number of an origin"))?;
            let count = number::<u32>(&mut row)?;
            let gid = history.last().next();
            for _ in 0..count {
                let (Some(hash), Some([slot])) = (hashes.next(), slots.next()) else {
                    return Err(Inconsistent("fewer entries than the GIDs have"));
                };
                let hash = number::<u64>(&mut &hash[..])?;
                let slot = Slot::from_byte(*slot).ok_or(Inconsistent("a slot"))?;
                if !index.set(hash, slot, gid) {
                    return Err(Inconsistent("an entry twice under one GID"));
                }
                let scope = scopes.next().and_then(Scope::decoded);
                history.push(hash, slot, scope.unwrap_or_default());
            }
            history.close(MemberId(origin));
        }
        if hashes.next().is_some() {
            return Err(Inconsistent("more entries than the GIDs have"));
        }
        Ok(Self {
            config,
            floor,
            horizons,
            digest,
            history,
            index,
            summary,
            reservations,
            pending: Vec::new(),
        })
    }
}

fn encode_turn(member: MemberId, turn: &ReservationState, out: &mut Vec<u8>) {
    let (relations, position, count) = match turn {
        ReservationState::Holds {
            relations,
            position,
            seen,
        } => (&relations[..], *position, *seen),
        ReservationState::Rests { left } => (&[][..], 0, *left),
    };
    out.extend_from_slice(&u64::from(member.0).to_le_bytes());
    out.extend_from_slice(&position.to_le_bytes());
    out.extend_from_slice(&count.to_le_bytes());
    out.extend_from_slice(&(relations.len() as u32).to_le_bytes());
    for i in 0..RELATIONS_MAX {
        let relation = relations.get(i).copied().unwrap_or(0);
        out.extend_from_slice(&relation.to_le_bytes());
    }
}

fn decode_turn(mut row: &[u8]) -> Result<(MemberId, ReservationState), DecodeError> {
    let wrong = DecodeError::Inconsistent("a reservation");
    let member = u16::try_from(number::<u64>(&mut row)?).map_err(|_| wrong)?;
    let (position, count) = (number::<u64>(&mut row)?, number::<u32>(&mut row)?);
    let length = number::<u32>(&mut row)? as usize;
    let mut relations = Vec::new();
    for i in 0..RELATIONS_MAX {
        match number::<u32>(&mut row)? {
            relation if i < length => relations.push(relation),
            0 => {}
            _ => return Err(wrong),
        }
    }
    let turn = match (position, relations.len() == length) {
        (0, true) if length == 0 => ReservationState::Rests { left: count },
        (1.., true) => ReservationState::Holds {
            relations,
            position,
            seen: count,
        },
        _ => return Err(wrong),
    };
    Ok((MemberId(member), turn))
}

fn number<T: Codec>(input: &mut &[u8]) -> Result<T, DecodeError> {
    T::get(input).ok_or(DecodeError::Damaged)
}

/// The next `count` rows of so many bytes each. All of them must be present.
fn rows<'a>(
    input: &mut &'a [u8],
    each: usize,
    count: u64,
) -> Result<ChunksExact<'a, u8>, DecodeError> {
    let bytes = usize::try_from(count)
        .ok()
        .and_then(|count| count.checked_mul(each));
    let rows = bytes.and_then(|bytes| input.split_off(..bytes));
    Ok(rows.ok_or(DecodeError::Damaged)?.chunks_exact(each))
}
