//! The errors that a session gets from its group.

use crate::capture::relation::described;
use crate::pg::guard::PgError;
use crate::pg::{shmem, transaction};
use crate::process::channel;
use crate::process::disks;
use pgr_core::certifier::pins::Refusal;
use pgr_core::changeset::entry::ReplOrigin;
use pgr_core::group_state::GroupState;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::shmem::imsg::message::ToWorker;
use std::sync::atomic::Ordering;

fn lost(relation: u32, gid: Gid, origin: MemberId) -> PgError {
    let what = if transaction::is_serializable() {
        "data that this one had read or changed,"
    } else {
        "the same data"
    };
    let own = origin.0 == shmem::group().me().0;
    could_not_serialize(match own {
        // Two writers of the same row would have met at its lock. So the conflict must be a
        // read/write dependency.
        _ if transaction::is_serializable() => DEPENDENCIES,
        true => "concurrent update",
        false => ON_ANOTHER_MEMBER,
    })
    .detail(format!(
        "A transaction of member {origin} (GID {gid}) concurrently changed {what} of {}.",
        described(relation)
    ))
}

/// The error of a late writer that has a second conflict in this relation, or may have one.
fn dependent(relation: u32) -> PgError {
    let second = match relation {
        0 => "Not all members could confirm that this does no harm.".into(),
        _ => format!(
            "It also conflicts with a concurrent transaction in {}.",
            described(relation)
        ),
    };
    could_not_serialize(DEPENDENCIES).detail(format!(
        "Another transaction has changed data that this one had read. {second}"
    ))
}

/// The error of a reader that has met the late writer with this GID.
pub(super) fn met_late_writer(relation: u32, gid: Gid) -> PgError {
    could_not_serialize(DEPENDENCIES).detail(format!(
        "A concurrent transaction (GID {gid}) has changed {}, and had itself read data that was changed meanwhile.",
        described(relation)
    ))
}

/// The error of an optimistic transaction that can't have the locks of its rows.
pub(super) fn locked(relation: u32) -> PgError {
    let what = described(relation);
    serialization().detail(format!(
        "A transaction of another member has locked a row of {what}."
    ))
}

/// The error for a changeset that certification has refused because of the group's prepared
/// transactions.
pub(super) fn refused(refusal: Refusal) -> PgError {
    match refusal {
        Refusal::Pinned(relation) => could_not_serialize("a prepared transaction").detail(format!(
            "A transaction that is prepared, or that commits on a foreign server, has used the same data of {}.",
            described(relation)
        )),
        Refusal::NameInUse => PgError::new("42710", "transaction identifier is already in use"),
        Refusal::TooMany => PgError::new("53200", "maximum number of prepared transactions reached")
            .hint("Increase \"max_prepared_transactions\" on the members that have the least."),
        Refusal::TooLarge => PgError::new("53200", "the prepared transactions of the replication group have too many keys")
            .hint("Finish some of them first."),
        Refusal::NotPrepared => PgError::new("42704", "prepared transaction does not exist"),
        Refusal::Unseen => serialization(),
    }
}

/// Makes a sentence of a clause.
#[must_use]
pub fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| {
        first.to_uppercase().chain(letters).collect()
    })
}

/// The error of a transaction that lost against one of another member, before or in certification.
pub fn serialization() -> PgError {
    could_not_serialize(ON_ANOTHER_MEMBER)
}

/// The error if another member has already applied this transaction of a subscription, and this
/// member didn't know it yet.
pub(super) fn applied_already(replorigin: ReplOrigin<'_>) -> PgError {
    serialization().detail(format!(
        "Another member has applied this transaction of replication origin \"{}\", or a later one.",
        replorigin.name.to_string_lossy()
    ))
}

const DEPENDENCIES: &str = "read/write dependencies among transactions";
const ON_ANOTHER_MEMBER: &str = "concurrent update on another member";

fn could_not_serialize(why: &str) -> PgError {
    PgError::new("40001", format!("could not serialize access due to {why}"))
        .hint("The transaction might succeed if retried.")
}

