//! Captures what workers of subscriptions do to catalogs, and how replication origins come and go.
//!
//! One member runs a subscription. Its workers write the state of each table into
//! `pg_subscription_rel`, in the transactions that copy the rows. So another member can go on with
//! exactly what is there.

use super::transaction;
use crate::pg::guard::{PgError, Result};
use crate::pg::relation::{Handle, Tuple};
use crate::pg::replorigin::{self, CATALOG};
use crate::pg::sys;
use pgr_core::changeset::schema::SchemaStep;
use pgr_core::row::layout::Span;

/// Column of `pg_subscription_rel` with the state of a table.
const STATE: usize = sys::Anum_pg_subscription_rel_srsubstate as usize - 1;

/// Whether a catalog is about subscriptions.
#[must_use]
pub fn is_catalog(catalog: u32) -> bool {
    [
        sys::SubscriptionRelationId,
        sys::SubscriptionRelRelationId,
        CATALOG,
    ]
    .contains(&catalog)
}

/// Whether this process runs a subscription and changes one of its catalogs. No statement does so
/// then.
#[must_use]
pub fn is_captured(catalog: u32) -> bool {
    is_catalog(catalog) && replorigin::is_subscriber()
}

/// Called when a row of `pg_subscription_rel` changes, with its old and new values. A worker may
/// write only the state that follows. Otherwise another member has gone on with the table, and this
/// worker would repeat what is done.
pub(super) fn check_state(old: (&[Span], &[u8]), new: (&[Span], &[u8])) -> Result<()> {
    let state = |(spans, data): (&[Span], _)| spans[STATE].of(data)?.first().copied();
    let change = state(old).zip(state(new));
    let follows = matches!(
        change,
        Some((b'i' | b'd', b'd') | (b'd', b'f') | (b'f', b's') | (b's', b'r'))
    );
    if follows || !replorigin::is_subscriber() {
        return Ok(());
    }
    Err(PgError::new(
        "40001",
        "could not serialize access due to concurrent update on another member",
    )
    .detail("Another member has gone on to synchronize this table of the subscription."))
}

/// Captures that a replication origin was created or dropped. Members know it by its name.
pub(super) fn origin_changed(catalog: Handle, row: Tuple, exists: bool) -> Result<()> {
    let name = replorigin::name_of(catalog, row)?;
    // A worker that still commits with a dropped origin must fail.
    transaction::replorigin_key(&name, !exists)?;
    transaction::changes_schema();
    transaction::append(|b| {
        b.schema(SchemaStep::Replorigin {
            name: &name,
            exists,
        })
    })
}
