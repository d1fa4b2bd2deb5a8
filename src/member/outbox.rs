//! Messages of the coordinator to workers and helpers. They wait here if a queue is full, or if
//! there is no memory for a changeset.

use super::helpers::Helpers;
use crate::pg::{latch, shmem};
use bytes::Bytes;
use pgr_core::changeset::sink::{Full, Sink};
use pgr_core::ids::Gid;
use pgr_core::limits::POOL_BLOCK_BYTES;
use pgr_core::shmem::imsg::message::{HelperWork, ToHelper, ToWorker};
use pgr_core::shmem::imsg::run;
use pgr_core::shmem::layout::RING;
use pgr_core::shmem::turn::Registration;
use pgr_core::shmem::{Chain, ChainWriter, Class, Shared, SlotNo};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;

/// A message that the helper's queue or the pool has had no room for yet.
struct Work {
    helper: u32,
    message: ToHelper<Bytes>,
}

/// Messages that wait to be sent.
pub struct Outbox {
    shared: Shared,
    /// The coordinator's slot, which owns blocks of the pool until they are sent.
    me: SlotNo,
    answers: VecDeque<(SlotNo, ToWorker)>,
    /// Number of blocks that a changeset of another member can take.
    apply_blocks: usize,
    /// Work for helpers, in the order in which it must be sent.
    work: VecDeque<Work>,
    /// The last chains that were sent to each helper.
    sent: BTreeMap<u32, VecDeque<Chain>>,
    /// Processes that have messages, and were not woken yet.
    to_wake: Vec<SlotNo>,
}

impl Outbox {
    /// Creates an empty outbox.
    #[must_use]
    pub fn new(shared: Shared, me: SlotNo) -> Outbox {
        Outbox {
            shared,
            me,
            apply_blocks: shared.largest_apply_blocks() as usize,
            answers: VecDeque::new(),
            work: VecDeque::new(),
            sent: BTreeMap::new(),
            to_wake: Vec::new(),
        }
    }

    /// Answers a worker now, or as soon as its queue has room.
    pub fn answer(&mut self, to: SlotNo, message: ToWorker) {
        self.answers.push_back((to, message));
        self.send_answers();
    }

    /// Queues an answer for a worker, which is woken with the others at the end of the turn.
    pub fn answer_soon(&mut self, to: SlotNo, message: ToWorker) {
        self.push(to, message);
        self.wake_soon(to);
    }

    /// Puts an answer into a worker's queue. If that is full, keeps the answer and returns false.
    fn push(&mut self, to: SlotNo, message: ToWorker) -> bool {
        let is_sent = self
            .shared
            .slot(to)
            .replies_down
            .push(message.into())
            .is_ok();
        if !is_sent {
            self.answers.push_back((to, message));
        }
        is_sent
    }

    /// Wakes a worker at the end of the turn.
    pub fn wake_soon(&mut self, slot: SlotNo) {
        self.to_wake.push(slot);
    }

    /// Tells a worker that its transaction has passed. The worker has nothing to do until its turn,
    /// so the process with the previous turn wakes it.
    pub fn pass(&mut self, to: SlotNo, ticket: u64, gid: Gid, time: i64) {
        let slot = self.shared.slot(to);
        // From here on, a helper with a lower GID makes this transaction give way if it blocks the
        // helper.
        slot.passed_gid.store(gid.0, Ordering::SeqCst);
        slot.passed_ticket.store(ticket, Ordering::SeqCst);
        if !self.push(to, ToWorker::Pass { ticket, gid, time }) {
            return;
        }
        if shmem::order().logged.wait(gid, to.0) != Registration::Registered {
            self.to_wake.push(to);
        }
    }

    /// Wakes the workers that have passed, and the helpers that have got work.
    pub fn wake(&mut self) {
        self.to_wake.dedup();
        let flag_of = |slot| &self.shared.slot(slot).asleep;
        (self.shared.relay()).wake_all(&self.to_wake, flag_of, latch::wake);
        self.to_wake.clear();
    }

    /// Tries again to send answers whose queue was full.
    pub fn send_answers(&mut self) {
        for _ in 0..self.answers.len() {
            let Some((to, message)) = self.answers.pop_front() else {
                break;
            };
            self.push(to, message);
            latch::wake(to);
        }
    }

    /// Queues a message for a helper. Returns an error if the pool can never hold its bytes.
    pub fn queue(&mut self, helper: u32, message: ToHelper<Bytes>) -> Result<(), String> {
        let bytes = message.content().map_or(0, Bytes::len);
        if bytes.div_ceil(POOL_BLOCK_BYTES) + 1 > self.apply_blocks {
            return Err(format!(
                "\"replication_imessage_buffers\" is too small for a changeset of {bytes} bytes that another member made"
            ));
        }
        self.work.push_back(Work { helper, message });
        Ok(())
    }

    /// Whether work waits for memory.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.work.is_empty()
    }

    /// Removes the work of a helper that has ended, and frees what it did not take. The core
    /// assigns the changesets to other helpers.
    pub fn withdraw(&mut self, helper: u32) {
        self.work.retain(|w| w.helper != helper);
        for chain in self.sent.remove(&helper).into_iter().flatten() {
            self.shared.pool().free(chain);
        }
    }

    /// Sends work as long as there is memory. An error means that the protocol was violated.
    pub fn send_work(&mut self, helpers: &Helpers) -> Result<(), String> {
        while let Some(next) = self.work.front() {
            let Some(slot) = helpers.slot(next.helper) else {
                // The helper has ended, and its work will be withdrawn.
                self.work.pop_front();
                continue;
            };
            let helper = next.helper;
            let Some((work, count)) = self.place_first() else {
                break;
            };
            let chain = work.chain();
            let queue = &self.shared.slot(slot).requests_down;
            if queue.push(work.into()).is_err() {
                if let Some(chain) = chain {
                    self.shared.pool().free(chain);
                }
                return Err("the queue of a helper is full: it was given too much".into());
            }
            self.to_wake.push(slot);
            if let Some(chain) = chain {
                let sent = self.sent.entry(helper).or_default();
                sent.push_back(chain);
                if sent.len() > RING {
                    sent.pop_front();
                }
            }
            self.work.drain(..count);
        }
        Ok(())
    }

    /// Puts the first message into shared memory; if it is a changeset, together with the next ones
    /// of the same helper. Returns their number, too. `None` if there is no room.
    fn place_first(&self) -> Option<(HelperWork, usize)> {
        let first = self.work.front()?;
        let mut requests = self.work.iter().map_while(|work| match &work.message {
            ToHelper::Apply(request) if work.helper == first.helper => Some(request),
            _ => None,
        });
        let count = requests.clone().count();
        if count > 1 {
            let run = self.post(|chain| requests.try_for_each(|r| run::append(chain, r)))?;
            return Some((HelperWork::Run(run), count));
        }
        let place = |bytes: &Bytes| self.post(|chain| chain.append(bytes));
        Some((HelperWork::One(first.message.place(place)?), 1))
    }

    fn post(&self, write: impl FnOnce(&mut ChainWriter) -> Result<(), Full>) -> Option<Chain> {
        let mut writer = ChainWriter::new(self.shared.pool(), Class::Apply, self.me);
        write(&mut writer).ok()?;
        Some(self.shared.pool().post(writer.finish()))
    }
}
