//! Requests for prefetched locks and values (`ahead.rs`): on their session's member, and on their
//! homes.
//!
//! A prefetched lock excludes other members like any lock, but its session may never need it. These
//! rules keep such locks from causing deadlocks or being left behind:
//!
//! - A home grants prefetched locks only if they are free, and never queues for them. They are
//!   recorded and reported like others.
//! - A session gives them back before it waits for any lock, and at the end of its statement. It
//!   sees their GID before it uses one.
//! - A search for deadlocks takes them from a session that has stopped using them, since it may be
//!   waiting outside the server. That session then asks for each lock again.
//! - The home keeps its last grant for each session. So a withdrawal also frees the keys that the
//!   home has made of sequence values.
//! - A prefetched remote strong lock counts only if all members have raised it, for one version of
//!   the directory.

use super::{Manager, Output};
use crate::bounds;
use crate::ids::{Gid, MemberId};
use crate::locks::ahead::{Ahead, Grant, Values};
use crate::locks::frame::{Message, Ticket};
use crate::locks::home::Waiter;
use crate::locks::key::{Key, Lock, Owner, Space};
use crate::locks::lock_state::End;
use crate::locks::request::{Answer, WaitPolicy};
use crate::locks::server::Server;
use crate::locks::table::Table;
use std::collections::{BTreeMap, BTreeSet};

/// A session that has used none of its prefetched locks for so many ticks may be blocked.
const IDLE_TICKS: u32 = 3;

/// A request of this member, until all homes have answered.
#[derive(Debug)]
struct Open {
    number: u64,
    awaited: BTreeSet<MemberId>,
    /// Version of the directory with which the request was sent.
    version: u64,
    /// The requested remote strong locks, each with the number of members that have raised it.
    remote_locks: BTreeMap<Lock, usize>,
    grant: Grant,
}

/// A request at its home.
#[derive(Debug)]
struct Asked {
    owner: Owner,
    number: u64,
    round: u32,
    /// Version of the directory for which it was made.
    version: u64,
    request: Ahead,
}

impl Asked {
    /// The keys that it may get. A sequence, and the keys that are made of its values, count as
    /// whole relations.
    fn keys(&self) -> impl Iterator<Item = Key> {
        let Ahead { locks, draws, .. } = &self.request;
        let spaces = (draws.iter()).flat_map(|d| [Some(d.sequence), d.key.map(|key| key.space)]);
        let wholes = spaces.flatten().map(Key::whole);
        locks.iter().map(|lock| lock.key).chain(wholes)
    }
}

/// The answer to SKIP LOCKED, until the members of the holders have confirmed its busy rows. Its
/// locks are granted already. A later choice would meet more rows that have changed.
#[derive(Debug)]
struct Unconfirmed {
    owner: Owner,
    number: u64,
    /// Version of the directory with which it was made.
    version: u64,
    grant: Grant,
    /// The candidates that are not in `grant.busy` yet, with each holder that has released nothing
    /// since.
    held: Vec<(Lock, Owner)>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    unconfirmed: Vec<Unconfirmed>,
    open: BTreeMap<u32, Open>,
    /// Requests that wait until the home serves their spaces, or has got them back.
    deferred: Vec<Asked>,
    /// The last grant for each session, which it may withdraw before it has seen it.
    granted: BTreeMap<Owner, (u64, Vec<Lock>, Vec<Values>)>,
}

impl State {
    pub fn awaits_apply(&self) -> bool {
        !self.deferred.is_empty()
    }

    pub fn is_idle(&self) -> bool {
        self.open.is_empty() && self.deferred.is_empty() && self.unconfirmed.is_empty()
    }

    /// Notes that a session has released locks here.
    pub fn released(&mut self, owner: Owner) {
        for answer in &mut self.unconfirmed {
            answer.held.retain(|(_, holder)| *holder != owner);
        }
    }

