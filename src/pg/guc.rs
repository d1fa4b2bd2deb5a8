//! Settings. Their variables are generated from `settings.dat`.

use super::guard::{self, Result};
use super::sys;
use pgr_core::gcs::options;
use pgr_core::group_state::MemberRole;
use pgr_core::ids::Gid;
use std::cell::Cell;
use std::ffi::OsStr;
use std::ffi::{CStr, CString, c_char, c_int};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::Duration;

/// Whether `replication_gcs` was set when the server started.
#[unsafe(no_mangle)]
pub static mut pgr_takes_part: bool = false;

thread_local! {
    /// How often this process has read the configuration again.
    static RELOADS: Cell<u32> = const { Cell::new(0) };
    /// Whether the postmaster has read its settings. Its children inherit the value.
    static HAS_STARTED: Cell<bool> = const { Cell::new(false) };
}

/// The value of a setting that is a string.
///
/// # Safety
/// `value` is null or a C string that nobody changes during the call.
unsafe fn text(value: *const c_char) -> String {
    if value.is_null() {
        return String::new();
    }
    // SAFETY: the caller's promise.
    unsafe { CStr::from_ptr(value) }
        .to_string_lossy()
        .into_owned()
}

/// `replication_gcs`. `None` if it was empty when the server started; the server then joins no
/// group.
#[must_use]
pub fn gcs() -> Option<String> {
    // SAFETY: each process of the server has one thread that reads and writes settings.
    unsafe { pgr_takes_part.then(|| text(sys::replication_gcs)) }
}

/// Called when `replication_gcs` gets a value. A server that has started keeps what it has for
/// groups, or has nothing.
pub fn gcs_assigned(is_set: bool) {
    if !HAS_STARTED.get() {
        // SAFETY: as in `gcs`.
        unsafe { pgr_takes_part = is_set };
    }
}

/// Called by the postmaster when it has read its settings.
pub fn started() {
    HAS_STARTED.set(true);
}

/// `replication_ssl_ca_file`, `replication_ssl_cert_file` and `replication_ssl_key_file`.
#[must_use]
pub fn ssl_files() -> [String; 3] {
    // SAFETY: as in `gcs`.
    unsafe {
        [
            text(sys::replication_ssl_ca_file),
            text(sys::replication_ssl_cert_file),
            text(sys::replication_ssl_key_file),
        ]
    }
}

/// `replication_read_after`. `None` if it is empty.
#[must_use]
pub fn read_after() -> Option<Gid> {
    // SAFETY: as in `gcs`.
    parse_gid(&unsafe { text(sys::replication_read_after) }).flatten()
}

/// A GID as a user writes it; nothing for an empty text. `None` if it is no GID.
fn parse_gid(text: &str) -> Option<Option<Gid>> {
    match text.trim() {
        "" => Some(None),
        digits => digits.parse().ok().map(|gid| Some(Gid(gid))),
    }
}

/// Whether `value` is valid for `replication_read_after`. If not, the user is told why.
#[must_use]
pub fn check_gid(value: &str) -> bool {
    let is_valid = parse_gid(value).is_some();
    if !is_valid {
        let detail = c"It must be a GID, as replication_last_gid shows it, or an empty string.";
        refuse(detail, None);
    }
    is_valid
}

/// `replication_helpers`.
#[must_use]
pub fn helpers() -> u32 {
    // SAFETY: as in `gcs`.
    unsafe { sys::replication_helpers }.cast_unsigned()
}

/// `replication_imessage_buffers` in bytes.
#[must_use]
pub fn pool_bytes() -> usize {
    // SAFETY: as in `gcs`.
    let blocks = unsafe { sys::replication_imessage_buffers };
    blocks as usize * sys::BLCKSZ as usize
}

/// Whether `megabytes` is valid for `replication_log_keep_size`. If not, the user is told why.
#[must_use]
pub fn check_log_keep_size(megabytes: i32) -> bool {
    let is_valid = !(0..64).contains(&megabytes);
    if !is_valid {
        let detail = c"It must be -1, or at least 64MB.";
        refuse(detail, None);
    }
    is_valid
}

