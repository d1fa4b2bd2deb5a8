//! Says how changes of catalogs and files are treated at this moment.
//!
//! They are sent unless they are known to be local. So only code that is known to do local work,
//! such as VACUUM, opens a [`Scope::Local`]. Scopes nest like the statements that open them.

use super::{transaction as captured, trigger};
use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, schema, shmem, transaction};
use crate::process::{channel, left};
use pgr_core::shmem::part::Upkeep;
use std::cell::{Cell, RefCell};
use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering;

/// How changes of catalogs and files are treated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// The default. The first change of an object that all members have makes it
    /// [`Scope::Implicit`].
    Open,
    /// A function has changed the schema without a statement. From there on, locks are captured
    /// too.
    Implicit,
    /// A statement changes the schema. Its locks are captured from its beginning.
    Schema,
    /// All changes belong to this server, or are replicated in another way.
    Local,
}

struct Frame {
    subtransaction: u32,
    scope: Scope,
    /// The scope in the next transaction of a statement that has several.
    after_commit: Scope,
    /// Whether it was opened by [`begin_with_query`].
    has_query: bool,
}

thread_local! {
    /// Outermost first.
    static FRAMES: ManuallyDrop<RefCell<Vec<Frame>>> =
        const { ManuallyDrop::new(RefCell::new(Vec::new())) };
    /// The scope outside of all frames.
    static BASE: Cell<Scope> = const { Cell::new(Scope::Open) };
    static COMPLETES_UPGRADE: Cell<bool> = const { Cell::new(false) };
}

/// The innermost scope.
#[must_use]
pub fn current() -> Scope {
    match FRAMES.with(|frames| frames.borrow().last().map(|frame| frame.scope)) {
        Some(scope) => scope,
        None if backend::is_autovacuum() => Scope::Local,
        None => BASE.get(),
    }
}

fn change(f: impl FnOnce(&mut Vec<Frame>)) {
    FRAMES.with(|frames| f(&mut frames.borrow_mut()));
    schema::set_captured(matches!(current(), Scope::Schema | Scope::Implicit));
}

/// Opens a scope. It lasts over commits, until [`end`] or a rollback.
pub fn begin(scope: Scope) {
    begin_until_commit(scope, scope);
}

/// Opens the scope of a statement that changes the schema in several transactions.
pub fn begin_several() {
    begin(Scope::Schema);
    captured::local_effect();
}

/// Opens the scope of a statement that fills a table with the rows of a user's query.
pub fn begin_with_query() {
    push(Scope::Schema, Scope::Schema, true);
}

/// Whether that is the innermost scope.
#[must_use]
pub fn has_query() -> bool {
    FRAMES.with(|frames| frames.borrow().last().is_some_and(|frame| frame.has_query))
}

/// Opens a scope that the next commit turns into another one.
pub fn begin_until_commit(scope: Scope, after_commit: Scope) {
    push(scope, after_commit, false);
}

fn push(scope: Scope, after_commit: Scope, has_query: bool) {
    let subtransaction = transaction::current_subtransaction();
    change(|frames| {
        frames.push(Frame {
            subtransaction,
            scope,
            after_commit,
            has_query,
        });
    });
}

/// Closes the innermost scope.
pub fn end() {
    change(|frames| frames.truncate(frames.len().saturating_sub(1)));
}

/// Runs `f` in a scope.
pub fn within<T>(scope: Scope, f: impl FnOnce() -> Result<T>) -> Result<T> {
    begin(scope);
    let result = f();
    end();
    result
}

/// Replaces the innermost scope. Outside of all scopes, [`Scope::Local`] lasts as long as the
/// process.
pub fn replace(scope: Scope) {
    change(|frames| match frames.last_mut() {
        Some(frame) => frame.scope = scope,
        None => BASE.set(scope),
    });
}

/// Closes all scopes, after a rollback or before a statement at top level. An error between two
/// transactions of a statement comes without a rollback.
pub fn reset() {
    subtransaction_aborted(0);
}

fn reopened(scope: Scope) -> Scope {
    match scope {
        Scope::Implicit => Scope::Open,
        other => other,
    }
}

/// Closes the scopes of a subtransaction that was rolled back, and of its children. The rollback
/// may have cut off the locks that [`Scope::Implicit`] began with, so the next change captures them
/// again.
pub fn subtransaction_aborted(ended: u32) {
    BASE.set(reopened(BASE.get()));
    change(|frames| {
        frames.retain(|frame| frame.subtransaction < ended);
        for frame in frames {
            frame.scope = reopened(frame.scope);
        }
    });
}

/// Called when the transaction has committed, or a helper commits it.
pub fn committed() {
    BASE.set(reopened(BASE.get()));
    change(|frames| {
        for frame in frames {
            frame.scope = frame.after_commit;
        }
    });
    // Such a statement keeps locks between its transactions, which a replay would release.
    if current() == Scope::Schema {
        captured::local_effect();
    }
}

/// Lets this process change the schema while the group completes its upgrade.
pub fn complete_upgrade() {
    COMPLETES_UPGRADE.set(true);
}

/// Fails unless this process may change the schema now.
pub fn check_schema_change() -> Result<()> {
    if backend::is_helper() {
        return Err(trigger::refused("change the schema"));
    }
    // Every member runs such a function, and none sees which indexes the others have pinned.
    if backend::is_restricted() && channel::slot().upkeep() == Some(Upkeep::Concurrent) {
        let message =
            "cannot change the schema in a function of an index that is built concurrently";
        return Err(PgError::new("0A000", message)
            .detail("Every member of the replication group runs that function.")
            .hint("Change the schema outside of the functions of indexes."));
    }
    left::check_writes()?;
    // Until the OIDs of indexes are settled, a new object could have that of another member's
    // index.
    if shmem::server().has_unsettled_indexes.load(Ordering::SeqCst) != 0 && !COMPLETES_UPGRADE.get()
    {
        let message = "cannot change the schema of a replicated database now";
        return Err(PgError::new("0A000", message)
            .detail("The replication group is completing its upgrade.")
            .hint("Try again in a moment."));
    }
    Ok(())
}
