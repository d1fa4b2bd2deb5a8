//! The slots with which a subscriber copies tables.
//!
//! The subscriber compares their positions with those of its main slot, and would skip changes if
//! one had LSNs and the other positions. It asks for the kind that its subscription names, which
//! need not be that of the main slot. Nothing tells the publisher which slot that is.

/// Whether a name is one of `ReplicationSlotNameForTablesync`.
#[must_use]
pub fn is_name(name: &[u8]) -> bool {
    let is_number = |part: &[u8]| !part.is_empty() && part.iter().all(u8::is_ascii_digit);
    let parts: Vec<&[u8]> = name.split(|byte| *byte == b'_').collect();
    matches!(parts[..], [b"pg", subscription, b"sync", table, system]
        if [subscription, table, system].into_iter().all(is_number))
}

/// Whether a database has slots of a kind that could be a subscriber's main slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Presence {
    /// It has none.
    None,
    /// It has some, and nobody streams from them.
    Idle,
    /// Somebody streams from one, as a subscriber does while it copies tables.
    Active,
}

/// Whether the slot gets the kind that was asked for. Otherwise it gets the other one. `None` if
/// the kind of the main slot is in doubt. `is_guess` says that the subscriber has named no kind,
/// and the group's default stands in for that.
#[must_use]
pub const fn gets_asked_kind(asked: Presence, other: Presence, is_guess: bool) -> Option<bool> {
    match (asked, other) {
        (Presence::None, Presence::Idle | Presence::Active) => Some(false),
        (Presence::Idle, Presence::Active) => None,
        (Presence::Active, Presence::Active) if is_guess => None,
        _ => Some(true),
    }
}
