//! Schema changes that read the rows of an unlogged table: rewrites, and checks of new constraints.
//!
//! Each member has its own rows, and the origin's result says nothing about those of the others. So
//! the origin asks them for a digest, and goes on only if its result covers their rows. It asks
//! again at COMMIT, in case the group's lock has not kept writers out. That answer is binding: the
//! member reports its next write (`worker/unlogged.rs`).
//!
//! SET UNLOGGED sends its rows, so that every member keeps them. Their digest is stored as the
//! table's baseline. A member that still has exactly these has written nothing that a rewrite could
//! lose.

use crate::capture::scope::{self, Scope};
use crate::capture::unlogged::{self, Remote, RowsSource};
use crate::capture::{obstacles, transaction};
use crate::pg::guard::{PgError, Result};
use crate::pg::relation::{self, Handle};
use crate::pg::unlogged::{Digest, Heap, baseline, set_baseline};
use crate::pg::{catalog, elog, latch, rebuild, sys};
use crate::process::view::others;
use crate::worker::inquiry::{self, Need, Silence};
use crate::worker::{detached, errors};
use pgr_core::changeset::schema::SchemaStep;
use pgr_core::ids::{MemberId, Oid};
use pgr_core::shmem::answers::Answer;
use pgr_core::writeset::key::KEY_CHECK_FROM_LOCK;
use std::time::Duration;

/// How long a member may take to answer, besides the time for its rows.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Above `MaxHeapTuplesPerPage`: a tuple's header and its line pointer take 28 bytes.
const ROWS_PER_PAGE_MAX: u64 = sys::BLCKSZ as u64 / 28;

type Rows = Vec<(MemberId, Digest)>;

fn is_unlogged(table: Handle) -> bool {
    let form = relation::form(table);
    (form.relpersistence as u8, form.relkind as u8) == (b'u', b'r')
        && scope::current() != Scope::Local
}

/// Called before the rows of a table are checked against a new constraint. What holds for all rows
/// holds for some of them, but a foreign key also depends on the rows of its other table.
pub fn before_check(table: Handle, is_foreign_key: bool) -> Result<()> {
    if !is_unlogged(table) {
        return Ok(());
    }
    let mut rows = remote_rows(table)?;
    if !is_foreign_key {
        remove_covered(Heap::of(table), &mut rows)?;
    }
    rows.first()
        .map_or(Ok(()), |(member, _)| Err(has_own_rows(table, *member)))
}

/// Called before ALTER TABLE writes the rows of a table into a new heap.
pub fn before_rewrite(old: Heap, new: Handle) -> Result<()> {
    let (table, oid) = (old.table, relation::oid(old.table));
    let others_have_rows = if is_unlogged(table) {
        check_replaced(old, is_unlogged(new))?
    } else {
        is_unlogged(new) && old.digest(0)?.rows > 0
    };
    if others_have_rows && is_unlogged(new) {
        unlogged::record(oid, Vec::new(), RowsSource::Sending(relation::oid(new)));
    }
    Ok(())
}

/// Fails unless this member's rows may replace those of the others. Returns whether they have any.
fn check_replaced(old: Heap, stays_unlogged: bool) -> Result<bool> {
    let (table, oid) = (old.table, relation::oid(old.table));
    let remote = remote_rows(table)?;
    let Some(&(first, _)) = remote.first() else {
        return Ok(false);
    };
    let mut uncovered = remote.clone();
    let own = remove_covered(old, &mut uncovered)?;
    // Other rows than a member has had might not fit its rows in a related table.
    let are_equal = remote.len() == others().len() && remote.iter().all(|(_, rows)| *rows == own);
    if stays_unlogged && !are_equal && !catalog::foreign_keys(oid)?.is_empty() {
        return Err(has_own_rows(table, first));
    }
    // A crash or a new copy empties the table. That must not spread to the members that have its
    // rows.
    let baseline = baseline(oid)?.filter(|_| own.rows > 0);
    if let Some((member, _)) = uncovered.iter().find(|(_, rows)| Some(*rows) != baseline) {
        return Err(has_own_rows(table, *member));
    }
    if let Some((_, Digest { rows, .. })) = uncovered.first() {
        let (name, own) = (relation::name(table), own.rows);
        let message = format!(
            "the {own} rows of table \"{name}\" on this member replace the {rows} that other members have kept since it became unlogged"
        );
        elog::log(sys::NOTICE, &message);
    }
    Ok(true)
}

