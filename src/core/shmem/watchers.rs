//! Processes that wait for news of some kind, without knowing who will have it.
//!
//! A registration lasts until the next news, so a process that exits leaves nothing to clean up.
//! While nobody waits, news costs a fence and a load.

use super::sync::{AtomicU32, Ordering, fence};

/// A kind of news.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Topic {
    /// The state of the group or the member's fencing token has changed, or the coordinator has
    /// reported.
    Group = 1,
    /// The coordinator has ended a turn, and so has taken the messages of this server's processes.
    Room = 1 << 1,
    /// A process has sent one.
    Requests = 1 << 2,
    /// A transaction has its verdict or has ended, or a process has.
    Transactions = 1 << 3,
    /// A helper has told all sessions of a schema change.
    Invalidations = 1 << 4,
    /// A member has answered a question.
    Answers = 1 << 5,
    /// A background process has done what others wait for.
    Chores = 1 << 6,
    /// The list of failover slots has changed, or a copy of one.
    Slots = 1 << 7,
    /// This member has begun to lead.
    Lead = 1 << 8,
    /// A transaction of any member has opened a group id.
    GroupIds = 1 << 9,
}

/// A set of topics: those of one process, or those of any.
#[repr(C)]
#[derive(Debug, Default)]
pub struct Watched(AtomicU32);

impl Watched {
    /// Adds topics to this set of all, and to a process's `own`. The process then looks at its
    /// condition: either it sees a change, or [`Watched::notify`] sees the process.
    pub fn watch(&self, own: &Watched, topics: u32) {
        own.0.fetch_or(topics, Ordering::SeqCst);
        self.0.fetch_or(topics, Ordering::SeqCst);
        fence(Ordering::SeqCst);
    }

    /// Calls `wake` with the number of each process among `all` that waits for this news.
    pub fn notify<'a>(
        &self,
        topic: Topic,
        all: impl Iterator<Item = &'a Watched>,
        wake: impl FnMut(u32),
    ) {
        fence(Ordering::SeqCst);
        if self.take(topic) {
            (0..)
                .zip(all)
                .filter_map(|(slot, own)| own.take(topic).then_some(slot))
                .for_each(wake);
        }
    }

    /// Whether the topic is in the set. News takes it out before the process is woken.
    #[must_use]
    pub fn has(&self, topic: Topic) -> bool {
        self.0.load(Ordering::SeqCst) & topic as u32 != 0
    }

    fn take(&self, topic: Topic) -> bool {
        let bit = topic as u32;
        self.has(topic) && self.0.fetch_and(!bit, Ordering::SeqCst) & bit != 0
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn news_wakes_those_that_wait_for_it_once() {
        let (any, all) = <(Watched, [Watched; 3])>::default();
        let woken = |topic| {
            let mut woken = Vec::new();
            any.notify(topic, all.iter(), |slot| woken.push(slot));
            woken
        };
        any.watch(&all[0], Topic::Group as u32);
        any.watch(&all[2], Topic::Group as u32 | Topic::Slots as u32);
        assert_eq!(woken(Topic::Group), [0, 2]);
        assert!(!all[2].has(Topic::Group) && all[2].has(Topic::Slots));
        assert!(woken(Topic::Group).is_empty() && woken(Topic::Room).is_empty());
        assert_eq!(woken(Topic::Slots), [2]);
    }
}

#[cfg(all(test, pgr_loom))]
mod loom_tests {
    use super::*;
    use loom::sync::Arc;

    #[test]
    fn no_wake_up_is_lost() {
        loom::model(|| {
            let shared = Arc::new(<(Watched, Watched, AtomicU32)>::default());
            let theirs = Arc::clone(&shared);
            let waiter = loom::thread::spawn(move || {
                let (any, own, condition) = &*theirs;
                any.watch(own, Topic::Room as u32);
                condition.load(Ordering::Relaxed) == 1
            });
            let ((any, own, condition), mut woken) = (&*shared, false);
            condition.store(1, Ordering::Relaxed);
            any.notify(Topic::Room, std::iter::once(own), |_| woken = true);
            assert!(waiter.join().unwrap() || woken);
        });
    }
}
