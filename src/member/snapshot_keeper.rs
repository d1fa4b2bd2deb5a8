//! The process that holds a snapshot which a session of another member has exported
//! (`commands/exports.rs`). Sessions of this server import it from there, as from any exporter.

use super::row_check;
use crate::capture::message::EXPORTS;
use crate::pg::guard::{self, Result};
use crate::pg::sequence::with_ranges;
use crate::pg::{self, backend, elog, rebuild, shmem, snapshots, sys, transaction};
use crate::process::wait::{self, RequiredState, Topic, Wait};
use crate::process::{channel, databases, view};
use crate::worker::detached::{self, Sent};
use crate::worker::locks::session;
use pgr_core::changeset::header::FLAG_SCHEMA;
use pgr_core::codec::Codec;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::shmem::exports::{Export, Message};
use pgr_core::shmem::part::ProcessKind;
use pgr_core::shmem::ranges::Ranges;
use std::cell::Cell;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

/// The message about the end of an export is lost if its member crashes or has no majority. So a
/// keeper asks this often. It ends if it finds that member away twice in a row.
const ASK_INTERVAL: Duration = Duration::from_secs(10);

const SETTINGS: [(&str, &str); 2] = [
    ("default_transaction_isolation", "read committed"),
    ("transaction_timeout", "0"),
];

thread_local! {
    /// The place that belongs to this process.
    static OWN: Cell<Option<&'static Export>> = const { Cell::new(None) };
}

/// A number that no member has had for an export lately, and that is no other message's ticket.
#[must_use]
pub fn new_id() -> u64 {
    let group = shmem::group();
    let incarnation = u64::from(group.incarnation.load(SeqCst) % (1 << 14));
    let count = with_ranges(Ranges::ticket) % (1 << 32);
    1 << 62 | u64::from(group.me().0) << 46 | incarnation << 32 | count
}

/// Sends a message to all members, this one included.
pub fn send(message: Message) -> Result<Sent> {
    // These are about earlier messages.
    while channel::receive().is_some() {}
    // So all earlier transactions are visible when helpers come to it, and no later one is.
    let is_begin = matches!(message, Message::Begin { .. });
    let flags = if is_begin { FLAG_SCHEMA } else { 0 };
    detached::send(flags, new_id(), |builder, _| {
        builder.message(EXPORTS, &message.encoded())
    })
}

/// Sends a message to all members, and only logs a failure. This is for messages whose loss the
/// next question of a keeper makes up for.
pub fn say(message: Message) -> Option<Sent> {
    let log = |error: &_| {
        let text = format!("could not tell the group of an exported snapshot: {error}");
        elog::log(sys::DEBUG1, &text);
    };
    send(message).inspect_err(log).ok()
}

extern "C" fn ended(_code: std::ffi::c_int, _argument: sys::Datum) {
    guard::boundary_nofail(|| {
        if let Some(export) = OWN.take() {
            export.free();
            wait::notify(Topic::Chores);
        }
    });
}

/// Main function of the process. Its exit ends the transaction.
pub fn main() -> Result<()> {
    let export = (shmem::chores().exports).at(pg::databases::of_worker() as usize);
    // If this process is late, the place may be that of another export, even of a session here.
    let is_for_keeper = |(gid, _): &(Gid, u32)| export.gid.load(SeqCst) == gid.0;
    let Some((gid, _)) = export.question.asked().filter(is_for_keeper) else {
        return Ok(());
    };
    let database = export.database.load(SeqCst);
    rebuild::connect(databases::oid(database))?;
    for (name, value) in SETTINGS {
        backend::fix_setting(name, value)?;
    }
    channel::attach(false);
    session::take_part_as(ProcessKind::Keeper);
    transaction::before_exit(ended)?;
    let snapshot = transaction::begin()?;
    if !row_check::release(&export.question, gid) {
        return Ok(());
    }
    OWN.set(Some(export));
    export.set_holder(shmem::my_slot());
    let file = snapshots::export(snapshot, export.source())?;
    export.file.set(&file);
    wait::notify(Topic::Chores);

    let (id, member) = (export.id(), MemberId(export.member.load(SeqCst) as u16));
    let has_ended = || {
        export.ended.load(SeqCst) == id
            || !RequiredState::InGroup.holds()
            || !databases::is_usable(database)
    };
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_HELPER_MAIN).woken_by(Topic::Chores);
    let mut was_away = false;
    while !wait.at_most(ASK_INTERVAL).until(|| Ok(has_ended()))? {
        let is_away = !(view::members().iter()).any(|m| m.id == member && m.answers());
        if is_away && was_away {
            break;
        }
        was_away = is_away;
        say(Message::Ask { id, member });
    }
    Ok(())
}
