//! The changeset of the current transaction, which is built in the memory of its process.

use super::relation::Relation;
use super::{row_hashes, serializable};
use crate::pg::guard::{PgError, Result};
use crate::pg::replorigin::CATALOG;
use crate::pg::{guc, shmem, transaction};
use crate::process::channel;
use pgr_core::bounds;
use pgr_core::certifier::pins::{self, PinStep};
use pgr_core::changeset::encode::{Builder, Relations, RollbackMark, Taken};
use pgr_core::changeset::entry::{ReplOrigin, SequenceChange};
use pgr_core::changeset::fragment::FragmentsOf;
use pgr_core::changeset::schema::SchemaStep;
use pgr_core::changeset::sink::Full;
use pgr_core::changeset::{Key, LockMode};
use pgr_core::codec::Codec;
use pgr_core::ids::{Gid, Oid};
use pgr_core::limits::{CHANGESET_BYTES_MAX, CHANGESET_KEYS_MAX, POOL_BLOCK_BYTES};
use pgr_core::session::savepoints::{KeyStamp, KeyTruncations, Savepoints};
use pgr_core::shmem::row_hashes::Sums;
use pgr_core::shmem::{Class, horizon};
use pgr_core::writeset::hash::{Digest, KeyHash, What};
use pgr_core::writeset::table_mode;
use std::cell::{Cell, OnceCell, RefCell};
use std::ffi::CStr;
use std::mem::ManuallyDrop;
use std::sync::atomic::Ordering;

/// Builder of a changeset in the memory of this process.
pub type ChangesetBuilder = Builder<Vec<u8>>;

/// What a key stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyUse {
    /// Lock mode of the key.
    pub mode: LockMode,
    /// `KEY_*` bits.
    pub flags: u8,
}

struct State {
    builder: Option<ChangesetBuilder>,
    marks: Savepoints<(RollbackMark, Sums)>,
    cuts: KeyTruncations,
    local_effects: bool,
    changes_schema: bool,
    /// Size of the entries that were sent ahead.
    ahead_bytes: usize,
    invalidates: bool,
    drops_replorigin: bool,
    /// Whether the changeset has gone to be ordered.
    is_taken: bool,
}

thread_local! {
    /// Borrowed only while no PostgreSQL code runs.
    static STATE: ManuallyDrop<RefCell<State>> = const {
        ManuallyDrop::new(RefCell::new(State {
            builder: None,
            marks: Savepoints::new(),
            cuts: KeyTruncations::new(),
            local_effects: false,
            changes_schema: false, ahead_bytes: 0,
            invalidates: false,
            drops_replorigin: false,
            is_taken: false,
        }))
    };
    /// Number of blocks for changesets on their way to the coordinator. It never changes.
    static BLOCKS: OnceCell<u32> = const { OnceCell::new() };
    /// Local id of the transaction that [`announce`] announced last.
    static ANNOUNCED: Cell<u32> = const { Cell::new(0) };
}

fn with<T>(f: impl FnOnce(&mut State) -> T) -> T {
    STATE.with(|state| f(&mut state.borrow_mut()))
}

/// Whether the key at `place` is still in the writeset.
pub fn keeps(place: KeyStamp) -> bool {
    with(|state| state.cuts.keeps(place))
}

/// Place of the last key.
pub fn place() -> KeyStamp {
    with(|state| {
        let keys = state.builder.as_ref().map_or(0, |b| b.counts().0);
        state.cuts.place(keys)
    })
}

/// The relations of the keys so far, in ascending order.
pub fn relations() -> Relations {
    with(|state| {
        state
            .builder
            .as_ref()
            .map(Builder::relations)
            .unwrap_or_default()
    })
}

/// Size of the changeset so far, without what has gone ahead.
pub fn bytes() -> usize {
    with(|state| {
        state
            .builder
            .as_ref()
            .map_or(0, ChangesetBuilder::total_bytes)
    })
}