    pub fn is_open(&self, slot: u32) -> bool {
        self.open.contains_key(&slot)
    }

    /// Whether a request of a session waits at this home.
    pub fn defers(&self, owner: Owner) -> bool {
        self.deferred.iter().any(|asked| asked.owner == owner)
            || self.unconfirmed.iter().any(|answer| answer.owner == owner)
    }

    /// What such requests are for, each with the member that asks.
    pub fn deferred_keys(&self) -> impl Iterator<Item = (MemberId, Key)> {
        (self.deferred.iter()).flat_map(|asked| asked.keys().map(|key| (asked.owner.member, key)))
    }

    /// Slots whose sessions have given up on their requests.
    pub fn abandoned(&self, table: &Table<'_>) -> Vec<u32> {
        let all = self.open.iter();
        let void = all.filter(|(slot, open)| !table.is_asking(**slot, open.number));
        void.map(|(slot, _)| *slot).collect()
    }
}

/// The session's member.
impl<S: Server> Manager<S> {
    /// Handles a request of a session. The answer is [`Output::Grant`], or [`Answer::Lost`].
    /// `fetches` is a relation whose home should come here.
    pub fn ahead(&mut self, ticket: Ticket, mut request: Ahead, fetches: Option<Space>) {
        if self.since() == 0 {
            return self.answer(ticket, Answer::Lost {});
        }
        self.flush(Ticket {
            number: 0,
            ..ticket
        });
        (request.draws).retain(|draw| !self.may_take_value(draw.sequence));
        self.make_way_for(request.draws.iter().map(|draw| draw.sequence));
        let (mut parts, mut remote_locks) = (BTreeMap::<MemberId, Ahead>::new(), BTreeMap::new());
        for lock in request.locks {
            if lock.key.space.is(Space::REMOTE_LOCKS) && remote_locks.insert(lock, 0).is_some() {
                continue;
            }
            for home in self.homes(lock) {
                parts.entry(home).or_default().locks.push(lock);
            }
        }
        for draw in request.draws {
            let home = self.directory.home(draw.sequence).member;
            parts.entry(home).or_default().draws.push(draw);
        }
        let open = Open {
            number: ticket.number,
            awaited: parts.keys().copied().collect(),
            version: self.directory.version,
            remote_locks,
            grant: Grant::default(),
        };
        self.prefetch.open.insert(ticket.slot, open);
        let round = self.server.with_table(|table| table.round(ticket.slot));
        for (home, mut part) in parts {
            part.choice = request.choice;
            let message = Message::Ahead {
                ticket,
                round,
                request: part,
            };
            self.send_doubt(home, ticket);
            self.send(home, message);
        }
        self.send_loan_requests(ticket.slot);
        if let Some(space) = fetches {
            self.fetch(space);
        }
        self.finish_ahead(ticket.slot);
        self.settle();
    }

