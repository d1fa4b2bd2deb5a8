//! The row locks that an optimistic transaction has put off until its COMMIT.

use super::Locker;
use super::backend::{Backend, Result};
use super::state::Asker;
use crate::limits::ENCLOSED_LOCKS_MAX;
use crate::locks::key::Lock;
use crate::locks::request::WaitPolicy;

/// Locks that the leader leaves open cost a round trip more than asking first. It may have lent
/// their table, which this member can't know. So the session then asks first for so many commits.
const ASKING_COMMITS: u32 = 16;

impl<B: Backend> Locker<B> {
    /// Takes those out of these sorted locks that should travel with the changeset, because their
    /// home is the leader (`locks/manager/enclosed.rs`), and records them.
    pub async fn enclose(&self, locks: &mut Vec<Lock>) -> Result<Vec<Lock>, B> {
        let asks_first = self.with(|s| {
            let left = s.asks_first.checked_sub(1);
            left.inspect(|left| s.asks_first = *left).is_some()
        });
        let is_few = (1..=ENCLOSED_LOCKS_MAX).contains(&locks.len());
        if asks_first || !is_few || self.is_borrowing() {
            return Ok(Vec::new());
        }
        let (me, fencing_token) = (self.0.slot(), self.begin().await?);
        Ok(self.with(|s| {
            self.0.with_table(|table| {
                let has_room = table.prefetch_room(me) >= locks.len();
                if fencing_token != Some(table.fencing_token()) || !has_room {
                    return Vec::new();
                }
                let t = &mut s.transaction;
                t.round.get_or_insert_with(|| table.next_round(me));
                let enclosed = locks.extract_if(.., |lock| table.is_at_leader(lock.key.space));
                let enclosed = Vec::from_iter(enclosed);
                enclosed.iter().for_each(|lock| table.enclose(me, *lock));
                t.rows += enclosed.len() as u32;
                enclosed
            })
        }))
    }

    /// Notes that the leader has left the locks of a changeset open.
    pub fn left_open(&self) {
        self.with(|s| s.asks_first = ASKING_COMMITS);
    }

    /// Asks for these sorted locks, and waits for no holder. Returns a relation in which another
    /// member has one of them.
    pub async fn ask_first(&self, locks: &[Lock]) -> Result<Option<u32>, B> {
        self.prefetch_locks(Asker::Commit, locks).await?;
        for same in locks.chunk_by(|a, b| a.key.space == b.key.space) {
            let granted = self.acquire_rows(same, WaitPolicy::Claim {}, true).await?;
            if granted.is_none() {
                return Ok(Some(same[0].key.space.0));
            }
        }
        Ok(None)
    }
}
