//! Assigns certified changesets to helpers.
//!
//! Work leaves the queue in GID order only, so a busy helper waits only for lower GIDs. Those are
//! with other helpers or with workers. If such a worker gives up, its changeset enters the queue
//! below the GIDs that the helpers have, and all helpers may wait for it. Therefore helper 0 takes
//! a changeset only if all lower GIDs are committed. It never waits, so the next GID to commit
//! always finds a helper.
//!
//! If more changesets wait than there are helpers, a helper gets several small ones that follow
//! each other in the queue. It may commit those with consecutive GIDs together. For that, small
//! changesets that are only in the log are read while helpers are busy.
//!
//! A helper that is busy with small changesets gets the next small ones behind them, even if
//! another helper is free. It commits them together, and nobody needs to be woken. They could not
//! commit earlier elsewhere. A helper has its changesets in GID order, so the lowest GID that is
//! not committed is still with a worker, first in line with a helper, or in the queue, where helper
//! 0 takes it.
//!
//! A helper that waits long for a lock hands on what it has behind, and gets no more until that
//! changeset is done. Others apply those meanwhile. They enter the queue like the changeset of a
//! worker that gives up, and each helper keeps its own in GID order. So this makes no circle of
//! waits either.

use super::event::{Effect, Failure, GcsCommand};
use super::gid_map::GidMap;
use super::pool::Pool;
use super::streaming::StreamedApplies;
use crate::bounds;
use crate::certifier::open_transactions::FragmentPosition;
use crate::changeset::outline::Outline;
use crate::gcs::Delivery;
use crate::ids::{Gid, MemberId, MessageId};
use crate::limits::{HELPER_ATTEMPTS_MAX, HELPERS_MAX, PAUSE_DOUBLINGS, POOL_BLOCK_BYTES};
use crate::shmem::imsg::message::{ApplyRequest, ToHelper};
use crate::shmem::imsg::run;
use bytes::Bytes;
use std::collections::BTreeMap;

/// A delivered changeset keeps its whole frame or segment in memory. So only the first ones of the
/// queue stay as they came, and further ones are copied.
pub(super) const SHARING_MAX: usize = 8;

/// A certified changeset that a helper must commit.
#[derive(Clone, Debug)]
pub struct Work {
    /// Number of its database.
    pub database: u32,
    /// Highest lower GID with a conflicting key.
    pub depends_on: Gid,
    /// Time of its commit.
    pub time: i64,
    /// Member on which the transaction ran.
    pub origin: MemberId,
    /// What the changeset has.
    pub outline: Outline,
    /// Whether its helper may have large files to remove after the commit. Nothing waits behind it.
    pub removes_files: bool,
    /// The changeset, or its place in the log.
    pub payload: Payload,
    /// Places of the fragments in the log. A fragment is read when the helper asks for it.
    pub fragments: Vec<FragmentPosition>,
    /// The worker that waits for the result: (process slot, ticket). The helper commits in its
    /// place.
    pub replay_for: Option<(u32, u64)>,
    /// Number of helpers that have failed to commit it.
    pub attempts: u32,
    /// Tick of the next attempt. A shortage of memory, locks or disk may be over by then.
    pub not_before: u64,
    /// Whether a helper has waited long for a lock of it.
    pub was_blocked: bool,
}

impl Work {
    /// Whether a helper may get this changeset together with others.
    fn is_one_of_many(&self) -> bool {
        let is_plain = self.fragments.is_empty() && self.replay_for.is_none();
        is_plain && !self.removes_files && self.attempts == 0 && !self.was_blocked
    }
}

struct Room {
    changesets: usize,
    bytes: usize,
}

/// Largest changeset that may wait behind others. It takes one block of shared memory until the
/// helper has time for it. There are blocks for that beside those that a lower GID may need.
const BEHIND_BYTES_MAX: usize = POOL_BLOCK_BYTES - run::HEADER_BYTES;

/// Changesets for each helper that are read from the log before it is free. Every event looks at
/// all of them.
const READ_AHEAD_MAX: usize = 32;

