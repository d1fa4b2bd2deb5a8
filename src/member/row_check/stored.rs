//! What this member remembers of the comparisons, in its data directory.

use crate::pg::guard::Result;
use crate::pg::{backend, elog, query, shmem, sys, transaction};
use crate::process::membership;
use pgr_core::datadir::comparisons::{Progress, Results};
use pgr_core::ids::Gid;
use pgr_core::row::piece::Piece;
use pgr_core::shmem::row_hashes::ALL_GROUPS;
use std::collections::BTreeSet;
use std::path::Path;

pub(super) fn data_dir() -> &'static Path {
    Path::new(shmem::DATA_DIR)
}

/// Stores a question of this database, or the end of its pass. Returns whether that has worked.
pub fn note_progress(gid: Gid, piece: Option<Piece>) -> bool {
    let before = Progress::read(data_dir());
    let begins_all = |before: &Progress| {
        before.asked.is_none() && piece.as_ref().is_some_and(|p| p.groups == ALL_GROUPS)
    };
    let all_since = before.filter(|before| !begins_all(before));
    let progress = Progress {
        all_since: all_since.map_or_else(backend::now, |before| before.all_since),
        gid,
        asked: piece.map(|piece| (membership::number(), piece)),
    };
    is_stored(progress.write(data_dir()))
}

pub(super) fn is_stored(result: std::io::Result<()>) -> bool {
    if let Err(error) = &result {
        let message = format!("could not store how far rows are compared: {error}");
        elog::log(sys::LOG, &message);
    }
    result.is_ok()
}

/// The results for the tables of this process's database.
#[must_use]
pub fn results() -> Results {
    Results::of(data_dir(), membership::number())
}

/// Forgets the results of the database with this number, which is dropped.
pub fn forget_database(number: u32) {
    is_stored(Results::of(data_dir(), number).forget());
}

/// Keeps the file of the results short.
pub(super) fn prune_results() -> Result<()> {
    transaction::begin()?;
    let list = "SELECT string_agg(oid::text, ' ') FROM pg_class WHERE relkind IN ('r', 'm')";
    let list = query::first(list)?.unwrap_or_default();
    transaction::commit()?;
    let tables: BTreeSet<u32> = list.split(' ').filter_map(|oid| oid.parse().ok()).collect();
    is_stored(results().prune(|table| tables.contains(&table)));
    Ok(())
}

/// When the last pass over all tables began. The time before the first one counts from `now`.
pub(super) fn all_since(now: i64) -> i64 {
    let progress = Progress::read(data_dir()).unwrap_or_else(|| {
        let first = Progress {
            all_since: now,
            ..Progress::default()
        };
        is_stored(first.write(data_dir()));
        first
    });
    progress.all_since
}
