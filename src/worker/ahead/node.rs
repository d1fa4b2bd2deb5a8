//! When a ModifyTable or LockRows node asks ahead, and for what.

use super::forecast;
use super::values;
use super::window::Window;
use crate::capture::row_locks::{self, Locks};
use crate::pg::guard::Result;
use crate::pg::plan_rows::{Calls, Node, Plan, Rows, Serial};
use crate::pg::{guc, guess, shmem, sys};
use crate::process::membership;
use crate::worker::locks::locker::{LOCKER, run};
use crate::worker::{brief, group_xid, sequence};
use pgr_core::bounds;
use pgr_core::locks::ahead::{Ahead, Choice, SerialKey};
use pgr_core::locks::key::{Lock, Mode, Space};
use pgr_core::session::locker::state::Asker;
use std::collections::BTreeSet;

/// After a lock that was not free, requests get smaller, but are still for at least this many rows.
const WINDOW_MIN: usize = 8;
/// The first request for SKIP LOCKED offers this many candidate rows beyond the LIMIT. Each further
/// request multiplies that number by `SPARE_GROWTH`.
const SPARE_CANDIDATES: usize = 64;
const SPARE_GROWTH: usize = 8;
/// The copy repeats the work of the plan, which must pay off. So it starts only when the node has
/// needed one round trip for every this many units of the planner's cost. A long search for a few
/// rows thus runs only once.
const COST_PER_TRIP: f64 = 10_000.0;
/// A statement that asks for all its rows or none waits for so many holders, one after the other.
/// Then it goes on row by row, so that short transactions can't keep it out for ever.
const HOLDERS_MAX: usize = 16;

enum Stage {
    /// There is no copy of the plan yet. The number counts the round trips that the node has
    /// needed.
    Waiting(u32),
    Running(Box<Window>),
    /// The node prefetches no more: its plan is not known to be free of effects, or the copy has
    /// failed.
    Over,
}

/// The guess for one node.
pub(super) struct NodeGuess {
    plan: Plan,
    node: Node,
    tables: BTreeSet<u32>,
    stage: Stage,
    /// The number of rows that the heap's hooks have reported. One row may be reported several
    /// times.
    reported: usize,
    /// The number of the transaction's row locks before the node's first one.
    held_before: u32,
    /// The number of values that each serial column has taken.
    taken: Vec<usize>,
    /// The value of `prefetch::generation` at the node's last request.
    generation: u64,
    /// Whether a home has answered the node's last request. `refused` is the first lock of that
    /// request which was not granted.
    is_answered: bool,
    refused: Option<Lock>,
    /// The candidates of SKIP LOCKED that others have locked.
    busy: BTreeSet<Lock>,
    /// The maximum number of rows in the next request.
    window: usize,
    spare: usize,
}

impl NodeGuess {
    pub fn new(plan: Plan, node: Node) -> NodeGuess {
        NodeGuess {
            plan,
            node,
            tables: node.tables().collect(),
            stage: Stage::Waiting(0),
            reported: 0,
            held_before: LOCKER.row_count(),
            taken: vec![0; node.serials().len()],
            generation: LOCKER.generation(),
            is_answered: false,
            refused: None,
            busy: BTreeSet::new(),
            window: bounds::PREFETCH_MAX.get(),
            spare: SPARE_CANDIDATES,
        }
    }

    /// Whether the node may be the one that changes a row of this table, or only locks it.
    pub fn may_use(&self, table: u32, only_locks: bool) -> bool {
        let is_over = matches!(self.stage, Stage::Over);
        !is_over && self.tables.contains(&table) && (only_locks || !self.node.locks_only)
    }

    /// Whether a home has said that another transaction holds one of these locks. SKIP LOCKED may
    /// rely on that: it was true at some moment of this statement, and the statement has not waited
    /// for anybody since.
    pub fn is_busy(&self, locks: &[Lock]) -> bool {
        !self.has_given_back() && locks.iter().any(|lock| self.busy.contains(lock))
    }

    /// Whether the next row begins a guess even if a loan covers its locks. That saves no round
    /// trip, but lets the statement take all its rows or none. A batch of searches for one row each
    /// would pay for that, and gain nothing.
    pub fn guesses_under_loan(&self) -> bool {
        self.node.rows > 1.0 && matches!(self.stage, Stage::Waiting(0)) && self.takes_all()
    }

    fn takes_all(&self) -> bool {
        self.node.takes_all && LOCKER.row_count() == self.held_before
    }

