//! Values of sequences that were handed out and that nobody has used: they go back to their home.
//!
//! Handing them out again is safe, because nobody has got them. The stock takes them back only if
//! they are still the last ones handed out, and `last_value` has not included them. So values keep
//! rising. The stock must also belong to the current epoch of the home. Values that it refuses only
//! leave a gap.

use super::Manager;
use crate::ids::Gid;
use crate::locks::frame::Message;
use crate::locks::key::Space;
use crate::locks::server::Server;
use crate::locks::stock::Saved;

impl<S: Server> Manager<S> {
    /// Passes unused values to their homes. On the home itself they wait until the stock is open.
    pub(super) fn put_back_unused(&mut self) {
        // After a restart of all members, the directory still names homes that have stopped.
        if self.since() == 0
            || self.fencing_token.is_leaving
            || !self.fencing_token.unreported.is_empty()
        {
            return;
        }
        for values in std::mem::take(&mut self.unused) {
            let home = self.directory.home(values.sequence).member;
            if self.links.contains_key(&home) {
                self.send(home, Message::PutBack { values });
            } else if home == self.me && self.open_stock(values.sequence, Gid::ZERO).is_some() {
                self.put_back(values);
            } else {
                self.unused.push(values);
            }
        }
    }

    pub(super) fn has_stock(&self, space: Space) -> bool {
        self.server.with_table(|table| table.stocks.has(space))
    }

    /// Keeps the stocks of this home for the next incarnation. While the directory names this one,
    /// no successor can have asked for values that it has.
    pub(super) fn withdraw_stocks(&mut self) {
        let cursors = std::mem::take(&mut self.granting.cursors);
        let epoch_of = |space| match self.directory.home(space) {
            home if home.member == self.me && self.since() != 0 => home.epoch,
            _ => 0,
        };
        let withdrawn = self.server.with_table(|table| {
            let stocks = &mut table.stocks;
            for (space, cursor) in cursors {
                if !stocks.is_known(space, epoch_of(space)) {
                    stocks.take_over(space, epoch_of(space), Some(cursor), Gid::ZERO);
                }
            }
            stocks.withdraw(epoch_of)
        });
        self.unused.extend(withdrawn);
    }

    /// What the next incarnation needs to leave no gaps. Called after [`Manager::leave`].
    pub fn save(&mut self) -> Saved {
        // A stock that changes after this is read makes the server apply a later GID.
        let gid = self.server.visible();
        Saved {
            gid,
            stocks: self.server.with_table(|table| table.stocks.save()),
            unused: std::mem::take(&mut self.unused),
        }
    }

    /// Takes what the last incarnation has saved, before anything is applied.
    pub fn restore(&mut self, saved: Saved) {
        if saved.gid == self.server.visible() {
            (self.server).with_table(|table| table.stocks.restore(saved.stocks));
        }
        self.unused = saved.unused;
    }
}