/// Called when ALTER TABLE has filled the new heap.
pub fn after_rewrite(old: Handle, new: Handle) -> Result<()> {
    if !is_unlogged(old) && !is_unlogged(new) {
        return Ok(());
    }
    let oid = relation::oid(old);
    let (mut sent, mut rows) = (Digest::default(), Vec::new());
    if unlogged::is_sent(oid, relation::oid(new)) {
        sent = Heap::of(new).digest(u64::MAX)?;
        rows.extend(others().iter().map(|member| (member.id, sent)));
    }
    let changes_persistence = is_unlogged(old) != is_unlogged(new);
    unlogged::record(
        oid,
        rows,
        RowsSource::Rewrite {
            changes_persistence,
        },
    );
    set_baseline(oid, sent)
}

/// Called at COMMIT. Fails if the rows of another member are no longer those that the transaction
/// relied on.
pub fn before_commit() -> Result<()> {
    for Remote {
        table,
        rows,
        source,
    } in unlogged::take()
    {
        match source {
            RowsSource::Rewrite {
                changes_persistence: true,
            } => obstacles::check_foreign_keys(table)?,
            RowsSource::Answers => {
                transaction::enter()?;
                transaction::add_key(unlogged::key(
                    table,
                    transaction::now(),
                    KEY_CHECK_FROM_LOCK,
                ))?;
                let limit = rows.iter().map(|(_, digest)| digest.rows).max();
                if ask(table, limit.unwrap_or(0), true)? != rows {
                    let name = relation::name_of(table).unwrap_or_default();
                    let detail = format!(
                        "Another member has changed its rows of unlogged table \"{name}\"."
                    );
                    return Err(errors::serialization().detail(detail));
                }
                latch::stop_point(c"replication-unlogged-answered");
            }
            RowsSource::Rewrite { .. } | RowsSource::Sending(_) => {}
        }
    }
    Ok(())
}

/// Removes the members whose rows are known to be among those here, and returns the digest of
/// these. Rows that all members got are the first ones that the writer of the first row wrote.
fn remove_covered(heap: Heap, members: &mut Rows) -> Result<Digest> {
    let (mut all, mut oldest, mut writer) = (Digest::default(), Digest::default(), None);
    if members.is_empty() {
        return Ok(all);
    }
    heap.scan(|hash, xmin| {
        all.add(hash);
        if *writer.get_or_insert(xmin) == xmin {
            oldest.add(hash);
        }
        members.retain(|(_, rows)| *rows != all && *rows != oldest);
        true
    })?;
    Ok(all)
}

/// The other members that have rows in a table.
fn remote_rows(table: Handle) -> Result<Rows> {
    let oid = relation::oid(table);
    if let Some(known) = unlogged::latest(oid) {
        return Ok(known.rows);
    }
    if relation::is_created_here(table) {
        return Ok(Vec::new());
    }
    // More rows than these can't be covered, so no member needs to read more.
    let own = u64::from(rebuild::pages(table)?) * ROWS_PER_PAGE_MAX;
    let rows = ask(oid, own.max(baseline(oid)?.unwrap_or_default().rows), false)?;
    // VALIDATE CONSTRAINT lets writers go on, because the constraint checks their rows already.
    if relation::excludes_writers(table) {
        unlogged::record(oid, rows.clone(), RowsSource::Answers);
    }
    Ok(rows)
}

fn ask(table: u32, limit: u64, is_binding: bool) -> Result<Rows> {
    if others().is_empty() {
        return Ok(Vec::new());
    }
    let name = relation::name_of(table).unwrap_or_default();
    let what = format!("check the rows of unlogged table \"{name}\"");
    let sent = detached::send_schema(SchemaStep::AskRows {
        table: Oid(table),
        limit,
        is_binding,
    })?;
    let need = Need {
        what: &what,
        instead: "drop the table and create it again",
    };
    let poll = inquiry::ask(
        &sent,
        Silence::Forbids(ANSWER_TIMEOUT + Duration::from_micros(limit), need),
    )?;
    let digest = |Answer {
                      member,
                      value: [rows, sum],
                      ..
                  }| (rows > 0).then_some((member, Digest { rows, sum }));
    let rows = Rows::from_iter(poll.answers.into_values().filter_map(digest));
    match rows.iter().find(|(_, digest)| *digest == Digest::LOCKED) {
        Some((member, _)) => Err(errors::serialization().detail(format!(
            "A prepared transaction of member {member} has locked unlogged table \"{name}\"."
        ))),
        None => Ok(rows),
    }
}

fn has_own_rows(table: Handle, member: MemberId) -> PgError {
    let name = relation::name(table);
    PgError::new(
        "0A000",
        format!("cannot make this change to unlogged table \"{name}\" while another member has rows in it"),
    )
    .detail(format!("The rows of member {member} would be lost, or would not be checked."))
    .hint("Make the change on the member that has the rows, and TRUNCATE the table on the others first.")
}
