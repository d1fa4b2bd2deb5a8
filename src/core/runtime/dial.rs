//! Decides when to dial which member. Every member of the view that is not connected is dialled,
//! after pauses that grow with each failure.
//!
//! The member with the lower number dials at once. The other one waits a while and then dials too,
//! because the lower one may not know of it. This happens if the lower one was away when the other
//! one joined.
//!
//! If the address of one of the two changes, the lower one dials again while they are still
//! connected, and its new connection replaces the old one.

use super::resolve::Lookup;
use crate::gcs::View;
use crate::ids::MemberId;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Ticks for which the member with the higher number waits for the other one to dial.
const HEAD_START_TICKS: u32 = 10;
/// Longest pause between two attempts, in ticks. [`HEAD_START_TICKS`] may be added to it.
const PAUSE_TICKS_MAX: u32 = 32;

/// All members except this one.
pub struct Dials {
    me: MemberId,
    /// Address at which the others reach this member.
    address: String,
    targets: BTreeMap<MemberId, Target>,
}

struct Target {
    address: String,
    state: State,
    /// Number of failed attempts since the last connection.
    failures: u32,
    /// Whether one of the two has moved since the last attempt began.
    is_stale: bool,
}

enum State {
    /// Number of ticks until the next attempt.
    Pausing(u32),
    /// The member's address is being looked up.
    Looking(Lookup),
    /// The member was dialled. [`Dials::up`] or [`Dials::failed`] follows.
    Dialling,
    Up,
}

impl Dials {
    pub fn new(me: MemberId) -> Dials {
        Dials {
            me,
            address: String::new(),
            targets: BTreeMap::new(),
        }
    }

    /// Sets the membership. Returns the members that have left it.
    pub fn set_view(&mut self, view: &View) -> Vec<MemberId> {
        let member = |id: MemberId| view.members.iter().find(|m| m.id == id);
        let gone: Vec<MemberId> = self
            .targets
            .keys()
            .copied()
            .filter(|id| member(*id).is_none())
            .collect();
        for id in &gone {
            self.targets.remove(id);
        }
        let address = member(self.me)
            .map_or(&self.address, |m| &m.address)
            .clone();
        let has_moved = !self.address.is_empty() && self.address != address;
        self.address = address;
        for m in view.members.iter().filter(|m| m.id != self.me) {
            let pause = self.pause(m.id, 0);
            let target = self.targets.entry(m.id).or_insert_with(|| Target {
                address: String::new(),
                state: State::Pausing(pause),
                failures: 0,
                is_stale: false,
            });
            let moves = has_moved || !target.address.is_empty() && target.address != m.address;
            target.is_stale |= moves && self.me < m.id;
            target.address.clone_from(&m.address);
        }
        gone
    }

    /// Dials again as after a change of this member's address.
    pub fn again(&mut self) {
        for (_, target) in self.targets.range_mut(self.me..) {
            target.is_stale = true;
        }
    }

    /// Counts a tick, and appends the members that must be dialled now, with their addresses.
    pub fn tick(&mut self, now: &mut Vec<(MemberId, SocketAddr)>) {
        let mut failed = Vec::new();
        for (id, target) in &mut self.targets {
            // An attempt at the old address ends first, or its connection could replace the new
            // one.
            if !matches!(target.state, State::Dialling) && std::mem::take(&mut target.is_stale) {
                target.state = State::Pausing(0);
            }
            let lookup = match std::mem::replace(&mut target.state, State::Dialling) {
                State::Pausing(0) => Lookup::start(&target.address),
                State::Pausing(ticks) => {
                    target.state = State::Pausing(ticks - 1);
                    continue;
                }
                State::Looking(lookup) => lookup,
                same @ (State::Dialling | State::Up) => {
                    target.state = same;
                    continue;
                }
            };
            match lookup.poll() {
                Ok(Ok(address)) => now.push((*id, address)),
                Ok(Err(_)) => failed.push(*id),
                Err(lookup) => target.state = State::Looking(lookup),
            }
        }
        for id in failed {
            self.failed(id);
        }
    }

    /// Records that a connection to the member is up, no matter which end has dialled.
    pub fn up(&mut self, id: MemberId) {
        if let Some(target) = self.targets.get_mut(&id) {
            target.state = State::Up;
            target.failures = 0;
        }
    }

    /// Records that the connection to the member has ended.
    pub fn down(&mut self, id: MemberId) {
        let pause = self.pause(id, 0);
        if let Some(target) = self.targets.get_mut(&id) {
            target.state = State::Pausing(pause);
        }
    }