/// Where the bytes of a changeset are.
#[derive(Clone, Debug)]
pub enum Payload {
    /// The changeset is in memory.
    Memory(Bytes),
    /// The changeset is only in the group log. The fields name its delivery and its size, and
    /// `asked` is true while it is being read.
    Log {
        bytes: usize,
        seq: u64,
        index: u64,
        id: MessageId,
        asked: bool,
    },
}

#[derive(Clone, Debug)]
pub(super) enum Helper {
    /// The process has not started or is gone.
    Absent,
    Free,
    /// Applies a transaction ahead of its changeset; see [`super::streaming`]. The value is the
    /// position of the first fragment.
    Streaming(u64),
    /// Has these changesets, at least one.
    Busy(GidMap<Work>),
}

impl Helper {
    fn given(&self) -> Option<&GidMap<Work>> {
        match self {
            Helper::Busy(given) => Some(given),
            Helper::Absent | Helper::Free | Helper::Streaming(_) => None,
        }
    }

    fn work(&self, gid: Gid) -> Option<&Work> {
        self.given()?.get(gid)
    }
}

/// What the coordinator must do after a commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Applied {
    /// The worker that waits for the result.
    pub replay_for: Option<(u32, u64)>,
}

/// The queue and the state of the helpers.
#[derive(Debug)]
pub struct Dispatch {
    queue: GidMap<Work>,
    pub(super) helpers: Vec<Helper>,
    pub(super) pool: Pool,
    pub(super) streamed: StreamedApplies,
    bytes: usize,
    bytes_max: usize,
    /// Number of small changesets that a busy helper may have.
    small_max: usize,
    pub(super) ticks: u64,
    /// Number of queued changesets that are only in the log and are not being read.
    unread: usize,
    /// Log positions of the queued changesets that are being read.
    reading: BTreeMap<u64, Gid>,
    /// Log positions of the fragments that are being read, each with the helper, the GID and the
    /// index of the fragment.
    reading_fragments: BTreeMap<u64, (u32, Gid, u32)>,
}

impl Dispatch {
    /// Creates an empty queue for `helpers` ordinary helpers, and `shared` ones in the pool. At
    /// most about `bytes_max` bytes of changesets wait in memory. A busy helper has up to
    /// `small_max` small ones.
    pub fn new((helpers, shared): (u32, u32), bytes_max: usize, small_max: usize) -> Dispatch {
        assert!(helpers >= 1, "changesets of other members need a helper");
        let pool = Pool::new(helpers as usize, shared as usize);
        assert!(pool.len() <= HELPERS_MAX + 1);
        Dispatch {
            queue: GidMap::new(),
            helpers: vec![Helper::Absent; pool.len()],
            pool,
            streamed: StreamedApplies::default(),
            bytes: 0,
            bytes_max,
            small_max,
            ticks: 0,
            unread: 0,
            reading: BTreeMap::new(),
            reading_fragments: BTreeMap::new(),
        }
    }

