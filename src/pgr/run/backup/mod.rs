//! Backups of the group, and its restore. pgBackRest does the copying.
//!
//! Members have the same rows, but each writes its own WAL. So an archive belongs to one member,
//! and no other can continue it: a successor would have nothing to restore until its first backup
//! had ended. Therefore nobody takes over. Every member keeps a stanza of its own in one
//! repository, and a restore chooses among them.

mod archive;
mod clock;
mod continuity;
mod expiry;
mod list;
mod moment;
mod plan;
mod reach;
mod records;
mod repository;
mod request;
mod restore;
mod schedule;
mod stanza;

pub use archive::{push, server_arguments, set_default_timeout};
pub use list::{list, newest_group};
#[cfg(test)]
pub use plan::Schedule;
pub use plan::{BackupPlan, RestoreSource};
pub use repository::Repository;
pub use request::ask_for_backup;
pub use restore::{Restore, is_restored};
pub use schedule::{check_name, spawn};
pub use stanza::Current;
