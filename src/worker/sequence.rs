//! nextval and setval in a session, and sequences that its transaction restarts.

use super::detached::{self, Sent};
use super::locks::locker::{LOCKER, run};
use super::locks::session;
use super::state;
use super::{barrier, consistency, errors, fresh, group_xid, outcome, outgoing, trips};
use crate::capture::transaction::{self as captured, KeyUse};
use crate::pg::group_locks::with_table;
use crate::pg::guard::{PgError, Result};
use crate::pg::guc::Reads;
use crate::pg::locks::Tentative;
use crate::pg::relation::{self, Handle};
use crate::pg::sequence::{self, Tuple, with_ranges};
use crate::pg::{backend, extensions, guc, names, shmem, sys, transaction};
use crate::process::channel::{self, set_phase, slot};
use crate::process::wait::{RequiredState, Wait};
use crate::process::{left, membership};
use pgr_core::changeset::entry::SequenceChange;
use pgr_core::changeset::header::FLAG_AWAITED;
use pgr_core::changeset::{Key, LockMode};
use pgr_core::ids::{Gid, Oid};
use pgr_core::locks::key::Space;
use pgr_core::locks::stock::FOR_HOME;
use pgr_core::sequence::{Rule, State, advance};
use pgr_core::session::demand::Demand;
use pgr_core::session::locker::Drawn;
use pgr_core::session::phase::Phase;
use pgr_core::shmem::part::ProcessKind;
use pgr_core::shmem::ranges::{Answer as Granted, Ranges, name};
use pgr_core::shmem::trips::Purpose;
use pgr_core::writeset::hash::{KeyHash, What};
use pgr_core::writeset::key::KEY_BLIND;
use std::cell::RefCell;
use std::ffi::c_char;
use std::time::Instant;

const EVENT: u32 = sys::WAIT_EVENT_REPLICATION_SEQUENCE;
const DEMANDS_KEPT: usize = 16;
/// Least number of values in a request, unless `replication_sequence_range` is set.
const RANGE: u32 = 32;
/// Least number of values in a request of a session that asks for loans (`LoanPolicy`). Such a
/// session is going to take many values, and each request ends its loans.
const LOAN_RANGE: u32 = 2048;
/// A request that refills the home's stock asks for enough values for this many statements like the
/// one that has found the stock empty.
const STATEMENTS_IN_STOCK: u32 = 8;
/// Sessions prefetch values of a sequence, or borrow it, only if it has at least this many values
/// left. Otherwise the values that they never use could exhaust it, or make it wrap around, before
/// its time.
const DRAW_MARGIN: u32 = 1 << 20;

thread_local! {
    /// The session's last request for each of a few sequences, indexed by OID modulo
    /// `DEMANDS_KEPT`. Two sequences with the same index replace each other.
    static DEMANDS: RefCell<[Option<(u32, Demand)>; DEMANDS_KEPT]> =
        const { RefCell::new([None; DEMANDS_KEPT]) };
}

/// Returns the next value of an open permanent sequence.
pub fn nextval(rel: Handle) -> Result<i64> {
    refuse_helpers("nextval")?;
    left::check_writes()?;
    let oid = relation::oid(rel);
    if sequence::is_new(rel) {
        return take_here(rel);
    }
    if let Some(value) = LOCKER.take_prefetched_value(Space(oid, membership::number())) {
        taken(oid);
        return Ok(value);
    }
    if let Some(value) = from_home(rel)? {
        return Ok(value);
    }
    group_xid::before_write()?;
    loop {
        if let Some(value) = with_ranges(|ranges| ranges.next(name(membership::number(), oid))) {
            taken(oid);
            return Ok(value);
        }
        if let Some(value) = without_group(|| take_here(rel))? {
            return Ok(value);
        }
        let (rule, cache) = sequence::rule(oid)?;
        let cache = u32::try_from(cache).unwrap_or(u32::MAX);
        let least = if extensions::is_repack_log(rel)? {
            1
        } else {
            cache.max(guc::sequence_range().unwrap_or(RANGE))
        };
        match take(oid, demand(oid, least))? {
            Taken::Value(value) => return Ok(value),
            Taken::Ended => return Err(ended(rel, rule)),
            Taken::Lost => {}
        }
    }
}