    /// Handles the answer of a home, which was made for this version of the directory.
    pub(super) fn granted(&mut self, from: MemberId, version: u64, ticket: Ticket, grant: Grant) {
        let is_it = |open: &&mut Open| open.number == ticket.number;
        let Some(open) = self.prefetch.open.get_mut(&ticket.slot).filter(is_it) else {
            return;
        };
        // A new home knows nothing of them. Its predecessor has forgotten them.
        let is_current = |lock: &&Lock| version >= self.directory.home(lock.key.space).epoch;
        let is_remote_lock = |lock: &&Lock| lock.key.space.is(Space::REMOTE_LOCKS);
        let locks = grant
            .locks
            .iter()
            .filter(|l| !is_remote_lock(l))
            .filter(is_current);
        let record = |table: &mut Table<'_>| {
            let unrecorded = locks.filter(|lock| !table.record_prefetched(ticket.slot, **lock));
            unrecorded.copied().collect::<Vec<_>>()
        };
        // If the session has given up, it withdraws the request, and that takes the grant back.
        let Some(surplus) = (self.server).with_table(|table| {
            let is_asking = table.is_asking(ticket.slot, ticket.number);
            is_asking.then(|| record(table))
        }) else {
            return;
        };
        open.awaited.remove(&from);
        for remote_lock in grant.locks.iter().filter(is_remote_lock) {
            open.remote_locks
                .entry(*remote_lock)
                .and_modify(|count| *count += 1);
        }
        open.grant.busy.extend(grant.busy);
        open.grant.changed.extend(grant.changed);
        open.grant.values.extend(grant.values);
        open.grant.gid = open.grant.gid.max(grant.gid);
        self.give_back(ticket.slot, surplus);
        self.finish_ahead(ticket.slot);
    }

    fn finish_ahead(&mut self, slot: u32) {
        if !self.prefetch.open[&slot].awaited.is_empty() {
            return;
        }
        let open = self.prefetch.open.remove(&slot).expect("it was just there");
        // A member with a new fencing token was not asked.
        let members = (open.version == self.directory.version).then_some(self.links.len());
        let partial = self.server.with_table(|table| {
            let is_asking = table.is_asking(slot, open.number);
            let mut remote_locks = open.remote_locks;
            remote_locks.retain(|remote_lock, count| {
                !(is_asking
                    && Some(*count) == members
                    && table.record_prefetched(slot, *remote_lock))
            });
            remote_locks.into_keys().collect()
        });
        self.give_back(slot, partial);
        let number = open.number;
        self.out
            .push(Output::Grant(Ticket { slot, number }, open.grant));
    }

    /// Releases locks that a home may have granted, and that the session has not got.
    fn give_back(&mut self, slot: u32, locks: Vec<Lock>) {
        self.tell_released(
            Ticket { slot, number: 0 },
            BTreeMap::new(),
            locks,
            Gid::ZERO,
        );
    }

    /// Takes their prefetched locks from the sessions that have stopped using them. Called when
    /// some session has waited for long. The holder may be waiting for that one where no search can
    /// see it, as through dblink, so a wrong guess would cost more than time.
    pub(super) fn revoke_idle_prefetched(&mut self) {
        self.server.with_table(|table| {
            for slot in table.idle_with_prefetched(IDLE_TICKS) {
                table.release_prefetched(slot, Gid::ZERO);
            }
        });
        self.flush_all();
    }

    /// Withdraws the open request of a session. Returns the members that were still to answer, and
    /// the remote strong locks that others may have raised.
    pub(super) fn withdraw_ahead(&mut self, slot: u32) -> (BTreeSet<MemberId>, Vec<Lock>) {
        let Some(open) = self.prefetch.open.remove(&slot) else {
            return Default::default();
        };
        let number = open.number;
        for member in &open.awaited {
            let ticket = Ticket { slot, number };
            self.send(*member, Message::Withdraw { ticket });
        }
        (open.awaited, open.remote_locks.into_keys().collect())
    }

    /// Forgets a member whose fencing token has expired.
    pub(super) fn forget_prefetches(&mut self, member: MemberId) {
        let prefetch = &mut self.prefetch;
        prefetch
            .deferred
            .retain(|asked| asked.owner.member != member);
        prefetch.granted.retain(|owner, _| owner.member != member);
        prefetch
            .unconfirmed
            .retain(|answer| answer.owner.member != member);
        for answer in &mut prefetch.unconfirmed {
            answer.held.retain(|(_, holder)| holder.member != member);
        }
        let awaited = prefetch.open.iter_mut();
        let slots = awaited.filter_map(|(slot, o)| o.awaited.remove(&member).then_some(*slot));
        for slot in Vec::from_iter(slots) {
            self.finish_ahead(slot);
        }
    }

    /// Tells all sessions that wait that the fencing token is lost.
    pub(super) fn refuse_prefetches(&mut self) {
        for (slot, Open { number, .. }) in std::mem::take(&mut self.prefetch).open {
            self.answer(Ticket { slot, number }, Answer::Lost {});
        }
    }
}

