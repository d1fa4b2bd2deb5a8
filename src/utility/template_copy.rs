//! Has all members copy a large template before CREATE DATABASE takes its place in the order. So
//! other commits don't wait for the copy (`member/template_copier.rs`).

use crate::member::databases::{self as messages, Change, UNDER_WAY};
use crate::member::template_copier::{self, Progress};
use crate::pg::guard::{self, Result};
use crate::pg::{shmem, sys};
use crate::process::wait::Wait;
use crate::worker::barrier;
use crate::worker::inquiry::{self, Poll, Silence};
use pgr_core::group_state::GroupState;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::shmem::answers::{Answer, Subject};
use std::time::Duration;

/// A smaller template is copied at its turn. That takes about as long as asking for a copy.
const LARGE_BYTES: u64 = 16 << 20;
/// Pause between two questions. They also tell the members that the session is still there.
const ASK_INTERVAL: Duration = Duration::from_millis(250);
/// A member that says nothing for this long is not waited for.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether a template of this size is copied ahead.
#[must_use]
pub fn is_worthwhile(bytes: u64) -> bool {
    bytes > LARGE_BYTES
}

/// The copies that a session has asked for. Members remove them when this is dropped, unless
/// CREATE DATABASE has taken them.
pub struct Copies {
    /// OID of the new database.
    pub database: u32,
    /// OID of its template.
    pub template: u32,
}

impl Copies {
    /// Waits until the healthy members have them. Returns the objection of one that can't.
    pub fn make(&self, statement: &[u8]) -> Result<Option<Answer>> {
        let question = Change::Copy {
            database: self.database,
            template: self.template,
            statement: statement.to_vec(),
        };
        loop {
            match self.ask(&question)? {
                Some(answer) if answer.sqlstate == guard::pack_sqlstate(UNDER_WAY) => {
                    Wait::on(sys::WAIT_EVENT_REPLICATION_COPY).rest(ASK_INTERVAL)?;
                }
                objection => return Ok(objection),
            }
        }
    }

    fn ask(&self, question: &Change) -> Result<Option<Answer>> {
        let gid = inquiry::ordered(&messages::send(question, inquiry::TASK.0, &[])?)?;
        let objection = |poll: &Poll| {
            let counts = |answer: &&Answer| answer.sqlstate != 0 && is_healthy(answer.member);
            poll.answers.values().find(counts).cloned()
        };
        let silence = Silence::Consents(MEMBER_TIMEOUT, "it has copied the template");
        let poll = inquiry::gather(Subject::Question(gid), Gid::ZERO, silence, |poll| {
            Ok(objection(poll).is_some() || !poll.awaited.iter().copied().any(is_healthy))
        })?;
        barrier::await_visible(gid)?;
        let (sqlstate, message) = match template_copier::progress(self.database) {
            Some(Progress::Failed(sqlstate, message)) => (sqlstate, message),
            Some(Progress::UnderWay) if objection(&poll).is_none() => {
                (UNDER_WAY.to_owned(), String::new())
            }
            _ => return Ok(objection(&poll)),
        };
        Ok(Some(Answer {
            sqlstate: guard::pack_sqlstate(&sqlstate),
            message,
            ..Answer::new(shmem::group().me(), gid, [0; 2])
        }))
    }
}

impl Drop for Copies {
    fn drop(&mut self) {
        let database = self.database;
        // If this is lost, the members find out that nobody asks any more.
        let _ = messages::send(&Change::CallOff { database }, inquiry::TASK.0, &[]);
    }
}

fn is_healthy(member: MemberId) -> bool {
    shmem::reports().health.of(member).state == Some(GroupState::Online)
}