/// Whether a sequence with this CACHE has a home that hands out its values.
fn has_home(cache: i64) -> bool {
    cache == 1
        && shmem::lock_state().has_group()
        && guc::sequence_range().is_none()
        && membership::is_member()
}

/// Whether the session may ask for values of a sequence before it calls nextval.
pub fn may_draw_ahead(oid: u32, is_identity: bool) -> Result<bool> {
    if relation::persistence_and_kind(oid)? != (b'p', b'S')
        || transaction::is_read_only()
        || !(is_identity || names::has_privilege(oid, sys::ACL_USAGE | sys::ACL_UPDATE)?)
    {
        return Ok(false);
    }
    // The statement may never call nextval. So this check must neither wait for the sequence's lock
    // nor keep it.
    let (mut lock, mut may) = (Tentative::default(), false);
    if lock.add(oid, sys::AccessShareLock as i32)?
        && let Some(rel) = relation::open(oid, 0)?
    {
        let (rule, cache) = sequence::rule(oid)?;
        may = !sequence::is_new(rel) && has_home(cache) && is_far_from_end(rel, rule)?;
        relation::close(rel, 0)?;
    }
    lock.give_back().map(|()| may)
}

fn is_far_from_end(rel: Handle, rule: Rule) -> Result<bool> {
    let (state, cycle) = (sequence::read(rel)?.state(), false);
    let ahead = advance(state, Rule { cycle, ..rule }, DRAW_MARGIN);
    Ok(ahead.is_some_and(|(values, _)| values.count == DRAW_MARGIN.into()))
}

/// Gets the next value from the sequence's home, so that values rise over all members. `None` if
/// this member takes ranges for itself.
fn from_home(rel: Handle) -> Result<Option<i64>> {
    let oid = relation::oid(rel);
    let (rule, cache) = sequence::rule(oid)?;
    if !has_home(cache) {
        return Ok(None);
    }
    channel::attach(false);
    group_xid::drawing(oid, |in_line| draw(rel, rule, in_line))
}

/// `in_line` is the GID by which the session is in line at the home, if it is.
fn draw(rel: Handle, rule: Rule, in_line: Option<Gid>) -> Result<Option<i64>> {
    let oid = relation::oid(rel);
    let space = Space(oid, membership::number());
    let (mut after, mut was_ended) = (in_line.unwrap_or_default(), false);
    loop {
        let is_far = || is_far_from_end(rel, rule);
        match run(LOCKER.draw(space, after, in_line.is_some(), is_far))? {
            Drawn::Value(value) => {
                taken(oid);
                return Ok(Some(value));
            }
            // The sequence was exhausted before the last refill, and the home has applied that
            // refill. So no request is left that could still bring it values.
            Drawn::Empty if was_ended => return Err(ended(rel, rule)),
            Drawn::Empty => {
                was_ended = advance(sequence::read(rel)?.state(), rule, 1).is_none();
                let gid = restock(oid, 1, is_far_from_end(rel, rule)?)?;
                was_ended &= gid.is_some();
                after = gid.unwrap_or(after);
            }
            Drawn::NoHome => return Ok(None),
        }
    }
}

/// The state of a sequence as if the unused values in its home's stock had never been taken. `last`
/// is the last value in the tuple. `None` if the stock does not reach up to that value, or can't be
/// asked for. The result stays true only while the session has a lock that keeps nextval out.
pub fn position(rel: Handle, last: i64) -> Result<Option<State>> {
    if !shmem::lock_state().has_group() || backend::is_helper() || sequence::is_new(rel) {
        return Ok(None);
    }
    let oid = relation::oid(rel);
    let ((rule, _), space) = (sequence::rule(oid)?, Space(oid, membership::number()));
    Ok(run(LOCKER.peek(space, last))?.map(|value| {
        let before = value
            .checked_sub(rule.increment)
            .filter(|before| (rule.min..=rule.max).contains(before));
        State {
            last: before.unwrap_or(value),
            called: before.is_some(),
        }
    }))
}

