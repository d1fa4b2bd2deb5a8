//! The server around the lock manager.

use super::key::Lock;
use super::lock_state::{BackendLockState, SharedLockState};
use super::survey::Activity;
use super::table::Table;
use crate::ids::{Gid, MemberId};
use std::time::Duration;

/// A transaction of this member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Transaction {
    /// Process slot of its session.
    pub slot: u32,
    /// Local id of the transaction.
    pub id: u32,
}

/// A snapshot that a session has exported, and that keepers hold on the other members.
#[derive(Clone, Copy, Debug)]
pub struct Exported {
    /// The member of that session.
    pub member: MemberId,
    /// Tells the export from the others of that member.
    pub number: u32,
    /// The slot of the session, or on another member that of its keeper.
    pub slot: u32,
}

/// The server around a manager. No method waits for long.
pub trait Server {
    /// A clock that goes on while the machine sleeps.
    fn now(&self) -> Duration;
    /// The last GID that the server shows.
    fn visible(&self) -> Gid;
    /// What sessions read without a lock.
    fn lock_state(&self) -> &SharedLockState;
    /// Runs `body` under the lock of the table.
    fn with_table<T>(&self, body: impl FnOnce(&mut Table<'_>) -> T) -> T;
    /// The hash of an integer of any size, as keys have it.
    fn hash_integer(&self, value: i64) -> u64;
    /// Number of process slots.
    fn slots(&self) -> u32;
    /// What the session in a slot tells without a message.
    fn backend_state(&self, slot: u32) -> &BackendLockState;
    /// The current transaction in a slot.
    fn transaction(&self, slot: u32) -> Transaction;
    /// The transactions of sessions whose locks in PostgreSQL's lock manager conflict with a remote
    /// strong lock.
    fn weak_holders(&self, remote_lock: Lock) -> Vec<Transaction>;
    /// Whether a transaction that only this server prepares is in the way of a remote strong lock.
    /// It has no pins by which other members could know that. True before its session ceases to be
    /// among the [`Server::weak_holders`].
    fn has_unpinned_holder(&self, remote_lock: Lock) -> bool;
    /// The weak locks that sessions have on users' relations in replicated databases, by slot.
    fn weak_locks(&self) -> Vec<(u32, Lock)>;
    /// Tells that a weak holder has been in the way for so long. Autovacuum may give way then.
    fn urge(&self, holder: Transaction, waited: Duration);
    /// The slot for which a parallel worker works; any other slot itself.
    fn leader(&self, slot: u32) -> u32;
    /// The waits in PostgreSQL's lock manager: the slot, when it began to wait, and a slot in its
    /// way, which may be [`PREPARED_SLOT`](super::survey::PREPARED_SLOT).
    fn local_waits(&self) -> Vec<(u32, u64, u32)>;
    /// The slots that have a session, with their processes.
    fn processes(&self) -> Vec<(u32, i32)>;
    /// The encoded [`Login`](super::survey::Login) of a session.
    fn role(&self, slot: u32) -> Vec<u8>;
    /// The slots that have a client's session in a replicated database, and what that does.
    fn activity(&self) -> Vec<(u32, Activity)>;
    /// The encoded meaning of an LSN, if this role has read it here.
    fn reading(&self, role: u32, lsn: u64) -> Option<Vec<u8>>;
    /// The slots whose sessions use a replication slot, with the name of that.
    fn consumers(&self) -> Vec<(u32, Vec<u8>)>;
    /// Whether a transaction in the database with this number writes without an id.
    fn has_late_writer(&self, database: u32) -> bool;
    /// The snapshots that processes of this member hold for other transactions to import.
    fn exports(&self) -> Vec<Exported>;
}