fn too_old() -> PgError {
    PgError::new(
        "40001",
        "could not serialize access: the transaction ran for too long",
    )
    .detail("The group no longer remembers all changes since it began.")
    .hint("The transaction might succeed if retried.")
}

/// The error if too many transactions wait for the group.
pub fn busy() -> PgError {
    PgError::new(
        "53000",
        "too many transactions of this member are waiting for the group",
    )
    .hint("Retry the transaction; consider fewer connections.")
}

/// The error for a write while the group accepts none.
pub fn closed() -> PgError {
    closed_in(shmem::group().state())
}

/// The error for a write on a member that is in this state.
pub fn closed_in(state: GroupState) -> PgError {
    refused_now("cannot commit writes of a replicated database now", state)
}

/// An error with this message, for work that a member in this state refuses.
pub fn refused_now(message: &str, state: GroupState) -> PgError {
    // The same SQLSTATE as on a read-only server, so a connection pool keeps the connection.
    let error = PgError::new("25006", message);
    // A member that can't store its log also loses its majority. Report the disk then, which is the
    // cause.
    let state = match state {
        GroupState::Online | GroupState::NoQuorum if disks::takes_no_writes() => {
            GroupState::Stalled
        }
        state => state,
    };
    match state {
        GroupState::NoQuorum => error
            .detail(
                "This member does not reach a majority of the members of its replication group.",
            )
            .hint("Writes work again when a majority is back, or on a member that has one."),
        GroupState::Stalled => error
            .detail(format!("{}.", capitalized(&disks::problem())))
            .hint("The transaction was rolled back. Connect to another member of the group."),
        state => error
            .detail(format!(
                "The state of the replication group on this member is \"{}\".",
                state.name()
            ))
            .hint("See pg_stat_replication_group and this server's log."),
    }
}

/// The error of a transaction whose locks have ended with its member's fencing token, as when the
/// member was expelled.
#[must_use]
pub fn locks_lost() -> PgError {
    PgError::new("40001", "could not serialize access due to lost locks")
        .detail("The replication group has not heard of this member for a while, and has given the locks of its sessions to others.")
        .hint("The transaction might succeed if retried.")
}

/// The error for a lock that can't be had now.
pub fn unavailable() -> PgError {
    let message = "cannot write or take locks in a replicated database now";
    refused_now(message, shmem::group().state())
}

/// The error if the group did not keep all fragments.
pub fn fragments_lost() -> PgError {
    if channel::slot().no_room_ticket.load(Ordering::SeqCst) == channel::ticket() {
        return PgError::new("53100", "no room for a large transaction in the group log")
            .detail("The disk of a member is nearly full, and this transaction has kept its log from getting shorter.")
            .hint("Free disk space on that member, which pgr status shows, or split the transaction.");
    }
    PgError::new(
        "40001",
        "could not serialize access: the group lost a part of the transaction",
    )
    .detail("The group did not keep what this large transaction had sent ahead of its commit.")
    .hint("Retry it when the member reaches a majority.")
}

/// The error that a message of the coordinator means for the changeset with this ticket, if any.
pub(super) fn of_verdict(message: ToWorker, own: u64) -> Option<PgError> {
    Some(match message {
        ToWorker::Conflict {
            ticket,
            relation,
            gid,
            origin,
        } if ticket == own => lost(relation, gid, origin),
        ToWorker::Locked { ticket, relation } if ticket == own => locked(relation),
        ToWorker::Refused { ticket, reason } if ticket == own => {
            refused(Refusal::from_bits(reason))
        }
        ToWorker::Dependent { ticket, relation } if ticket == own => dependent(relation),
        ToWorker::BelowFloor { ticket } if ticket == own => too_old(),
        ToWorker::NotPrimary { ticket } if ticket == own => closed_in(GroupState::NoQuorum),
        ToWorker::FragmentsLost { ticket } if ticket == own => fragments_lost(),
        ToWorker::Fenced { ticket } if ticket == own => locks_lost(),
        _ => return None,
    })
}
