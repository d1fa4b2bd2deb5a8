//! Changesets that belong to no transaction. Helpers commit them on every member, this one
//! included.

use super::{errors, outgoing};
use crate::capture::transaction::{self as captured, ChangesetBuilder};
use crate::pg::guard::Result;
use crate::pg::sequence::with_ranges;
use crate::pg::{elog, shmem, sys};
use crate::process::wait::{RequiredState, Wait};
use crate::process::{channel, databases};
use pgr_core::certifier::pins::{self, PinStep};
use pgr_core::changeset::Key;
use pgr_core::changeset::header::{FLAG_DETACHED, FLAG_FURTHER, FLAG_PINS, FLAG_SCHEMA, Header};
use pgr_core::changeset::schema::SchemaStep;
use pgr_core::changeset::sink::Full;
use pgr_core::codec::Codec;
use pgr_core::ids::{Gid, Oid};
use pgr_core::locks::directory::Claim;
use pgr_core::shmem::imsg::message::{ToCoordinator, ToWorker};
use pgr_core::shmem::ranges::Ranges;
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
        channel::find(|message| match message {
            ToWorker::BarrierReached { ticket, gid } if ticket == self.ticket => Some(Ok(gid)),
            _ => errors::of_verdict(message, self.ticket).map(Err),
        })
        .transpose()
    }

    /// Waits for the verdict, and serves no interrupts. Returns the changeset's GID, or `None` if
    /// the wait was given up and the outcome is unknown.
    pub fn verdict(&self) -> Result<Option<Gid>> {
        outgoing::await_verdict(self.incarnation, Instant::now(), || {
            self.ordered().transpose()
        })
        .transpose()
    }

    /// Waits for the verdict, and serves interrupts, so it is for changesets whose outcome need not
    /// be known after a cancel. Returns the GID, or `None` if the member has restarted. Fails if
    /// the member is not online.
    pub fn await_order(&self, event: u32) -> Result<Option<Gid>> {
        let look = || {
            Ok(self.ordered()?.map(Some).or_else(|| {
                (!self.is_same_incarnation() && shmem::group().is_online()).then_some(None)
            }))
        };
        Wait::on(event)
            .while_member(RequiredState::Online)
            .find(look)?
            .ok_or_else(errors::closed)
    }

    /// The state in which this member must stay for the verdict to arrive.
    pub const fn standing(&self) -> RequiredState {
        RequiredState::OpenIn(self.incarnation)
    }

    /// Whether this member has been in the group since the changeset was sent.
    pub fn is_same_incarnation(&self) -> bool {
        shmem::group().is_open_in(self.incarnation)
    }
}

/// Sends a changeset with these flags and the content that `add` gives it. `ticket` identifies the
/// answer, so no other message of this process may have the same one.
pub fn send(
    flags: u16,
    ticket: u64,
    add: impl FnOnce(&mut ChangesetBuilder, &Header) -> std::result::Result<(), Full>,
) -> Result<Sent> {
    send_claimed(outgoing::header(flags, 0), ticket, None, add)
}

/// Sends a message that concerns the whole server. It goes to the helpers of database number 0, the
/// group's first database, which handle it even if that database was dropped.
pub fn send_to_server(flags: u16, prefix: &CStr, content: &[u8], keys: &[Key]) -> Result<Sent> {
    send_to(0, flags, prefix, content, keys)
}

/// Sends a message to the helpers of the database with this number. That need not be the database
/// to which this process is connected.
pub fn send_to(
    number: u32,
    flags: u16,
    prefix: &CStr,
    content: &[u8],
    keys: &[Key],
) -> Result<Sent> {
    let own = outgoing::header(flags, 0);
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

/// Sends a changeset with these flags and keys, and a step that pins keys or ends their pins
/// (`src/core/certifier/pins.rs`).
pub fn send_step(flags: u16, step: &PinStep, keys: &[Key], claim: Option<Claim>) -> Result<Sent> {
    send_claimed(
        outgoing::header(flags | FLAG_PINS, 0),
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
    add: impl FnOnce(&mut ChangesetBuilder, &Header) -> std::result::Result<(), Full>,
) -> Result<Sent> {
    if !shmem::group().is_online() || !channel::has_coordinator() {
        return Err(errors::closed());
    }
    header.flags |= FLAG_DETACHED;
    let mut builder = ChangesetBuilder::new(Vec::new(), Vec::new());
    add(&mut builder, &header).map_err(|Full| captured::no_memory(builder.total_bytes()))?;
    let incarnation = header.incarnation.0;
    let changeset = outgoing::Encoded::new(builder, header)?.store(&[])?;
    let pool = shmem::shared().pool();
    let changeset = pool.post(changeset);
    if channel::request(ToCoordinator::Multicast {
        ticket,
        changeset,
        claim,
        encloses: false,
    })
    .is_err()
    {
        pool.free(changeset);
        return Err(errors::busy());
    }
    outgoing::count_sent(changeset.len);
    Ok(Sent {
        ticket,
        incarnation,
    })
}

/// Sends one step of a schema change.
pub fn send_schema(step: SchemaStep<'_>) -> Result<Sent> {
    send(FLAG_SCHEMA, with_ranges(Ranges::ticket), |builder, _| {
        builder.schema(step)
    })
}

/// Sends a helper's answer to a question of another member. The session that asks waits a limited
/// time, so an answer that can't be sent is only logged.
pub fn answer(step: SchemaStep<'_>) -> Option<Sent> {
    answer_by(|| send_schema(step))
}

/// Like [`answer`], for an answer that is no step of a schema change.
pub fn answer_by(send: impl FnOnce() -> Result<Sent>) -> Option<Sent> {
    // Discard the coordinator's replies to earlier answers, for which nobody has waited.
    while channel::receive().is_some() {}
    let log = |error: &_| {
        elog::log(
            sys::LOG,
            &format!("could not answer another member: {error}"),
        )
    };
    send().inspect_err(log).ok()
}