/// The home.
impl<S: Server> Manager<S> {
    pub(super) fn asked_ahead(
        &mut self,
        (from, version): (MemberId, u64),
        Ticket { slot, number }: Ticket,
        round: u32,
        mut request: Ahead,
    ) {
        request.locks.truncate(bounds::PREFETCH_MAX.get());
        self.prefetch.deferred.push(Asked {
            owner: Owner { member: from, slot },
            number,
            round,
            version,
            request,
        });
    }

    /// Takes back what a request has got, because its session has not waited for the answer.
    pub(super) fn withdrawn(&mut self, owner: Owner, number: u64, version: u64) {
        self.prefetch.deferred.retain(|asked| asked.owner != owner);
        self.prefetch
            .unconfirmed
            .retain(|answer| answer.owner != owner);
        let last = self.prefetch.granted.remove(&owner);
        if let Some((_, locks, values)) = last.filter(|last| last.0 == number) {
            self.release(owner, version, &locks, Gid::ZERO);
            values.into_iter().for_each(|values| self.put_back(values));
        }
    }

    /// Lets the next sessions have values that one has not used, unless later ones are taken.
    pub(super) fn put_back(&mut self, values: Values) {
        let home = self.directory.home(values.sequence);
        if home.member == self.me {
            (self.server).with_table(|table| table.stocks.put_back(values, home.epoch));
        }
    }

    /// Answers the requests whose spaces are served, or have moved away.
    pub(super) fn grant_prefetch(&mut self) {
        for mut asked in std::mem::take(&mut self.prefetch.deferred) {
            // Such a request has crossed the loan, where its session will find the values.
            let is_lent = |sequence| self.lending.borrower(sequence) == Some(asked.owner.member);
            asked.request.draws.retain(|draw| !is_lent(draw.sequence));
            if !self.can_answer(&asked) {
                self.prefetch.deferred.push(asked);
                continue;
            }
            let Asked { owner, number, .. } = asked;
            let (version, (grant, held)) = (self.directory.version, self.offer(&asked));
            if owner.member == self.me {
                // Its locks are recorded now, so nothing may come in between.
                let slot = owner.slot;
                self.granted(self.me, version, Ticket { slot, number }, grant);
            } else {
                let kept = (number, grant.locks.clone(), grant.values.clone());
                self.prefetch.granted.insert(owner, kept);
                self.prefetch.unconfirmed.push(Unconfirmed {
                    owner,
                    number,
                    version,
                    grant,
                    held,
                });
            }
        }
        self.send_confirmed_grants();
    }

    fn send_confirmed_grants(&mut self) {
        for mut answer in std::mem::take(&mut self.prefetch.unconfirmed) {
            let (Owner { member, slot }, number) = (answer.owner, answer.number);
            let holders = Vec::from_iter(answer.held.iter().map(|(_, holder)| *holder));
            if !self.are_all_confirmed(answer.owner, &holders) {
                self.prefetch.unconfirmed.push(answer);
                continue;
            }
            answer.held.dedup_by_key(|(lock, _)| *lock);
            let (ticket, mut grant) = (Ticket { slot, number }, answer.grant);
            grant.busy.extend(answer.held.iter().map(|(lock, _)| *lock));
            self.send_as_of(answer.version, member, Message::Grant { ticket, grant });
        }
    }

    fn can_answer(&mut self, asked: &Asked) -> bool {
        let Ahead { locks, draws, .. } = &asked.request;
        let is_awaited = |space: Space| {
            !space.is(Space::REMOTE_LOCKS)
                && self.is_current(space, asked.version)
                && !self.is_served(space)
        };
        let is_lent = |key| self.lending.in_way(asked.owner.member, key).is_some();
        let is_behind = self.is_doubted(asked.owner, asked.number) && self.is_behind(asked.owner);
        !locks.iter().any(|lock| is_awaited(lock.key.space))
            && !is_behind
            && !asked.keys().any(is_lent)
            && draws.iter().all(|draw| {
                !self.is_current(draw.sequence, asked.version)
                    || self.open_stock(draw.sequence, draw.after).is_some()
                        && !self.draw_order.is_behind(draw.sequence, asked.owner)
            })
    }

