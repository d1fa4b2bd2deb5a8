//! The part of Postgres-R that needs no PostgreSQL: formats, consensus, certification, locks, and
//! the event loop that runs them.
//!
//! `ARCHITECTURE.md` describes the design, the path of a transaction and the order of the modules.

pub mod bounds;
pub mod certifier;
pub mod changeset;
pub mod codec;
pub mod column_version;
pub mod coordinator;
pub mod datadir;
pub mod failover;
pub mod gcs;
pub mod group_state;
pub mod health;
pub mod ids;
pub mod limits;
pub mod locks;
pub mod moving;
pub mod past;
pub mod release;
pub mod replica;
pub mod row;
pub mod runtime;
pub mod sequence;
pub mod session;
#[expect(unsafe_code, reason = "shared memory")]
pub mod shmem;
pub mod transport;
pub mod writeset;
pub mod xact_log;