/// The keys that the changeset would have if it ended now, and the relations for all of whose rows
/// one key stands.
pub fn keys() -> (Vec<Key>, Vec<u32>) {
    let (mut keys, coarse) = with(|state| {
        state
            .builder
            .as_ref()
            .map(|b| (b.keys(), b.coarse()))
            .unwrap_or_default()
    });
    keys.extend(
        coarse
            .iter()
            .flat_map(|(relation, coarse)| table_mode::coarse(*relation, coarse)),
    );
    keys.extend(serializable::keys());
    (keys, coarse.into_iter().map(|c| c.0).collect())
}

/// Number of keys so far.
pub fn keys_count() -> u32 {
    with(|state| state.builder.as_ref().map_or(0, |b| b.counts().0))
}

/// Must be called before anything is captured. Begins a changeset if there is none, and marks where
/// the current subtransaction begins in it.
pub fn enter() -> Result<()> {
    if with(|state| state.builder.is_none()) {
        start()?;
    }
    let current = transaction::current_subtransaction();
    with(|state| {
        let State { builder, marks, .. } = state;
        if let Some(builder) = builder {
            marks.before_capture(current, || (builder.mark(), row_hashes::sums()));
        }
    });
    Ok(())
}

/// Which captured data exceeds its memory limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Excess {
    /// Entries, which can be sent ahead of COMMIT.
    pub entries: bool,
    /// Keys of rows, which keys of their relations can replace.
    pub keys: bool,
}

/// Compares the current changeset with its memory limits.
pub fn excess() -> Excess {
    with(|state| {
        let builder = state.builder.as_ref();
        builder.map_or(Excess::default(), |b| {
            let (keys, entries) = (b.keys_bytes(), b.entries_bytes());
            if !bounds::SMALL_CHANGESET_BYTES.is_exceeded_by(keys + entries) {
                return Excess::default();
            }
            // The keys and the entries must fit into one changeset, beside the next change.
            let limit = (largest() * 7 / 16).min(guc::changeset_memory());
            let limit = limit.max(bounds::SMALL_CHANGESET_BYTES.get());
            let (large, keys_count) = (b.has_fragments(), b.counts().0 as usize);
            let entries_max = if large || state.changes_schema {
                limit.min(bounds::FRAGMENT_BYTES.get())
            } else {
                limit
            };
            let is_slow = bounds::AT_TURN_ENTRIES_MAX.is_exceeded_by(b.counts().1 as usize)
                || bounds::AT_TURN_BYTES_MAX.is_exceeded_by(entries);
            // What goes ahead only to save time keeps the keys of its rows.
            let is_huge = large && (state.changes_schema || state.ahead_bytes + entries > limit);
            Excess {
                entries: entries > entries_max || is_slow,
                keys: b.has_many_keys()
                    && (is_huge || keys > limit || keys_count > CHANGESET_KEYS_MAX / 2),
            }
        })
    })
}

/// Replaces keys of rows by keys of their relations.
pub fn coarsen() -> Result<()> {
    with(|state| match &mut state.builder {
        Some(builder) => {
            let bytes = builder.total_bytes();
            builder.coarsen(Vec::new()).map_err(|Full| no_memory(bytes))
        }
        None => Ok(()),
    })
}

/// Takes out entries that are to be sent ahead of COMMIT.
pub fn take_ahead() -> Option<Taken<Vec<u8>>> {
    with(|state| {
        let builder = state.builder.as_mut()?;
        state.ahead_bytes += builder.entries_bytes();
        Some(builder.take_entries(Vec::new(), state.marks.open().map(|(mark, _)| mark)))
    })
}

/// Takes the correction for fragments that were sent ahead and then rolled back.
pub fn take_correction() -> Option<Taken<Vec<u8>>> {
    with(|state| state.builder.as_mut()?.take_correction(Vec::new()))
}

fn start() -> Result<()> {
    serializable::check_snapshot()?;
    announce()?;
    with(|state| {
        debug_assert!(!state.is_taken, "this change would reach no other member");
        state.builder = Some(Builder::new(Vec::new(), Vec::new()));
        state.cuts.begin();
        state.ahead_bytes = 0;
    });
    Ok(())
}

