//! The order in which a home hands out values to transactions that have just got their ids.
//!
//! A reader of snapshots relies on a lower value having a lower id. The total order gives the ids,
//! and requests for values overtake each other. So the home lines their sessions up as it delivers
//! the ids. No verdict depends on this.

use super::Manager;
use crate::limits::DRAW_TICKS;
use crate::locks::key::{Owner, Space};
use crate::locks::server::Server;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Default)]
pub(super) struct State {
    /// The sessions that are still to get a value, each with the ticks since its id.
    lines: BTreeMap<Space, VecDeque<(Owner, u32)>>,
    /// Whether another session has come to the front.
    pub has_moved: bool,
}

impl State {
    fn join(&mut self, sequence: Space, owner: Owner) {
        // The session may have given up on its last turn.
        self.leave(sequence, owner);
        (self.lines.entry(sequence).or_default()).push_back((owner, 0));
    }

    /// Whether a session with a lower id is still to get a value.
    pub fn is_behind(&self, sequence: Space, owner: Owner) -> bool {
        (self.lines.get(&sequence)).is_some_and(|line| line.iter().skip(1).any(|o| o.0 == owner))
    }

    /// Notes that a session has got a value.
    pub fn leave(&mut self, sequence: Space, owner: Owner) {
        if let Some(line) = self.lines.get_mut(&sequence)
            && let Some(at) = line.iter().position(|(other, _)| *other == owner)
        {
            line.remove(at);
            self.has_moved |= at == 0 && !line.is_empty();
        }
    }

    /// Forgets a line, because the borrower of its sequence asks nobody.
    pub fn dissolve(&mut self, sequence: Space) {
        self.lines.remove(&sequence);
    }

    /// Gives up on the sessions that have not asked in time.
    pub fn tick(&mut self) {
        self.lines.retain(|_, line| {
            line.iter_mut().for_each(|(_, ticks)| *ticks += 1);
            line.retain(|(_, ticks)| *ticks < DRAW_TICKS);
            !line.is_empty()
        });
    }
}

impl<S: Server> Manager<S> {
    /// Handles the delivery of an id whose session asks for a value of a sequence next.
    pub fn will_draw(&mut self, owner: Owner, sequence: Space) {
        if self.directory.home(sequence).member == self.me
            && self.lending.borrower(sequence).is_none()
        {
            self.draw_order.join(sequence, owner);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::MemberId;

    const SEQUENCE: Space = Space(16_400, 0);

    fn owner(slot: u32) -> Owner {
        let member = MemberId(2);
        Owner { member, slot }
    }

    fn behind(state: &State) -> Vec<u32> {
        Vec::from_iter((0..4).filter(|slot| state.is_behind(SEQUENCE, owner(*slot))))
    }

    #[test]
    fn sessions_draw_in_the_order_of_their_ids_and_others_at_once() {
        let mut state = State::default();
        for slot in [1, 2, 3, 1] {
            state.join(SEQUENCE, owner(slot));
        }
        assert_eq!(behind(&state), [1, 3]);
        state.leave(SEQUENCE, owner(2));
        assert_eq!(behind(&state), [1]);
    }

    #[test]
    fn a_session_that_never_asks_holds_up_the_next_only_for_a_while() {
        let mut state = State::default();
        state.join(SEQUENCE, owner(1));
        state.tick();
        state.join(SEQUENCE, owner(2));
        state.join(SEQUENCE, owner(3));
        (1..DRAW_TICKS).for_each(|_| state.tick());
        assert_eq!(behind(&state), [3]);
    }
}
