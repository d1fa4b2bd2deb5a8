//! Messages about exported snapshots (`commands/exports.rs`).

use super::row_check::await_release;
use crate::member::snapshot_keeper;
use crate::pg::background::Background;
use crate::pg::guard::Result;
use crate::pg::{elog, shmem, sys};
use crate::process::wait::{self, Topic};
use pgr_core::changeset::header::Header;
use pgr_core::codec::Codec;
use pgr_core::ids::Gid;
use pgr_core::shmem::exports::{Export, Message, SourceTransaction};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// How long the order of commits waits for a snapshot. A keeper needs some milliseconds to start.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Handles a message of any member.
pub(super) fn handle(content: &[u8], header: &Header, gid: Gid) -> Result<()> {
    let (exports, me) = (&shmem::chores().exports, shmem::group().me());
    match Message::decoded(content) {
        Some(Message::Begin { id, .. }) if header.origin == me => {
            if let Some(export) = exports.find(id) {
                export.question.ask(shmem::my_slot(), 0, gid);
                wait::notify(Topic::Chores);
                await_release(&export.question, gid, TIMEOUT, || export.id() != id)?;
            }
        }
        // A member that replays its log has no clients, and must not be slowed down.
        Some(Message::Begin { id, source }) if shmem::group().is_open() => {
            let is_kept = keep(id, source, header, gid)?;
            if !is_kept {
                let origin = header.origin;
                let text = format!("could not take the snapshot that member {origin} has exported");
                elog::log(sys::LOG, &text);
            }
        }
        Some(Message::End { id }) => {
            if let Some(export) = exports.find(id) {
                export.ended.store(id, SeqCst);
                wait::notify(Topic::Chores);
            }
        }
        Some(Message::Ask { id, member }) if member == me && exports.find(id).is_none() => {
            snapshot_keeper::say(Message::End { id });
        }
        // A later release may have other messages.
        _ => {}
    }
    Ok(())
}

/// Has a keeper take its snapshot. Returns false if none did in time.
fn keep(id: u64, source: SourceTransaction, header: &Header, gid: Gid) -> Result<bool> {
    let exports = &shmem::chores().exports;
    // An earlier attempt at this GID may have started one.
    if let Some(export) = exports.find(id) {
        return await_keeper(export, gid, TIMEOUT);
    }
    let Some(number) = exports.claim(id) else {
        return Ok(false);
    };
    let export = exports.at(number);
    export.member.store(header.origin.0.into(), SeqCst);
    export.database.store(header.database_number(), SeqCst);
    export.set_source(source);
    export.gid.store(gid.0, SeqCst);
    export.question.ask(shmem::my_slot(), 0, gid);
    let is_started = Background::SnapshotKeeper.start(number as u32)?;
    let timeout = if is_started { TIMEOUT } else { Duration::ZERO };
    await_keeper(export, gid, timeout)
}

fn await_keeper(export: &Export, gid: Gid, timeout: Duration) -> Result<bool> {
    let is_taken = await_release(&export.question, gid, timeout, || false)?;
    if !is_taken {
        export.free();
    }
    Ok(is_taken)
}
