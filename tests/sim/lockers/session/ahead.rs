//! A session guesses the locks of its transaction, as `src/worker/ahead` does for a statement.

use super::{Context, Returned, SEQUENCE, Session, TABLE, choose};
use crate::lockers::process::Statement;
use crate::lockers::rivals::Wanted;
use pgr_core::ids::Gid;
use pgr_core::locks::ahead::{Ahead, Choice, Draw, Grant, SerialKey};
use pgr_core::locks::key::{Lock, Space};
use pgr_core::locks::server::Server;
use pgr_core::session::locker::has_remote_locks;
use pgr_core::session::locker::state::{Asker, Refusal};
use pgr_core::writeset::hash::{KeyHash, What};

const SERIAL: SerialKey = SerialKey {
    space: Space(TABLE, 0),
    prefix: KeyHash::new(TABLE, What::Row),
};

impl Session {
    pub(super) fn ask_ahead(&mut self, c: &mut Context<'_>) {
        let wrong = choose(c.rng, false);
        let (mut request, mut statement) = (Ahead::default(), Statement::default());
        for lock in self.plan.iter().rev().chain([&wrong]) {
            if !lock.mode.is_weak() && !lock.key.space.is_advisory() {
                request.locks.push(*lock);
                (request.locks).extend(has_remote_locks(*lock).then(|| lock.as_remote_lock()));
            }
        }
        if c.rng.per_mille(c.habits.skipping) {
            let (limit, seen) = (c.rng.between(1, 3) as u32, c.machine.visible());
            request.locks.retain(|lock| lock.key.space.is_relation());
            request.choice = Some(Choice { limit, seen });
            statement.refusal = c.rng.per_mille(750).then_some(Refusal::Skips);
        } else if c.rng.per_mille(400) {
            request.draws.push(Draw {
                sequence: SEQUENCE,
                count: c.rng.between(1, 3) as u32,
                after: Gid::ZERO,
                key: Some(SERIAL),
            });
        }
        let locks = request.locks.iter().map(|lock| Wanted::One(*lock));
        for wanted in locks.chain(request.draws.iter().map(|_| Wanted::Serials)) {
            self.wants(c, wanted);
        }
        let takes_all = request.choice.is_none() && c.rng.per_mille(500);
        if takes_all && self.locker.is_any_borrowed(&request.locks) {
            c.check.count("prefetched under a loan");
        }
        let (before, cancelling) = (c.check.highest(SEQUENCE), 5 * c.habits.cancelling);
        self.execute(c, (statement, cancelling), async move |locker| {
            let grant = match takes_all {
                true => locker.prefetch_all(Asker::Query(1), request).await?,
                false => locker.prefetch(Asker::Query(1), request).await?,
            };
            Ok(Returned::Prefetched(grant, before))
        });
    }

    pub(super) fn prefetched(&mut self, c: &mut Context<'_>, grant: Option<Grant>, before: i64) {
        for lock in grant.map_or(Vec::new(), |grant| grant.busy) {
            c.check.count("skipped");
            // SKIP LOCKED has only rows.
            if lock.key.space.is_relation() {
                self.assert_rival(c, lock);
            }
            self.plan.retain(|other| *other != lock);
        }
        let values = std::iter::from_fn(|| self.locker.take_prefetched_value(SEQUENCE));
        for value in values.take(c.rng.between(0, 3) as usize) {
            c.check.value(SEQUENCE, value, before);
            c.check.count("prefetched value");
            self.plan.push(SERIAL.lock(c.machine.hash_integer(value)));
        }
    }

    /// Whether the session has prefetched a lock that it is going to use.
    pub(super) fn count_if_prefetched(&self, c: &mut Context<'_>, lock: Lock) -> bool {
        let has_it = (c.machine).with_table(|t| t.has_prefetched(self.slot as u32, lock));
        if has_it {
            c.check.count(match lock.key {
                key if !key.space.is_relation() => "prefetched strong lock",
                key if key.id > u64::from(u32::MAX) => "serial key",
                _ => "prefetched lock",
            });
        }
        has_it
    }

    pub(super) fn give_back(&self, c: &mut Context<'_>) {
        let slot = self.slot as u32;
        if (c.machine).with_table(|table| table.prefetched_locks(slot).next().is_some()) {
            c.check.count("given back");
        }
        self.locker.give_back();
    }
}
