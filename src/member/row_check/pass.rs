//! The questions of the member that leads.

use super::checker::{Checker, IDLE};
use super::digest::has_key;
use super::messages::say;
use super::stored::data_dir;
use crate::pg::guard::Result;
use crate::pg::{elog, query, shmem, sys, transaction};
use crate::process::{databases, membership};
use pgr_core::bounds;
use pgr_core::coordinator::row_check::{Content, Finding};
use pgr_core::datadir::comparisons::Progress;
use pgr_core::row::piece::Piece;
use pgr_core::shmem::row_hashes::GROUPS;
use std::collections::VecDeque;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// How long the other members have to start their processes.
const START_PAUSE: Duration = Duration::from_secs(1);
/// After so much time, the member that leads announces again that questions follow.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(20);
/// How often a pass asks for a table that members can't compare.
const ROUNDS: u32 = 3;
/// After a piece, its reader rests for this many times as long. So comparisons take 3 % of a
/// processor.
const REST: u32 = 33;

pub(super) struct Pass {
    /// Groups of the tables to read, one bit for each.
    groups: u32,
    /// What was asked for last.
    last: Piece,
    /// What is to be asked for before any other table.
    rest: Option<Piece>,
    /// When the group was asked, until the answers are judged.
    asked: Option<Instant>,
    next: Instant,
    /// When the other members were last told that questions follow.
    announced: Instant,
    /// The first round asks for all tables, and each later one for those that were left unknown.
    round: u32,
    /// What a later round has still to ask for.
    again: VecDeque<Piece>,
    /// The pieces that this round could not compare. Their tables go on from there.
    unknown: VecDeque<Piece>,
    equal: usize,
    others: usize,
}

pub(super) fn leads() -> bool {
    shmem::reports().runs_subscriptions.load(SeqCst) == 1
}

/// Databases are compared in the order of these.
pub(super) fn numbers() -> impl Iterator<Item = u32> {
    databases::all().into_iter().map(databases::number)
}

/// The database and the last question of a pass that has not ended.
pub(super) fn unfinished() -> Option<(u32, Piece)> {
    Progress::read(data_dir())?.asked
}

/// Whether the same rows follow a key on all members.
fn have_one_order() -> bool {
    shmem::server().differing_collations.load(SeqCst) == 0
}

/// Runs a query in a transaction of its own.
fn first(sql: &str) -> Result<Option<u32>> {
    transaction::begin()?;
    let first = query::first(sql)?;
    transaction::commit()?;
    Ok(first.and_then(|number| number.parse().ok()))
}

fn rows_per_page(relation: u32) -> Result<u32> {
    let sql = format!(
        "SELECT floor(greatest(reltuples / greatest(relpages, 1), 1))::int8 FROM pg_class WHERE oid = {relation}"
    );
    Ok(first(&sql)?.unwrap_or(1))
}

impl Pass {
    /// Begins a pass in this database, or goes on with one. Returns `None` if there is no table to
    /// read.
    pub fn begin() -> Result<Option<Pass>> {
        let here = unfinished().filter(|(database, _)| *database == membership::number());
        let rest = here.map(|(_, piece)| piece);
        let groups = match (shmem::chores().checks.groups.swap(0, SeqCst), &rest) {
            (0, Some(piece)) => piece.groups,
            (0, None) => shmem::order().row_hashes.take_unread(),
            (of_last_database, _) => of_last_database,
        };
        if groups == 0 {
            return Ok(None);
        }
        say(Content::Begin)?;
        Ok(Some(Pass {
            groups,
            last: rest.clone().unwrap_or_default(),
            rest,
            asked: None,
            next: Instant::now() + START_PAUSE,
            announced: Instant::now(),
            round: 1,
            again: VecDeque::new(),
            unknown: VecDeque::new(),
            equal: 0,
            others: 0,
        }))
    }

    /// The time until the next question; `None` while answers are awaited.
    pub fn pause(&self) -> Option<Duration> {
        let left = self.next.saturating_duration_since(Instant::now());
        self.asked.is_none().then_some(left)
    }

    /// Keeps the processes of other members alive, and gives those that have ended time to start.
    fn announce(&mut self) -> Result<()> {
        self.announced = Instant::now();
        self.next = self.next.max(self.announced + START_PAUSE);
        say(Content::Begin)
    }

    fn first_table(&self, condition: &str) -> Result<Option<u32>> {
        first(&format!(
            "SELECT min(oid) FROM pg_class WHERE {condition} AND (oid >= 16384 OR oid = 'pg_largeobject'::regclass)
             AND relkind IN ('r', 'm') AND relpersistence = 'p' AND relispopulated
             AND {} >> (oid::int8 % {GROUPS})::int4 & 1 = 1",
            self.groups
        ))
    }

