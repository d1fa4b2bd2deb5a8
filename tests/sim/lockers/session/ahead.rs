//! A session asks for the locks of its transaction at once, as `src/worker/locks/prefetch.rs` does.

use super::{Context, Message, SEQUENCE, Session, State, choose, remote_lock};
use crate::lockers::rivals::Wanted;
use crate::scenario::Plant;
use pgr_core::ids::Gid;
use pgr_core::locks::ahead::{Ahead, Choice, Draw, SerialKey};
use pgr_core::locks::frame::Ticket;
use pgr_core::locks::key::{Lock, Space};
use pgr_core::locks::request::Question;
use pgr_core::locks::server::Server;
use pgr_core::locks::table::Released;
use pgr_core::writeset::hash::{KeyHash, What};

const SERIAL: SerialKey = SerialKey {
    space: Space(20, 0),
    prefix: KeyHash::new(20, What::Row),
};

impl Session {
    pub(super) fn ask_ahead(&mut self, c: &mut Context<'_>) {
        let wrong = choose(c.rng, false);
        let mut request = Ahead::default();
        for lock in self.plan.iter().rev().chain([&wrong]) {
            if !lock.mode.is_weak()
                && !lock.key.space.is_advisory()
                && !request.locks.contains(lock)
            {
                request.locks.push(*lock);
                request
                    .locks
                    .extend((lock.key.space == Space::OBJECTS).then(|| remote_lock(*lock)));
            }
        }
        if c.rng.per_mille(200) {
            let (limit, seen) = (c.rng.between(1, 3) as u32, c.machine.visible());
            request.choice = Some(Choice { limit, seen });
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
        self.prefetched_gid = self.prefetch_borrowed(c, &mut request);
        self.number += 1;
        self.doubt(c, request.choice.is_some(), false);
        let (slot, number) = (self.slot as u32, self.number);
        c.machine.with_table(|table| table.set_asking(slot, number));
        let fetches = c.rng.per_mille(c.habits.fetching).then_some(SERIAL.space);
        c.told
            .push(Message::Ahead(Ticket { slot, number }, request, fetches));
        self.state = State::Ahead(c.check.highest(SEQUENCE));
    }

    /// Takes the locks that a loan covers out of every other request. Returns their GID.
    fn prefetch_borrowed(&self, c: &mut Context<'_>, request: &mut Ahead) -> Gid {
        let (slot, before) = (self.slot as u32, request.locks.len());
        if request.choice.is_some() || self.number.is_multiple_of(2) {
            return Gid::ZERO;
        }
        let gid = c.machine.with_table(|table| {
            let gid = table.prefetch_borrowed(slot, &request.locks);
            request
                .locks
                .retain(|lock| !table.has_prefetched(slot, *lock));
            gid
        });
        if request.locks.len() < before {
            c.check.count("prefetched under a loan");
        }
        gid
    }

    pub(super) fn await_prefetch(&mut self, c: &mut Context<'_>, before: i64) {
        let Some((_, grant)) = self.grant.take_if(|(number, _)| *number == self.number) else {
            if c.rng.per_mille(5 * c.habits.cancelling) {
                c.check.count("withdrawn");
                self.end(c, Gid::ZERO);
            }
            return;
        };
        let ignores = c.plant == Plant::IgnoresPrefetchedGid;
        (self.prefetched_gid, self.state) = (
            if ignores {
                Gid::ZERO
            } else {
                grant.gid.max(self.prefetched_gid)
            },
            State::Ready,
        );
        if !grant.busy.is_empty() {
            c.check.count("skipped");
            // SKIP LOCKED has only rows.
            let rows = grant
                .busy
                .iter()
                .filter(|lock| lock.key.space.is_relation());
            rows.for_each(|lock| self.assert_rival(c, *lock));
            self.plan.retain(|lock| !grant.busy.contains(lock));
        }
        for mut values in grant.values {
            for value in std::iter::from_fn(|| values.take()).take(c.rng.between(0, 3) as usize) {
                c.check.value(SEQUENCE, value, before);
                c.check.count("prefetched value");
                self.plan.push(SERIAL.lock(c.machine.hash_integer(value)));
            }
            if values.count > 0 && !c.machine.with_table(|t| t.put_back_borrowed(values)) {
                c.check.count("put back");
                self.tell(c, Question::PutBack { values });
            }
        }
    }

    /// Begins to use a prefetched lock, if the session has it.
    pub(super) fn adopt(&mut self, c: &mut Context<'_>, lock: Lock) -> bool {
        let has_it = c.machine.with_table(|t| t.adopt(self.slot as u32, lock));
        if has_it {
            c.check.count(match lock.key {
                key if key.space == Space::REMOTE_LOCKS => "prefetched strong lock",
                key if key.space.is_relation() && key.id > u64::from(u32::MAX) => "serial key",
                _ => "prefetched lock",
            });
        }
        has_it
    }

    pub(super) fn before_wait(&mut self, c: &mut Context<'_>) {
        if c.plant != Plant::KeepsPrefetched {
            self.give_back(c);
        }
    }

    pub(super) fn give_back(&mut self, c: &mut Context<'_>) {
        let (slot, gid) = (self.slot as u32, c.machine.visible());
        if c.machine
            .with_table(|table| table.release_prefetched(slot, gid))
            != Released::Quietly
        {
            c.check.count("given back");
            self.tell(c, Question::Flush {});
        }
    }
}
