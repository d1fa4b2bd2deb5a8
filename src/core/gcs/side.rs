//! The frames that go beside the total order. The engine does not see them.

/// A kind of them, as its first byte. No frame of the engine begins with one of these.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Side {
    /// A new copy of the data.
    Transfer = 0xC0,
    /// The health of a member.
    Vitals = 0xC1,
    /// Locks and leases.
    Locks = 0xC2,
    /// A client's cancel request.
    Cancel = 0xC3,
}

impl Side {
    /// The kind of a frame; `None` if it is the engine's.
    #[must_use]
    pub fn of(frame: &[u8]) -> Option<Side> {
        let first = *frame.first()?;
        [Side::Transfer, Side::Vitals, Side::Locks, Side::Cancel]
            .into_iter()
            .find(|side| *side as u8 == first)
    }
}
