//! The slots with which a subscriber copies tables.
//!
//! There are two kinds of slots: failover slots, which show positions, and slots of one member,
//! which show LSNs. The subscriber compares the progress of a table's slot with that of its main
//! slot, and would skip changes if the two were of different kinds. It asks for the kind that its
//! subscription's option `failover` names, which need not be that of the main slot. Nothing tells
//! the publisher which slot is the main one.

/// Whether a slot's name has the form that `ReplicationSlotNameForTablesync` generates.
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
    /// The database has no such slot.
    None,
    /// The database has such slots, and nobody streams from them.
    Idle,
    /// Somebody streams from such a slot, as a subscriber does while it copies tables.
    Active,
}

/// Whether a table's slot gets the kind that the subscriber has asked for, and not the other kind.
/// `asked` and `other` tell which possible main slots of these two kinds exist. Returns `None` if
/// the kind of the main slot is in doubt. `is_guess` says that the subscriber has named no kind, so
/// that the group's default counts as the one it has asked for.
#[must_use]
pub const fn gets_asked_kind(asked: Presence, other: Presence, is_guess: bool) -> Option<bool> {
    match (asked, other) {
        (Presence::None, Presence::Idle | Presence::Active) => Some(false),
        (Presence::Idle, Presence::Active) => None,
        (Presence::Active, Presence::Active) if is_guess => None,
        _ => Some(true),
    }
}
