//! The minor releases of PostgreSQL that the members run, and the versions of columns, which begin
//! when all have one that knows them ([`crate::column_version`]).
//!
//! Each member announces its minor release in the total order. The announcement of the last one, or
//! the removal of the last older one, begins the versions for good. A server with an older one
//! stops at that point of the order.

use super::event::{Effect, Outcome};
use super::in_flight::{Auxiliary, WorkerTicket};
use super::message;
use super::step::Coordinator;
use crate::column_version::{Counter, FIRST_MINOR};
use crate::group_state::GroupState;
use crate::release;

/// Fails for a server whose minor release can't be in a group that has versions of columns.
pub fn check_minor(minor: u8) -> Result<(), String> {
    if minor >= FIRST_MINOR {
        return Ok(());
    }
    Err(format!(
        "the group needs PostgreSQL 18.{FIRST_MINOR} or later, and this server has 18.{minor}"
    ))
}

impl Coordinator {
    /// Announces this member's minor release, if the total order has another one.
    pub(super) fn announce_minor(&mut self, out: &mut Vec<Effect>) {
        let own = self.replicated.members().get(&self.config.me);
        if own.is_some_and(|own| own.minor != self.config.minor)
            && self.may_send_status()
            && self.replicated.level() > release::PREVIOUS
        {
            self.offer_status(message::minor(self.sender(), self.config.minor), out);
        }
    }

    /// Called when the state of the order may have got versions of columns, or more of them.
    /// Sessions learn of that before any later changeset is applied.
    pub(super) fn follow_column_versions(&mut self, out: &mut Vec<Effect>) {
        if let Some(Counter(last)) = self.replicated.column_versions {
            match check_minor(self.config.minor) {
                Ok(()) => out.push(Effect::HasColumnVersions(last)),
                Err(reason) => self.fail(reason, out),
            }
        }
    }

    /// Accepts a session's request for versions.
    pub(super) fn ask_for_column_versions(
        &mut self,
        ticket: WorkerTicket,
        highest: u64,
        out: &mut Vec<Effect>,
    ) {
        if self.state != GroupState::Online || self.stopping {
            return self.verdict(Some(ticket), Outcome::NotPrimary, out);
        }
        let payload = message::column_versions(self.sender(), highest);
        (self.in_flight).hold_ahead(Auxiliary::ColumnVersions(ticket), payload.into());
        self.offer_held(out);
    }

    /// Handles a delivered request, which is `own` if this incarnation has sent it.
    pub(super) fn give_column_versions(
        &mut self,
        highest: u64,
        own: Option<Auxiliary>,
        out: &mut Vec<Effect>,
    ) {
        let counter = self.replicated.column_versions.as_mut();
        let first = counter.map(|counter| counter.take(highest));
        self.follow_column_versions(out);
        if let Some(Auxiliary::ColumnVersions(ticket)) = own {
            let given = |first| Outcome::ColumnVersions { first };
            self.verdict(Some(ticket), first.map_or(Outcome::NotPrimary, given), out);
        }
    }
}