/// Publishes the local id of the transaction, and the lowest `lock_gid` that its keys can have.
/// This happens once in a transaction, before the first `lock_gid` is read.
pub fn announce() -> Result<()> {
    let id = transaction::local_id();
    if ANNOUNCED.get() == id {
        return Ok(());
    }
    channel::attach(false);
    let (shared, me) = (shmem::shared(), shmem::my_slot());
    let slot = shared.slot(me);
    slot.ticket.store(id.into(), Ordering::SeqCst);
    horizon::publish(shmem::order(), slot);
    ANNOUNCED.set(id);
    Ok(())
}

/// The current `last_committed_gid`.
pub fn now() -> Gid {
    shmem::order().shown()
}

/// Notes that the transaction has changed something that its changeset doesn't carry. The end of
/// the transaction resets this.
pub fn local_effect() {
    with(|state| state.local_effects = true);
}

/// Notes that the changeset has a schema change. The end of the transaction resets this.
pub fn changes_schema() {
    with(|state| state.changes_schema = true);
}

/// Whether [`changes_schema`] was called.
pub fn has_changed_schema() -> bool {
    with(|state| state.changes_schema)
}

/// Appends a key. The lock that it stands for must be held, because its `lock_gid` is the current
/// GID.
pub fn key(relation: u32, hash: u64, usage: KeyUse) -> Result<()> {
    key_locked_at(relation, hash, usage, now())
}

/// Appends a key whose lock this transaction took at `lock_gid`.
pub fn key_locked_at(relation: u32, hash: u64, usage: KeyUse, lock_gid: Gid) -> Result<()> {
    let KeyUse { mode, flags } = usage;
    add_key(Key {
        hash,
        lock_gid,
        relation,
        mode,
        flags,
    })
}

/// Appends a key as it is.
pub fn add_key(key: Key) -> Result<()> {
    debug_assert!(
        key.lock_gid <= now(),
        "{key:?} would overlook commits that it has not seen"
    );
    append(|builder| builder.key(key))
}

fn key_of_replorigin(name: &CStr) -> Key {
    let name = Digest::new().bytes(name.to_bytes()).finish();
    Key {
        hash: KeyHash::new(CATALOG, What::Row).add(name).finish(),
        lock_gid: now(),
        relation: CATALOG,
        mode: LockMode::Update,
        flags: 0,
    }
}

/// Appends the key of a replication origin that was created or dropped.
pub fn replorigin_key(name: &CStr, drops: bool) -> Result<()> {
    with(|state| state.drops_replorigin |= drops);
    append(|b| b.key(key_of_replorigin(name)))
}

/// Appends entries about rows of `relation`.
pub fn entries(
    relation: &Relation,
    add: impl FnOnce(&mut ChangesetBuilder) -> std::result::Result<(), Full>,
) -> Result<()> {
    append(|builder| {
        let natts = relation.attrs.len() as u16;
        builder.relation(Oid(relation.oid), relation.fingerprint, natts)?;
        add(builder)
    })
}

/// Appends what the changeset does to pins. It must come last, so that it is in no fragment.
pub fn add_step(step: &PinStep) -> Result<()> {
    append(|builder| builder.message(pins::PREFIX, &step.encoded()))
}

/// Appends a message for the members. It must come at COMMIT, so that it is in no fragment.
pub fn add_message(prefix: &CStr, content: &[u8]) -> Result<()> {
    enter()?;
    append(|builder| builder.message(prefix, content))
}

/// Appends an invalidation. Members apply the changeset like a schema change, but it can be
/// prepared.
pub fn invalidation(step: SchemaStep<'_>) -> Result<()> {
    enter()?;
    with(|state| state.invalidates = true);
    append(|builder| builder.schema(step))
}

/// Appends a notification.
pub fn notification(channel: &CStr, payload: &CStr) -> Result<()> {
    append(|builder| builder.notify(channel, payload))
}