    /// Grants what is free. Also returns [`Unconfirmed::held`].
    fn offer(&mut self, asked: &Asked) -> (Grant, Vec<(Lock, Owner)>) {
        let Asked {
            owner,
            round,
            version,
            ..
        } = *asked;
        let (mut grant, mut locks) = (Grant::default(), Vec::new());
        for draw in &asked.request.draws {
            if !self.is_current(draw.sequence, version) {
                continue;
            }
            debug_assert_eq!(
                self.lending.borrower(draw.sequence),
                None,
                "values are lent"
            );
            let epoch = self.directory.home(draw.sequence).epoch;
            let count = draw.count.min(bounds::PREFETCH_MAX.get() as u32);
            let values = (self.server).with_table(|t| t.stocks.draw(draw.sequence, epoch, count));
            // With too few, the session refills the stock, and keeps its place meanwhile.
            if values.count == count {
                self.draw_order.leave(draw.sequence, owner);
            }
            self.homes.count_use(draw.sequence, owner, None);
            if let Some(key) = draw.key {
                let hashes = (0..values.count).map(|n| self.server.hash_integer(values.nth(n)));
                locks.extend(hashes.map(|hash| key.lock(hash)));
            }
            grant.values.push(values);
        }
        locks.extend(&asked.request.locks);
        for remote_lock in locks.extract_if(.., |lock| lock.key.space.is(Space::REMOTE_LOCKS)) {
            if owner.member != self.me
                && self
                    .remote_locks
                    .hold_if_free(&self.server, owner, remote_lock)
            {
                grant.locks.push(remote_lock);
                grant.gid = self.last_gid;
            }
        }
        locks.retain(|l| self.is_current(l.key.space, version) && self.is_served(l.key.space));
        for same in locks.chunk_by(|a, b| a.key.space == b.key.space) {
            self.homes.count_use(same[0].key.space, owner, Some(round));
        }
        let choice = asked.request.choice;
        let wait_policy = choice.map_or(WaitPolicy::Wait {}, |_| WaitPolicy::Try {});
        let ends_here = |Owner { member, slot }| {
            member == self.me
                && self.server.backend_state(slot).progress().end() == Some(End::Local)
        };
        let (is_doubted, mut held) = (self.is_doubted(owner, asked.number), Vec::new());
        self.server.with_table(|table| {
            let mut left = choice.map_or(u32::MAX, |choice| choice.limit);
            for lock in locks {
                let waiter = Waiter::for_lock(owner, lock, wait_policy);
                let is_free = left > 0 && self.home.is_free(table, &waiter);
                if left == 0 || !is_free && choice.is_none() {
                    break;
                }
                if !is_free {
                    let mut rivals = self.home.rivals(table, &waiter);
                    // While the table is locked, no holder of this member can finish its end.
                    rivals.retain(|rival| !is_doubted || !ends_here(*rival));
                    if !is_doubted || rivals.iter().any(|rival| rival.member == self.me) {
                        grant.busy.push(lock);
                    } else {
                        held.extend(rivals.into_iter().map(|rival| (lock, rival)));
                    }
                    continue;
                }
                let gid = table.last_gid(&[lock]);
                grant.gid = grant.gid.max(gid);
                if choice.is_some_and(|choice| gid > choice.seen) {
                    grant.changed.push(lock);
                    continue;
                }
                self.home.assert_excludes(table, owner, lock);
                if owner.member != self.me {
                    self.home.hold(table, owner, lock, round);
                }
                grant.locks.push(lock);
                left -= 1;
            }
        });
        (grant, held)
    }
}