/// The state that SQL shows of a sequence: that after the last value which any session has got.
/// `None` if the caller is to show the tuple, which also counts the home's stock as used.
pub fn shown(rel: Handle) -> Result<Option<State>> {
    let may_ask = fresh::reads() != Reads::Eventual
        && RequiredState::Granting.holds()
        && session::takes_part()
        && has_home(sequence::rule(relation::oid(rel))?.1);
    if !may_ask {
        return Ok(None);
    }
    match ask_position(rel) {
        // No home can be asked. The tuple is ahead, as that of one server is after a crash.
        Err(error) if error.sqlstate() == "25006" => Ok(None),
        found => found.map(Some),
    }
}

fn ask_position(rel: Handle) -> Result<State> {
    channel::attach(false);
    // nextval returns before all members have applied its request for values. So the tuple here may
    // be out of date, and the statement catches up once.
    let statement = backend::statement_start();
    if state::session(|s| s.caught_up_in) != statement {
        barrier::catch_up()?;
        state::session(|s| s.caught_up_in = statement);
    }
    let tuple = sequence::read(rel)?;
    // A restart leaves the home's stock behind, and a parallel worker does not know whether its
    // transaction has restarted the sequence. So it goes by the tuple's tag, which a helper sets
    // when it applies a request, and which the new storage of a restart lacks.
    let has_stock = match slot().part() == Some(ProcessKind::Parallel) {
        true => tuple.tag() != 0,
        false => tuple.state().called,
    };
    let stored = tuple.state();
    let found = if has_stock {
        position(rel, stored.last)?
    } else {
        None
    };
    // Return a state even if there is no stock: the caller has read the tuple before the wait
    // above, so its copy may be older.
    Ok(found.unwrap_or(stored))
}

/// Refills the stock of the sequence's home, for statements that take `count` values each. Returns
/// the GID of the request once it is visible here, or `None` if the member has restarted.
pub fn restock(oid: u32, count: u32, is_far_from_end: bool) -> Result<Option<Gid>> {
    let range = if is_far_from_end && LOCKER.is_borrowing() {
        LOAN_RANGE
    } else {
        RANGE
    };
    let least = range.max(count * STATEMENTS_IN_STOCK);
    let (want, ticket, since) = (
        demand(oid, least),
        with_ranges(Ranges::ticket),
        Instant::now(),
    );
    let sent = send(
        oid,
        SequenceChange::Take {
            want,
            slot: FOR_HOME,
            ticket,
        },
        ticket,
    )?;
    let Some(gid) = sent.await_order(EVENT)? else {
        return Ok(None);
    };
    trips::note(Purpose::Values, 1, since);
    Ok(barrier::await_visible_unless(gid, EVENT, || false)?.then_some(gid))
}

/// Number of values that this session requests, at least `least`.
fn demand(oid: u32, least: u32) -> u32 {
    DEMANDS.with_borrow_mut(|demands| {
        let place = &mut demands[oid as usize % DEMANDS_KEPT];
        let before = place.filter(|(of, _)| *of == oid).map(|(_, demand)| demand);
        let demand = Demand::next(before, least, Instant::now());
        *place = Some((oid, demand));
        demand.want()
    })
}

/// Counts a value that the session has taken.
fn taken(oid: u32) {
    DEMANDS.with_borrow_mut(|demands| {
        if let Some((of, demand)) = &mut demands[oid as usize % DEMANDS_KEPT]
            && *of == oid
        {
            demand.take();
        }
    });
}

