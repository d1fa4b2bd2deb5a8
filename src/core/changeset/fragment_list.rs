//! The list at the end of a changeset that says which of its fragments count.

/// Identifies the transaction of a fragment, within an incarnation of its member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FragmentsOf {
    /// Process slot of the worker, which runs one transaction at a time.
    pub worker: u32,
    /// Ticket of the transaction in this slot.
    pub ticket: u64,
}

/// Size of an encoded [`FragmentsOf`].
pub const FRAGMENTS_OF_BYTES: usize = 12;
/// Size of an encoded [`Counted`]: number u32, bytes u32.
pub const COUNTED_BYTES: usize = 8;

/// The part of a fragment that counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Counted {
    /// Number of the fragment, from 0 in the order of sending.
    pub number: u32,
    /// Bytes of its entries that count; not 0.
    pub bytes: u32,
}

crate::codec::fields!(Counted { number, bytes });

impl Counted {
    pub(super) fn encode(self) -> [u8; COUNTED_BYTES] {
        let mut out = [0; COUNTED_BYTES];
        out[..4].copy_from_slice(&self.number.to_le_bytes());
        out[4..].copy_from_slice(&self.bytes.to_le_bytes());
        out
    }

    pub(super) fn decode(b: [u8; COUNTED_BYTES]) -> Counted {
        let [n0, n1, n2, n3, b0, b1, b2, b3] = b;
        Counted {
            number: u32::from_le_bytes([n0, n1, n2, n3]),
            bytes: u32::from_le_bytes([b0, b1, b2, b3]),
        }
    }
}

impl FragmentsOf {
    /// Encodes the worker u32 and the ticket u64, little endian.
    #[must_use]
    pub fn encode(self) -> [u8; FRAGMENTS_OF_BYTES] {
        let mut out = [0; FRAGMENTS_OF_BYTES];
        out[..4].copy_from_slice(&self.worker.to_le_bytes());
        out[4..].copy_from_slice(&self.ticket.to_le_bytes());
        out
    }

    /// Decodes what [`FragmentsOf::encode`] wrote.
    #[must_use]
    pub fn decode(b: &[u8; FRAGMENTS_OF_BYTES]) -> FragmentsOf {
        let [w0, w1, w2, w3, ticket @ ..] = *b;
        FragmentsOf {
            worker: u32::from_le_bytes([w0, w1, w2, w3]),
            ticket: u64::from_le_bytes(ticket),
        }
    }
}

/// The fragments of a changeset that count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FragmentList<'a> {
    /// The transaction.
    pub of: FragmentsOf,
    /// Encoded [`Counted`]s.
    pub(super) counted: &'a [u8],
}

impl<'a> FragmentList<'a> {
    /// The fragments that count, in order.
    pub fn counted(&self) -> impl Iterator<Item = Counted> + use<'a> {
        let all = self.counted.as_chunks::<COUNTED_BYTES>().0;
        all.iter().map(|b| Counted::decode(*b))
    }
}
