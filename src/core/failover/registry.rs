//! The group's list of failover slots. Every member changes it by the same requests, at their GIDs.
//!
//! Requests are idempotent: applying those of a GID again has no further effect, even if the stored
//! list already reflects some of them. So the list can be stored without a transaction.

use super::position::Lsn;
use crate::codec::{fields, variants};
use crate::ids::{Gid, MemberId};
use crate::limits::FAILOVER_SLOTS_MAX;

/// A member's right to create a slot, or to stream from it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Hold {
    /// The member; 0 for none.
    pub member: MemberId,
    /// GID of the request that gave the right.
    pub since: Gid,
}

fields!(Hold { member, since });

impl Hold {
    /// The hold of a slot that nobody uses.
    pub const NONE: Hold = Hold {
        member: MemberId(0),
        since: Gid::ZERO,
    };

    /// Whether a request may override this hold. It may if the slot is free, or if this is the hold
    /// `known`, which the sender of the request has found to be stale.
    fn yields_to(self, known: Hold) -> bool {
        self == Hold::NONE || self == known
    }
}

/// A failover slot. Its encoding has the same length all its life.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Slot {
    /// GID at which the slot was announced. A later slot of the same name has another id.
    pub id: Gid,
    /// Name of the slot.
    pub name: Vec<u8>,
    /// Number of the slot's database.
    pub database: u32,
    /// Name of its output plugin.
    pub plugin: Vec<u8>,
    /// If the slot belonged to one member before it became a failover slot, the end of that
    /// member's WAL at the time of the change; otherwise 0.
    pub former_lsn: Lsn,
    /// While the slot is being created, the task number under which members answer whether they
    /// have made a copy (`worker/inquiry.rs`); afterwards 0.
    pub task: u32,
    /// The member that is creating the slot, or streams from it.
    pub hold: Hold,
    /// The last GID that its consumer has confirmed.
    pub consumed: Gid,
    /// Equal to `consumed`, or higher if the GIDs that directly follow `consumed` are requests
    /// about slots. Those have no output, so the slot passes them without a confirmation.
    pub confirmed: Gid,
    /// Transactions that are prepared after this GID are decoded at PREPARE. [`NO_TWO_PHASE`] if
    /// none are.
    pub two_phase: Gid,
}

fields!(Slot {
    id,
    name,
    database,
    plugin,
    former_lsn,
    task,
    hold,
    consumed,
    confirmed,
    two_phase
});

/// The highest task number of a slot. Higher numbers belong to other kinds of questions
/// (`worker/inquiry.rs`).
pub const TASK_MAX: u32 = 255;

/// See [`Slot::two_phase`].
pub const NO_TWO_PHASE: Gid = Gid::UNPLACED;

impl Slot {
    /// Whether the slot is only announced: it is still being created, and has no position yet.
    #[must_use]
    pub const fn is_announced(&self) -> bool {
        self.task != 0
    }

    /// The slot's name, for messages.
    #[must_use]
    pub fn title(&self) -> String {
        String::from_utf8_lossy(&self.name).into_owned()
    }
}

/// A change of one slot. All requests but `Announce` name the slot by its `id`, and do nothing if
/// it is gone.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Request {
    /// All members are to make a copy, unless the name is taken or the list is full.
    Announce {
        name: Vec<u8>,
        database: u32,
        plugin: Vec<u8>,
        former_lsn: Lsn,
    },
    /// The announced slot gets its position.
    Create {
        id: Gid,
        confirmed: Gid,
        two_phase: Gid,
    },
    /// The sender gets the hold in order to stream, if the slot is free or still has the hold
    /// `stale`.
    Take { id: Gid, stale: Hold },
    /// The slot's consumer has confirmed everything up to a GID.
    Confirm { id: Gid, gid: Gid },
    /// A hold has ended. If the slot is only announced, its creation has failed, and it is removed.
    Release { id: Gid, hold: Hold },
    /// See [`Slot::two_phase`].
    TwoPhase { id: Gid, from: Gid },
    /// The slot is dropped, if it is free or still has the hold `stale`.
    Drop { id: Gid, stale: Hold },
}

variants!(Request {
    1 => Announce { name, database, plugin, former_lsn },
    2 => Create { id, confirmed, two_phase },
    3 => Take { id, stale },
    4 => Confirm { id, gid },
    5 => Release { id, hold },
    6 => TwoPhase { id, from },
    7 => Drop { id, stale },
});

/// Applies the requests that a member has sent together, and that have got this GID.
pub fn apply(slots: &mut Vec<Slot>, requests: &[Request], member: MemberId, at: Gid) {
    let hold = Hold { member, since: at };
    for request in requests {
        apply_one(slots, request, hold);
    }
    // The GID of these requests has no output, so slots that are up to date pass it at once. If
    // consumers had to confirm it, each confirmation would take a new GID, which would have to be
    // confirmed in turn.
    for slot in slots {
        if !slot.is_announced() && slot.confirmed.0.checked_add(1) == Some(at.0) {
            slot.confirmed = at;
        }
    }
}

fn apply_one(slots: &mut Vec<Slot>, request: &Request, sender: Hold) {
    let mut change = |id: Gid, change: &dyn Fn(&mut Slot)| {
        (slots.iter_mut().filter(|slot| slot.id == id)).for_each(change);
    };
    match *request {
        Request::Announce {
            ref name,
            database,
            ref plugin,
            former_lsn,
        } => {
            if slots.len() < FAILOVER_SLOTS_MAX && slots.iter().all(|slot| slot.name != *name) {
                let is_free = |task: &u32| slots.iter().all(|slot| slot.task != *task);
                let task = (1..TASK_MAX).find(is_free).unwrap_or(TASK_MAX);
                slots.push(Slot {
                    id: sender.since,
                    name: name.clone(),
                    database,
                    plugin: plugin.clone(),
                    former_lsn,
                    task,
                    hold: sender,
                    consumed: Gid::ZERO,
                    confirmed: Gid::ZERO,
                    two_phase: NO_TWO_PHASE,
                });
            }
        }
        Request::Create {
            id,
            confirmed,
            two_phase,
        } => change(id, &|slot| {
            if slot.is_announced() {
                (slot.task, slot.hold, slot.two_phase) = (0, Hold::NONE, two_phase);
                (slot.consumed, slot.confirmed) = (confirmed, confirmed);
            }
        }),
        Request::Take { id, stale } => change(id, &|slot| {
            if slot.hold.yields_to(stale) {
                slot.hold = sender;
            }
        }),
        Request::Confirm { id, gid } => change(id, &|slot| {
            (slot.consumed, slot.confirmed) = (slot.consumed.max(gid), slot.confirmed.max(gid));
        }),
        Request::TwoPhase { id, from } => change(id, &|slot| slot.two_phase = from),
        Request::Release { id, hold } => {
            change(id, &|slot| {
                if slot.hold == hold && !slot.is_announced() {
                    slot.hold = Hold::NONE;
                }
            });
            slots.retain(|slot| slot.id != id || slot.hold != hold || !slot.is_announced());
        }
        Request::Drop { id, stale } => {
            slots.retain(|slot| slot.id != id || !slot.hold.yields_to(stale));
        }
    }
}
