//! Replication slots and logical decoding; see `postgres_r_failover.h`.

use crate::commands::{failover_slots, group_xids};
use crate::pg::decoding::{self, RawRecord};
use crate::pg::guard::{boundary, boundary_nofail};
use crate::pg::sys;
use crate::utility::failover::{self, consumer, lsns};
use crate::worker::group_xid;
use std::ffi::{CStr, c_char, c_int};

/// This process uses a failover slot for a consumer.
#[unsafe(no_mangle)]
pub static mut pgr_translates: bool = false;

/// # Safety
/// PostgreSQL passes a C string, which outlives the call.
unsafe fn bytes<'a>(name: *const c_char) -> &'a [u8] {
    // SAFETY: by the caller.
    unsafe { CStr::from_ptr(name) }.to_bytes()
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_slot_is_shared(name: *const c_char) -> bool {
    // SAFETY: see `bytes`.
    boundary_nofail(|| failover::is_shared_unasked(unsafe { bytes(name) }))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_flush_commits() {
    boundary(lsns::flush_commits);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_reads_lsn(lsn: u64) -> u64 {
    boundary(|| lsns::reads(lsn))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_emitted_message(lsn: u64, is_transactional: bool) -> u64 {
    boundary_nofail(|| lsns::emitted(lsn, is_transactional))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_own_lsn(value: u64, is_needed: bool) -> u64 {
    boundary(|| match is_needed {
        true => lsns::in_files(value),
        false => Ok(lsns::own(value).unwrap_or(value)),
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_relates_lsns(a: *mut u64, b: *mut u64) {
    // SAFETY: PostgreSQL passes two variables.
    let (a, b) = unsafe { (&mut *a, &mut *b) };
    [*a, *b] = boundary_nofail(|| lsns::operands([*a, *b]));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_decoded_xid(xid: u32) -> u32 {
    boundary(|| group_xids::xmin(xid, false))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_slot_creates(
    name: *const c_char,
    is_lasting: bool,
    asked: bool,
) -> bool {
    // SAFETY: see `bytes`.
    boundary(|| failover::creates(unsafe { bytes(name) }, is_lasting, asked))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_slot_announce() {
    boundary(failover::announce);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_slot_created(lsn: u64) -> u64 {
    boundary(|| failover::created(lsn))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_slot_alters(fails_over: *const bool, two_phase: *const bool) {
    // SAFETY: PostgreSQL passes values or nulls.
    let [fails_over, two_phase] = [fails_over, two_phase].map(|p| unsafe { p.as_ref() }.copied());
    boundary(|| failover::alters(fails_over, two_phase));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_slot_drops(name: *const c_char, nowait: bool) -> bool {
    // SAFETY: see `bytes`.
    boundary(|| failover::drops(unsafe { bytes(name) }, !nowait))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_slot_wanted(name: *const c_char) {
    // SAFETY: see `bytes`.
    boundary(|| consumer::wanted(unsafe { bytes(name) }));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_slot_awaits(pid: c_int) -> bool {
    boundary(|| failover::awaits(pid))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_slot_released() {
    boundary_nofail(consumer::released);
}

#[unsafe(no_mangle)]
extern "C" fn pgr_slot_streams(start: u64) -> u64 {
    boundary(|| consumer::streams(start))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_slot_reads(upto: *mut u64, end: *mut u64, consumes: bool) -> u64 {
    // SAFETY: PostgreSQL passes two variables.
    let (upto, end) = unsafe { (&mut *upto, &mut *end) };
    boundary(|| consumer::reads(upto, end, consumes))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_slot_advances(wanted: u64, lsn: u64) -> u64 {
    boundary(|| consumer::advances(wanted, lsn))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_slot_decodes(context: *mut sys::LogicalDecodingContext) {
    if decoding::translates() {
        boundary(consumer::decodes);
    } else if !boundary_nofail(|| !decoding::is_in_recovery() && group_xid::is_on()) {
        return;
    }
    // SAFETY: PostgreSQL passes a new context; raises nothing.
    unsafe { sys::pgr_shim_wrap_output(context) };
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_slot_record(reader: *mut sys::XLogReaderState) {
    // SAFETY: PostgreSQL has read a record.
    boundary(|| consumer::record(unsafe { RawRecord::of(reader) }));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_slot_position(lsn: u64) -> u64 {
    boundary_nofail(|| consumer::position(lsn))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_slot_replied(
    write: *mut u64,
    flush: *mut u64,
    apply: *mut u64,
    sent: u64,
) {
    // SAFETY: PostgreSQL passes three variables.
    let values = [write, flush, apply].map(|value| unsafe { &mut *value });
    boundary_nofail(|| consumer::replied(values, sent));
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_slot_confirms() -> u64 {
    boundary_nofail(consumer::confirms)
}

#[unsafe(no_mangle)]
extern "C" fn pgr_do_slot_consumed(lsn: u64) {
    boundary_nofail(|| consumer::consumed(lsn));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pg_stat_get_replication_failover_slots(
    call: sys::FunctionCallInfo,
) -> sys::Datum {
    // SAFETY: PostgreSQL passes the call.
    boundary(|| unsafe { failover_slots::rows(call) })
}