/// Appends a change of a sequence.
pub fn sequence(oid: u32, change: SequenceChange) -> Result<()> {
    append(|builder| builder.sequence(Oid(oid), change))
}

/// Appends to the changeset that [`enter`] has begun.
pub(super) fn append(
    add: impl FnOnce(&mut ChangesetBuilder) -> std::result::Result<(), Full>,
) -> Result<()> {
    debug_assert_eq!(
        ANNOUNCED.get(),
        transaction::local_id(),
        "the horizon protects these keys"
    );
    with(|state| match &mut state.builder {
        Some(builder) => append_to(builder, add),
        None => unreachable!("enter() comes first"),
    })
}

fn append_to(
    builder: &mut ChangesetBuilder,
    add: impl FnOnce(&mut ChangesetBuilder) -> std::result::Result<(), Full>,
) -> Result<()> {
    let result = add(builder);
    let bytes = builder.total_bytes();
    match result {
        Ok(()) if bytes <= largest() => Ok(()),
        Ok(()) => Err(too_large(bytes)),
        Err(Full) => Err(no_memory(bytes)),
    }
}

/// Size limit of a changeset, in bytes. All members have room for one of this size.
pub fn largest() -> usize {
    let kilobytes = shmem::reports().changeset_kb.load(Ordering::Relaxed);
    let said = (kilobytes > 0).then_some((kilobytes as usize) << 10);
    let count = || shmem::shared().pool().total_blocks(Class::Local);
    let own = BLOCKS.with(|blocks| *blocks.get_or_init(count)) as usize * POOL_BLOCK_BYTES;
    said.unwrap_or(own).min(own).min(CHANGESET_BYTES_MAX)
}

/// A transaction sends its changes ahead in fragments, so only a single change can be too large.
pub fn too_large(bytes: usize) -> PgError {
    let largest = largest();
    let hint = if largest < CHANGESET_BYTES_MAX {
        "Make rows smaller, or raise replication_imessage_buffers on the members that have the least."
    } else {
        "Make rows smaller."
    };
    PgError::new("54000", "transaction changes too much to be replicated")
        .detail(format!(
            "Its changeset has {bytes} bytes; the largest has {largest}."
        ))
        .hint(hint)
}

pub fn no_memory(bytes: usize) -> PgError {
    PgError::new("53200", "out of memory")
        .detail(format!("Failed to enlarge a changeset of {bytes} bytes."))
}

/// How the transaction has used replicated data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Extent {
    /// It has changed and locked nothing, or a rollback has undone that.
    Nothing,
    /// It has locked rows or tables.
    Locks,
    /// It has changed something.
    Changes,
}

/// How the current transaction has used replicated data.
pub fn extent() -> Extent {
    with(|state| match &state.builder {
        Some(b) if !b.has_no_entries() => Extent::Changes,
        Some(b) if b.counts().0 > 0 || !b.coarse().is_empty() => Extent::Locks,
        _ => Extent::Nothing,
    })
}

/// A transaction that is about to be multicast.
pub struct Pending {
    /// The changeset.
    pub builder: ChangesetBuilder,
    /// The transaction has effects that its changeset doesn't carry. They are lost if a helper
    /// commits it.
    pub local_effects: bool,
    /// The transaction has changed the schema, unless a rollback has undone that.
    pub changes_schema: bool,
    /// The transaction drops a replication origin, unless a rollback has undone that.
    pub drops_replorigin: bool,
}

/// Takes the changeset of the transaction. Nothing is captured after this. `None` if the
/// transaction changed nothing.
pub fn take() -> Option<Pending> {
    with(|state| {
        let builder = state.builder.take_if(|b| !b.has_no_entries())?;
        state.is_taken = true;
        Some(Pending {
            builder,
            local_effects: state.local_effects,
            changes_schema: state.changes_schema || state.invalidates,
            drops_replorigin: state.drops_replorigin,
        })
    })
}

