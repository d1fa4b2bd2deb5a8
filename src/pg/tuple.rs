//! Converts heap tuples to bytes, and bytes to heap tuples.

use super::guard::{PgError, Result, internal};
use super::relation::Tuple;
use super::sys;
use pgr_core::row::layout::{self, Attr, Attrs, Malformed, Span, varlena_len};
use pgr_core::row::tuple::TupleBytes;
use std::ffi::CStr;
use std::mem::offset_of;

/// The part of a heap tuple that a changeset carries. It is borrowed from the tuple.
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    /// Number of stored attributes. It is smaller than the table's number of columns if the row is
    /// older than the newest column.
    pub natts: usize,
    /// Null bitmap; `None` if nothing is null.
    pub bitmap: Option<&'a [u8]>,
    /// Bytes of the attributes, from `t_hoff` on.
    pub data: &'a [u8],
    /// Whether some value is stored out of line.
    pub external: bool,
}

impl<'a> Row<'a> {
    /// The row as a changeset carries it, if no value is stored out of line.
    #[must_use]
    pub fn bytes(&self) -> TupleBytes<'a> {
        TupleBytes {
            natts: self.natts as u16,
            bitmap: self.bitmap,
            data: self.data,
        }
    }
}

/// The parts of a tuple. They stay in place as long as the tuple (see [`Tuple::from_raw`]).
#[must_use]
pub fn row<'a>(tuple: Tuple) -> Row<'a> {
    // SAFETY: t_data points at t_len bytes that begin with a tuple header; t_hoff lies in them.
    unsafe {
        let header = (*tuple.0).t_data;
        let base = header.cast::<u8>();
        let hoff = usize::from((*header).t_hoff);
        let natts = usize::from((*header).t_infomask2 & sys::HEAP_NATTS_MASK as u16);
        let infomask = u32::from((*header).t_infomask);
        let bitmap = (infomask & sys::HEAP_HASNULL != 0).then(|| {
            let bits = base.add(offset_of!(sys::HeapTupleHeaderData, t_bits));
            std::slice::from_raw_parts(bits.cast_const(), natts.div_ceil(8))
        });
        let len = (*tuple.0).t_len as usize;
        debug_assert!(hoff <= len);
        let data = std::slice::from_raw_parts(base.add(hoff).cast_const(), len - hoff);
        Row {
            natts,
            bitmap,
            data,
            external: infomask & sys::HEAP_HASEXTERNAL != 0,
        }
    }
}

/// Whether a replaced tuple was locked FOR UPDATE, or a key of it has changed. The process that has
/// replaced it needs no lock on the page: no locker that comes later changes the answer.
#[must_use]
pub fn is_locked_exclusively(old: Tuple) -> bool {
    // SAFETY: t_data points at the header of a tuple of the heap.
    u32::from(unsafe { (*(*old.0).t_data).t_infomask2 }) & sys::HEAP_KEYS_UPDATED != 0
}

/// What a tuple has in its field `xmin`.
#[must_use]
pub fn stored_xmin(tuple: Tuple) -> u32 {
    // SAFETY: t_data points at the header of a tuple of the heap.
    unsafe { (*(*tuple.0).t_data).t_choice.t_heap.t_xmin }
}

/// What a frozen tuple has in its field `xmin`. `None` for any other.
#[must_use]
pub fn frozen_xmin(tuple: Tuple) -> Option<u32> {
    const FROZEN: u32 = sys::HEAP_XMIN_COMMITTED | sys::HEAP_XMIN_INVALID;
    // SAFETY: t_data points at the header of a tuple of the heap.
    let flags = u32::from(unsafe { (*(*tuple.0).t_data).t_infomask });
    (flags & FROZEN == FROZEN).then(|| stored_xmin(tuple))
}

/// Memory for one heap tuple at a time.
pub struct TupleBuffer {
    /// An array of `u64`, so that it is aligned like memory from palloc.
    memory: Vec<u64>,
    tuple: sys::HeapTupleData,
}

impl TupleBuffer {
    /// Creates an empty buffer.
    #[must_use]
    pub fn new() -> TupleBuffer {
        // SAFETY: a plain C structure of integers and one pointer.
        let tuple = unsafe { std::mem::zeroed() };
        TupleBuffer {
            memory: Vec::new(),
            tuple,
        }
    }

    /// Forms a heap tuple that the heap functions accept, and whose header they fill in. The tuple
    /// is valid until the next call.
    pub fn form(
        &mut self,
        relation: u32,
        natts: u16,
        bitmap: Option<&[u8]>,
        data: &[u8],
        has_varwidth: bool,
    ) -> Tuple {
        let bits_at = offset_of!(sys::HeapTupleHeaderData, t_bits);
        let hoff = (bits_at + bitmap.map_or(0, <[u8]>::len)).next_multiple_of(8);
        let len = hoff + data.len();
        self.memory.clear();
        self.memory.resize(len.div_ceil(8), 0);
        let base = self.memory.as_mut_ptr().cast::<u8>();
        let header = base.cast::<sys::HeapTupleHeaderData>();
        let mut infomask = 0;
        if bitmap.is_some() {
            infomask |= sys::HEAP_HASNULL;
        }
        if has_varwidth {
            infomask |= sys::HEAP_HASVARWIDTH;
        }
        // SAFETY: `memory` has `len` bytes, which are zeroed and aligned. `hoff` and the bitmap lie
        // within it.
        unsafe {
            (*header).t_infomask = infomask as u16;
            (*header).t_infomask2 = natts;
            (*header).t_hoff = hoff as u8;
            if let Some(bits) = bitmap {
                std::ptr::copy_nonoverlapping(bits.as_ptr(), base.add(bits_at), bits.len());
            }
            std::ptr::copy_nonoverlapping(data.as_ptr(), base.add(hoff), data.len());
        }
        self.tuple.t_len = len as u32;
        self.tuple.t_tableOid = relation;
        self.tuple.t_data = header;
        invalidate(&mut self.tuple.t_self);
        Tuple(&raw mut self.tuple)
    }

