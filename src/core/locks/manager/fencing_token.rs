//! Follows the directory: fencing tokens are issued and expire, and spaces get new homes.
//!
//! An expelled member may not know that it has lost its locks. Granting them again is still safe:
//!
//! - The directory depends on the total order alone. A changeset whose fencing token has expired
//!   before it fails on all members. So locks of an expelled member are free at once.
//! - Advisory locks also guard things outside the database. Their sessions end by a timer of their
//!   own, and the home waits longer than that timer before it frees them.
//! - The default home has a shorter timer, from its first confirmation after it became the default
//!   home. So the others wait for the longer of the two: the short one from its expulsion, or the
//!   long one from that change.

use super::granting::Shard;
use super::{Manager, Output};
use crate::ids::{Gid, MemberId};
use crate::limits::{ADVISORY_LEASE, HOME_ADVISORY_LEASE, READ_LEASE, outlasting};
use crate::locks::directory::{Directory, FencingToken, Order};
use crate::locks::frame::Message;
use crate::locks::home::Home;
use crate::locks::key::{Held, Space};
use crate::locks::link::Link;
use crate::locks::remote_locks::RemoteLocks;
use crate::locks::server::Server;
use crate::locks::stock::Cursor;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct State {
    /// The members that have not yet reported their strong table locks. Sessions can use the
    /// fencing token only when all have.
    pub unreported: BTreeSet<MemberId>,
    /// The last fencing token that sessions have got.
    opened: u64,
    /// When the read barrier was asked for that has no answer yet.
    asked: Option<Duration>,
    /// The member is about to stop.
    pub is_leaving: bool,
    /// Until then, sessions of an expelled member may believe that they have advisory locks. So the
    /// keys that they had stay taken.
    pub withheld_until: Duration,
    /// Until then, no advisory lock at all is granted here, because this member does not know which
    /// keys the sessions of an expelled member may still have.
    pub unknown_until: Duration,
    /// Until then, an expelled member may hand out values of sequences.
    pub values_until: Duration,
    /// Until then, [`Directory::short_leased`] may have a longer lease from before.
    long_until: Duration,
}

impl<S: Server> Manager<S> {
    /// The fencing token of this incarnation.
    pub(super) fn own_fencing_token(&self) -> Option<FencingToken> {
        let fencing_token = self.directory.fencing_tokens.get(&self.me).copied();
        fencing_token.filter(|fencing_token| fencing_token.incarnation == self.incarnation)
    }

    /// The number of the fencing token of this incarnation; 0 if it has none.
    pub(super) fn since(&self) -> u64 {
        self.own_fencing_token()
            .map_or(0, |fencing_token| fencing_token.since)
    }

    /// Handles a change of the directory, or a checkpoint that may skip some. `last_gid` is the GID
    /// before it.
    pub fn follow(&mut self, directory: Directory, last_gid: Gid) {
        self.void_enclosed();
        self.settle();
        let before = self.since();
        // Nobody would release the locks of the transactions that a checkpoint skips.
        if last_gid != self.last_gid {
            self.server.lock_state().resign(before);
        }
        let mut old = std::mem::replace(&mut self.directory, directory);
        self.last_gid = last_gid;
        let lock_state = self.server.lock_state();
        lock_state.has_group.store(true, SeqCst);
        let has_peers = self.directory.fencing_tokens.keys().any(|m| *m != self.me);
        let serves_all = self.directory.shards().all(|(_, h)| h.member == self.me);
        lock_state.has_peers.store(has_peers, SeqCst);
        lock_state.serves_all.store(serves_all, SeqCst);
        lock_state.version.store(self.directory.version, SeqCst);
        self.outlast_expelled(&old, before);
        if self.directory.short_leased() != old.short_leased()
            || self.directory.version != old.version + 1
        {
            self.fencing_token.long_until = self.server.now() + outlasting(ADVISORY_LEASE);
        }
        self.follow_leases(&old);
        if self.since() != before {
            self.lose_fencing_token();
            old = Directory::default();
        }
        if self.since() != 0 {
            self.follow_fencing_tokens(&old);
            self.follow_homes(&old);
            self.open_if_reported();
        }
        for frame in std::mem::take(&mut self.premature) {
            self.receive(frame);
        }
        self.read_links();
        self.ask_for_token_and_lease();
    }

