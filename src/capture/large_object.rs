//! Choice of OIDs for new objects. The OID counters of all members began alike, so each uses only
//! its own share.

use crate::pg::large_object::METADATA;
use crate::pg::shmem;
use crate::process::view;
use pgr_core::session::oid_share::Share;

fn share() -> Share {
    Share::of(
        shmem::group().me(),
        view::members().iter().map(|member| member.id),
    )
}

/// Whether this member may choose `oid` for a new row of a catalog.
pub fn may_take(catalog: u32, oid: u32) -> bool {
    shmem::group().me().0 == 0 || catalog == METADATA || share().has_object(oid)
}

/// Whether this member may choose `oid` for a new large object.
pub fn may_choose(oid: u32) -> bool {
    share().has_large_object(oid)
}
