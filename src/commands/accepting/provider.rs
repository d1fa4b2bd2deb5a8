//! Gives a copy of the replicated database to another server, which runs ACCEPT REPLICATION
//! (`accepting.rs`).
//!
//! A session of that server asks for a snapshot. As for a comparison of rows, a helper keeps the
//! order of commits at a GID until the snapshot is there. Other sessions then read tables with it,
//! piece by piece.

use crate::commands::stat::{Rows, null, some};
use crate::member::{backup, row_check, site};
use crate::pg::guard::{self, PgError, Result};
use crate::pg::heap::{self, Context};
use crate::pg::scan::TableScan;
use crate::pg::xact_log::LOG;
use crate::pg::{
    backend, copy, locks, query, relation, sequence, shmem, sys, transaction, tuple, xact_log,
};
use crate::process::wait::Wait;
use crate::process::{channel, configuration, databases};
use pgr_core::codec::Codec;
use pgr_core::coordinator::row_check::Content;
use pgr_core::ids::Gid;
use pgr_core::mode::Release;
use pgr_core::row::packed;
use std::mem::ManuallyDrop;
use std::path::Path;
use std::time::Duration;

/// How long it waits for that.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Rows are sent in pieces of this many bytes, or a little more.
const PIECE_BYTES: usize = 4 << 20;

/// Position after the last piece.
pub const END: u64 = u64::MAX;
/// Added to a position to ask for the `xmin` of each row, too.
pub const WITH_XMINS: u64 = 1 << 62;
/// Begins the item about group ids, which follows those about sequences. It has the last number,
/// and each open one with its member.
pub const GROUP_XIDS: &str = "xids";

/// Relations with a content of their own.
const RELATIONS: &str = "SELECT string_agg(oid::text, ' ') FROM pg_class
    WHERE relkind IN ('r', 'm', 'S') AND relpersistence <> 't' AND oid >= 12000";

fn check_superuser() -> Result<()> {
    if backend::is_superuser() {
        return Ok(());
    }
    let message = "permission denied to copy a replicated database";
    Err(PgError::new("42501", message).detail("Only a superuser may copy one."))
}

/// What belongs to a copy, beside the rows.
#[derive(Default)]
struct Begun {
    snapshot: String,
    /// OID, `last_value` and `is_called` of each sequence; then [`GROUP_XIDS`].
    sequences: String,
}

/// SQL function `pg_replication_copy_start`. Tables can't be dropped, truncated or rewritten before
/// the end of the transaction. Outside of a block, no copy could follow. So there it only describes
/// the group, and invites to it. `prepare` is called before a copy begins.
///
/// # Safety
/// `call` must be the call data of the SQL function.
pub unsafe fn start(
    call: sys::FunctionCallInfo,
    prepare: fn() -> Result<()>,
) -> Result<sys::Datum> {
    // SAFETY: by the caller.
    let mut rows = unsafe { Rows::begin(call) }?;
    check_superuser()?;
    if !databases::has_group() {
        return Err(PgError::new(
            "55000",
            "this server is no member of a replication group",
        ));
    }
    let (gid, begun) = match query::in_block() {
        true => begin_in_order(prepare)?,
        false => (shmem::order().shown(), Begun::default()),
    };
    let secret = site::secret_file().map_err(|why| PgError::new("55000", why))?;
    rows.add(&[
        some(shmem::group().group_name.get()),
        some(shmem::group().id().0.cast_signed()),
        some(shmem::group().features()),
        some(gid),
        some(begun.snapshot),
        some(begun.sequences),
        some(backup::invite(Path::new(&secret))?),
    ])?;
    Ok(null())
}

fn begin_in_order(prepare: fn() -> Result<()>) -> Result<(Gid, Begun)> {
    if transaction::has_one_snapshot() {
        let message = "a copy can't begin in a transaction with one snapshot";
        return Err(PgError::new("25001", message).hint("Use READ COMMITTED."));
    }
    check_no_configuration()?;
    prepare()?;
    let gid = await_order()?;
    let begun = begin();
    let in_time = row_check::release(&shmem::applied().copy, gid);
    let begun = begun?;
    if !in_time {
        return Err(busy());
    }
    Ok((gid, begun))
}

fn busy() -> PgError {
    PgError::new("55P03", "this member is too busy to begin a copy").hint("Try again.")
}

/// Waits until all lower GIDs are visible, and higher ones wait for this session.
fn await_order() -> Result<Gid> {
    channel::attach(false);
    let session = shmem::my_slot().0;
    let sent = row_check::send(Content::Copy { session })?;
    let asked = || {
        shmem::applied()
            .copy
            .asked()
            .filter(|asked| asked.1 == session)
    };
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_APPLY)
        .while_member(sent.standing())
        .at_most(TIMEOUT);
    Ok(wait
        .find(|| sent.ordered().map(|_| asked()))?
        .ok_or_else(busy)?
        .0)
}