/// `replication_log_keep_size` in bytes; `None` if it follows the data and the disk.
#[must_use]
pub fn log_keep_bytes() -> Option<u64> {
    // SAFETY: as in `gcs`.
    let megabytes = unsafe { sys::replication_log_keep_size };
    u64::try_from(megabytes).ok().map(|mb| mb << 20)
}

/// `replication_copy_max_rate` in bytes a second; `None` for no limit.
#[must_use]
pub fn copy_max_rate() -> Option<u64> {
    // SAFETY: as in `gcs`.
    let kilobytes = unsafe { sys::replication_copy_max_rate };
    (kilobytes > 0).then(|| u64::from(kilobytes.cast_unsigned()) << 10)
}

/// Whether a commit of this session would wait for `synchronous_standby_names`.
#[must_use]
pub fn awaits_standby() -> bool {
    // SAFETY: reads settings.
    unsafe { sys::pgr_shim_awaits_standby() }
}

/// Whether the server's configuration, which only administrators can change, has set
/// `replication_consistency`.
#[must_use]
pub fn is_consistency_of_server() -> bool {
    // SAFETY: reads a setting that exists.
    unsafe { sys::pgr_shim_is_of_server(c"replication_consistency".as_ptr()) }
}

/// `config_file`, `hba_file` and `ident_file`.
#[must_use]
pub fn files() -> [PathBuf; 3] {
    [c"config_file", c"hba_file", c"ident_file"].map(|name| {
        // SAFETY: a setting that exists, and whose value is a C string.
        let path = unsafe { CStr::from_ptr(sys::pgr_shim_setting(name.as_ptr())) };
        OsStr::from_bytes(path.to_bytes()).into()
    })
}

/// `replication_max_apply_delay`; `None` for no limit.
#[must_use]
pub fn max_apply_delay() -> Option<Duration> {
    // SAFETY: as in `gcs`.
    let ms = unsafe { sys::replication_max_apply_delay };
    u64::try_from(ms).ok().map(Duration::from_millis)
}

/// `replication_trigger_timeout`; `None` for no limit.
#[must_use]
pub fn trigger_timeout() -> Option<Duration> {
    // SAFETY: as in `gcs`.
    milliseconds(unsafe { sys::replication_trigger_timeout })
}

/// `replication_stall_timeout`; `None` if disks are not watched.
#[must_use]
pub fn stall_timeout() -> Option<Duration> {
    // SAFETY: as in `gcs`.
    milliseconds(unsafe { sys::replication_stall_timeout })
}

/// `replication_commit_timeout`; `None` for no limit.
#[must_use]
pub fn commit_timeout() -> Option<Duration> {
    // SAFETY: as in `gcs`.
    milliseconds(unsafe { sys::replication_commit_timeout })
}

fn milliseconds(value: c_int) -> Option<Duration> {
    (value > 0).then(|| Duration::from_millis(u64::from(value.cast_unsigned())))
}

/// `replication_member_role`.
#[must_use]
pub fn member_role() -> MemberRole {
    // SAFETY: as in `gcs`.
    MemberRole::from_u8(unsafe { sys::replication_member_role } as u8).unwrap_or_default()
}

/// `replication_leader_priority`.
#[must_use]
pub fn leader_priority() -> u16 {
    // SAFETY: as in `gcs`.
    let priority = unsafe { sys::replication_leader_priority };
    priority as u16
}

/// `replication_max_lag`; `None` for no bound.
#[must_use]
pub fn max_lag() -> Option<Duration> {
    // SAFETY: as in `gcs`.
    match unsafe { sys::replication_max_lag } {
        ..0 => Some(Duration::from_secs(1)),
        ms => milliseconds(ms),
    }
}

/// Whether `maintenance_io_concurrency` allows prefetching.
#[must_use]
pub fn prefetches() -> bool {
    // SAFETY: as in `gcs`.
    unsafe { sys::maintenance_io_concurrency > 0 }
}