    /// Called before the heap works on a row, with those of its locks that would cost a round trip.
    /// `waits` says that the heap would wait for them. Returns whether the session has asked ahead.
    pub fn before_row(&mut self, missing: &[Lock], waits: bool) -> Result<bool> {
        let row = self.reported;
        self.reported += 1;
        if !self.is_due(missing, row) {
            return Ok(false);
        }
        let takes_all = waits && self.takes_all();
        let count = if takes_all {
            bounds::PREFETCH_MAX.get()
        } else {
            self.resized(row)
        };
        let found = self.attempt(|window| match window.open.is_empty() {
            true => window.seek(missing, row, count).map(Some),
            false => Ok(None),
        })?;
        let (Some(is_found), Stage::Running(window)) = (found.flatten(), &self.stage) else {
            return Ok(false);
        };
        if is_found {
            self.reported = window.start() + 1;
        }
        match self.node.skips {
            true => self.choose(),
            false => self.ask(missing, takes_all),
        }?;
        // A user's code could tell that the statement waits before its earlier rows are done.
        if takes_all && is_found && self.refused.is_some() && !self.node.runs_user_code()? {
            self.await_all()?;
        }
        Ok(self.is_answered)
    }

    /// Waits until the session has the locks of all foreseen rows, and has none of them meanwhile.
    ///
    /// Members store their rows in different orders. So two equal statements that each waited with
    /// the rows before the busy one could deadlock, which they never do on one server. The session
    /// waits only for holders that the executor would come to as well. It keeps the row for which
    /// it has waited, unless it must wait for another one. So no later waiter overtakes it.
    fn await_all(&mut self) -> Result<()> {
        for _ in 0..HOLDERS_MAX {
            let is_due = self.is_answered && self.foreseen().rows() > 1;
            let Some(busy) = self.refused.filter(|l| is_due && l.mode != Mode::Insert) else {
                break;
            };
            if self.attempt(|window| window.fails_before(busy))? != Some(false) {
                break;
            }
            // The guess may be wrong that an UPDATE changes a key. If it does not, the executor
            // passes those who only refer to the row.
            let mode = match busy.mode {
                Mode::Write if self.node.command != sys::CMD_DELETE => Mode::NoKeyWrite,
                mode => mode,
            };
            run(LOCKER.await_turn(Lock { mode, ..busy }, self.asker()))?;
            self.attempt(|window| window.foresee(bounds::PREFETCH_MAX.get()))?;
            self.ask(&[], true)?;
        }
        Ok(())
    }

    /// Called before nextval. No values of the `shared` sequences may be drawn.
    pub fn before_value(&mut self, sequence: u32, shared: &BTreeSet<u32>) -> Result<()> {
        let is_it = |serial: &Serial| serial.sequence == sequence;
        let Some(column) = self.node.serials().iter().position(is_it) else {
            return Ok(());
        };
        let row = self.taken[column];
        self.taken[column] += 1;
        let is_due = match &self.stage {
            Stage::Waiting(_) => true,
            Stage::Running(window) => {
                window.open.iter().any(is_it) && (self.has_given_back() || window.ends_before(row))
            }
            Stage::Over => false,
        };
        let space = values::space(sequence);
        if !is_due
            || LOCKER.has_prefetched_value(space)
            || LOCKER.has_borrowed_value(space)
            || self.is_at_home() && !group_xid::opens_with_value()?
        {
            return Ok(());
        }
        let count = self.resized(row);
        let sequences = self.attempt(|window| match window.open.iter().any(is_it) {
            true => window.move_to(row, count).and_then(|()| keyed(window)),
            false => Ok(Vec::new()),
        })?;
        let mut sequences = sequences.unwrap_or_default();
        sequences.retain(|(oid, _)| !shared.contains(oid));
        match sequences.is_empty() {
            true => Ok(()),
            false => self.draw(&sequences),
        }
    }

    /// Frees the copy of the plan, and ends prefetching for this node.
    pub fn end(&mut self) -> Result<()> {
        match std::mem::replace(&mut self.stage, Stage::Over) {
            Stage::Running(window) => window.rows.end(),
            Stage::Waiting(_) | Stage::Over => Ok(()),
        }
    }

    fn has_given_back(&self) -> bool {
        self.generation != LOCKER.generation()
    }

    /// Whether the rows are unlikely to need anything of another member.
    fn is_at_home(&self) -> bool {
        let sequences = self.node.serials().iter().map(|serial| serial.sequence);
        let mut all = self.tables.iter().copied().chain(sequences);
        !self.node.has_triggers && !all.any(|oid| LOCKER.is_away(Space(oid, membership::number())))
    }