/// Sets an open permanent sequence to a value within its limits.
pub fn setval(rel: Handle, to: State) -> Result<()> {
    refuse_helpers("setval")?;
    left::check_writes()?;
    if sequence::is_new(rel) {
        return set_here(rel, to);
    }
    LOCKER.drop_values(Space(relation::oid(rel), membership::number()));
    if without_group(|| set_here(rel, to))?.is_some() {
        return Ok(());
    }
    let State { last, called } = to;
    let change = SequenceChange::Set { last, called };
    let ticket = with_ranges(Ranges::ticket);
    let sent = send(relation::oid(rel), change, ticket)?;
    let unknown = || outcome::unknown_sequence(&relation::name(rel));
    let wait = Wait::on(EVENT).while_member(sent.standing());
    let gid = wait.find(|| sent.ordered())?.ok_or_else(unknown)?;
    if !barrier::await_visible(gid)? {
        return Err(unknown());
    }
    fresh::spread(gid);
    if guc::consistent_after() {
        consistency::await_visible_everywhere(gid);
    }
    Ok(())
}

/// Called when the transaction has created new storage for an open sequence. The start value
/// becomes part of the transaction's changes.
pub fn restarted(rel: Handle) -> Result<()> {
    if relation::form(rel).relpersistence != PERMANENT {
        return Ok(());
    }
    refuse_helpers("RESTART")?;
    left::check_writes()?;
    capture(rel)?;
    created(rel);
    Ok(())
}

/// Called when the transaction creates a sequence. Only its session can take values until the
/// commit.
pub fn created(rel: Handle) {
    if relation::form(rel).relpersistence != PERMANENT {
        return;
    }
    let oid = relation::oid(rel);
    state::transaction(|t| {
        if !t.restarted.contains(&oid) {
            t.restarted.push(oid);
        }
    });
}

/// Called before the commit. The transaction may have taken values of the restarted sequences, even
/// in a savepoint that was rolled back.
pub fn before_commit() -> Result<()> {
    for oid in state::transaction(|t| t.restarted.clone()) {
        let Some(rel) = relation::open(oid, sys::AccessShareLock as i32)? else {
            continue;
        };
        if sequence::is_new(rel) && relation::form(rel).relpersistence == PERMANENT {
            capture(rel)?;
        }
        relation::close(rel, 0)?;
    }
    Ok(())
}

/// Called when the transaction has passed certification with this GID. The member's ranges of
/// restarted sequences become invalid.
pub fn certified(gid: Gid) {
    for oid in state::transaction(|t| t.restarted.clone()) {
        with_ranges(|ranges| ranges.forget(name(membership::number(), oid), gid));
        with_table(|table| table.stocks.set(Space(oid, membership::number()), gid));
    }
}

/// Takes a value from storage that only this session uses, or from a database without a group.
fn take_here(rel: Handle) -> Result<i64> {
    let (rule, _) = sequence::rule(relation::oid(rel))?;
    transaction::xid()?;
    loop {
        let found = sequence::read(rel)?;
        let Some((values, state)) = advance(found.state(), rule, 1) else {
            return Err(ended(rel, rule));
        };
        if sequence::write(rel, Some(found), Tuple::new(state, 0))? {
            return Ok(values.first);
        }
    }
}

fn set_here(rel: Handle, to: State) -> Result<()> {
    transaction::xid()?;
    sequence::write(rel, None, Tuple::new(to, 0)).map(|_| ())
}

/// Runs `work` on a sequence if its database has no group. START waits for it as for a commit.
fn without_group<T>(work: impl FnOnce() -> Result<T>) -> Result<Option<T>> {
    channel::attach(false);
    if outgoing::has_group()? {
        return Ok(None);
    }
    let done = work();
    set_phase(Phase::Open);
    done.map(Some)
}

/// Result of a request to the group.
enum Taken {
    /// The next value of all that this member has.
    Value(i64),
    /// The sequence has no more values.
    Ended,
    /// The answer is lost, because a process has exited or this member has restarted.
    Lost,
}