    /// Notes how long sessions of expelled members may go on without knowing it.
    fn outlast_expelled(&mut self, old: &Directory, before: u64) {
        if self.directory.expelled <= old.version {
            return;
        }
        let now = self.server.now();
        let is_next = self.directory.version == old.version + 1;
        let is_expelled =
            |member| self.directory.fencing_token(member) != old.fencing_token(member);
        let until = match is_next && old.short_leased().is_some_and(is_expelled) {
            true => self
                .fencing_token
                .long_until
                .max(now + outlasting(HOME_ADVISORY_LEASE)),
            false => now + outlasting(ADVISORY_LEASE),
        };
        let knows_keys =
            is_next && self.since() == before && self.granting.is_ready(Space::DEFAULT);
        self.fencing_token.values_until = now + outlasting(READ_LEASE);
        self.fencing_token.withheld_until = self.fencing_token.withheld_until.max(until);
        if !knows_keys {
            self.fencing_token.unknown_until = self.fencing_token.withheld_until;
            self.server
                .with_table(|table| table.withhold_advisory(true));
        }
    }

    /// Forgets all that belonged to the fencing token. Its sessions learn of it from the shared
    /// lock state.
    pub(super) fn lose_fencing_token(&mut self) {
        let lock_state = self.server.lock_state();
        lock_state.fencing_token.store(0, SeqCst);
        lock_state.confirmed.store(0, SeqCst);
        lock_state.reset_remote_locks(Gid::ZERO);
        let fencing_token = self.since();
        self.server.with_table(|table| table.clear(fencing_token));
        self.refuse_all();
        self.refuse_prefetches();
        // The keys of expelled members go with the home.
        self.fencing_token.unknown_until = self.fencing_token.withheld_until;
        let withholds = self.server.now() < self.fencing_token.unknown_until;
        self.server
            .with_table(|table| table.withhold_advisory(withholds));
        (self.home, self.remote_locks) = (Home::new(self.me), RemoteLocks::new(self.me));
        self.end_notices();
        (self.granting, self.refusals, self.enclosed) = Default::default();
        (self.borrowing, self.lending) = Default::default();
        self.surveys.clear();
        self.dismiss_all();
        self.fencing_token.unreported.clear();
        self.links.clear();
        self.own.clear();
    }

    fn follow_fencing_tokens(&mut self, old: &Directory) {
        let (since, gid) = (self.since(), self.last_gid);
        let has_ended = |(member, link): &(&MemberId, &Link)| {
            link.fencing_tokens.1 != self.directory.fencing_token(**member)
        };
        let ended: Vec<MemberId> = self
            .links
            .iter()
            .filter(has_ended)
            .map(|(m, _)| *m)
            .collect();
        let withholds = self.directory.expelled > old.version;
        for member in ended {
            self.links.remove(&member);
            self.server.with_table(|table| {
                table.raise_floor(gid);
                self.home.forget_member(table, member, gid, withholds);
            });
            self.remote_locks.forget_member(&self.server, member, gid);
            self.fencing_token.unreported.remove(&member);
            self.granting.forget_member(member, gid);
            self.forget_borrower(member);
            self.forget_asked(member);
            self.forget_prefetches(member);
            self.refusals.forget_member(member);
            self.forget_surveyed(member);
        }
        for (member, fencing_token) in self.directory.fencing_tokens.clone() {
            if member == self.me || self.links.contains_key(&member) {
                continue;
            }
            self.links
                .insert(member, Link::new((since, fencing_token.since)));
            self.promises.peers.entry(member).or_default();
            if fencing_token.since < since {
                self.fencing_token.unreported.insert(member);
            } else {
                let held = self.held(|space| space.is(Space::REMOTE_LOCKS), false);
                self.report(member, Space::REMOTE_LOCKS, held, Vec::new());
                self.ask_for_remote_locks(member);
            }
        }
        if old.version == 0 {
            self.server.lock_state().reset_remote_locks(gid);
        }
    }

    fn held(&self, is_wanted: impl Fn(Space) -> bool, with_rows: bool) -> Vec<Held> {
        self.server.with_table(|table| {
            let wanted = table.all(with_rows).filter(|(_, l)| is_wanted(l.key.space));
            let held = wanted.map(|(slot, lock)| Held {
                slot,
                round: table.round(slot),
                lock,
            });
            held.collect()
        })
    }

    fn report(&mut self, to: MemberId, shard: Space, held: Vec<Held>, cursors: Vec<Cursor>) {
        let gid = self.last_gid;
        self.send(
            to,
            Message::Report {
                shard,
                gid,
                held,
                cursors,
            },
        );
    }