    /// Copies a row, to become a new version of it. The copy is valid until the next call.
    pub fn copy(&mut self, old: Tuple) -> Tuple {
        // SAFETY: a live tuple, whose header is as long as its t_hoff says.
        let (len, old) = unsafe { ((*old.0).t_len as usize, &*old.0) };
        self.memory.clear();
        self.memory.resize(len.div_ceil(8), 0);
        let base = self.memory.as_mut_ptr().cast::<u8>();
        let header = base.cast::<sys::HeapTupleHeaderData>();
        let kept = sys::HEAP_HASNULL | sys::HEAP_HASVARWIDTH | sys::HEAP_HASEXTERNAL;
        // SAFETY: `memory` has `len` bytes and is aligned. `t_data` points to as many bytes, which
        // begin with a header.
        unsafe {
            std::ptr::copy_nonoverlapping(old.t_data.cast::<u8>().cast_const(), base, len);
            (*header).t_infomask &= kept as u16;
            (*header).t_infomask2 &= sys::HEAP_NATTS_MASK as u16;
        }
        self.tuple = *old;
        self.tuple.t_data = header;
        Tuple(&raw mut self.tuple)
    }

    /// The bytes of the attributes in the current tuple.
    pub fn data_mut(&mut self) -> &mut [u8] {
        let base = self.memory.as_mut_ptr().cast::<u8>();
        // SAFETY: `memory` has the `t_len` bytes of the tuple, of which the header takes `t_hoff`.
        unsafe {
            let hoff = usize::from((*self.tuple.t_data).t_hoff);
            std::slice::from_raw_parts_mut(base.add(hoff), self.tuple.t_len as usize - hoff)
        }
    }
}

impl Default for TupleBuffer {
    fn default() -> Self {
        Self::new()
    }
}

impl From<Malformed> for PgError {
    fn from(error: Malformed) -> PgError {
        internal(error.to_string())
    }
}

/// Checks a row that came from another server. `spans` receives the places of its values.
pub fn check(attrs: &Attrs, row: &TupleBytes<'_>, spans: &mut Vec<Span>) -> Result<()> {
    if usize::from(row.natts) != attrs.len() {
        return Err(internal(format!(
            "a row has {} columns instead of {}",
            row.natts,
            attrs.len()
        )));
    }
    layout::walk(attrs, attrs.len(), row.bitmap, row.data, spans)?;
    let external = attrs.with_movable(spans).any(|(attr, span)| {
        span.of(row.data)
            .is_some_and(|value| layout::is_external(*attr, value))
    });
    if external {
        return Err(internal("a row points to values of another server"));
    }
    Ok(())
}

/// Whether a row has values of variable width.
#[must_use]
pub fn has_varwidth(attrs: &Attrs, spans: &[Span]) -> bool {
    attrs
        .with_movable(spans)
        .any(|(attr, span)| attr.len < 0 && !span.is_null())
}

/// As ItemPointerSetInvalid.
fn invalidate(tid: &mut sys::ItemPointerData) {
    tid.ip_blkid.bi_hi = u16::MAX;
    tid.ip_blkid.bi_lo = u16::MAX;
    tid.ip_posid = 0;
}

/// Converts an attribute's bytes to a Datum, as `fetch_att` does. If the type is passed by
/// reference, the Datum points into `bytes`.
#[must_use]
pub fn datum(attr: Attr, bytes: &[u8]) -> sys::Datum {
    if !attr.by_value {
        return bytes.as_ptr() as sys::Datum;
    }
    // Extend the sign, as the *GetDatum functions do.
    let value = match bytes.len() {
        1 => i64::from(bytes[0] as i8),
        2 => i64::from(i16::from_le_bytes([bytes[0], bytes[1]])),
        4 => i64::from(i32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])),
        8 => i64::from_le_bytes(bytes.try_into().unwrap_or([0; 8])),
        other => unreachable!("no type of {other} bytes is passed by value"),
    };
    value as sys::Datum
}

/// Calls `visit` with the bytes of a value as a row stores them (`store_att_byval`).
///
/// # Safety
/// `value` must have the type that `attr` describes. If it is passed by reference, it must be in
/// memory, with nothing stored out of line.
pub unsafe fn with_bytes<T>(attr: Attr, value: sys::Datum, visit: impl FnOnce(&[u8]) -> T) -> T {
    if attr.by_value {
        return visit(&value.to_le_bytes()[..attr.len as usize]);
    }
    let first = value as *const u8;
    let bytes = |len| {
        // SAFETY: the caller guarantees the value, which has this length.
        unsafe { std::slice::from_raw_parts(first, len) }
    };
    let len = match attr.len {
        // A varlena with a short header has its length in one byte, and one with a long header in
        // four.
        -1 if bytes(1)[0] & 1 == 1 => Some(usize::from(bytes(1)[0] >> 1)),
        -1 => varlena_len(bytes(4)),
        // SAFETY: the caller guarantees a C string.
        -2 => Some(unsafe { CStr::from_ptr(first.cast()) }.count_bytes() + 1),
        fixed => Some(fixed as usize),
    };
    visit(bytes(len.expect("a value has a length")))
}
