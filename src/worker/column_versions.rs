//! Gives columns their versions ([`pgr_core::column_version`]).

use super::errors::closed;
use super::{barrier, trips};
use crate::capture::scope::{self, Scope};
use crate::pg::guard::Result;
use crate::pg::{backend, shmem, sys};
use crate::process::starting::{self, StartStage};
use crate::process::wait::{RequiredState, Topic, Wait};
use crate::process::{channel, databases, membership};
use pgr_core::column_version::{self, Range};
use pgr_core::shmem::trips::Purpose;
use std::cell::{Cell, RefCell};
use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering;
use std::time::Instant;

thread_local! {
    static RANGE: ManuallyDrop<RefCell<Range>> = ManuallyDrop::default();
    /// The request that this statement has sent ahead.
    static AHEAD: Cell<Option<Request>> = const { Cell::new(None) };
}

/// A request for a range, which is under way.
#[derive(Clone, Copy)]
struct Request {
    /// The incarnation of this member that has got it.
    incarnation: u32,
    /// The session's round trips before it. It shares the next one.
    trips: u64,
}

impl Request {
    /// `None` if the coordinator can take no request at the moment.
    fn send(highest: u64) -> Option<Request> {
        let request = Request {
            incarnation: shmem::group().incarnation.load(Ordering::SeqCst),
            trips: trips::count(),
        };
        channel::request_versions(barrier::next_wait(), highest).ok()?;
        Some(request)
    }

    /// The first version of the range. `None` if messages can't be ordered now.
    fn answer(self) -> Result<Option<u64>> {
        let since = Instant::now();
        let is_lost = || !shmem::group().is_open_in(self.incarnation);
        let first = Wait::on(sys::WAIT_EVENT_REPLICATION_VERDICT)
            .while_member(RequiredState::Online)
            .find(|| Ok(channel::take_versions().or_else(|| is_lost().then_some(None))))?;
        let is_alone = trips::count() == self.trips;
        trips::note(Purpose::Columns, is_alone.into(), since);
        Ok(first.flatten())
    }
}

/// A relation whose columns get a version.
#[derive(Clone, Copy, Debug)]
pub struct Relation {
    /// Its OID.
    pub oid: u32,
    /// Whether no other server will see it.
    pub is_own: bool,
    /// Whether this transaction has created it.
    pub is_new: bool,
    /// The highest version that its columns have.
    pub highest: u64,
}

/// Whether columns get versions on this server.
#[must_use]
pub fn are_given() -> bool {
    shmem::try_shared().is_none() || !databases::has_group() || shmem::group().has_column_versions()
}

/// Called before a statement that may change columns.
pub fn statement_begins() {
    RANGE.with(|range| range.borrow_mut().statement_begins());
    AHEAD.set(None);
}

/// Called before a statement that will add or change columns asks for its locks, so that one round
/// trip serves both. The range lies above all that were given before the statement began. If the
/// holder of a lock commits a later version meanwhile, [`next`] asks again.
pub fn ask_ahead(is_for_new_relation: bool) {
    let has_range = is_for_new_relation && RANGE.with(|range| range.borrow().has_room());
    // Answers to statements that have failed must not pile up.
    if !has_range && come_from_group() && !channel::awaits_versions() {
        AHEAD.set(Request::send(0));
    }
}

/// The next version for a relation, on a server that is at this position in its WAL.
pub fn next(relation: Relation, position: u64) -> Result<u64> {
    if relation.is_own || !come_from_group() {
        return Ok(column_version::local(position, relation.highest));
    }
    loop {
        let take = |range: &mut Range| range.take(relation.oid, relation.is_new, relation.highest);
        if let Some(version) = RANGE.with(|range| take(&mut range.borrow_mut())) {
            return Ok(version);
        }
        let first = match AHEAD.take().map(Request::answer).transpose()?.flatten() {
            Some(first) => first,
            None => ask(relation.highest)?.ok_or_else(closed)?,
        };
        RANGE.with(|range| range.replace(Range::new(first)));
    }
}

/// The first of a range above `highest`. `None` if messages can't be ordered now.
fn ask(highest: u64) -> Result<Option<u64>> {
    let request = Wait::on(sys::WAIT_EVENT_REPLICATION_COORDINATOR_REPLY)
        .woken_by(Topic::Room)
        .while_member(RequiredState::Online)
        .find(|| Ok(Request::send(highest)))?;
    request.map_or(Ok(None), Request::answer)
}

/// Whether other members get this process's changes of catalogs. A group that is being formed can't
/// answer yet, and has no other member.
fn come_from_group() -> bool {
    shmem::try_shared().is_some()
        && membership::enabled()
        && shmem::group().has_column_versions()
        && starting::stage() != StartStage::Forming
        && !backend::is_helper()
        && scope::current() != Scope::Local
}