/// Requests values from the group. The first one is returned, and other sessions can use the rest.
fn take(oid: u32, want: u32) -> Result<Taken> {
    let grant = &slot().grant;
    let ticket = with_ranges(|ranges| {
        let ticket = ranges.ticket();
        grant.wait(ticket);
        ticket
    });
    let _waiting = Waiting {
        oid,
        alone: want == 1,
    };
    let change = SequenceChange::Take {
        want,
        slot: shmem::my_slot().0,
        ticket,
    };
    let sent = send(oid, change, ticket)?;
    let Some(gid) = sent.await_order(EVENT)? else {
        return Ok(Taken::Lost);
    };
    // If there is an answer, it comes before the GID is visible.
    let is_over = || Ok(shmem::order().shown() >= gid || grant.is_answered());
    if !Wait::on(EVENT)
        .woken_at(gid)
        .while_member(RequiredState::Online)
        .until(is_over)?
    {
        return Err(errors::closed());
    }
    Ok(with_ranges(|ranges| match grant.end() {
        Some(Granted::Values(_, values)) if want == 1 => Taken::Value(values.first),
        Some(Granted::Values(gid, values)) => {
            ranges.keep(name(membership::number(), oid), gid, values);
            // If the sequence was set meanwhile, the range is invalid, but its first value may
            // still be used.
            Taken::Value(
                ranges
                    .next(name(membership::number(), oid))
                    .unwrap_or(values.first),
            )
        }
        // Another session of this member may have left some values.
        Some(Granted::Ended) => ranges
            .next(name(membership::number(), oid))
            .map_or(Taken::Ended, Taken::Value),
        None => Taken::Lost,
    }))
}

/// A session that waits for values. If the answer comes after the wait has ended, other sessions
/// get the values.
struct Waiting {
    oid: u32,
    /// Whether the session has requested a single value. No other session may get it, because later
    /// values may already be in use.
    alone: bool,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let &mut Waiting { oid, alone } = self;
        with_ranges(|ranges| {
            if let Some(Granted::Values(gid, values)) = slot().grant.end()
                && !alone
            {
                ranges.keep(name(membership::number(), oid), gid, values);
            }
        });
    }
}

fn send(oid: u32, change: SequenceChange, ticket: u64) -> Result<Sent> {
    let awaited = guc::consistent_after() && matches!(change, SequenceChange::Set { .. });
    let flags = if awaited { FLAG_AWAITED } else { 0 };
    detached::send(flags, ticket, |builder, header| {
        builder.key(Key {
            hash: key_hash(oid),
            lock_gid: header.snapshot_gid,
            relation: oid,
            mode: USE.mode,
            flags: USE.flags,
        })?;
        builder.sequence(Oid(oid), change)
    })
}

/// Value of `relpersistence` for permanent relations.
const PERMANENT: c_char = b'p' as c_char;

/// How a changeset uses the key of a sequence. The mode makes helpers apply the changes of one
/// sequence in order. The key is blind, so that no change fails certification because of another.
const USE: KeyUse = KeyUse {
    mode: LockMode::Update,
    flags: KEY_BLIND,
};

fn key_hash(oid: u32) -> u64 {
    KeyHash::new(oid, What::Sequence).finish()
}

fn capture(rel: Handle) -> Result<()> {
    let oid = relation::oid(rel);
    let State { last, called } = sequence::read(rel)?.state();
    captured::enter()?;
    captured::key(oid, key_hash(oid), USE)?;
    captured::sequence(oid, SequenceChange::Set { last, called })
}

/// Refuses a change of a sequence in a helper, as by a trigger. The same trigger runs on every
/// member, so each would change the sequence again.
fn refuse_helpers(what: &str) -> Result<()> {
    if !backend::is_helper() {
        return Ok(());
    }
    let message = format!("cannot call {what} where changes of another member are applied");
    Err(PgError::new("0A000", message))
}

fn ended(rel: Handle, rule: Rule) -> PgError {
    let (which, limit) = if rule.increment > 0 {
        ("maximum", rule.max)
    } else {
        ("minimum", rule.min)
    };
    let name = relation::name(rel);
    PgError::new(
        "2200H",
        format!("nextval: reached {which} value of sequence \"{name}\" ({limit})"),
    )
}
