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
    /// A [`padding`].
    Padding = 0xC4,
}

/// More than a packet has, even a jumbo frame.
const PADDING_BYTES: usize = 10 << 10;

/// A frame that only fills packets. A network that drops large packets passes heartbeats, but
/// nothing that follows this on its connection.
#[must_use]
pub fn padding(wants_answer: bool) -> Vec<u8> {
    let mut frame = vec![Side::Padding as u8, wants_answer.into()];
    frame.resize(PADDING_BYTES, 0);
    frame
}

/// The answer to a [`padding`], which tries the other direction.
#[must_use]
pub fn answer_to_padding(frame: &[u8]) -> Option<Vec<u8>> {
    (frame.get(1) == Some(&1)).then(|| padding(false))
}

impl Side {
    /// The kind of a frame; `None` if it is the engine's.
    #[must_use]
    pub fn of(frame: &[u8]) -> Option<Side> {
        let first = *frame.first()?;
        [
            Side::Transfer,
            Side::Vitals,
            Side::Locks,
            Side::Cancel,
            Side::Padding,
        ]
        .into_iter()
        .find(|side| *side as u8 == first)
    }
}
