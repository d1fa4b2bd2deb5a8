//! What a process needs to send anything to its group: a group, a header, blocks and a timeout.

use super::errors;
use crate::capture::transaction::{self as captured, ChangesetBuilder};
use crate::pg::guard::Result;
use crate::pg::{backend, guc, replorigin, shmem, sys, transaction};
use crate::process::channel::set_phase;
use crate::process::starting::{self, StartStage};
use crate::process::wait::{RequiredState, Topic, Wait};
use crate::process::{disks, group_time, membership};
use pgr_core::changeset::header::{
    FLAG_FURTHER, FLAG_RISING_TIME, FLAG_STRICT, Header, HeaderBytes,
};
use pgr_core::changeset::sink::Sink;
use pgr_core::group_state::GroupState;
use pgr_core::ids::{Incarnation, Oid};
use pgr_core::limits::{COMPRESSED_FROM_BYTES, POOL_BLOCK_BYTES};
use pgr_core::session::phase::Phase;
use pgr_core::shmem::{Chain, ChainWriter, Class};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Whether the database has a group. If a group is being formed, waits for it. Without a group, the
/// transaction commits as in an ordinary database, in a phase that START waits for.
pub fn has_group() -> Result<bool> {
    let look = || {
        // The phase is set before the stage is read. So either START sees the phase, or this
        // process sees the stage.
        set_phase(Phase::Local);
        // The stage must be read before the database, because START publishes the database before
        // it ends the stage.
        let stage = starting::stage();
        if membership::is_member() {
            set_phase(Phase::Open);
            if stage != StartStage::Forming {
                return Ok(Some(true));
            }
        } else if matches!(stage, StartStage::None | StartStage::Capturing) {
            return Ok(Some(false));
        }
        set_phase(Phase::Open);
        Ok(None)
    };
    Ok(Wait::on(sys::WAIT_EVENT_REPLICATION_START).find(look)? == Some(true))
}

/// Creates the header of a changeset that is multicast now. `xid` is the id of its transaction.
pub fn header(mut flags: u16, xid: u64) -> Header {
    let commit_ts = group_time::for_commit();
    if membership::number() != 0 {
        flags |= FLAG_FURTHER;
    }
    flags |= FLAG_STRICT | FLAG_RISING_TIME;
    Header {
        flags,
        group: shmem::group().id(),
        origin: shmem::group().me(),
        incarnation: Incarnation(shmem::group().incarnation.load(Ordering::SeqCst)),
        isolation: transaction::isolation(),
        xid,
        snapshot_gid: shmem::order().shown(),
        commit_ts,
        database: Oid(membership::database()),
    }
}

/// A changeset as bytes.
pub struct Encoded {
    head: HeaderBytes,
    keys: Vec<u8>,
    entries: Vec<u8>,
}

impl Encoded {
    /// Ends a changeset.
    pub fn new(builder: ChangesetBuilder, header: Header) -> Result<Encoded> {
        let bytes = builder.total_bytes();
        if bytes > captured::largest() {
            return Err(captured::too_large(bytes));
        }
        let (head, keys, entries) = if compresses(builder.entries_bytes()) {
            builder.finish_compressed(header)
        } else {
            builder.finish(header)
        };
        Ok(Encoded {
            head,
            keys,
            entries,
        })
    }

    /// Copies it into one chain of blocks, behind a prefix. It may wait for room, and serves no
    /// interrupts.
    pub fn store(&self, prefix: &[u8]) -> Result<Chain> {
        let parts = [prefix, &self.head, &self.keys, &self.entries];
        if let Some(chain) = chain_of(&parts) {
            return Ok(chain);
        }
        let wait = room_wait().while_member(RequiredState::Online);
        let found = wait.at_most(timeout()).find_quietly(|| chain_of(&parts));
        found.ok_or_else(|| match shmem::group().is_online() {
            true => errors::busy(),
            false => errors::closed(),
        })
    }
}

/// Copies a message into the pool, or nothing of it if there is no room now.
pub fn chain_of(parts: &[&[u8]]) -> Option<Chain> {
    let pool = shmem::shared().pool();
    let bytes: usize = parts.iter().map(|part| part.len()).sum();
    // An attempt that can't work would keep blocks from others for a moment.
    if bytes > pool.free_blocks(Class::Local) as usize * POOL_BLOCK_BYTES {
        return None;
    }
    let mut writer = ChainWriter::new(pool, Class::Local, shmem::my_slot());
    parts.iter().try_for_each(|part| writer.append(part)).ok()?;
    Some(writer.finish())
}

/// The wait for room in the pool. It is short, because only messages on their way to the
/// coordinator are there, and that copies them when room is scarce.
pub fn room_wait() -> Wait {
    Wait::on(sys::WAIT_EVENT_REPLICATION_BUFFERS).woken_by(Topic::Room)
}

/// Whether this session compresses entries of this size.
pub fn compresses(bytes: usize) -> bool {
    bytes >= COMPRESSED_FROM_BYTES && guc::compresses()
}

/// Counts the bytes of a changeset or fragment that was sent to the coordinator.
pub fn count_sent(bytes: u32) {
    let sent = &shmem::sessions().counters.changeset_bytes;
    sent.fetch_add(bytes.into(), Ordering::Relaxed);
}

/// Whether the session wants to wait no longer for a commit that was sent at `since`.
pub(super) fn has_timed_out(since: Instant) -> bool {
    backend::is_interrupted()
        || backend::is_timed_out()
        || timeout().is_some_and(|most| since.elapsed() >= most)
}

/// How long the session lets a commit wait. PostgreSQL's own statement timer is off by then.
pub(super) fn timeout() -> Option<Duration> {
    [guc::statement_timeout(), guc::commit_timeout()]
        .into_iter()
        .flatten()
        .min()
}

/// Waits for the verdict on a changeset that was sent in this incarnation of the member, and serves
/// no interrupts.
///
/// Returns `None` if the member restarts. It also does so if the member has no majority or a
/// stalled disk, and the session was interrupted or has timed out. The worker of a subscription
/// gives up at once in that state: it must release the publisher's slot, so that another member can
/// receive the same transactions.
pub(super) fn await_verdict<T>(
    incarnation: u32,
    since: Instant,
    mut verdict: impl FnMut() -> Option<T>,
) -> Option<T> {
    let is_stuck = || shmem::group().state() == GroupState::NoQuorum || disks::is_stalled();
    let gives_up = || is_stuck() && (has_timed_out(since) || replorigin::is_subscriber());
    let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_VERDICT)
        .while_member(RequiredState::OpenIn(incarnation));
    wait.find_quietly(|| verdict().map(Some).or_else(|| gives_up().then_some(None)))?
}
