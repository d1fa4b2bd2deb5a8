//! What a member decides beside the total order: whether it is fit, who should lead, and how much
//! of the log it keeps. See `README.md`.

pub mod retention;
pub mod supervisor;
pub mod vitals;