    /// The next piece of this round.
    fn next_piece(&mut self) -> Result<Option<Piece>> {
        let is_first_round = self.round == 1;
        let again = |again: &mut VecDeque<Piece>| again.pop_front().filter(|_| !is_first_round);
        while let Some(piece) = self.rest.take().or_else(|| again(&mut self.again)) {
            // A table may have been dropped meanwhile.
            if self
                .first_table(&format!("oid = {}", piece.relation))?
                .is_some()
            {
                return Ok(Some(match piece.is_whole() || have_one_order() {
                    true => piece,
                    false => Piece::by_pages(piece.groups, piece.relation),
                }));
            }
        }
        let condition = format!("oid > {}", self.last.relation);
        let next = is_first_round.then(|| self.first_table(&condition));
        let Some(relation) = next.transpose()?.flatten() else {
            return Ok(None);
        };
        // Measuring the files would wait for a lock of the table.
        let pages = first(&format!(
            "SELECT sum(relpages) FROM pg_class WHERE oid IN ({relation}, (SELECT reltoastrelid FROM pg_class WHERE oid = {relation}))"
        ))?;
        let is_large = pages
            .is_some_and(|pages| bounds::COMPARED_WHOLE_PAGES_MAX.is_exceeded_by(pages as usize));
        Ok(Some(if !is_large {
            Piece::whole(self.groups, relation)
        } else if have_one_order() && has_key(relation)? {
            Piece::first(self.groups, relation, rows_per_page(relation)?)
        } else {
            Piece::by_pages(self.groups, relation)
        }))
    }

    fn take(&mut self, finding: Finding, checker: &Checker<'_>) {
        self.asked = None;
        let Some(own) = &checker.own else { return };
        match (finding, &own.read.last_key) {
            (Finding::Equal, Some(key)) => {
                self.rest = Some(self.last.next(key, own.took, &own.equal));
            }
            // A member that has come back in the middle of the table.
            (Finding::Equal, None) if !own.equal.iter().all(|m| self.last.follows_on(*m)) => {
                let last = &self.last;
                let again = Piece::first(last.groups, last.relation, last.rows_per_page);
                self.unknown.push_back(again);
            }
            (Finding::Equal, None) => self.equal += 1,
            (Finding::Open | Finding::Unknown, _) => self.unknown.push_back(self.last.clone()),
            _ if self.last.is_by_pages => {
                let name = &own.read.name;
                let text = format!(
                    "table {name} may have changed while it was compared: reading it with one snapshot"
                );
                elog::log(sys::LOG, &text);
                self.rest = Some(Piece::whole(self.last.groups, self.last.relation));
            }
            (Finding::Wrong | Finding::Others(_) | Finding::Undecided, _) => self.others += 1,
        }
        self.next = self.next.max(Instant::now() + own.took * REST);
    }

    /// Asks for the next piece when it is time. Returns false if there is none.
    pub fn go_on(&mut self, checker: &Checker<'_>, finding: Option<Finding>) -> Result<bool> {
        // A question may get lost with the majority.
        let is_lost = |asked: &mut Instant| checker.heard < *asked && asked.elapsed() > IDLE;
        // A question of the last leader may still be under way.
        let is_asked = (checker.own.as_ref()).is_some_and(|own| own.piece.is_like(&self.last));
        if let Some(finding) = finding.filter(|_| is_asked && self.asked.is_some()) {
            self.take(finding, checker);
        } else if self.asked.take_if(is_lost).is_some() {
            self.unknown.push_back(self.last.clone());
        }
        if self.announced.elapsed() > ANNOUNCE_INTERVAL {
            self.announce()?;
        }
        if self.asked.is_some() || Instant::now() < self.next {
            return Ok(leads());
        }
        let Some(next) = checker.memory.within(|| self.next_piece())? else {
            return self.end_round();
        };
        (self.last, self.asked) = (next.clone(), Some(Instant::now()));
        say(Content::AskPiece(next))?;
        Ok(leads())
    }

    /// Returns whether the pass goes on, here or in the next database.
    fn end_round(&mut self) -> Result<bool> {
        let unknown = self.unknown.len();
        if unknown > 0 && self.round < ROUNDS {
            let text =
                format!("members could not compare {unknown} of their tables, and try again");
            elog::log(sys::LOG, &text);
            self.round += 1;
            self.again = std::mem::take(&mut self.unknown);
            return self.announce().map(|()| leads());
        }
        let (equal, others) = (self.equal, self.others + unknown);
        elog::log(
            sys::LOG,
            &format!(
                "members have compared their tables: {equal} are equal, {others} differ or could not be compared"
            ),
        );
        let Some(next) = numbers().filter(|n| *n > membership::number()).min() else {
            say(Content::End)?;
            return Ok(false);
        };
        shmem::chores().checks.groups.store(self.groups, SeqCst);
        shmem::chores().checks.database.store(next, SeqCst);
        Ok(true)
    }
}
