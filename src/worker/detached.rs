//! Changesets that belong to no transaction. Helpers commit them on every member, this one
//! included.

use super::{commit, locks};
use crate::capture::transaction::{self as captured, ChainBuilder};
use crate::certifier::pins::{self, Refusal, Step};
use crate::changeset::Key;
use crate::changeset::header::{FLAG_DETACHED, FLAG_FURTHER, FLAG_PINS, FLAG_SCHEMA, Header};
use crate::changeset::schema::SchemaStep;
use crate::changeset::sink::Full;
use crate::group_state::GroupState;
use crate::ids::{Gid, Oid};
use crate::locks::codec::Codec;
use crate::locks::directory::Claim;
use crate::pg::guard::Result;
use crate::pg::sequence::with_ranges;
use crate::pg::{elog, latch, shmem, sys};
use crate::process::commit_order::GROUP_RECHECK_INTERVAL;
use crate::process::{channel, databases, disks};
use crate::shmem::imsg::message::{ToCoordinator, ToWorker};
use crate::shmem::ranges::Ranges;
use crate::shmem::{ChainWriter, Class};
use std::ffi::CStr;
use std::time::Instant;

/// A changeset that was sent.
pub struct Sent {
    ticket: u64,
    incarnation: u32,
}

impl Sent {
    /// Returns the GID of the changeset once it is ordered.
    pub fn ordered(&self) -> Result<Option<Gid>> {
        while let Some(message) = channel::receive() {
            match message {
                ToWorker::BarrierReached { ticket, gid } if ticket == self.ticket => {
                    return Ok(Some(gid));
                }
                ToWorker::NotPrimary { ticket } if ticket == self.ticket => {
                    return Err(commit::closed(GroupState::NoQuorum));
                }
                ToWorker::Conflict {
                    ticket,
                    relation,
                    gid,
                    origin,
                } if ticket == self.ticket => {
                    return Err(commit::lost(relation, gid, origin));
                }
                ToWorker::Reserved {
                    ticket,
                    relation,
                    member,
                } if ticket == self.ticket => {
                    return Err(commit::reserved(relation, member));
                }
                ToWorker::Refused { ticket, reason } if ticket == self.ticket => {
                    return Err(commit::refused(Refusal::from_bits(reason)));
                }
                ToWorker::BelowFloor { ticket } if ticket == self.ticket => {
                    return Err(commit::too_old());
                }
                ToWorker::Fenced { ticket } if ticket == self.ticket => return Err(locks::lost()),
                ToWorker::Busy { ticket } if ticket == self.ticket => return Err(commit::busy()),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Waits for the verdict, and serves no interrupts. `None` if it can't be awaited.
    pub fn verdict(&self) -> Result<Option<Gid>> {
        let since = Instant::now();
        loop {
            let is_stuck = shmem::group().state() == GroupState::NoQuorum || disks::is_stalled();
            match self.ordered()? {
                None if !self.is_same_incarnation() || is_stuck && commit::is_impatient(since) => {
                    return Ok(None);
                }
                None => latch::sleep(
                    Some(GROUP_RECHECK_INTERVAL),
                    sys::WAIT_EVENT_REPLICATION_VERDICT,
                ),
                gid => return Ok(gid),
            }
        }
    }

    /// Whether this member has been in the group since the changeset was sent.
    pub fn is_same_incarnation(&self) -> bool {
        shmem::group().is_open_in(self.incarnation)
    }
}

/// Sends a changeset with these flags and the content that `add` gives it. No other message of this
/// process has the same ticket.
pub fn send(
    flags: u16,
    ticket: u64,
    add: impl FnOnce(&mut ChainBuilder, &Header) -> std::result::Result<(), Full>,
) -> Result<Sent> {
    send_claimed(commit::header(flags, 0), ticket, None, add)
}

/// Sends a message that concerns the whole server. It travels under number 0, whose helpers handle
/// it even if that database was dropped.
pub fn send_to_server(flags: u16, prefix: &CStr, content: &[u8], keys: &[Key]) -> Result<Sent> {
    send_to(0, flags, prefix, content, keys)
}

/// Sends a message to the helpers of the database with this number, whichever this process has.
pub fn send_to(
    number: u32,
    flags: u16,
    prefix: &CStr,
    content: &[u8],
    keys: &[Key],
) -> Result<Sent> {
    let own = commit::header(flags, 0);
    let header = Header {
        flags: own.flags & !FLAG_FURTHER | if number == 0 { 0 } else { FLAG_FURTHER },
        database: Oid(databases::oid(number)),
        ..own
    };
    send_claimed(header, with_ranges(Ranges::ticket), None, |builder, _| {
        keys.iter().try_for_each(|key| builder.key(*key))?;
        builder.message(prefix, content)
    })
}

/// Sends a changeset with a step for the pins, and these keys.
pub fn send_step(step: &Step, keys: &[Key], claim: Option<Claim>) -> Result<Sent> {
    send_claimed(
        commit::header(FLAG_PINS, 0),
        with_ranges(Ranges::ticket),
        claim,
        |builder, _| {
            keys.iter().try_for_each(|key| builder.key(*key))?;
            builder.message(pins::PREFIX, &step.encoded())
        },
    )
}

fn send_claimed(
    mut header: Header,
    ticket: u64,
    claim: Option<Claim>,
    add: impl FnOnce(&mut ChainBuilder, &Header) -> std::result::Result<(), Full>,
) -> Result<Sent> {
    if !shmem::group().is_online() || !channel::has_coordinator() {
        return Err(commit::closed(shmem::group().state()));
    }
    header.flags |= FLAG_DETACHED;
    let sink = || ChainWriter::new(shmem::shared().pool(), Class::Local, shmem::my_slot());
    let mut builder = ChainBuilder::new(sink(), sink());
    add(&mut builder, &header).map_err(|Full| captured::no_memory(builder.total_bytes()))?;
    let incarnation = header.incarnation.0;
    let changeset = commit::finish(builder, header)?;
    let pool = shmem::shared().pool();
    let changeset = pool.post(changeset);
    if channel::request(ToCoordinator::Multicast {
        ticket,
        changeset,
        claim,
    })
    .is_err()
    {
        pool.free(changeset);
        return Err(commit::busy());
    }
    commit::count_sent(changeset.len);
    Ok(Sent {
        ticket,
        incarnation,
    })
}

/// Sends a helper's answer to a question of another member. The session that asks waits a limited
/// time, so an answer that can't be sent is only logged.
pub fn answer(step: SchemaStep<'_>) {
    // These are about earlier answers.
    while channel::receive().is_some() {}
    let ticket = with_ranges(Ranges::ticket);
    if let Err(error) = send(FLAG_SCHEMA, ticket, |builder, _| builder.schema(step)) {
        elog::log(
            sys::LOG,
            &format!("could not answer another member: {error}"),
        );
    }
}
