//! Encodes and decodes little-endian fields. Every length is checked before its use.

use crate::codec::Codec;
use crate::gcs::chunks::Chunks;
use crate::limits::SHARED_FROM_BYTES;
use bytes::{Buf, Bytes};
use smallvec::SmallVec;

/// A byte string does not have the expected content.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CodecError {
    /// It ends within a field.
    #[error("ends within a field")]
    Short,
    /// A length or a count exceeds its limit.
    #[error("has a length beyond its bound")]
    TooLong,
    /// A field has a value that is never written.
    #[error("has a field with an unknown value")]
    Value,
    /// Bytes are left after the last field.
    #[error("has bytes left over")]
    Trailing,
}

/// Takes fields from the front of a byte string. Longer parts are shared, not copied.
pub struct Fields(Bytes);

impl Fields {
    /// Starts at the beginning of `bytes`.
    pub fn new(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// Number of bytes that are left.
    pub fn left(&self) -> usize {
        self.0.len()
    }

    fn need(&self, n: usize) -> Result<(), CodecError> {
        if self.0.len() < n {
            Err(CodecError::Short)
        } else {
            Ok(())
        }
    }

    /// A number.
    pub fn get<T: Codec>(&mut self) -> Result<T, CodecError> {
        let mut rest = &self.0[..];
        let value = T::get(&mut rest).ok_or(CodecError::Short)?;
        self.0.advance(self.0.len() - rest.len());
        Ok(value)
    }

    /// A boolean, 0 or 1.
    pub fn bool(&mut self) -> Result<bool, CodecError> {
        match self.get::<u8>()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(CodecError::Value),
        }
    }

    /// A length of four bytes, at most `max`, followed by that many bytes.
    pub fn bytes(&mut self, max: usize) -> Result<Bytes, CodecError> {
        let len = self.get::<u32>()? as usize;
        if len > max {
            return Err(CodecError::TooLong);
        }
        self.need(len)?;
        Ok(self.0.split_to(len))
    }

    /// Like [`Fields::bytes`], but as UTF-8.
    pub fn string(&mut self, max: usize) -> Result<String, CodecError> {
        let bytes = self.bytes(max)?;
        String::from_utf8(bytes.to_vec()).map_err(|_| CodecError::Value)
    }

    /// A count of four bytes, at most `max`, of items that have at least `each` bytes.
    pub fn count(&mut self, max: usize, each: usize) -> Result<usize, CodecError> {
        let n = self.get::<u32>()? as usize;
        if n > max {
            return Err(CodecError::TooLong);
        }
        self.need(n.saturating_mul(each))?;
        Ok(n)
    }

    /// All bytes that are left.
    pub fn rest(self) -> Bytes {
        self.0
    }

    /// Checks that no bytes are left.
    pub fn end(self) -> Result<(), CodecError> {
        if self.0.is_empty() {
            Ok(())
        } else {
            Err(CodecError::Trailing)
        }
    }
}

/// Appends a length of four bytes, followed by the bytes.
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    let len = u32::try_from(bytes.len()).expect("callers bound what they encode");
    out.extend_from_slice(&len.to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Like [`put_bytes`], for the bytes of all these chunks.
pub fn put_chunks(out: &mut Vec<u8>, chunks: &[Bytes]) {
    put_count(out, chunks.iter().map(Bytes::len).sum());
    for chunk in chunks {
        out.extend_from_slice(chunk);
    }
}

/// Appends a count of four bytes.
pub fn put_count(out: &mut Vec<u8>, n: usize) {
    let n = u32::try_from(n).expect("callers bound what they encode");
    out.extend_from_slice(&n.to_le_bytes());
}

fn is_shared(len: usize) -> bool {
    len >= SHARED_FROM_BYTES
}

/// Writes fields, and puts long byte strings between them without a copy.
pub struct Writer {
    /// The fields so far.
    pub fields: Vec<u8>,
    /// Shared chunks, each with the number of bytes of `fields` before it.
    shared: SmallVec<(usize, Bytes), 1>,
}

impl Writer {
    /// Begins with room for so many bytes of fields.
    pub fn with_capacity(bytes: usize) -> Self {
        Self {
            fields: Vec::with_capacity(bytes),
            shared: SmallVec::new(),
        }
    }

    /// Bytes that [`Writer::share`] adds to the fields for a string of this length.
    pub fn copied(len: usize) -> usize {
        size_of::<u32>() + if is_shared(len) { 0 } else { len }
    }

    /// Like [`put_chunks`].
    pub fn share(&mut self, chunks: &[Bytes]) {
        let len = chunks.iter().map(Bytes::len).sum();
        if is_shared(len) {
            put_count(&mut self.fields, len);
            let at = self.fields.len();
            (self.shared).extend(chunks.iter().map(|chunk| (at, chunk.clone())));
        } else {
            put_chunks(&mut self.fields, chunks);
        }
    }

    /// Everything that was written.
    pub fn finish(self) -> Chunks {
        let (mut fields, mut done) = (Bytes::from(self.fields), 0);
        let mut all = Chunks::with_capacity(2 * self.shared.len() + 1);
        for (at, chunk) in self.shared {
            all.push(fields.split_to(at - done));
            all.push(chunk);
            done = at;
        }
        all.push(fields);
        all
    }
}