impl Pending {
    /// Takes out the entries of a schema change, or the last ones of a large transaction, unless
    /// they are few.
    pub fn take_rest(&mut self) -> Option<Taken<Vec<u8>>> {
        let builder = &mut self.builder;
        let has_entries = builder.counts().1 > 0;
        let (is_large, are_many) = (
            builder.has_fragments(),
            bounds::SMALL_CHANGESET_BYTES.is_exceeded_by(builder.entries_bytes()),
        );
        let goes_ahead = match self.changes_schema {
            true => is_large || are_many,
            false => is_large && are_many,
        };
        (has_entries && goes_ahead).then(|| builder.take_entries(Vec::new(), []))
    }

    /// Takes the correction for fragments that were sent ahead and then rolled back. Must be called
    /// before [`Pending::complete`].
    pub fn take_correction(&mut self) -> Option<Taken<Vec<u8>>> {
        self.builder.take_correction(Vec::new())
    }

    /// Adds the keys of relations that replace keys of rows. If entries went ahead, adds the list
    /// of fragments that `ahead` identifies. Returns the relations that had too many keys.
    pub fn complete(&mut self, ahead: FragmentsOf) -> Result<Vec<u32>> {
        let coarse = self.builder.coarse();
        for (relation, coarse) in &coarse {
            for key in table_mode::coarse(*relation, coarse) {
                append_to(&mut self.builder, |b| b.key(key))?;
            }
        }
        if self.builder.has_fragments() {
            append_to(&mut self.builder, |b| b.fragments(ahead))?;
        }
        Ok(coarse.into_iter().map(|c| c.0).collect())
    }

    /// Adds the replication origin of the transaction. If it is `exclusive`, adds a key for the
    /// origin. By that key, two concurrent transactions of one origin can't both pass, so each
    /// follows the ones before it there.
    pub fn add_replorigin(&mut self, replorigin: ReplOrigin<'_>, exclusive: bool) -> Result<()> {
        append_to(&mut self.builder, |b| b.replorigin(replorigin))?;
        if !exclusive {
            return Ok(());
        }
        let key = key_of_replorigin(replorigin.name);
        append_to(&mut self.builder, |b| b.key(key))
    }

    /// Adds a message for the members, and its key.
    pub fn add_message(&mut self, prefix: &CStr, content: &[u8], key: Key) -> Result<()> {
        append_to(&mut self.builder, |b| b.message(prefix, content))?;
        append_to(&mut self.builder, |b| b.key(key))
    }

    /// Adds keys.
    pub fn add_keys(&mut self, keys: impl IntoIterator<Item = Key>) -> Result<()> {
        (keys.into_iter()).try_for_each(|key| append_to(&mut self.builder, |b| b.key(key)))
    }

    /// Replaces each key.
    pub fn map_keys(&mut self, map: impl Fn(Key) -> Key) -> Result<()> {
        append_to(&mut self.builder, |b| b.map_keys(Vec::new(), map))
    }

    /// Adds the keys of everything that a SERIALIZABLE transaction has read.
    pub fn add_reads(&mut self) -> Result<()> {
        self.add_keys(serializable::take())
    }
}

/// Forgets what was captured when the transaction ends, and frees its memory.
pub fn discard() {
    let builder = with(|state| {
        state.marks.clear();
        state.local_effects = false;
        state.changes_schema = false;
        state.invalidates = false;
        state.drops_replorigin = false;
        state.is_taken = false;
        state.builder.take()
    });
    drop(builder);
}

/// Gives the changes of a released subtransaction to its parent.
pub fn subtransaction_committed(ended: u32, parent: u32) {
    with(|state| state.marks.released(ended, parent));
}

/// Cuts off the changes of a subtransaction that was rolled back.
pub fn subtransaction_aborted(ended: u32) {
    with(|state| {
        if let Some((mark, sums)) = state.marks.rolled_back(ended)
            && let Some(builder) = &mut state.builder
        {
            builder.rollback(mark);
            row_hashes::reset(sums);
            state.cuts.cut(builder.counts().0);
        }
    });
}
