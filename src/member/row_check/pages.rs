//! Computes the digest of a table that has no key for pieces, with a new snapshot for every few
//! pages.
//!
//! Rows that were added after the question are left out. A row that is updated or deleted meanwhile
//! counts only on the members that have read it before. So equal digests show equal rows, but
//! different ones show nothing, and the leader then asks for the table with one snapshot.

use super::digest::{self, Read};
use crate::pg::guard::Result;
use crate::pg::heap::{self, Snapshot};
use crate::pg::scan::TableScan;
use crate::pg::snapshots::Horizon;
use crate::pg::{latch, locks, query, relation, sys, transaction, tuple};
use pgr_core::coordinator::row_check::UNKNOWN;
use pgr_core::row::piece::{self, Piece};
use pgr_core::writeset::hash::Digest;
use std::ops::Range;
use std::time::Instant;

/// The pages for the first snapshot. Their rows may have large values out of line.
const FIRST_PAGES: u32 = 16;

/// Reads the table as of `snapshot`. That is of the current transaction, which has locked the
/// table. Another transaction is open in the end.
pub(super) fn read(piece: &Piece, mut snapshot: Snapshot) -> Result<Read> {
    let (table, horizon) = (piece.relation, Horizon::of(snapshot));
    let unreadable = || digest::unreadable(table);
    let file = format!("SELECT relfilenode FROM pg_class WHERE oid = {table}");
    let (first_file, hash) = (query::first(&file)?, digest::row_hash(table)?);
    let size = format!("SELECT pg_relation_size({table}) / {}", sys::BLCKSZ);
    let end = query::first(&size)?.and_then(|pages| pages.parse::<u32>().ok());
    let end = end.ok_or_else(unreadable)?;
    let (mut page, mut count, mut sum) = (0_u32, FIRST_PAGES, 0_i128);
    loop {
        let (begun, name) = (Instant::now(), digest::name(table)?);
        let pages = page..end.min(page.saturating_add(count));
        let later = later_rows(table, &pages, snapshot, &horizon)?;
        let sql = format!(
            "SELECT coalesce(sum({hash}), 0) FROM ONLY {name} t
             WHERE ctid >= '({page},0)' AND ctid < '({},0)' AND ctid <> ALL ('{{{later}}}')",
            pages.end
        );
        let part = super::sql::first(&sql, Some(table))?.and_then(|part| part.parse().ok());
        sum = sum.wrapping_add(part.ok_or_else(unreadable)?);
        if pages.end == end {
            let digest = Digest::new().bytes(&sum.to_le_bytes()).finish();
            return Ok(Read::of(name, digest, None));
        }
        (page, count) = (pages.end, piece::resized(count, begun.elapsed()));
        transaction::commit()?;
        latch::stop_point(c"replication-check-between-pages");
        snapshot = transaction::begin()?;
        if !locks::take_if_free(table, sys::AccessShareLock as i32)?
            || query::first(&file)? != first_file
        {
            return Ok(Read::without_rows(piece, UNKNOWN));
        }
    }
}

/// The positions of the rows in these pages that were committed after `horizon`, as elements of an
/// array.
fn later_rows(
    table: u32,
    pages: &Range<u32>,
    snapshot: Snapshot,
    horizon: &Horizon,
) -> Result<String> {
    let rel = relation::open(table, 0)?.ok_or_else(|| digest::unreadable(table))?;
    let slot = heap::slot_new_buffered(rel)?;
    let mut scan = TableScan::begin(rel, snapshot, pages.start)?;
    let mut later = Vec::new();
    while scan.next(slot)? {
        let (row, tid) = (heap::slot_tuple(slot)?, heap::slot_tid(slot));
        let page = heap::block_of(tid);
        if !pages.contains(&page) {
            break;
        }
        if tuple::frozen_xmin(row).is_none() && horizon.hides(tuple::stored_xmin(row)) {
            later.push(format!("\"({page},{})\"", tid.ip_posid));
        }
    }
    heap::slot_drop(slot)?;
    scan.end()?;
    relation::close(rel, 0)?;
    Ok(later.join(","))
}