    fn follow_homes(&mut self, old: &Directory) {
        let new = self.directory.clone();
        let has_moved =
            |space: Space| !space.is(Space::REMOTE_LOCKS) && old.home(space) != new.home(space);
        let moved: Vec<_> = new
            .shards()
            .filter(|(shard, _)| has_moved(*shard))
            .collect();
        if moved.is_empty() {
            return;
        }
        self.granting.shards.retain(|shard, _| !has_moved(*shard));
        for (shard, home) in moved.iter().filter(|(_, home)| home.member == self.me) {
            let fencing_tokens = new
                .fencing_tokens
                .iter()
                .filter(|(_, t)| t.since <= home.epoch);
            let unreported = fencing_tokens.map(|(member, _)| *member).collect();
            let gid = self.last_gid;
            self.granting
                .shards
                .insert(*shard, Shard { unreported, gid });
        }
        // From here on, sessions take nothing there by themselves. So the reports are complete.
        self.publish_shards();
        self.end_moved_loans(has_moved);
        self.forget_moved_loans(has_moved);
        let mut cursors: BTreeMap<Space, Vec<Cursor>> = BTreeMap::new();
        for cursor in self.forget_spaces(has_moved) {
            cursors
                .entry(new.shard(cursor.space))
                .or_default()
                .push(cursor);
        }
        let mut held: BTreeMap<Space, Vec<Held>> = BTreeMap::new();
        for lock in self.held(|s| has_moved(s) && new.home(s).member != self.me, true) {
            held.entry(new.shard(lock.lock.key.space))
                .or_default()
                .push(lock);
        }
        for (shard, home) in moved {
            self.homes.moved(shard);
            if home.epoch >= self.since() {
                let cursors = cursors.remove(&shard).unwrap_or_default();
                self.report(
                    home.member,
                    shard,
                    held.remove(&shard).unwrap_or_default(),
                    cursors,
                );
            }
        }
        self.ask_again(has_moved);
    }

    /// Gives sessions the fencing token, once this member knows all remote strong locks.
    pub(super) fn open_if_reported(&mut self) {
        let (lock_state, fencing_token) = (self.server.lock_state(), self.since());
        if self.fencing_token.unreported.is_empty() && self.fencing_token.opened != fencing_token {
            self.fencing_token.opened = fencing_token;
            lock_state.fencing_token.store(
                if lock_state.has_resigned(fencing_token) {
                    0
                } else {
                    fencing_token
                },
                SeqCst,
            );
        }
    }

    /// Asks for a read barrier, which tells that the fencing token has lasted until now.
    pub(super) fn ask_for_confirmation(&mut self) {
        if self.fencing_token.asked.is_none() && self.since() != 0 && !self.fencing_token.is_leaving
        {
            self.fencing_token.asked = Some(self.server.now());
            self.out.push(Output::Confirm);
        }
    }

    /// Handles the answer to [`Output::Confirm`]. If the barrier `is_reached`, all is delivered
    /// that was ordered before it was asked for.
    pub fn confirmed(&mut self, is_reached: bool) {
        let asked = self.fencing_token.asked.take();
        if let Some(asked) =
            asked.filter(|_| is_reached && self.since() != 0 && !self.fencing_token.is_leaving)
        {
            let micros = (asked.as_micros() as u64).max(1);
            let is_short = self.directory.short_leased() == Some(self.me);
            let lease = if is_short {
                HOME_ADVISORY_LEASE
            } else {
                ADVISORY_LEASE
            };
            self.server.lock_state().confirm(micros, lease);
            self.ask_for_token_and_lease();
        }
    }

    /// Gives up the fencing token, because the member stops. Returns true if no more can be done
    /// for that. Otherwise it must be called again.
    pub fn leave(&mut self) -> bool {
        let fencing_token = self.since();
        self.return_loans();
        self.withdraw_stocks();
        self.fencing_token.is_leaving = true;
        if fencing_token == 0 || !self.around.is_open {
            return true;
        }
        self.server.lock_state().confirmed.store(0, SeqCst);
        if self.server.lock_state().has_resigned(fencing_token) {
            // Its sessions release nothing any more.
            let member = self.me;
            self.order(Order::Expel {
                member,
                fencing_token,
            });
        } else if self.held(Space::is_advisory, false).is_empty() {
            self.order(Order::Leave { fencing_token });
        }
        false
    }

    /// Ends the incarnation. `has_left`: the server is no member any more.
    pub fn close(&mut self, has_left: bool) {
        let lock_state = self.server.lock_state();
        if has_left {
            lock_state.has_group.store(false, SeqCst);
        }
        if has_left && self.since() != 0 && self.directory.fencing_tokens.len() == 1 {
            lock_state.waived.store(self.since(), SeqCst);
        }
        lock_state.has_lease.store(false, SeqCst);
        self.directory.fencing_tokens.clear();
        self.lose_fencing_token();
    }
}