/// Only a base backup brings the group's settings and rules of access to a new member.
fn check_no_configuration() -> Result<()> {
    if !configuration::exists()? {
        return Ok(());
    }
    let message = "cannot copy one database of a replication group that has a configuration";
    Err(PgError::new("0A000", message)
        .detail("ALTER SYSTEM ... FOR GROUP has given it settings or rules of access.")
        .hint("Add the member with pgr join, or from a base backup."))
}

fn begin() -> Result<Begun> {
    check_no_configuration()?;
    if databases::are_several() {
        let message = "cannot copy one database of a replication group that has several";
        return Err(PgError::new("0A000", message)
            .hint("Add the member with pgr join, or from a base backup."));
    }
    if xact_log::exists() && !shmem::group().all_run(Release::V0_5) {
        let message = "cannot copy one database of a replication group that has used \"replication_group_xids\" yet";
        return Err(PgError::new("0A000", message).hint("Upgrade all members first."));
    }
    // The copy would lack them when they are committed.
    if query::first("SELECT min(gid) FROM pg_prepared_xacts WHERE database = current_database()")?
        .is_some()
    {
        let message = "no copy can begin while a transaction is prepared";
        return Err(PgError::new("55P03", message).hint("Try again."));
    }
    let relations = query::first(RELATIONS)?.unwrap_or_default();
    for oid in relations.split(' ').filter_map(|oid| oid.parse().ok()) {
        // A later snapshot would not show what a table had before it was truncated or rewritten.
        if !locks::take_if_free(oid, sys::AccessShareLock as i32)? {
            let message = format!("relation {oid} is being changed, so no copy can begin");
            return Err(PgError::new("55P03", message).hint("Try again."));
        }
    }
    let mut sequences = Vec::new();
    for oid in sequence::permanent()? {
        if let Some(rel) = relation::open(oid, 0)? {
            let state = sequence::read(rel)?.state();
            sequences.push(format!("{oid} {} {}", state.last, u8::from(state.called)));
            relation::close(rel, 0)?;
        }
    }
    if xact_log::exists() {
        let head = LOG.head()?;
        let open = LOG.open_among(head.first_open.max(head.floor)..head.last + 1)?;
        let open = open
            .iter()
            .map(|(number, member)| format!(" {number} {member}"));
        sequences.push(format!(
            "{GROUP_XIDS} {}{}",
            head.last,
            String::from_iter(open)
        ));
    }
    Ok(Begun {
        snapshot: copy::export_snapshot()?,
        sequences: sequences.join(","),
    })
}

/// SQL function `pg_replication_copy_rows`. Returns the position of the piece's end, and the rows
/// after `after`, as the snapshot shows them. With [`WITH_XMINS`], a list of these precedes them.
pub fn rows(relation: u32, after: u64) -> Result<sys::Datum> {
    check_superuser()?;
    let (mut xmins, after) = (
        (after & WITH_XMINS != 0).then(Vec::new),
        after & !WITH_XMINS,
    );
    let mode = sys::AccessShareLock as i32;
    let Some(rel) = relation::open(relation, mode)? else {
        return Err(guard::internal(format!(
            "relation {relation} does not exist"
        )));
    };
    let (mut packed, mut position) = (Vec::new(), END);
    // An error lies in this memory when it is reported.
    let memory = ManuallyDrop::new(Context::scratch(c"pgr copy")?);
    let slot = heap::slot_new_buffered(rel)?;
    let first = (after >> 16) as u32;
    let mut scan = TableScan::begin(rel, copy::active_snapshot(), first)?;
    while scan.next(slot)? {
        let tid = heap::slot_tid(slot);
        let block = u64::from(heap::block_of(tid));
        let at = block << 16 | u64::from(tid.ip_posid);
        // The scan goes on at the beginning of the table.
        if block < first.into() {
            break;
        }
        if at <= after {
            continue;
        }
        memory.reset();
        memory.within(|| {
            let stored = heap::slot_tuple(slot)?;
            if let Some(xmins) = &mut xmins {
                xmins.push(xact_log::shown_xmin(stored)?);
            }
            let row = tuple::row(copy::whole(stored, rel)?);
            packed::push(&mut packed, &row.bytes());
            Ok::<_, PgError>(())
        })?;
        if packed.len() >= PIECE_BYTES {
            position = at;
            break;
        }
    }
    scan.end()?;
    heap::slot_drop(slot)?;
    relation::close(rel, mode)?;
    drop(ManuallyDrop::into_inner(memory));
    let mut piece = position.to_le_bytes().to_vec();
    xmins.as_ref().inspect(|xmins| xmins.put(&mut piece));
    piece.extend(packed::compress(&packed));
    copy::bytea(&piece)
}