    /// Whether changesets wait for a helper.
    pub fn work_waits(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Number of changesets in the queue.
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Number of changesets in the queue and in helpers.
    pub fn len(&self) -> usize {
        let given = self.helpers.iter().filter_map(Helper::given);
        self.queue.len() + given.map(GidMap::len).sum::<usize>()
    }

    /// Bytes of the changesets that wait in memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Queues a delivered changeset. If there is no room in memory, its bytes stay in the log.
    pub fn push(&mut self, gid: Gid, mut work: Work, delivery: &Delivery) {
        if let Payload::Memory(bytes) = &work.payload
            && !self.queue.is_empty()
            && bounds::APPLY_QUEUE_BYTES_MAX.note(self.bytes + bytes.len() > self.bytes_max)
        {
            work.payload = Payload::Log {
                bytes: bytes.len(),
                seq: delivery.seq,
                index: delivery.index,
                id: delivery.id,
                asked: false,
            };
            self.unread += 1;
        }
        if let Payload::Memory(bytes) = &mut work.payload
            && self.queue.len() >= SHARING_MAX
        {
            *bytes = Bytes::copy_from_slice(bytes);
        }
        self.enqueue(gid, work);
    }

    fn enqueue(&mut self, gid: Gid, work: Work) {
        if let Payload::Memory(bytes) = &work.payload {
            self.bytes += bytes.len();
        }
        assert!(
            self.helpers.iter().all(|h| h.work(gid).is_none()),
            "GID {gid} dispatched twice"
        );
        self.queue.insert(gid, work);
    }

    /// Queues a changeset of this member whose worker has given up.
    pub fn replay(&mut self, gid: Gid, work: Work) {
        self.enqueue(gid, work);
    }

    /// Stores the bytes of a changeset that was read from the log.
    pub fn loaded(&mut self, seq: u64, changeset: Bytes) {
        let Some(gid) = self.reading.remove(&seq) else {
            return;
        };
        if let Some(work) = self.queue.get_mut(gid) {
            self.bytes += changeset.len();
            work.payload = Payload::Memory(Bytes::copy_from_slice(&changeset));
        }
    }

    /// Handles a helper's request for fragment `nth` of its changeset. The helper's process may
    /// have ended since.
    pub fn fragment_wanted(&mut self, helper: u32, gid: Gid, nth: u32, out: &mut Vec<Effect>) {
        let Some(work) = self.helpers[helper as usize].work(gid) else {
            return;
        };
        let Some(place) = work.fragments.get(nth as usize) else {
            panic!("helper {helper} wants fragment {nth} of GID {gid}, which has none");
        };
        self.reading_fragments.insert(place.seq, (helper, gid, nth));
        out.push(Effect::Gcs(GcsCommand::Read {
            seq: place.seq,
            index: place.index,
            id: place.id,
        }));
    }

    /// Sends a fragment from the log to the helper that asked for it, if that helper still has the
    /// changeset.
    pub fn fragment_read(&mut self, seq: u64, fragment: Bytes, out: &mut Vec<Effect>) {
        if let Some((helper, gid, nth)) = self.reading_fragments.remove(&seq)
            && self.helpers[helper as usize].work(gid).is_some()
        {
            let message = ToHelper::Fragment { gid, nth, fragment };
            out.push(Effect::ToHelper { helper, message });
        }
    }

    /// Records that a helper has started and is free.
    pub fn ready(&mut self, helper: u32) {
        let slot = &mut self.helpers[helper as usize];
        assert!(
            !matches!(slot, Helper::Busy(_) | Helper::Streaming(_)),
            "helper {helper} says that it is free, but it is busy"
        );
        *slot = Helper::Free;
    }

    /// Records that a helper has committed `gid`, and all lower GIDs that were assigned to it.
    pub fn applied(&mut self, helper: u32, gid: Gid) -> Vec<(Gid, Applied)> {
        self.change(helper, gid, |given| finished(given, gid))
    }

    /// Records that a helper waits long at `gid`. The changesets that it has dropped are queued
    /// again.
    pub fn blocked(&mut self, helper: u32, gid: Gid, dropped: Option<(Gid, Gid)>) {
        let behind: Vec<_> = self.change(helper, gid, |given| {
            given.get_mut(gid).expect("just seen").was_blocked = true;
            dropped.map_or(Vec::new(), |(first, last)| {
                given.drain(first..=last).collect()
            })
        });
        for (gid, work) in behind {
            self.enqueue(gid, work);
        }
    }

    /// Queues `gid` again after a helper failed to commit it. Returns the number of attempts as an
    /// error if another attempt is useless.
    pub fn failed(&mut self, helper: u32, gid: Gid, failure: Failure) -> Result<(), u32> {
        let taken = self.change(helper, gid, |given| given.drain(gid..=gid).next());
        self.again(gid, taken.expect("just seen").1, failure)
    }

    /// Handles the end of a helper process. Its work up to `last_committed` is done, and other
    /// helpers get the rest.
    ///
    /// Any of the changesets may have caused the end, so each is assigned alone. Only the first one
    /// counts as failed, because the helper was probably applying it. Returns an error if another
    /// attempt at it is useless.
    pub fn gone(
        &mut self,
        helper: u32,
        last_committed: Gid,
    ) -> Result<Vec<(Gid, Applied)>, (Gid, u32)> {
        let was = std::mem::replace(&mut self.helpers[helper as usize], Helper::Absent);
        // One that was told to end may be starting in its next database.
        if !matches!(was, Helper::Absent) {
            self.pool.vacate(helper);
        }
        match was {
            Helper::Busy(mut given) => {
                let done = finished(&mut given, last_committed);
                if let Some((gid, work)) = given.pop_first() {
                    self.again(gid, work, Failure::Error)
                        .map_err(|attempts| (gid, attempts))?;
                }
                while let Some((gid, mut work)) = given.pop_first() {
                    work.attempts = work.attempts.max(1);
                    self.enqueue(gid, work);
                }
                Ok(done)
            }
            Helper::Streaming(first) => {
                self.forget_stream(first);
                Ok(Vec::new())
            }
            Helper::Absent | Helper::Free => Ok(Vec::new()),
        }
    }

    /// Changes what a helper has, which has reported on `gid`. Without anything left, it is free.
    fn change<T>(&mut self, helper: u32, gid: Gid, f: impl FnOnce(&mut GidMap<Work>) -> T) -> T {
        let slot = &mut self.helpers[helper as usize];
        let given = match slot {
            Helper::Busy(given) if given.get(gid).is_some() => given,
            _ => panic!("helper {helper} reports GID {gid}, which it does not have"),
        };
        let result = f(given);
        if given.is_empty() {
            *slot = Helper::Free;
        }
        result
    }

    fn again(&mut self, gid: Gid, mut work: Work, failure: Failure) -> Result<(), u32> {
        work.attempts += 1;
        let is_last = failure == Failure::Error && work.attempts >= HELPER_ATTEMPTS_MAX;
        if failure == Failure::Fatal || is_last {
            return Err(work.attempts);
        }
        work.not_before = self.ticks + (1 << (work.attempts - 1).min(PAUSE_DOUBLINGS));
        self.enqueue(gid, work);
        Ok(())
    }

    /// Counts a tick.
    pub fn tick(&mut self, out: &mut Vec<Effect>) {
        self.ticks += 1;
        self.dismiss_idle(out);
    }

    /// Assigns work to free helpers.
    pub fn run(&mut self, last_committed: Gid, out: &mut Vec<Effect>) {
        self.pool.committed(last_committed);
        self.begin_awaited(out);
        let mut read_at_least = 0;
        while let Some((gid, work)) = self.queue.first() {
            if work.not_before > self.ticks || !self.pool.is_settled(work.database, gid) {
                break;
            }
            if let Some(helper) = self.helper_before(gid, work) {
                self.give(helper, out);
                continue;
            }
            let streaming = self.streaming_helper(gid);
            let (database, is_next) = (work.database, gid == last_committed.next());
            let free = || self.free_helper(work, is_next);
            let Some(helper) = streaming.or_else(free) else {
                self.summon(database, is_next, out);
                break;
            };
            if let Payload::Log { .. } = work.payload {
                read_at_least = self.pool.ordinary + 1;
                break;
            }
            let mut room = self.room(helper, database);
            let mut given = 0;
            while let Some((gid, work)) = self.queue.first() {
                let Payload::Memory(changeset) = &work.payload else {
                    break;
                };
                let alone = !work.is_one_of_many() || self.streamed.has(gid);
                let belongs = work.database == database && self.pool.is_settled(database, gid);
                if given > 0
                    && (alone
                        || !belongs
                        || bounds::HELPER_RUN_BYTES.note(changeset.len() > room.bytes))
                {
                    break;
                }
                room.bytes = room.bytes.saturating_sub(changeset.len());
                self.give(helper, out);
                given += 1;
                if alone || given >= room.changesets {
                    break;
                }
            }
        }
        if self.unread > 0 {
            self.read_ahead(read_at_least, out);
        }
    }

    /// Sends the first changeset of the queue, whose bytes are in memory, to a helper.
    fn give(&mut self, helper: u32, out: &mut Vec<Effect>) {
        let (gid, work) = self.queue.pop_first().expect("a queued changeset");
        let Payload::Memory(changeset) = &work.payload else {
            unreachable!("the caller has looked");
        };
        self.bytes -= changeset.len();
        let message = ToHelper::Apply(ApplyRequest {
            gid,
            depends_on: work.depends_on,
            time: work.time,
            origin: work.origin,
            outline: work.outline,
            changeset: changeset.clone(),
        });
        out.push(Effect::ToHelper { helper, message });
        self.stream_taken(gid);
        self.pool.touch(helper, self.ticks);
        let slot = &mut self.helpers[helper as usize];
        if slot.given().is_none() {
            *slot = Helper::Busy(GidMap::new());
        }
        if let Helper::Busy(given) = slot {
            given.insert(gid, work);
        }
    }

    /// Whether a changeset is so small that a helper can have several at a time.
    fn is_small(&self, gid: Gid, work: &Work) -> bool {
        let fits = matches!(&work.payload, Payload::Memory(c) if c.len() <= BEHIND_BYTES_MAX);
        fits && work.is_one_of_many() && !self.streamed.has(gid)
    }

    /// Finds a helper that is busy with lower GIDs and can take this one, too.
    fn helper_before(&self, gid: Gid, work: &Work) -> Option<u32> {
        if !self.is_small(gid, work) {
            return None;
        }
        let is_before = |(has, work): (Gid, &Work)| has < gid && self.is_small(has, work);
        let is_full = |count| bounds::HELPER_SMALL_MAX.note(count >= self.small_max);
        let takes = |given: &GidMap<Work>| !is_full(given.len()) && given.iter().all(is_before);
        let ordinary = self.pool.of(work.database);
        // The last busy one becomes free for a schema change that waits.
        let is_busy = |h: &usize| matches!(self.helpers[*h], Helper::Busy(_));
        let lacks = self.streamed.lacks_helper(work.database);
        let spared = lacks
            .then(|| ordinary.clone().rev().find(is_busy))
            .flatten();
        ordinary
            .filter(|h| Some(*h) != spared)
            .find(|h| self.helpers[*h].given().is_some_and(takes))
            .map(|h| h as u32)
    }

    /// The number and size of changesets that a free helper gets at once.
    fn room(&self, helper: u32, database: u32) -> Room {
        let share = self.queue.len().div_ceil(self.pool.ordinary);
        Room {
            changesets: if self.pool.kept(database) == Some(helper as usize) {
                1
            } else {
                bounds::HELPER_RUN_MAX.cap(share)
            },
            bytes: bounds::HELPER_RUN_BYTES.get(),
        }
    }

    /// Finds a free helper. Each attempt begins the search at another ordinary helper. Helper 0
    /// takes only the next GID to commit.
    fn free_helper(&self, work: &Work, is_next: bool) -> Option<u32> {
        let ordinary = self.pool.of(work.database);
        let first = work.attempts as usize % self.pool.ordinary;
        (ordinary.clone().skip(first).chain(ordinary.take(first)))
            .chain(self.pool.kept(work.database).filter(|_| is_next))
            .find(|&h| matches!(self.helpers[h], Helper::Free))
            .map(|h| h as u32)
    }

    /// Reads changesets at the head of the queue that are only in the log. It reads several for
    /// each helper as far as memory allows, and in any case the first `at_least`.
    fn read_ahead(&mut self, at_least: usize, out: &mut Vec<Effect>) {
        let ordinary = self.pool.ordinary;
        let room = self
            .bytes_max
            .min(ordinary * bounds::HELPER_RUN_BYTES.get());
        let head = self.queue.iter_mut().take(ordinary * READ_AHEAD_MAX);
        let mut bytes_so_far = 0;
        for (nth, (gid, work)) in head.enumerate() {
            bytes_so_far += match &work.payload {
                Payload::Memory(changeset) => changeset.len(),
                Payload::Log { bytes, .. } => *bytes,
            };
            if nth >= at_least && bytes_so_far > room {
                break;
            }
            if let Payload::Log {
                seq,
                index,
                id,
                asked: asked @ false,
                ..
            } = &mut work.payload
            {
                *asked = true;
                self.unread -= 1;
                self.reading.insert(*seq, gid);
                out.push(Effect::Gcs(GcsCommand::Read {
                    seq: *seq,
                    index: *index,
                    id: *id,
                }));
            }
        }
    }
}

/// Removes the changesets up to `last`, which are committed.
fn finished(given: &mut GidMap<Work>, last: Gid) -> Vec<(Gid, Applied)> {
    let applied = |(gid, Work { replay_for, .. })| (gid, Applied { replay_for });
    given.drain(Gid::ZERO..=last).map(applied).collect()
}
