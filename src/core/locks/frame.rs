//! Frames between the lock managers of two members. They go beside the total order.
//!
//! A frame is [`FIRST_BYTE`] and the fields of [`Frame`] in their order, as `codec.rs` writes them.

use super::ahead::{Ahead, Grant, Values};
use super::job::Job;
use super::key::{Held, Lock, Mode, Owner, Space};
use super::loan::{Loan, LoanRequest, Return};
use super::request::{Acquire, Answer, Doubt, WaitPolicy};
use super::stock::Cursor;
use super::survey::{Findings, Scope};
use crate::codec::{Codec, fields, variants};
use crate::gcs::side::Side;
use crate::ids::{Gid, MemberId};

const FIRST_BYTE: u8 = Side::Locks as u8;

/// A question of a session of the sender, or of the receiver for an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ticket {
    /// Process slot of the session.
    pub slot: u32,
    /// Number of the question.
    pub number: u64,
}

/// What one manager tells another.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Message {
    /// Asks the home for locks, for a transaction of this round.
    Acquire {
        ticket: Ticket,
        round: u32,
        request: Acquire,
    },
    /// Asks a member to keep out weak locks. The session itself has the `weak` one.
    RemoteLock {
        ticket: Ticket,
        lock: Lock,
        weak: Mode,
        wait_policy: WaitPolicy,
    },
    /// Asks the home of a sequence for a value, when it shows GID `after`.
    Next {
        ticket: Ticket,
        space: Space,
        after: Gid,
    },
    /// Withdraws the open question of the session, and releases locks. What was done under them is
    /// visible with `gid`.
    Release {
        ticket: Ticket,
        locks: Vec<Lock>,
        gid: Gid,
    },
    /// The answer to one of these.
    Answer { ticket: Ticket, answer: Answer },
    /// Tells a new home all that the sender has in its shard, and the sender's last GID.
    Report {
        shard: Space,
        gid: Gid,
        held: Vec<Held>,
        cursors: Vec<Cursor>,
    },
    /// Asks the default home to look for a deadlock.
    Search { ticket: Ticket },
    /// Asks a member about its sessions.
    Survey { id: u64, scope: Scope },
    /// The answer to that.
    Findings { id: u64, findings: Findings },
    /// Cancels the query of a session, or ends the session.
    Signal { pid: i32, terminates: bool },
    /// Has a maintenance worker do a job for a session, when its member shows GID `after`.
    Delegate { slot: u32, job: Job, after: Gid },
    /// Waits for the end of that job.
    Collect { ticket: Ticket },
    /// Like `Next`, but leaves the value in the stock, which must end with `last`.
    Peek {
        ticket: Ticket,
        space: Space,
        after: Gid,
        last: i64,
    },
    /// Asks a home for prefetched locks and values, for a transaction of this round.
    Ahead {
        ticket: Ticket,
        round: u32,
        request: Ahead,
    },
    /// The answer to that.
    Grant { ticket: Ticket, grant: Grant },
    /// Withdraws such a request, with all that it has got.
    Withdraw { ticket: Ticket },
    /// Returns values that a session has not used.
    PutBack { values: Values },
    /// Asks a home for a loan, once the last request of the session in this slot is answered.
    Borrow { slot: u32, request: LoanRequest },
    /// The answer to that, if there is one.
    Loan { loan: Loan },
    /// Tells a borrower that requests wait for its loans.
    Recall {},
    /// Turns a recall down. The home repeats it.
    Extend {},
    /// Ends loans.
    Return { loan: Return },
    /// Asks a home to move to the sender, whose session has taken one more of many round trips.
    Fetch { space: Space },
    /// Some locks of a large `Report`, which follows with the rest.
    ReportPart {
        shard: Space,
        gid: Gid,
        held: Vec<Held>,
    },
    /// Goes before the request with this ticket, which must be refused for no ended transaction.
    Doubt { ticket: Ticket, doubt: Doubt },
    /// Asks a member to answer when those of these sessions that are ending have released their
    /// locks. No slots stand for all that have locks of rows.
    Confirm {
        asker: Owner,
        doubt: Doubt,
        slots: Vec<u32>,
    },
    /// The answer to that. The rows of those that have committed are free with `gid`.
    Confirmed { asker: Owner, since: u64, gid: Gid },
    /// Says that a transaction of the sender ends without a changeset.
    Notice { ticket: Ticket },
    /// The answer to that.
    Noted { ticket: Ticket },
}

variants!(Message {
    1 => Acquire { ticket, round, request },
    2 => RemoteLock { ticket, lock, weak, wait_policy },
    3 => Next { ticket, space, after },
    4 => Release { ticket, locks, gid },
    5 => Answer { ticket, answer },
    6 => Report { shard, gid, held, cursors },
    7 => Search { ticket },
    8 => Survey { id, scope },
    9 => Findings { id, findings },
    10 => Signal { pid, terminates },
    11 => Delegate { slot, job, after },
    12 => Collect { ticket },
    13 => Peek { ticket, space, after, last },
    14 => Ahead { ticket, round, request },
    15 => Grant { ticket, grant },
    16 => Withdraw { ticket },
    17 => PutBack { values },
    18 => Borrow { slot, request },
    19 => Loan { loan },
    20 => Recall {},
    21 => Extend {},
    22 => Return { loan },
    23 => ReportPart { shard, gid, held },
    24 => Fetch { space },
    25 => Doubt { ticket, doubt },
    26 => Confirm { asker, doubt, slots },
    27 => Confirmed { asker, since, gid },
    28 => Notice { ticket },
    29 => Noted { ticket },
});

/// What a manager sends another in one go.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Frame {
    /// The sender.
    pub from: MemberId,
    /// The receiver. The leader passes a frame on if the two have no connection.
    pub to: MemberId,
    /// Statements that begin on the sender from now on see this GID.
    pub promised: Gid,
    /// The sender waits for such a promise of this GID.
    pub wanted: Gid,
    /// Fencing tokens of the sender and the receiver. The other fields count only for this pair.
    pub fencing_tokens: (u64, u64),
    /// Number of messages that the sender has got.
    pub received: u64,
    /// Number of messages before the first of this frame.
    pub sent: u64,
    /// The messages, each with the version of the directory for which it was made.
    pub messages: Vec<(u64, Message)>,
}

fields!(Ticket { slot, number });
fields!(Frame {
    from,
    to,
    promised,
    wanted,
    fencing_tokens,
    received,
    sent,
    messages
});

impl Frame {
    /// Whether this is a probe whose sender hears nothing from the receiver over their own
    /// connection. A probe has no fencing tokens, and says this by `sent`.
    #[must_use]
    pub fn says_unheard(&self) -> bool {
        self.fencing_tokens == (0, 0) && self.sent == 1
    }

    /// The bytes on the connection.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        out.push(FIRST_BYTE);
        self.put(&mut out);
        out
    }

    /// Reverses [`Frame::encode`].
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Frame> {
        Frame::decoded(bytes.strip_prefix(&[FIRST_BYTE])?)
    }
}
