//! A helper's mark of its work, which outlives only a crash of that helper; see
//! [`pgr_core::datadir::crashes`].

use super::guard::{self, PgError, Result};
use super::{shmem, sys};
use memmap2::MmapRaw;
use nix::libc;
use pgr_core::datadir::crashes::{self, CrashMark, MARK_BYTES};
use pgr_core::ids::Gid;
use std::ffi::c_int;
use std::mem::ManuallyDrop;
use std::path::Path;
use std::sync::atomic::{AtomicPtr, Ordering};

static MARK: AtomicPtr<CrashMark> = AtomicPtr::new(std::ptr::null_mut());

/// Maps the mark of helper `number`, for the life of this process.
pub fn attach(number: u32) -> Result<()> {
    let file = crashes::open_marks(Path::new(shmem::DATA_DIR));
    let map = file.and_then(|file| MmapRaw::map_raw(&file));
    let failed = |e| PgError::new("58030", format!("could not map the marks of helpers: {e}"));
    let (map, at) = (
        ManuallyDrop::new(map.map_err(failed)?),
        number as usize * MARK_BYTES,
    );
    assert!(
        at + MARK_BYTES <= map.len(),
        "the coordinator has made the file"
    );
    MARK.store(map.as_mut_ptr().wrapping_add(at).cast(), Ordering::SeqCst);
    // SAFETY: both functions only write the mark, which stays mapped.
    guard::call0(|e| unsafe {
        sys::pgr_shim_on_quit(Some(on_quit));
        sys::pgr_shim_on_exit(Some(on_exit), e)
    })
}

/// Replaces PostgreSQL's handler of SIGQUIT, which tells of another process's crash or of a
/// shutdown.
extern "C" fn on_quit(_signal: c_int) {
    clear();
    // SAFETY: as in SignalHandlerForCrashExit.
    unsafe { libc::_exit(2) }
}

extern "C" fn on_exit(_code: c_int, _argument: sys::Datum) {
    clear();
}

fn set(new: CrashMark) {
    let mark = MARK.load(Ordering::Relaxed);
    if !mark.is_null() {
        // SAFETY: an aligned place in the mapping, which only this process writes.
        unsafe { mark.write_volatile(new) };
    }
}

/// Notes that this helper applies these GIDs.
pub fn applies(Gid(first): Gid, Gid(last): Gid) {
    set(CrashMark {
        first,
        last,
        stream: 0,
    });
}

/// Notes that this helper streams the transaction whose first fragment has this position.
pub fn streams(stream: u64) {
    set(CrashMark {
        stream,
        ..CrashMark::default()
    });
}

/// Notes that this helper is idle.
pub fn clear() {
    set(CrashMark::default());
}
