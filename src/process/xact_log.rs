//! Changes of the log of group ids, by the process that has the commit turn.

use super::wait::{self, Topic};
use crate::pg::guard::Result;
use crate::pg::xact_log::{self, LOG};
use crate::pg::{commit_gid, shmem, transaction};
use pgr_core::ids::{Gid, MemberId};
use pgr_core::xact_log::entry::State;
use pgr_core::xact_log::id::Number;
use pgr_core::xact_log::log::GidCommit;
use pgr_core::xact_log::message::Message;
use std::cell::Cell;
use std::sync::atomic::Ordering::SeqCst;

/// What a commit does to the log.
enum Change {
    /// The message of a changeset from this member.
    One(MemberId, Message),
    /// These GIDs are counted, each with the full XID of its rows.
    Together(Vec<(Gid, u64)>),
}

thread_local! {
    /// The last GID that this process was to commit, and what that does.
    static EXPECTED: Cell<Option<(Gid, Change)>> = const { Cell::new(None) };
}

/// Has a message carried out if this process commits the GID.
pub fn expect(gid: Gid, origin: MemberId, message: Option<Message>) {
    EXPECTED.set(message.map(|message| (gid, Change::One(origin, message))));
}

/// Has transactions counted if this process commits them together, up to `last`. Each is given by
/// its GID and the full XID of its rows.
pub fn expect_together(last: Gid, counted: Vec<(Gid, u64)>) {
    EXPECTED.set((!counted.is_empty()).then_some((last, Change::Together(counted))));
}

/// Called at the commit turn, before the commit record.
pub fn before_commit() -> Result<()> {
    let Some((gid, change)) = EXPECTED.take().filter(|(gid, _)| *gid == commit_gid::get()) else {
        return Ok(());
    };
    let (group, xid) = (shmem::group().id(), transaction::xid()? as u32);
    let turn = GidCommit { group, gid, xid };
    let (origin, message) = match change {
        Change::One(origin, message) => (origin, message),
        Change::Together(counted) => return LOG.count_together(group, xid, &counted),
    };
    match message {
        Message::Count {} => assign(LOG.count(turn, State::Committed(xid))?),
        Message::Readers { database, step } => {
            LOG.step_readers(database, step, gid)?;
            shmem::server().readers_version.fetch_add(1, SeqCst);
            Ok(())
        }
        Message::Open {} | Message::OpenToDraw { .. } => {
            LOG.count(turn, State::Open(origin))?;
            wait::notify(Topic::GroupIds);
            Ok(())
        }
        Message::Own { number } => {
            LOG.set(number, State::Committed(xid))?;
            assign(number)
        }
        Message::End { commits, numbers } => {
            let state = match commits {
                true => State::Empty(xid),
                false => State::Aborted(xid),
            };
            (numbers.into_iter()).try_for_each(|number| LOG.end(number, state))
        }
    }
}

fn assign(number: Number) -> Result<()> {
    LOG.assign(&xact_log::own_xids()?, number);
    Ok(())
}

/// Called when all earlier GIDs are visible, before the current transaction is prepared.
pub fn before_prepare(message: Option<Message>) -> Result<()> {
    let Some(Message::Own { number }) = message else {
        return Ok(());
    };
    LOG.set(number, State::Prepared)?;
    assign(number)
}

/// Notes in the log whether a prepared transaction commits or aborts, before it is finished.
pub fn before_finish(xid: u32, commits: bool) -> Result<()> {
    let state = match commits {
        true => State::Committed(xid),
        false => State::Aborted(xid),
    };
    number_of(xid)?.map_or(Ok(()), |number| LOG.set(number, state))
}

/// The number of an XID that has had its turn.
pub fn number_of(xid: u32) -> Result<Option<Number>> {
    match xact_log::exists() {
        true => LOG.number_of(xact_log::full_xid(xid)),
        false => Ok(None),
    }
}

/// Called when no row has an XID before `oldest` any more.
pub fn truncate(oldest: u32) -> Result<()> {
    match xact_log::exists() {
        true => LOG.truncate(xact_log::full_xid(oldest)),
        false => Ok(()),
    }
}
