//! The versions of columns; see `postgres_r_columns.h`.

use crate::pg::guard::{boundary, boundary_nofail};
use crate::worker::column_versions::{self, Relation};

#[unsafe(no_mangle)]
extern "C" fn pgr_gives_column_versions() -> bool {
    boundary_nofail(column_versions::are_given)
}

#[unsafe(no_mangle)]
extern "C" fn pgr_column_version(
    oid: u32,
    is_own: bool,
    is_new: bool,
    highest: u64,
    position: u64,
) -> u64 {
    let relation = Relation {
        oid,
        is_own,
        is_new,
        highest,
    };
    boundary(|| column_versions::next(relation, position))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_is_foreign_column_version(version: u64) -> bool {
    pgr_core::column_version::is_foreign(version)
}
