//! This process's copy of the table of members, for code that reads it for every row or OID.

use crate::pg::shmem;
use pgr_core::group_state::MemberRole;
use pgr_core::shmem::members::MemberRow;
use std::cell::RefCell;
use std::mem::ManuallyDrop;
use std::rc::Rc;

/// The rows, after the version of the table from which they were read.
type Cached = Option<(u32, Rc<[MemberRow]>)>;

thread_local! {
    static CACHED: ManuallyDrop<RefCell<Cached>> = const { ManuallyDrop::new(RefCell::new(None)) };
}

/// The members of the group.
#[must_use]
pub fn members() -> Rc<[MemberRow]> {
    let table = &shmem::reports().members;
    let version = table.version();
    CACHED.with(|cached| {
        let mut cached = cached.borrow_mut();
        cached.take_if(|(known, _)| *known != version);
        Rc::clone(
            &cached
                .get_or_insert_with(|| (version, table.get().into()))
                .1,
        )
    })
}

/// The other members that have data.
pub fn others() -> Vec<MemberRow> {
    let me = shmem::group().me();
    let mut members = members().to_vec();
    members.retain(|m| m.id != me && m.role != MemberRole::Witness);
    members
}
