//! State that depends on the total order alone. After the same delivery all members encode it to
//! the same bytes. So no data of a single member may affect the encoding.

use super::digests::Digests;
use super::open_transactions::{Bounds, FragmentPosition, Fragments, Open, OpenStats};
use super::parameters::GroupParameters;
use super::pins::{PinStep, Pins, Refusal};
use super::questions::Questions;
use super::reports::{DigestPoint, Report, Role};
use super::reshapes::Reshapes;
use super::{Certifier, Config, Source, Verdict};
use crate::changeset::Key;
use crate::changeset::fragment::{FragmentHead, FragmentList, FragmentsOf};
use crate::changeset::header::Header;
use crate::codec::Codec;
use crate::column_version::{Counter, FIRST_MINOR};
use crate::gcs::{Delivery, View};
use crate::ids::{Gid, Incarnation, MemberId, MessageId};
use crate::locks::directory::{Directory, Order};
use crate::past::mode::Mode;
use crate::past::stock_keys::StockKeys;
use crate::past::{self, verdicts};
use crate::release;
use std::collections::BTreeMap;

const MAGIC: u32 = 0x5047_5243;
const VERSION: u32 = 1;
/// Version 1 with three more fields: position and size of the newest checkpoint of version 1, and
/// the number of bytes delivered since.
const BETWEEN: u32 = 2;
/// Added to either version if keys are pinned. The pins follow the version.
const WITH_PINS: u32 = 0x100;
/// Added once a commit time has had to rise. The last one follows the pins.
const WITH_TIME: u32 = 0x200;
/// Added once [`Replicated::catalogs_uncovered`] is set, which follows the time.
const WITH_CATALOGS: u32 = 0x400;
/// Added with [`Mode::has_rules`]. The places of pins and the open transactions follow that GID.
const WITH_RULES: u32 = 0x800;
/// Added once late writers have been able to pass. The questions follow the open transactions.
const WITH_QUESTIONS: u32 = 0x1000;
/// Added once a table has got other keys. These changes follow the questions.
const WITH_RESHAPES: u32 = 0x2000;
/// Added once columns get versions. The last one follows these changes.
const WITH_COLUMN_VERSIONS: u32 = 0x4000;
/// Added once the order names a level, which follows the last version, with [`StockKeys`].
const WITH_LEVEL: u32 = 0x8000;
/// Added while a foreign commit is late, or may become so. These follow the level.
const WITH_YIELDING: u32 = 0x1_0000;

/// State of certification, reports of the members, and digest votes after a delivery.
#[derive(Debug)]
pub struct Replicated {
    /// Position of the last delivery that the state contains.
    pub seq: u64,
    /// Position and size of the newest regular checkpoint.
    checkpoint: (u64, u64),
    /// Bytes delivered since the newest regular checkpoint.
    since_checkpoint: u64,
    /// Bytes delivered since the newest checkpoint of this member, regular or not, and the size of
    /// that checkpoint. This field differs between members and must not affect any verdict.
    since_any: (u64, u64),
    /// Bytes before that checkpoint which it needs for open transactions. They differ likewise.
    referred: u64,
    certifier: Certifier,
    members: BTreeMap<MemberId, MemberEntry>,
    digests: Digests,
    /// Digest at the newest GID at which digests are compared.
    point: DigestPoint,
    open: Open,
    bounds: Bounds,
    /// The level that the order names, if it does.
    level: Option<u8>,
    /// It is [`Mode::CURRENT`] if there is a level.
    pub(super) mode: Mode,
    stock_keys: StockKeys,
    /// Fencing tokens, leases and homes.
    pub directory: Directory,
    /// The keys of prepared transactions.
    pub pins: Pins,
    /// The questions about late writers.
    pub questions: Questions,
    /// When tables have got other keys.
    pub reshapes: Reshapes,
    /// Set once all members have had a minor release with versions of columns.
    pub column_versions: Option<Counter>,
    /// Time of the last commit; 0 if there is none.
    last_time: i64,
    /// The last commit for which others have waited in the tables of users, but not in catalogs.
    pub(super) catalogs_uncovered: Gid,
}

/// State of a member in the total order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MemberEntry {
    /// Whether the member counts in majorities.
    pub voter: bool,
    /// The role in the member's last message.
    pub role: Role,
    /// The member's last report.
    pub report: Report,
    /// The minor release of PostgreSQL that it has last announced; 0 if none.
    pub minor: u8,
}