    /// Whether another request may save round trips, now that the executor is at about this row.
    /// Foreign keys may need locks of another member even if the row itself needs none. But a
    /// session that has borrowed the row's table gets a loan of the parents, too.
    fn is_due(&self, missing: &[Lock], row: usize) -> bool {
        let is_borrowed = |table: &u32| LOCKER.has_loan(Space(*table, membership::number()));
        let needs_any =
            !missing.is_empty() || self.node.has_triggers && !self.tables.iter().any(is_borrowed);
        match &self.stage {
            Stage::Waiting(_) => needs_any,
            Stage::Running(window) if needs_any && window.open.is_empty() => {
                let is_refused = self.refused.is_some_and(|lock| missing.contains(&lock));
                match window.foreseen.row_of(missing) {
                    Some(_) => self.has_given_back() || self.is_answered && !is_refused,
                    None => window.ends_before(row),
                }
            }
            Stage::Running(_) | Stage::Over => false,
        }
    }

    /// The number of rows that the node is still going to lock, at most.
    fn needed(&self) -> usize {
        self.node
            .rows_needed()
            .unwrap_or(bounds::PREFETCH_MAX.get())
            .min(bounds::PREFETCH_MAX.get())
    }

    /// The number of rows that the next request is for.
    fn count(&self) -> usize {
        match self.node.skips {
            true => bounds::PREFETCH_MAX.cap(self.needed() + self.spare),
            false => self.window.min(self.needed()),
        }
    }

    /// The number of rows for a request at about this row. It shrinks if the session has given back
    /// its locks since the last request. A statement that waits at every row gives everything back
    /// each time, so it must not ask for much more than it has used.
    fn resized(&mut self, row: usize) -> usize {
        if let Stage::Running(window) = &self.stage
            && self.has_given_back()
        {
            let used = row.saturating_sub(window.start());
            self.window = self.window.min(WINDOW_MIN.max(2 * used));
        }
        self.count()
    }

    /// Runs `body` within `guess::attempt` on the copy of the plan. The copy is made first if the
    /// node has needed enough round trips. After an error, there is no further guess for this node.
    fn attempt<T>(&mut self, body: impl FnOnce(&mut Window) -> Result<T>) -> Result<Option<T>> {
        let is_new = matches!(self.stage, Stage::Waiting(_));
        if let Stage::Waiting(trips) = self.stage {
            self.stage = self.next_stage(trips + 1)?;
        }
        let (needed, takes_all) = (self.needed(), self.takes_all());
        let Stage::Running(window) = &mut self.stage else {
            return Ok(None);
        };
        (window.needed, window.takes_all) = (needed, takes_all);
        let result = guess::attempt(|| match is_new && !window.rows.start(&self.node)? {
            true => Ok(None),
            false => body(window).map(Some),
        });
        if !matches!(result, Ok(Some(Some(_)))) {
            self.end()?;
        }
        result.map(Option::flatten)
    }

    fn next_stage(&self, trips: u32) -> Result<Stage> {
        let node = &self.node;
        let share = (self.count() as f64 / node.rows).min(1.0);
        let cost = node.startup_cost + share * (node.total_cost - node.startup_cost);
        if f64::from(trips) * COST_PER_TRIP < cost {
            return Ok(Stage::Waiting(trips));
        }
        // Another volatile function could keep the locks of later rows for a long time, during
        // which a single server would not hold them yet.
        let are_brief = |calls: &Calls| calls.symbols.iter().all(|name| brief::is_brief(name));
        let Some(calls) = self.plan.volatile_calls()?.filter(are_brief) else {
            return Ok(Stage::Over);
        };
        let mut open = Vec::new();
        for serial in node.serials() {
            if calls.has_one_of(serial.sequence)
                && guc::guesses(sys::PGR_GUESS_SERIAL)
                && sequence::may_draw_ahead(serial.sequence, serial.is_identity)?
            {
                open.push(*serial);
            }
        }
        let window = Window::new(self.plan.query(), Rows::new(self.plan, node)?, open);
        Ok(Stage::Running(Box::new(window)))
    }

    fn asker(&self) -> Asker {
        self.plan.query().asker()
    }

    fn foreseen(&self) -> &forecast::Foreseen {
        match &self.stage {
            Stage::Running(window) => &window.foreseen,
            Stage::Waiting(_) | Stage::Over => const { &forecast::Foreseen::NOTHING },
        }
    }