/// `max_locks_per_transaction`: the share of the lock table that is meant for each process.
#[must_use]
pub fn lock_share() -> usize {
    // SAFETY: as in `gcs`.
    unsafe { sys::max_locks_per_xact as usize }
}

/// `replication_idle_transaction_log_size` in bytes; `None` for no limit.
#[must_use]
pub fn idle_transaction_log_bytes() -> Option<u64> {
    // SAFETY: as in `gcs`.
    let megabytes = unsafe { sys::replication_idle_transaction_log_size };
    u64::try_from(megabytes).ok().map(|mb| mb << 20)
}

/// `replication_check_interval`; `None` if rows are not compared.
#[must_use]
pub fn check_interval() -> Option<Duration> {
    // SAFETY: as in `gcs`.
    seconds(unsafe { sys::replication_check_interval })
}

/// `replication_join_timeout`; `None` for no limit.
#[must_use]
pub fn join_timeout() -> Option<Duration> {
    // SAFETY: as in `gcs`.
    seconds(unsafe { sys::replication_join_timeout })
}

/// Whether a member takes a new copy by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resync {
    /// It waits for an administrator.
    Off,
    /// It does, unless content of its own would be lost.
    On,
    /// It also replaces what it has in a local `postgres` or template.
    Overwrite,
}

/// `replication_resync`. Unless that is set, an empty `replication_provider` turns it off.
#[must_use]
pub fn resync() -> Resync {
    // SAFETY: as in `gcs`.
    let (value, is_forbidden) = unsafe {
        let is_set = sys::pgr_shim_is_set(c"replication_resync".as_ptr());
        let provider = sys::replication_provider;
        let is_empty = !provider.is_null() && text(provider).trim().is_empty();
        (sys::replication_resync.cast_unsigned(), is_empty && !is_set)
    };
    match value {
        _ if is_forbidden => Resync::Off,
        sys::PGR_RESYNC_OFF => Resync::Off,
        sys::PGR_RESYNC_OVERWRITE => Resync::Overwrite,
        _ => Resync::On,
    }
}

/// Tells the user why a value is refused. Must be called in the check hook of a setting.
pub fn refuse(detail: &CStr, hint: Option<&CStr>) {
    let hint = hint.map_or(std::ptr::null(), CStr::as_ptr);
    // SAFETY: C strings, or null for no hint.
    unsafe { sys::pgr_shim_guc_refuse(detail.as_ptr(), hint) };
}

/// `replication_rejoin_interval`; `None` if a member that has failed waits for a restart.
#[must_use]
pub fn rejoin_interval() -> Option<Duration> {
    // SAFETY: as in `gcs`.
    seconds(unsafe { sys::replication_rejoin_interval })
}

/// A setting in seconds, which 0 turns off.
fn seconds(value: c_int) -> Option<Duration> {
    (value > 0).then(|| Duration::from_secs(u64::from(value.cast_unsigned())))
}

/// `replication_sequence_range`, if it is set.
#[must_use]
pub fn sequence_range() -> Option<u32> {
    // SAFETY: as in `gcs`.
    Some(unsafe { sys::replication_sequence_range }.cast_unsigned()).filter(|range| *range != 0)
}

/// Whether this session asks for the locks of its rows only at COMMIT.
#[must_use]
pub fn locks_rows_at_commit() -> bool {
    // SAFETY: as in `gcs`.
    unsafe { sys::replication_row_locks }.cast_unsigned() == sys::PGR_ROW_LOCKS_COMMIT
}

/// `replication_lock_buffers` in bytes.
#[must_use]
pub fn lock_bytes() -> usize {
    // SAFETY: as in `gcs`.
    (unsafe { sys::replication_lock_buffers }.cast_unsigned() as usize) << 10
}

