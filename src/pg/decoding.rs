//! Records of WAL, and what output plugins are shown of them.

use super::guard::{self, Result};
use super::sys;
use pgr_core::failover::position::{Lsn, Output};
use pgr_core::failover::wal::Record;
use pgr_core::ids::{Gid, GroupId};
use std::ptr::{self, NonNull};

/// A record as the shim describes it.
#[derive(Clone, Copy)]
pub struct RawRecord(sys::PgrRecord);

impl RawRecord {
    /// The record that a reader has read last.
    ///
    /// # Safety
    /// It must have read one.
    #[must_use]
    pub unsafe fn of(reader: *mut sys::XLogReaderState) -> RawRecord {
        // SAFETY: by the caller; raises nothing.
        RawRecord(unsafe { sys::pgr_shim_wal_record(reader) })
    }

    /// What it is to a slot of this group and database, and where it ends.
    #[must_use]
    pub fn seen_by(self, group: GroupId, database: u32) -> (Record, Lsn) {
        let RawRecord(raw) = self;
        let (gid, is_ours) = (Gid(raw.gid), raw.database == database);
        let record = match raw.kind {
            sys::RECORD_COMMIT if raw.group == group.0 => {
                Record::Commit(gid, Some(raw.xid).filter(|xid| *xid != 0))
            }
            sys::RECORD_LABEL if raw.group == group.0 => Record::Label(raw.xid, gid),
            sys::RECORD_PREPARE => Record::Prepare(raw.xid, is_ours),
            sys::RECORD_ROLLBACK => Record::Rollback(raw.xid, is_ours),
            sys::RECORD_MESSAGE => Record::Message(raw.xid, is_ours),
            _ => Record::Other,
        };
        (record, raw.end)
    }
}

/// Reads flushed WAL. It must be dropped before the current memory context is.
pub struct Reader {
    state: NonNull<sys::XLogReaderState>,
    has_more: bool,
}

impl Reader {
    /// Begins at the first record that starts at this LSN or later.
    pub fn open(from: Lsn) -> Result<Reader> {
        // SAFETY: allocates.
        let state = guard::call(ptr::null_mut(), |out, e| unsafe {
            sys::pgr_shim_open_wal(out, e)
        })?;
        let mut reader = Reader {
            state: NonNull::new(state).expect("the shim raises an error instead"),
            has_more: false,
        };
        // SAFETY: a new reader.
        reader.has_more = guard::call(false, |out, e| unsafe {
            sys::pgr_shim_seek_wal(state, from, out, e)
        })?;
        Ok(reader)
    }

    /// The next record, if one is flushed. Serves interrupts.
    pub fn read(&mut self) -> Result<Option<RawRecord>> {
        let state = self.state.as_ptr();
        // SAFETY: the reader has a place, and a record after a read that succeeds.
        unsafe {
            self.has_more = self.has_more
                && guard::call(false, |out, e| sys::pgr_shim_read_wal(state, out, e))?;
            Ok(self.has_more.then(|| RawRecord::of(state)))
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        // SAFETY: not used again; raises nothing.
        unsafe { sys::pgr_shim_close_wal(self.state.as_ptr()) }
    }
}

/// Flushes WAL up to the end of a record.
pub fn flush(lsn: Lsn) -> Result<()> {
    // SAFETY: PostgreSQL checks the LSN.
    guard::call0(|e| unsafe { sys::pgr_shim_wal_flush(lsn, e) })
}

/// Writes empty records until WAL is beyond a position, unless that takes more than `bytes_max`.
pub fn fill_wal(position: Lsn, bytes_max: u64) -> Result<()> {
    // SAFETY: writes WAL, except in recovery.
    guard::call0(|e| unsafe { sys::pgr_shim_fill_wal(position, bytes_max, e) })
}

/// The end of flushed WAL. Must not be called in recovery.
#[must_use]
pub fn flushed() -> Lsn {
    // SAFETY: reads shared memory.
    unsafe { sys::pgr_shim_wal_flushed() }
}

/// Whether this server is a standby, or in recovery otherwise.
#[must_use]
pub fn is_in_recovery() -> bool {
    // SAFETY: reads the state of the server.
    unsafe { sys::pgr_shim_in_recovery() }
}

/// Writes a [`Record::Label`], if WAL is fit for logical decoding.
pub fn label(xid: u32, group: GroupId, gid: Gid) -> Result<()> {
    // SAFETY: plain integers.
    guard::call0(|e| unsafe { sys::pgr_shim_label_wal(xid, group.0, gid.0, e) })
}

/// Tells the server whether this process uses a failover slot for a consumer.
pub fn set_translates(translates: bool) {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_translates = translates };
}

/// What [`set_translates`] has said.
#[must_use]
pub fn translates() -> bool {
    // SAFETY: a variable of this process.
    unsafe { sys::pgr_translates }
}

/// Whether this server's WAL is fit for logical decoding.
#[must_use]
pub fn is_possible() -> bool {
    // SAFETY: a setting, which never changes.
    unsafe { sys::wal_level }.cast_unsigned() >= sys::WAL_LEVEL_LOGICAL
}

/// Sets what the output plugin is shown of the next record. `prepared_xid` is the id of a
/// transaction that the group has prepared, or 0.
pub fn set_output(output: Output, prepared_xid: u32) {
    let positions = sys::PgrOutput {
        begin: output.begin,
        last_change: output.last_change,
        prepared: output.prepared,
        commit: output.commit,
        end: output.end,
        xid: prepared_xid,
    };
    // SAFETY: sets a variable of this process.
    unsafe { sys::pgr_shim_set_output(positions) }
}
