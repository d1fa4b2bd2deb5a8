//! Where the whole records of some WAL lie. `pg_waldump` fails alike outside of them and at damage,
//! so it is asked only for these. The layout is that of `access/xlog_internal.h`.

use std::io::{self, Read};
use std::ops::Range;

/// Bits of `xlp_info`.
const FIRST_IS_CONTRECORD: u16 = 1;
const LONG_HEADER: u16 = 2;
const SHORT_HEADER_BYTES: usize = 24;
const LONG_HEADER_BYTES: usize = 40;
const PAGE_BYTES: usize = 8192;
const ALIGNMENT: usize = 8;

/// The offsets of the records that begin and end in these consecutive segments. It judges nothing:
/// damage among them is left to their reader.
pub fn whole(mut wal: impl Read) -> io::Result<Option<Range<u64>>> {
    let (mut page, mut start, mut end) = ([0; PAGE_BYTES], None, None);
    for offset in (0..).step_by(PAGE_BYTES) {
        match wal.read_exact(&mut page) {
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => break,
            read => read?,
        }
        let length_at = |at: usize| Some(u32::from_ne_bytes(*page.get(at..)?.first_chunk()?));
        let info = u16::from_ne_bytes([page[2], page[3]]);
        let mut at = match info & LONG_HEADER {
            0 => SHORT_HEADER_BYTES,
            _ => LONG_HEADER_BYTES,
        };
        // `xlp_rem_len`, and then `xl_tot_len` of each record. Zeros follow the last one.
        let mut rest = length_at(16).filter(|_| info & FIRST_IS_CONTRECORD != 0);
        while let Some(length @ 1..) = rest.or_else(|| length_at(at)) {
            if rest.take().is_none() {
                start.get_or_insert(offset + at as u64);
            }
            at += length as usize;
            if start.is_some() && at <= PAGE_BYTES {
                end = Some(offset + at as u64);
            }
            at = at.next_multiple_of(ALIGNMENT);
        }
    }
    Ok(start.zip(end).map(|(start, end)| start..end))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A page that begins with so many bytes of an earlier record, and then has records of these
    /// lengths.
    fn page(rest: u32, lengths: &[u32]) -> Vec<u8> {
        let mut page = vec![0; PAGE_BYTES];
        page[2..4].copy_from_slice(&u16::from(rest > 0).to_ne_bytes());
        page[16..20].copy_from_slice(&rest.to_ne_bytes());
        let mut at = SHORT_HEADER_BYTES + rest as usize;
        for length in lengths {
            at = at.next_multiple_of(ALIGNMENT);
            page[at..at + 4].copy_from_slice(&length.to_ne_bytes());
            at += *length as usize;
        }
        page
    }

    #[test]
    fn only_records_that_begin_and_end_count() {
        let whole = |pages: &[Vec<u8>]| whole(&*pages.concat()).expect("memory");
        let zeros = || page(0, &[]);
        assert_eq!(whole(&[page(0, &[30, 50]), zeros()]), Some(24..106));
        assert_eq!(whole(&[page(9000, &[]), page(832, &[]), zeros()]), None);
        assert_eq!(whole(&[page(100, &[9000])]), None);
        assert_eq!(whole(&[page(100, &[40, 9000])]), Some(128..168));
        assert_eq!(whole(&[page(0, &[9000]), page(832, &[])]), Some(24..9048));
        assert_eq!(whole(&[page(0, &[8168])]), Some(24..8192));
        // A switch has begun in the segment before.
        let after_switch = [page(16, &[]), zeros(), page(0, &[30])];
        assert_eq!(whole(&after_switch), Some(16408..16438));
    }
}