/// What a group has from its beginning.
#[derive(Clone, Copy, Debug, Default)]
pub struct Birth {
    /// The position in its founder's WAL, if that server gives versions to columns.
    pub column_versions: Option<Counter>,
}

impl Birth {
    /// The first checkpoint of the group.
    #[must_use]
    pub fn checkpoint(self, parameters: &GroupParameters) -> Vec<u8> {
        let mut state = Replicated::genesis(parameters);
        state.raise_level(release::CURRENT);
        state.column_versions = self.column_versions;
        state.encode()
    }
}

impl Replicated {
    /// State before the first delivery of a group.
    pub fn genesis(parameters: &GroupParameters) -> Replicated {
        Replicated {
            seq: 0,
            checkpoint: (0, 0),
            since_checkpoint: 0,
            since_any: (0, 0),
            referred: 0,
            certifier: Certifier::new(Config {
                keys_max: parameters.keys_max,
            }),
            members: BTreeMap::new(),
            digests: Digests::default(),
            point: DigestPoint::default(),
            open: Open::default(),
            bounds: parameters.open,
            level: None,
            mode: Mode::default(),
            stock_keys: StockKeys::default(),
            directory: Directory::default(),
            pins: Pins::default(),
            questions: Questions::default(),
            reshapes: Reshapes::default(),
            column_versions: None,
            last_time: 0,
            catalogs_uncovered: Gid::ZERO,
        }
    }

    /// The lowest level that a member may have, as far as the order tells.
    #[must_use]
    pub fn level(&self) -> u8 {
        self.level.unwrap_or(self.mode.level())
    }

