//! Answers the questions about rows, and judges the answers of all members.

use super::digest::{self, Read};
use super::messages::say;
use super::pages;
use super::stored::{data_dir, is_stored, prune_results, results};
use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, elog, heap, latch, locks, shmem, sys, transaction};
use crate::process::channel;
use crate::worker::errors;
use pgr_core::coordinator::row_check::{Content, DAMAGED, Finding, UNKNOWN, judge};
use pgr_core::datadir::comparisons::Compared;
use pgr_core::datadir::diverged;
use pgr_core::group_state::MemberRole;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::row::piece::Piece;
use pgr_core::shmem::answers::Subject;
use pgr_core::shmem::imsg::message::ToCoordinator;
use pgr_core::shmem::members::MemberRow;
use pgr_core::shmem::row_check::Question;
use std::time::{Duration, Instant};

/// After so much time without a question or its announcement, a process ends.
pub(super) const IDLE: Duration = Duration::from_secs(60);
/// How long a member is waited for, beside ten times as long as this one needed.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A piece that this member has read.
pub(super) struct Own {
    gid: Gid,
    pub piece: Piece,
    pub read: Read,
    /// How long it took.
    pub took: Duration,
    since: Instant,
    /// The members that have answered with the same digest.
    pub equal: Vec<MemberId>,
    pub is_judged: bool,
}

pub(super) struct Checker<'m> {
    pub memory: &'m heap::Context,
    /// The last piece.
    pub own: Option<Own>,
    /// When the last question came.
    pub heard: Instant,
    has_pruned: bool,
}

impl<'m> Checker<'m> {
    pub fn new(memory: &'m heap::Context) -> Self {
        Checker {
            memory,
            own: None,
            heard: Instant::now(),
            has_pruned: false,
        }
    }

    /// Answers a question, if the helper still waits for the snapshot.
    pub fn read(&mut self, gid: Gid, piece: Piece) -> Result<()> {
        let since = Instant::now();
        self.heard = since;
        let read = match self.memory.within(|| read_as_of(gid, &piece)) {
            Ok(read) => read,
            Err(error) => {
                let code = error.sqlstate();
                let relation = piece.relation;
                let text = format!(
                    "could not read table with OID {relation} to compare its rows: {error}"
                );
                // The end of the transaction frees the error.
                let is_damaged = matches!(code.as_str(), "XX001" | "XX002" | "58P01");
                let level = if is_damaged { sys::WARNING } else { sys::LOG };
                elog::log(level, &text);
                self.memory.within(transaction::abort)?;
                Read::without_rows(&piece, if is_damaged { DAMAGED } else { UNKNOWN })
            }
        };
        self.heard = Instant::now();
        let digest = read.digest;
        self.own = Some(Own {
            gid,
            piece,
            read,
            took: since.elapsed(),
            since: self.heard,
            equal: Vec::new(),
            is_judged: false,
        });
        say(Content::Answer { gid, digest })
    }

    /// Judges the answers to the last question. `None` if there is none, or if it is judged
    /// already.
    pub fn judge(&mut self) -> Result<Option<Finding>> {
        let Some(own) = self.own.as_mut().filter(|own| !own.is_judged) else {
            return Ok(None);
        };
        let members = shmem::reports().members.get();
        let voters = members
            .iter()
            .filter(|m: &&MemberRow| m.voter && m.role != MemberRole::Witness);
        let voters: Vec<(MemberId, bool)> = voters.map(|m| (m.id, m.answers())).collect();
        let answers = shmem::shared().answers().about(Subject::Question(own.gid));
        let digests: Vec<_> = answers
            .map(|answer| (answer.member, answer.value[0]))
            .collect();
        let finding = judge(own.read.digest, &digests, &voters);
        let (name, gid) = (&own.read.name, own.gid);
        match &finding {
            Finding::Open if own.since.elapsed() < TIMEOUT + own.took * 10 => return Ok(None),
            Finding::Open | Finding::Equal | Finding::Unknown => {}
            // That shows nothing. The leader asks again.
            _ if own.piece.is_by_pages => {
                own.is_judged = true;
                return Ok(Some(finding));
            }
            Finding::Wrong => give_up(own)?,
            Finding::Others(members) => {
                let members: Vec<String> = members.iter().map(ToString::to_string).collect();
                let members = members.join(", ");
                elog::log(
                    sys::WARNING,
                    &format!(
                        "the rows of table {name} differ on member {members}, as of GID {gid}"
                    ),
                );
            }
            Finding::Undecided => elog::log(
                sys::WARNING,
                &format!(
                    "members have different rows in table {name}, as of GID {gid}, and no majority agrees"
                ),
            ),
        }
        own.is_judged = true;
        let equal = digests
            .iter()
            .filter(|(_, digest)| *digest == own.read.digest);
        own.equal = equal.map(|(member, _)| *member).collect();
        let has_read_all = own.read.last_key.is_none()
            && own.read.digest != UNKNOWN
            && own.piece.follows_on(shmem::group().me());
        let is_equal = match finding {
            Finding::Equal if has_read_all => true,
            Finding::Equal | Finding::Open | Finding::Unknown => return Ok(Some(finding)),
            Finding::Wrong | Finding::Others(_) | Finding::Undecided => false,
        };
        let time = backend::now();
        is_stored(results().add(own.piece.relation, Compared { time, is_equal }));
        if !std::mem::replace(&mut self.has_pruned, true) {
            self.memory.within(prune_results)?;
        }
        Ok(Some(finding))
    }
}

/// Ends this server's part in the group, for its rows are wrong.
fn give_up(own: &Own) -> Result<()> {
    let (name, gid) = (&own.read.name, own.gid);
    let what = if own.read.digest == DAMAGED {
        "can't be read"
    } else {
        "differ from those of the other members"
    };
    let reason = format!(
        "the rows of table {name} {what}, as of GID {gid}: it needs a new copy of the data"
    );
    diverged::write(data_dir(), &reason).map_err(|e| {
        PgError::new(
            "58030",
            format!("could not write why this server leaves its group: {e}"),
        )
    })?;
    channel::request(ToCoordinator::Diverged).map_err(|_| errors::busy())
}

/// Lets the helper go on that waits for a snapshot. Returns false if it did not wait any more.
pub fn release(question: &Question, gid: Gid) -> bool {
    let in_time = question.close(gid);
    if let Some(helper) = question.helper() {
        latch::wake(helper);
    }
    in_time
}

/// Reads a piece as of this GID. The order of commits stands still until the question is closed.
fn read_as_of(gid: Gid, piece: &Piece) -> Result<Read> {
    let snapshot = transaction::begin()?;
    // A rewrite that is committed later would hide the rows.
    let is_free = locks::take_if_free(piece.relation, sys::AccessShareLock as i32)?;
    let in_time = release(&shmem::chores().checks.question, gid);
    if !(is_free && in_time) {
        transaction::commit()?;
        return Ok(Read::without_rows(piece, UNKNOWN));
    }
    let types = digest::type_state(piece.relation)?;
    if types.is_some() {
        latch::stop_point(c"replication-check-after-types");
    }
    let mut read = match piece.is_by_pages {
        true => pages::read(piece, snapshot)?,
        false => digest::read(piece)?,
    };
    transaction::commit()?;
    if types.is_some() {
        transaction::begin()?;
        if digest::type_state(piece.relation)? != types {
            read = Read::without_rows(piece, UNKNOWN);
        }
        transaction::commit()?;
    }
    Ok(read)
}