    /// Records that dialling has failed.
    pub fn failed(&mut self, id: MemberId) {
        let failures = self
            .targets
            .get(&id)
            .map_or(0, |t| t.failures.saturating_add(1));
        let pause = self.pause(id, failures);
        if let Some(target) = self.targets.get_mut(&id)
            && !matches!(target.state, State::Up)
        {
            target.failures = failures;
            target.state = State::Pausing(pause);
        }
    }

    fn pause(&self, id: MemberId, failures: u32) -> u32 {
        let grown = if failures == 0 {
            0
        } else {
            1 << failures.min(PAUSE_TICKS_MAX.ilog2())
        };
        grown + if self.me < id { 0 } else { HEAD_START_TICKS }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gcs::MemberInfo;

    fn view(ids: &[u16]) -> View {
        let member = |id: &u16| MemberInfo {
            id: MemberId(*id),
            address: format!("127.0.0.1:{}", 7000 + id),
            voter: true,
        };
        View {
            seq: 0,
            members: ids.iter().map(member).collect(),
        }
    }

    /// Counts the ticks until this member is dialled.
    fn ticks_until(dials: &mut Dials, id: u16) -> u32 {
        for tick in 0..100 {
            let mut now = Vec::new();
            dials.tick(&mut now);
            if now
                .iter()
                .any(|(m, a)| *m == MemberId(id) && a.port() == 7000 + id)
            {
                return tick;
            }
        }
        panic!("never dialled");
    }

    #[test]
    fn the_lower_dials_first_and_the_higher_in_the_end() {
        let mut dials = Dials::new(MemberId(2));
        assert!(dials.set_view(&view(&[1, 2, 3])).is_empty());
        assert_eq!(ticks_until(&mut dials, 3), 0);
        assert_eq!(ticks_until(&mut dials, 1), HEAD_START_TICKS - 1);
    }

    #[test]
    fn pauses_grow_to_a_bound_and_start_over_after_success() {
        let mut dials = Dials::new(MemberId(1));
        dials.set_view(&view(&[1, 2]));
        let mut pauses = Vec::new();
        for _ in 0..7 {
            pauses.push(ticks_until(&mut dials, 2));
            dials.failed(MemberId(2));
        }
        assert_eq!(pauses, [0, 2, 4, 8, 16, 32, 32]);
        dials.up(MemberId(2));
        // If a second attempt fails, the connection of the first one remains.
        dials.failed(MemberId(2));
        let mut now = Vec::new();
        dials.tick(&mut now);
        assert!(now.is_empty());
        dials.down(MemberId(2));
        assert_eq!(ticks_until(&mut dials, 2), 0);
    }

    #[test]
    fn the_lower_dials_again_when_one_of_the_two_has_moved() {
        let dialled = |me: u16, moves: usize| {
            let mut dials = Dials::new(MemberId(me));
            let mut view = view(&[1, 2, 3]);
            dials.set_view(&view);
            for id in 1..=3 {
                dials.up(MemberId(id));
            }
            dials.set_view(&view);
            view.members[moves - 1].address = "127.0.0.1:1".into();
            dials.set_view(&view);
            let mut now = Vec::new();
            dials.tick(&mut now);
            now.into_iter().map(|(id, _)| id.0).collect::<Vec<_>>()
        };
        assert_eq!((dialled(1, 1), dialled(1, 3)), (vec![2, 3], vec![3]));
        assert_eq!((dialled(2, 2), dialled(2, 1)), (vec![3], vec![]));
        assert!(dialled(3, 3).is_empty());
    }

    #[test]
    fn a_connection_that_was_dialled_before_a_move_is_replaced() {
        let mut dials = Dials::new(MemberId(1));
        dials.set_view(&view(&[1, 2]));
        assert_eq!(ticks_until(&mut dials, 2), 0);
        dials.again();
        dials.up(MemberId(2));
        assert_eq!(ticks_until(&mut dials, 2), 0);
    }

    #[test]
    fn who_left_is_dialled_no_more() {
        let mut dials = Dials::new(MemberId(1));
        dials.set_view(&view(&[1, 2, 3]));
        assert_eq!(dials.set_view(&view(&[1, 3])), [MemberId(2)]);
        let mut now = Vec::new();
        dials.tick(&mut now);
        assert_eq!(now.len(), 1);
    }
}