    /// Asks for the foreseen locks, and first for any others that the executor needs now.
    fn ask(&mut self, missing: &[Lock], takes_all: bool) -> Result<()> {
        let foreseen = self.foreseen();
        let mut unforeseen = Locks::from(missing);
        unforeseen.retain(|lock| foreseen.row_of(&[*lock]).is_none());
        let request = Ahead {
            locks: [&unforeseen[..], &foreseen.locks, &foreseen.later].concat(),
            ..Ahead::default()
        };
        let grant = match takes_all {
            true => run(LOCKER.prefetch_all(self.asker(), request))?,
            false => run(LOCKER.prefetch(self.asker(), request))?,
        };
        let is_answered = grant.is_some();
        self.note_answer(is_answered);
        // If a lock that the executor needs now was not granted, the executor must go on to wait
        // for it. Remember the lock, so that it is not prefetched again.
        let mut missing = Locks::from(missing);
        LOCKER.keep_missing(&mut missing);
        self.refused = missing.first().copied().or(self.refused);
        Ok(())
    }

    /// Asks for the values of the foreseen rows, and for their locks.
    fn draw(&mut self, sequences: &[(u32, Option<SerialKey>)]) -> Result<()> {
        let (foreseen, asker) = (self.foreseen(), self.asker());
        let (count, before) = (foreseen.rows(), foreseen.locks.clone());
        let request = Ahead {
            locks: [&before[..], &foreseen.later].concat(),
            ..Ahead::default()
        };
        let is_answered = values::ask(asker, request, sequences, count)?.is_some();
        // Some keys can be computed and locked only now that the values are known: those of several
        // columns, and those whose table has another home than the sequence.
        if is_answered && !LOCKER.missing(before.into_iter()).contains(&true) {
            self.attempt(|window| window.foresee(count))?;
            run(LOCKER.prefetch_locks(asker, &self.foreseen().locks))?;
        }
        self.note_answer(is_answered);
        Ok(())
    }

    /// Notes how far the request has got, and sizes the next one by that. A home stops at the first
    /// lock that is not free, and more such locks are likely to follow.
    fn note_answer(&mut self, is_answered: bool) {
        let foreseen = self.foreseen();
        let missing = LOCKER.missing(foreseen.locks.iter().copied());
        let refused = missing.iter().position(|is_missing| *is_missing);
        let covered = refused.map_or(foreseen.rows(), |lock| foreseen.row_at(lock) + 1);
        self.refused = refused.map(|lock| foreseen.locks[lock]);
        if is_answered {
            self.window = (2 * covered).clamp(WINDOW_MIN, bounds::PREFETCH_MAX.get());
        }
        (self.is_answered, self.generation) = (is_answered, LOCKER.generation());
    }

    /// Asks for the first free candidates of SKIP LOCKED. As on one server, the executor also locks
    /// a row that has changed since its snapshot. Such a row is unlikely to pass the recheck, so it
    /// is not counted towards the LIMIT.
    fn choose(&mut self) -> Result<()> {
        if self.has_given_back() {
            self.busy.clear();
        }
        let foreseen = self.foreseen();
        let mut locks = foreseen.locks.clone();
        // Offer no candidates if a row takes several locks, as in a join. The executor may skip
        // such a row when it has taken only some of them.
        locks.retain(|lock| foreseen.has_one_lock_a_row() && !self.busy.contains(lock));
        let (mut left, mut limit) = (self.needed(), 0);
        for (lock, is_missing) in locks.iter().zip(LOCKER.missing(locks.iter().copied())) {
            if left == 0 {
                break;
            }
            limit += u32::from(is_missing);
            left -= usize::from(!foreseen.changed.contains(lock));
        }
        let request = Ahead {
            locks,
            choice: Some(Choice {
                limit,
                seen: shmem::order().shown(),
            }),
            draws: Vec::new(),
        };
        let grant = run(LOCKER.prefetch(self.asker(), request))?;
        (self.is_answered, self.generation) = (grant.is_some(), LOCKER.generation());
        self.busy.extend(grant.into_iter().flat_map(|g| g.busy));
        self.spare = bounds::PREFETCH_MAX.cap(self.spare * SPARE_GROWTH);
        Ok(())
    }
}

/// The sequences of the serial columns in `window.open`, each with the key that its values form by
/// themselves, if they do. Empty if no row is waiting.
fn keyed(window: &Window) -> Result<Vec<(u32, Option<SerialKey>)>> {
    let Some(first) = window.first() else {
        return Ok(Vec::new());
    };
    let targets = window.rows.targets(first)?;
    let relation = (targets.first()).map_or(Ok(None), |t| forecast::guessable(t.table()))?;
    let key = |s: &Serial| row_locks::serial_key(relation.as_ref()?, s.column as u16 - 1);
    Ok(window.open.iter().map(|s| (s.sequence, key(s))).collect())
}
