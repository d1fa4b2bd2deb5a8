//! Answers of the lock manager that don't fit into an imessage. They lie in blocks of the pool.

use crate::pg::shmem;
use pgr_core::locks::request::Answer;
use pgr_core::shmem::Chain;
use pgr_core::shmem::imsg::message::ToWorker;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A session can take a long answer for so long. One that was cancelled never does.
const KEEP_TIME: Duration = Duration::from_secs(5);

/// The answers that were posted lately, oldest first.
#[derive(Default)]
pub struct LongAnswers(VecDeque<(Instant, Chain)>);

impl LongAnswers {
    /// Returns the message that answers the question with this number.
    pub fn post(&mut self, number: u64, bytes: &[u8]) -> ToWorker {
        let Some(answer) = shmem::shared().pool().post_bytes(bytes, shmem::my_slot()) else {
            let answer = Answer::Busy {};
            return ToWorker::Locks { number, answer };
        };
        self.0.push_back((Instant::now(), answer));
        ToWorker::Long { number, answer }
    }

    /// Frees the answers that nobody has taken in time.
    pub fn tick(&mut self) {
        self.free(KEEP_TIME);
    }

    /// Frees all answers, because the incarnation ends.
    pub fn close(&mut self) {
        self.free(Duration::ZERO);
    }

    fn free(&mut self, age: Duration) {
        while let Some((_, chain)) = self.0.pop_front_if(|(at, _)| at.elapsed() >= age) {
            shmem::shared().pool().free(chain);
        }
    }
}
