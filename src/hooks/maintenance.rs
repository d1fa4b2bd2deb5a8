//! VACUUM, ANALYZE, REINDEX and CLUSTER, as they come to each relation.

use crate::pg::guard::boundary;
use crate::pg::relation::Handle;
use crate::pg::sys;
use crate::pg::withheld;
use crate::utility::everywhere;

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_vacuums(table: sys::Relation, params: &sys::VacuumParams) {
    // SAFETY: PostgreSQL passes open relations.
    let table = unsafe { (!table.is_null()).then(|| Handle::from_raw(table)) };
    boundary(|| everywhere::vacuum(table, params));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_rebuilds(index: u32) {
    boundary(|| everywhere::rebuild(index));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_index_build_ends(index: u32) {
    boundary(|| withheld::end_of(index));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_validates_index(index: u32) {
    boundary(|| withheld::resume(index));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_await_maintenance_workers() {
    boundary(everywhere::await_maintenance_workers);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_analyzed(table: sys::Relation) {
    // SAFETY: PostgreSQL passes open relations.
    let table = unsafe { Handle::from_raw(table) };
    boundary(|| everywhere::analyzed(table));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_rewrites(table: sys::Relation, index: u32) {
    // SAFETY: PostgreSQL passes open relations.
    let table = unsafe { Handle::from_raw(table) };
    boundary(|| everywhere::rewrite(table, index));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_reindexes(
    table: sys::Relation,
    index: sys::Relation,
    by_reindex: bool,
) {
    // SAFETY: PostgreSQL passes open relations.
    let (table, index) = unsafe { (Handle::from_raw(table), Handle::from_raw(index)) };
    boundary(|| everywhere::reindex(table, index, by_reindex));
}