/// `replication_changeset_memory` in bytes.
#[must_use]
pub fn changeset_memory() -> usize {
    // SAFETY: as in `gcs`.
    let kilobytes = unsafe { sys::replication_changeset_memory };
    (kilobytes.cast_unsigned() as usize) << 10
}

/// Whether changes of this session's transactions are compressed.
#[must_use]
pub fn compresses() -> bool {
    // SAFETY: as in `gcs`.
    unsafe { sys::replication_compression }.cast_unsigned() != sys::PGR_COMPRESSION_OFF
}

/// Reads the configuration again if the postmaster asked for it (SIGHUP).
pub fn reload_if_asked() -> Result<()> {
    // SAFETY: a flag of this process.
    if unsafe { sys::pgr_shim_take_reload() } {
        // SAFETY: no arguments.
        guard::call0(|e| unsafe { sys::pgr_shim_reload(e) })?;
        RELOADS.set(RELOADS.get().wrapping_add(1));
    }
    Ok(())
}

/// How often this process has read the configuration again.
#[must_use]
pub fn reloads() -> u32 {
    RELOADS.get()
}

/// `replication_commit_delay`.
#[must_use]
pub fn commit_delay() -> Duration {
    // SAFETY: as in `gcs`.
    Duration::from_millis(
        unsafe { sys::replication_commit_delay }
            .unsigned_abs()
            .into(),
    )
}

/// Fails if ALTER SYSTEM could not change `replication_gcs`.
pub fn check_gcs_is_alterable() -> std::result::Result<(), &'static str> {
    // SAFETY: both read settings; this one exists.
    match unsafe {
        (
            sys::pgr_shim_allows_alter_system(),
            sys::pgr_shim_is_above_files(c"replication_gcs".as_ptr()),
        )
    } {
        (false, _) => Err("\"allow_alter_system\" is off"),
        (_, true) => Err("\"replication_gcs\" is set on the server's command line"),
        _ => Ok(()),
    }
}

/// Lets `write` change `postgresql.auto.conf` while no other process does. Then the server reloads
/// its configuration.
pub fn alter_system(write: impl FnOnce() -> std::io::Result<()>) -> std::io::Result<()> {
    // SAFETY: this process has a PGPROC and holds no other lightweight lock.
    unsafe { sys::pgr_shim_alter_system_begin() };
    let written = write();
    // SAFETY: the lock is held.
    unsafe { sys::pgr_shim_alter_system_end(written.is_ok()) };
    written
}

/// What statements wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reads {
    /// Nothing.
    Eventual,
    /// A read barrier.
    Before,
    /// What the member has promised under its read lease.
    Fresh,
}

/// What `replication_consistency` says about the statements of this session.
#[must_use]
pub fn reads() -> Reads {
    // SAFETY: as in `gcs`.
    let has = |bit| unsafe { sys::replication_consistency }.cast_unsigned() & bit != 0;
    if has(sys::PGR_CONSISTENCY_FRESH) {
        Reads::Fresh
    } else if has(sys::PGR_CONSISTENCY_BEFORE) {
        Reads::Before
    } else {
        Reads::Eventual
    }
}

/// Whether a COMMIT of this session waits until all members show its changes.
#[must_use]
pub fn consistent_after() -> bool {
    // SAFETY: as in `gcs`.
    unsafe { sys::replication_consistency }.cast_unsigned() & sys::PGR_CONSISTENCY_AFTER != 0
}

/// Whether `value` is valid for `replication_gcs`. If not, the user is told why.
#[must_use]
pub fn check_gcs(value: &str) -> bool {
    match options::parse(value) {
        Ok(_) => true,
        Err(wrong) => {
            let detail = CString::new(wrong.to_string().replace('\0', "?")).unwrap_or_default();
            let hint = CString::new(format!("Write it as in: {}", options::example(value)))
                .unwrap_or_default();
            refuse(&detail, Some(&hint));
            false
        }
    }
}

