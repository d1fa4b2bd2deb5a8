//! ALTER SYSTEM START REPLICATION forms a group with one database, and then adds the others. Only a
//! group of one can add them. So meanwhile the member gives no copy, and does not call itself
//! online.

use super::databases;
use crate::pg::guard::{Result, boundary_nofail};
use crate::pg::{shmem, sys, transaction};
use pgr_core::datadir::group_file::FORMING;
use std::cell::Cell;
use std::ffi::c_int;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;

thread_local! {
    static HAS_CALLBACK: Cell<bool> = const { Cell::new(false) };
}

/// Exists while this session runs that statement.
pub struct Founding(());

impl Founding {
    /// Leaves the mark to another session that has it already.
    pub fn begin() -> Result<Founding> {
        if !HAS_CALLBACK.replace(true) {
            transaction::before_exit(on_exit)?;
        }
        replace(0, std::process::id());
        Ok(Founding(()))
    }
}

impl Drop for Founding {
    fn drop(&mut self) {
        replace(std::process::id(), 0);
    }
}

extern "C" fn on_exit(_code: c_int, _argument: sys::Datum) {
    boundary_nofail(|| replace(std::process::id(), 0));
}

fn replace(old: u32, new: u32) {
    let _ = (shmem::server().founder_pid).compare_exchange(old, new, SeqCst, SeqCst);
}

/// Whether any session runs that statement, or `pgr run` is going to repeat it.
#[must_use]
pub fn is_under_way() -> bool {
    shmem::server().founder_pid.load(SeqCst) != 0
        || !databases::is_whole_server() && Path::new(shmem::DATA_DIR).join(FORMING).exists()
}
