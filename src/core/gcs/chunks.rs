//! Bytes that lie in several places, so that a message gets headers and travels without a copy.

use bytes::Bytes;
use smallvec::SmallVec;

/// A byte string in chunks that it shares with others. Two are equal if their bytes are.
#[derive(Clone, Debug, Default)]
pub struct Chunks {
    /// None is empty. A small message has an envelope and its content.
    chunks: SmallVec<Bytes, 2>,
    len: usize,
}

impl Chunks {
    /// No bytes, and room for so many chunks.
    #[must_use]
    pub fn with_capacity(chunks: usize) -> Chunks {
        Chunks {
            chunks: SmallVec::with_capacity(chunks),
            len: 0,
        }
    }

    /// Number of bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The chunks in order.
    #[must_use]
    pub fn as_slice(&self) -> &[Bytes] {
        &self.chunks
    }

    /// Appends a chunk.
    pub fn push(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.len += chunk.len();
            self.chunks.push(chunk);
        }
    }

    /// Puts a header in front of these bytes.
    #[must_use]
    pub fn behind(self, header: impl Into<Bytes>) -> Chunks {
        std::iter::once(header.into()).chain(self).collect()
    }

    /// Drops the first `count` bytes.
    #[must_use]
    pub fn skip(self, mut count: usize) -> Chunks {
        let rest = |mut chunk: Bytes| {
            count -= chunk.split_to(count.min(chunk.len())).len();
            chunk
        };
        self.into_iter().map(rest).collect()
    }

    /// A copy of the first bytes, if there are so many.
    #[must_use]
    pub fn first<const N: usize>(&self) -> Option<[u8; N]> {
        let (mut first, mut bytes) = ([0; N], self.bytes());
        for byte in &mut first {
            *byte = bytes.next()?;
        }
        Some(first)
    }

    /// Cuts the bytes into parts of this size. The last one may be shorter.
    #[must_use]
    pub fn parts(self, size: usize) -> Vec<Chunks> {
        let mut parts = vec![Chunks::default(); self.len.div_ceil(size)];
        let mut at = 0;
        for mut chunk in self {
            while !chunk.is_empty() {
                let taken = chunk.len().min(size - at % size);
                parts[at / size].push(chunk.split_to(taken));
                at += taken;
            }
        }
        parts
    }

    /// Whether these are the bytes.
    #[must_use]
    pub fn equals(&self, bytes: &[u8]) -> bool {
        let rest =
            (self.chunks.iter()).try_fold(bytes, |rest, chunk| rest.strip_prefix(&chunk[..]));
        rest.is_some_and(<[u8]>::is_empty)
    }

    /// The bytes in one piece. They are copied if there are several chunks.
    #[must_use]
    pub fn joined(&self) -> Bytes {
        match self.as_slice() {
            [one] => one.clone(),
            all => all.concat().into(),
        }
    }

    fn bytes(&self) -> impl Iterator<Item = u8> {
        self.chunks.iter().flatten().copied()
    }
}

impl PartialEq for Chunks {
    fn eq(&self, other: &Chunks) -> bool {
        self.bytes().eq(other.bytes())
    }
}

impl Eq for Chunks {}

impl From<Bytes> for Chunks {
    fn from(bytes: Bytes) -> Chunks {
        std::iter::once(bytes).collect()
    }
}

impl From<Vec<u8>> for Chunks {
    fn from(bytes: Vec<u8>) -> Chunks {
        Bytes::from(bytes).into()
    }
}

impl FromIterator<Bytes> for Chunks {
    fn from_iter<I: IntoIterator<Item = Bytes>>(chunks: I) -> Chunks {
        let chunks = chunks.into_iter();
        let mut all = Chunks::with_capacity(chunks.size_hint().0);
        chunks.for_each(|chunk| all.push(chunk));
        all
    }
}

impl IntoIterator for Chunks {
    type Item = Bytes;
    type IntoIter = smallvec::IntoIter<Bytes, 2>;

    fn into_iter(self) -> Self::IntoIter {
        self.chunks.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn only_the_bytes_matter(
            pieces in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..6), 0..8),
            size in 1usize..9,
        ) {
            let flat = pieces.concat();
            let chunks: Chunks = pieces.into_iter().map(Bytes::from).collect();
            prop_assert_eq!((chunks.len(), chunks.joined()), (flat.len(), flat.clone().into()));
            prop_assert_eq!(chunks.first::<7>(), flat.first_chunk().copied());
            prop_assert!(chunks.equals(&flat) && chunks == flat.clone().into());

            let longer = [&flat[..], &[0]].concat();
            let mut others = vec![longer];
            if let Some((last, rest)) = flat.split_last() {
                others.extend([rest.to_vec(), [rest, &[!last]].concat()]);
            }
            for other in others {
                prop_assert!(!chunks.equals(&other) && chunks != other.into());
            }

            prop_assert!(chunks.clone().skip(size).equals(&flat[size.min(flat.len())..]));

            let headed = chunks.behind(vec![1, 2]);
            let parts: Vec<Bytes> = headed.parts(size).iter().map(Chunks::joined).collect();
            let flat = [&[1, 2], &flat[..]].concat();
            prop_assert_eq!(parts, flat.chunks(size).collect::<Vec<_>>());
        }
    }
}