    /// Whether the group is in the mode in which this release serves clients.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.mode == Mode::CURRENT && self.certifier.reservations.held().next().is_none()
    }

    /// Handles a delivered level. The first one ends whatever mode the group has had.
    pub fn raise_level(&mut self, level: u8) {
        self.level = self.level.max(Some(level));
        let last_gid = self.last_gid();
        self.mode.leave_behind(&mut self.directory, last_gid);
        self.certifier.reservations = Default::default();
        self.adopt_rules();
        self.follow_keys();
    }

    fn follow_keys(&mut self) {
        if self.level.is_some() {
            self.stock_keys.follow(self.last_gid(), self.pins.oldest());
        }
    }

    /// The GID after which all commits have exact keys, if that is known. A later changeset need
    /// have no key in common with an earlier one of the same row, so it depends on all of these.
    #[must_use]
    pub fn exact_after(&self) -> Option<Gid> {
        self.stock_keys.end()
    }

    /// Handles a delivered message of an earlier release.
    pub fn recall(&mut self, from: MemberId, message: past::message::Message) {
        use past::message::Message::{Release, Reserve, Rules, Switch, Update};
        let (last_gid, is_member) = (self.last_gid(), self.members.contains_key(&from));
        let reservations = &mut self.certifier.reservations;
        match message {
            _ if self.level.is_some() => {}
            Reserve(relations) => reservations.reserve(from, &relations, self.seq),
            Release(member, position) => reservations.release(member, position),
            Rules => self.adopt_rules(),
            Switch(_) | Update(_) if !is_member => {}
            Switch(is_on) => self.mode.switch(is_on, &mut self.directory, last_gid),
            Update(edition) => self.mode.update(edition, &mut self.directory),
        }
    }

    /// Handles a delivered change of the directory.
    pub fn change_directory(&mut self, from: MessageId, order: Order) {
        if self.members.contains_key(&from.member) && self.mode.has_locks() {
            (self.directory).apply((from.member, from.incarnation), order);
        }
    }

    fn adopt_rules(&mut self) {
        self.mode.adopt_rules();
        self.bounds = self.bounds.beside_checkpoints();
        self.certifier.begin_summary();
    }

    /// Counts the next delivery.
    pub fn delivered(&mut self, delivery: &Delivery) {
        self.seq += 1;
        self.since_checkpoint += delivery.payload.len() as u64;
        self.since_any.0 += delivery.payload.len() as u64;
        self.open
            .delivered(delivery.id, self.since_checkpoint, &self.bounds);
    }

    /// Handles a delivered fragment. Returns whether it is kept for its changeset.
    pub fn fragment(&mut self, delivery: &Delivery, head: FragmentHead) -> bool {
        let bytes = self.since_checkpoint;
        self.open.fragment(delivery, head, bytes, &self.bounds)
    }

    /// Returns the fragments of a transaction, if it is open.
    pub fn fragments(&self, id: MessageId, of: FragmentsOf) -> Option<&Fragments> {
        self.open.fragments(id, of)
    }

    /// Returns the fragments of the transaction whose first fragment has this position.
    pub fn by_first_fragment(&self, first: u64) -> Option<&Fragments> {
        self.open.by_first_fragment(first)
    }

    /// Handles a delivered message that ends fragments.
    pub fn drop_fragments(&mut self, id: MessageId, of: FragmentsOf) {
        self.open.end(id, of);
    }

    /// Ends the transaction whose first fragment has this position, so that the log gets shorter.
    /// Returns whose it was.
    pub fn end_for_room(&mut self, first: u64) -> Option<(MemberId, Incarnation, FragmentsOf)> {
        self.open.end_at(first)
    }

    /// Index of the log entry with the oldest fragment that waits for its changeset.
    pub fn oldest_fragment(&self) -> Option<u64> {
        self.open.oldest_index()
    }

    fn allows_checkpoint(&self) -> bool {
        self.mode.has_rules() || self.open.is_empty()
    }

    /// Returns the places of the fragments of a delivered changeset, or `None` if one was not kept.
    pub fn places(&self, id: MessageId, list: FragmentList<'_>) -> Option<Vec<FragmentPosition>> {
        self.open.places(id, list)
    }

    /// Statistics of the transactions whose fragments wait for their changesets.
    pub fn open(&self) -> Vec<OpenStats> {
        self.open.stats(self.since_checkpoint)
    }

    /// Whether a regular checkpoint is due at the next end of an entry.
    ///
    /// Since the last one there must be `messages` messages and at least as many bytes as it had.
    /// So checkpoints are never most of the log.
    pub fn checkpoint_due(&self, messages: u64) -> bool {
        let (seq, bytes) = self.checkpoint;
        self.seq - seq >= messages && self.since_checkpoint >= bytes && self.allows_checkpoint()
    }

    /// Takes a regular checkpoint.
    pub fn checkpoint(&mut self) -> Vec<u8> {
        self.open.count_anew(self.since_checkpoint);
        let state = self.encode();
        self.checkpoint = (self.seq, state.len() as u64);
        self.since_checkpoint = 0;
        self.note_checkpoint(state.len());
        state
    }

    fn note_checkpoint(&mut self, size: usize) {
        self.since_any = (0, size as u64);
        self.referred = self.open.kept(self.since_checkpoint);
    }

    /// Whether an additional checkpoint is useful and possible. Since the last checkpoint of any
    /// kind there must be `bytes` bytes, and at least as many as it had. Or it must free as many,
    /// because a large transaction has ended.
    pub fn is_long(&self, bytes: u64) -> bool {
        let (since, size) = self.since_any;
        let freed = (since + self.referred).saturating_sub(self.open.kept(self.since_checkpoint));
        since.max(freed) >= bytes.max(size) && self.allows_checkpoint()
    }

    /// Takes an additional checkpoint of this member alone. The positions of regular checkpoints
    /// don't change.
    pub fn checkpoint_between(&mut self) -> Vec<u8> {
        let (seq, bytes) = self.checkpoint;
        let state = self.encode_as(BETWEEN, &[seq, bytes, self.since_checkpoint]);
        self.note_checkpoint(state.len());
        state
    }

    /// Last GID that was assigned.
    pub fn last_gid(&self) -> Gid {
        self.certifier.last_gid()
    }

    /// The GID up to which the certifier has forgotten.
    pub fn floor(&self) -> Gid {
        self.certifier.floor()
    }

    /// The members and their states.
    pub fn members(&self) -> &BTreeMap<MemberId, MemberEntry> {
        &self.members
    }

    /// Digest at the newest GID at which digests are compared.
    pub fn point(&self) -> DigestPoint {
        self.point
    }

    /// Running digest of all verdicts.
    pub fn digest(&self) -> u64 {
        self.certifier.digest()
    }

    /// Last GID in the flushed WAL of all members, as far as reported. It is 0 until every member
    /// has reported.
    pub fn flushed_by_all(&self) -> Gid {
        self.members
            .values()
            .map(|m| m.report.flushed)
            .min()
            .unwrap_or(Gid::ZERO)
    }

    /// Last GID that is visible on all voters except `me`, as far as reported. `None` if there is
    /// no other voter. Passive members don't count, because nobody can read there.
    pub fn shown_beside(&self, me: MemberId) -> Option<Gid> {
        let others = self.members.iter().filter(|(id, m)| **id != me && m.voter);
        let open = others.filter(|(_, m)| m.role == Role::Applies);
        open.map(|(_, m)| m.report.committed).min()
    }

    /// The role of a member.
    pub fn role(&self, member: MemberId) -> Role {
        self.members.get(&member).map_or(Role::Applies, |m| m.role)
    }

    /// Handles a delivered role. Returns the one before.
    pub fn set_role(&mut self, member: MemberId, role: Role) -> Role {
        if role != Role::Applies {
            self.directory.remove(member);
        }
        let entry = self.members.get_mut(&member);
        entry.map_or(role, |m| std::mem::replace(&mut m.role, role))
    }

    /// Handles a change of the membership at this point of the order. The horizon of a new member
    /// begins at the certifier's floor.
    pub fn view(&mut self, view: &View) {
        let floor = self.certifier.floor();
        let gone: Vec<MemberId> = self
            .members
            .keys()
            .copied()
            .filter(|id| view.members.iter().all(|m| m.id != *id))
            .collect();
        for id in gone {
            self.members.remove(&id);
            self.open.removed(id);
            self.directory.remove(id);
            self.certifier.member_removed(id);
        }
        for member in &view.members {
            let certifier = &mut self.certifier;
            let entry = self.members.entry(member.id).or_insert_with(|| {
                certifier.member_added(member.id, floor);
                MemberEntry {
                    voter: false,
                    role: Role::Applies,
                    report: Report {
                        horizon: floor,
                        ..Report::default()
                    },
                    minor: 0,
                }
            });
            entry.voter = member.voter;
        }
        self.begin_column_versions();
    }

    /// Handles a delivered minor release.
    pub fn set_minor(&mut self, member: MemberId, minor: u8) {
        if let Some(entry) = self.members.get_mut(&member) {
            entry.minor = minor;
        }
        self.begin_column_versions();
    }

    fn begin_column_versions(&mut self) {
        if self.members.values().map(|m| m.minor).min() >= Some(FIRST_MINOR) {
            self.column_versions.get_or_insert(Counter(0));
        }
    }

    /// Certifies a delivered changeset.
    pub(super) fn certify(
        &mut self,
        changeset: (&Header, Option<&PinStep>),
        keys: impl Iterator<Item = Key> + Clone,
        digest_gids: u64,
    ) -> Result<Verdict, Refusal> {
        let verdict = self.pins.certify(&mut self.certifier, changeset, keys)?;
        self.follow_keys();
        if let Verdict::Pass { gid, .. } = verdict
            && gid.0.is_multiple_of(digest_gids)
        {
            self.point = DigestPoint {
                gid,
                digest: self.certifier.digest(),
            };
        }
        Ok(verdict)
    }

    /// Whether a changeset that is no schema change would pass with these keys, but for the pins.
    pub(super) fn admits(&mut self, header: &Header, keys: impl Iterator<Item = Key>) -> bool {
        let source = Source {
            database: header.database_number(),
            is_schema: false,
        };
        (self.certifier).admits((source, header.origin), header.snapshot_gid, keys)
    }

    /// The time of the last commit; 0 if there is none.
    #[must_use]
    pub fn last_time(&self) -> i64 {
        self.last_time
    }

    /// Gives a changeset that has passed the time of its commit.
    pub fn commit_time(&mut self, header: &Header) -> i64 {
        if verdicts::keeps_own_time(header) {
            return header.commit_ts;
        }
        self.last_time = header.commit_ts.max(self.last_time.saturating_add(1));
        self.last_time
    }

    /// Notes that a changeset has been certified, which may end a reservation.
    pub(super) fn end_reservation(&mut self, header: &Header) {
        if verdicts::ends_reservation(header) {
            self.certifier.reservations.end(header.origin);
        }
    }

    /// Handles a delivered report of positions.
    pub fn report(&mut self, from: MemberId, report: Report) {
        let Some(entry) = self.members.get_mut(&from) else {
            return;
        };
        let known = &mut entry.report;
        known.committed = known.committed.max(report.committed);
        known.flushed = known.flushed.max(report.flushed);
        if report.horizon > known.horizon {
            known.horizon = report.horizon;
            self.certifier.report_horizon(from, report.horizon);
        }
    }

    /// Handles a delivered digest. Returns the members whose digests are known to be wrong.
    pub fn vote(&mut self, from: MemberId, point: DigestPoint) -> Vec<MemberId> {
        let members = self.members.iter().map(|(id, m)| (*id, m.voter)).collect();
        self.digests.report(self.seq, from, point, &members)
    }

    /// Encodes the state in little endian, with a CRC32 at the end.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_as(VERSION, &[])
    }

    fn encode_as(&self, version: u32, places: &[u64]) -> Vec<u8> {
        let mut out = Vec::new();
        out.extend_from_slice(&MAGIC.to_le_bytes());
        let (has_pins, has_time) = (!self.pins.is_empty(), self.last_time != 0);
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        let has_catalogs = self.catalogs_uncovered != Gid::ZERO;
        let parts = flag(has_pins, WITH_PINS)
            | flag(has_time, WITH_TIME)
            | flag(has_catalogs, WITH_CATALOGS)
            | flag(self.mode.has_rules(), WITH_RULES)
            | flag(!self.questions.is_unused(), WITH_QUESTIONS)
            | flag(!self.reshapes.is_unused(), WITH_RESHAPES)
            | flag(self.column_versions.is_some(), WITH_COLUMN_VERSIONS)
            | flag(self.level.is_some(), WITH_LEVEL)
            | flag(self.pins.has_yielding(), WITH_YIELDING);
        (version | parts).put(&mut out);
        if has_pins {
            self.pins.put(&mut out);
        }
        if has_time {
            self.last_time.put(&mut out);
        }
        if has_catalogs {
            self.catalogs_uncovered.put(&mut out);
        }
        if self.mode.has_rules() {
            self.pins.put_places(&mut out);
            self.open.put(&mut out);
        }
        if !self.questions.is_unused() {
            self.questions.put(&mut out);
        }
        if !self.reshapes.is_unused() {
            self.reshapes.put(&mut out);
        }
        if let Some(Counter(last)) = self.column_versions {
            last.put(&mut out);
        }
        if let Some(level) = self.level {
            (level, self.stock_keys).put(&mut out);
        }
        if self.pins.has_yielding() {
            self.pins.put_yielding(&mut out);
        }
        for word in places {
            out.extend_from_slice(&word.to_le_bytes());
        }
        for word in [self.seq, self.point.gid.0, self.point.digest] {
            out.extend_from_slice(&word.to_le_bytes());
        }
        out.extend_from_slice(&(self.members.len() as u32).to_le_bytes());
        for (id, m) in &self.members {
            let report = [m.report.horizon.0, m.report.committed.0, m.report.flushed.0];
            let facts = u64::from(m.voter) | (m.role as u64) << 8 | u64::from(m.minor) << 16;
            for word in [u64::from(id.0), facts].into_iter().chain(report) {
                out.extend_from_slice(&word.to_le_bytes());
            }
        }
        self.digests.encode(&mut out);
        0_u64.put(&mut out);
        let start = out.len();
        self.certifier.encode(&mut out);
        let length = (out.len() - start) as u64;
        out[start - 8..start].copy_from_slice(&length.to_le_bytes());
        self.mode.put_with(&self.directory, &mut out);
        out.extend_from_slice(&crc32fast::hash(&out).to_le_bytes());
        out
    }

    /// Decodes the output of [`Replicated::encode`]. Empty bytes mean the state before the first
    /// delivery.
    pub fn decode(state: &[u8], parameters: &GroupParameters) -> Result<Replicated, String> {
        if state.is_empty() {
            return Ok(Replicated::genesis(parameters));
        }
        let damaged = || "damaged checkpoint".to_string();
        let (body, crc) = state.split_last_chunk::<4>().ok_or_else(damaged)?;
        if crc32fast::hash(body) != u32::from_le_bytes(*crc) {
            return Err("checkpoint with a wrong checksum".into());
        }
        let from = &mut &body[..];
        if u32::get(from) != Some(MAGIC) {
            return Err(damaged());
        }
        let mut places = None;
        let version = u32::get(from);
        let mut pins = match version.filter(|version| version & WITH_PINS != 0) {
            Some(_) => Pins::get(from).ok_or_else(damaged)?,
            None => Pins::default(),
        };
        let last_time = match version.filter(|version| version & WITH_TIME != 0) {
            Some(_) => i64::get(from).ok_or_else(damaged)?,
            None => 0,
        };
        let catalogs_uncovered = match version.filter(|version| version & WITH_CATALOGS != 0) {
            Some(_) => Gid::get(from).ok_or_else(damaged)?,
            None => Gid::ZERO,
        };
        let has_rules = version.is_some_and(|version| version & WITH_RULES != 0);
        let mut open = Open::default();
        if has_rules {
            pins.get_places(from).ok_or_else(damaged)?;
            open = Open::get(from).ok_or_else(damaged)?;
        }
        let questions = match version.filter(|version| version & WITH_QUESTIONS != 0) {
            Some(_) => Questions::get(from).ok_or_else(damaged)?,
            None => Questions::default(),
        };
        let reshapes = match version.filter(|version| version & WITH_RESHAPES != 0) {
            Some(_) => Reshapes::get(from).ok_or_else(damaged)?,
            None => Reshapes::default(),
        };
        let column_versions = match version.filter(|version| version & WITH_COLUMN_VERSIONS != 0) {
            Some(_) => Some(Counter(u64::get(from).ok_or_else(damaged)?)),
            None => None,
        };
        let (level, stock_keys) = match version.filter(|version| version & WITH_LEVEL != 0) {
            Some(_) => Some(<(u8, StockKeys)>::get(from).ok_or_else(damaged)?),
            None => None,
        }
        .unzip();
        if version.is_some_and(|version| version & WITH_YIELDING != 0) {
            pins.get_yielding(from).ok_or_else(damaged)?;
        }
        let parts = WITH_LEVEL
            | WITH_YIELDING
            | WITH_PINS
            | WITH_TIME
            | WITH_CATALOGS
            | WITH_RULES
            | WITH_QUESTIONS
            | WITH_RESHAPES
            | WITH_COLUMN_VERSIONS;
        match version.map(|version| version & !parts) {
            Some(VERSION) => {}
            Some(BETWEEN) => {
                let mut word = || u64::get(from).ok_or_else(damaged);
                places = Some(((word()?, word()?), word()?));
            }
            other => {
                return Err(format!(
                    "checkpoint of version {other:?}, this server knows {VERSION}"
                ));
            }
        }
        let size = state.len() as u64;
        let mut replicated = Self::decode_body(from, size, parameters).ok_or_else(damaged)??;
        if let Some((checkpoint, since)) = places {
            (replicated.checkpoint, replicated.since_checkpoint) = (checkpoint, since);
        }
        if has_rules {
            replicated.adopt_rules();
        }
        Ok(Replicated {
            referred: open.kept(replicated.since_checkpoint),
            level,
            stock_keys: stock_keys.unwrap_or_default(),
            open,
            pins,
            questions,
            reshapes,
            column_versions,
            last_time,
            catalogs_uncovered,
            ..replicated
        })
    }

    fn decode_body(
        from: &mut &[u8],
        size: u64,
        parameters: &GroupParameters,
    ) -> Option<Result<Replicated, String>> {
        let seq = u64::get(from)?;
        let point = DigestPoint {
            gid: Gid(u64::get(from)?),
            digest: u64::get(from)?,
        };
        let mut members = BTreeMap::new();
        for _ in 0..u32::get(from)? {
            let id = MemberId(u16::try_from(u64::get(from)?).ok()?);
            let [voter, role, minor, ..] = u64::get(from)?.to_le_bytes();
            let (voter, role) = (voter != 0, Role::from(role));
            let report = Report {
                horizon: Gid(u64::get(from)?),
                committed: Gid(u64::get(from)?),
                flushed: Gid(u64::get(from)?),
            };
            members.insert(
                id,
                MemberEntry {
                    voter,
                    role,
                    report,
                    minor,
                },
            );
        }
        let digests = Digests::decode(from)?;
        let length = usize::try_from(u64::get(from)?).ok()?;
        let certifier = from.split_off(..length)?;
        let (mode, directory) = Mode::get_with_directory(from)?;
        let config = Config {
            keys_max: parameters.keys_max,
        };
        Some(
            Certifier::decode(config, certifier)
                .map(|certifier| Replicated {
                    seq,
                    checkpoint: (seq, size),
                    since_checkpoint: 0,
                    since_any: (0, size),
                    referred: 0,
                    certifier,
                    members,
                    digests,
                    point,
                    open: Open::default(),
                    bounds: parameters.open,
                    level: None,
                    mode,
                    stock_keys: StockKeys::default(),
                    directory,
                    pins: Pins::default(),
                    questions: Questions::default(),
                    reshapes: Reshapes::default(),
                    column_versions: None,
                    last_time: 0,
                    catalogs_uncovered: Gid::ZERO,
                })
                .map_err(|error| format!("checkpoint: {error}")),
        )
    }
}
