//! Questions about the rows of a table, and the answers of all members (`member/row_check.rs`).

use crate::member::row_check;
use crate::pg::guard::Result;
use crate::pg::{latch, shmem, sys};
use crate::process::wait::Wait;
use crate::worker::inquiry;
use pgr_core::changeset::header::Header;
use pgr_core::coordinator::row_check::Content;
use pgr_core::ids::Gid;
use pgr_core::shmem::answers::{Answer, Subject};
use pgr_core::shmem::row_check::Question;
use std::time::Duration;

/// How long the order of commits waits for the snapshot. The process is there already, so it needs
/// much less.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_millis(200);

/// Handles a message that [`crate::member::row_check`] has sent on some member.
pub(super) fn handle(content: &[u8], position: Option<(&Header, Gid)>) -> Result<()> {
    // Another release may have other messages.
    let (Some(content), Some((header, gid))) = (Content::decode(content), position) else {
        return Ok(());
    };
    let checks = &shmem::chores().checks;
    match content {
        Content::Begin => row_check::begin_here(),
        // Only stored logs have this, and nobody waits for the answer.
        Content::Ask { .. } => {}
        Content::AskPiece(piece) => {
            let relation = piece.relation;
            ask(relation, gid, row_check::note_progress(gid, Some(piece)))?;
        }
        Content::End => drop(row_check::note_progress(gid, None)),
        Content::Answer { gid, digest } => {
            inquiry::record(
                Subject::Question(gid),
                &Answer::new(header.origin, gid, [digest, 0]),
            );
            if let Some(process) = checks.process() {
                latch::wake(process);
            }
        }
        Content::AskChanges => {
            if let Some((since, sums)) = shmem::order().row_hashes.end(gid) {
                row_check::tell_changes(gid, since, sums)?;
            }
        }
        Content::Changes { gid, since, sums } => {
            row_check::compare_changes(header.origin, (gid, since), &sums);
        }
    }
    Ok(())
}

/// Has the process of this server answer a question, if it `is_known` what that asks for.
fn ask(relation: u32, gid: Gid, is_known: bool) -> Result<()> {
    let checks = &shmem::chores().checks;
    match checks
        .process()
        .filter(|_| is_known && row_check::is_due_here())
    {
        // All lower GIDs are visible now, and higher ones come after this transaction.
        Some(process) => {
            checks.question.ask(shmem::my_slot(), relation, gid);
            latch::wake(process);
            let waited = await_release(&checks.question, gid, SNAPSHOT_TIMEOUT, || false);
            checks.question.close(gid);
            waited.map(drop)
        }
        None => {
            row_check::begin_here();
            row_check::does_not_know(gid)
        }
    }
}

/// Waits until a process has its snapshot, or `is_gone`. Returns whether it has closed the
/// question. After an error, the question is still open.
pub(super) fn await_release(
    question: &Question,
    gid: Gid,
    timeout: Duration,
    is_gone: impl Fn() -> bool,
) -> Result<bool> {
    Wait::on(sys::WAIT_EVENT_REPLICATION_SNAPSHOT)
        .at_most(timeout)
        .until(|| Ok(question.asked().is_none() || is_gone()))?;
    Ok(!question.close(gid))
}