/// `statement_timeout`; `None` if there is no limit.
#[must_use]
pub fn statement_timeout() -> Option<Duration> {
    // SAFETY: a setting, which only this process's main thread writes.
    let milliseconds = unsafe { sys::StatementTimeout };
    (milliseconds > 0).then(|| Duration::from_millis(milliseconds as u64))
}

/// Whether helpers use the B-tree code of `storage/`.
#[must_use]
pub fn enable_btree_paths() -> bool {
    // SAFETY: as in `gcs`.
    unsafe { sys::replication_enable_btree_paths }
}

/// `replication_enable_home_moves`.
#[must_use]
pub fn enable_home_moves() -> bool {
    // SAFETY: as in `gcs`.
    unsafe { sys::replication_enable_home_moves }
}

/// `replication_enable_loans`.
#[must_use]
pub fn enable_loans() -> bool {
    // SAFETY: as in `gcs`.
    unsafe { sys::replication_enable_loans }
}

/// Whether `replication_omitted_guess` allows this form of guess.
#[must_use]
pub fn guesses(form: sys::PgrGuessForm) -> bool {
    // SAFETY: as in `gcs`.
    unsafe { sys::replication_omitted_guess }.cast_unsigned() != form
}

/// `replication_max_helpers`.
#[must_use]
pub fn max_helpers() -> u32 {
    // SAFETY: a setting, which only this process's main thread writes.
    unsafe { sys::replication_max_helpers }.cast_unsigned()
}

/// Whether `replication_unlogged_tables` is not `local`.
#[must_use]
pub fn shares_unlogged() -> bool {
    // SAFETY: a setting, which only this process's main thread writes.
    unsafe { sys::replication_unlogged_tables }.cast_unsigned() != sys::PGR_UNLOGGED_LOCAL
}

/// Whether `replication_activity` is not `member`.
#[must_use]
pub fn shows_group_activity() -> bool {
    // SAFETY: a setting, which only this process's main thread writes.
    unsafe { sys::replication_activity }.cast_unsigned() != sys::PGR_ACTIVITY_MEMBER
}

/// `replication_read_lease`; `None` for `auto`.
#[must_use]
pub fn wants_read_lease() -> Option<bool> {
    // SAFETY: a setting, which only this process's main thread writes.
    let value = unsafe { sys::replication_read_lease }.cast_unsigned();
    (value != sys::PGR_READ_LEASE_AUTO).then_some(value == sys::PGR_READ_LEASE_ON)
}

/// `replication_drain`.
#[must_use]
pub fn drains() -> bool {
    // SAFETY: a setting, which only this process's main thread writes.
    unsafe { sys::replication_drain }
}

/// Whether `replication_logical_slots` is `member`.
#[must_use]
pub fn keeps_slots_on_member() -> bool {
    // SAFETY: as in `drains`.
    unsafe { sys::replication_logical_slots }.cast_unsigned() == sys::PGR_SLOTS_MEMBER
}

/// Whether `replication_pids` is `member`.
#[must_use]
pub fn shows_member_pids() -> bool {
    // SAFETY: as in `drains`.
    unsafe { sys::replication_pids }.cast_unsigned() == sys::PGR_PIDS_MEMBER
}

/// Whether `replication_maintenance` is `member`.
#[must_use]
pub fn maintains_member_only() -> bool {
    // SAFETY: as in `drains`.
    unsafe { sys::replication_maintenance }.cast_unsigned() == sys::PGR_MAINTENANCE_MEMBER
}

/// `recovery_target_gid`.
#[must_use]
pub fn recovery_target_gid() -> Option<Gid> {
    // SAFETY: as in `gcs`.
    parse_gid(&unsafe { text(sys::recovery_target_gid) }).flatten()
}

/// Whether the session has the former setting `replication_early_xids` turned on.
#[must_use]
pub fn stores_early_xids() -> bool {
    let mut is_on = false;
    // SAFETY: a setting, which only this process's main thread writes; a C string, or null.
    unsafe {
        let stored = sys::replication_early_xids;
        !stored.is_null() && sys::parse_bool(stored, &raw mut is_on) && is_on
    }
}
