//! The number of a process.

/// Number of a process of the server: PostgreSQL's `ProcNumber`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
#[repr(transparent)]
pub struct SlotNo(pub u32);
