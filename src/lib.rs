//! Postgres-R: synchronous update-everywhere replication below SQL.
//!
//! `ARCHITECTURE.md` describes the design, the path of a transaction and the order of the modules.

#[cfg(all(feature = "server", feature = "cli"))]
compile_error!(
    "`server` is the library inside PostgreSQL and `cli` the command outside: build them apart"
);

pub mod capture;
pub mod certifier;
pub mod changeset;
pub mod codec;
pub mod coordinator;
pub mod datadir;
pub mod failover;
pub mod gcs;
pub mod group_state;
pub mod ids;
pub mod limits;
#[cfg(feature = "cli")]
pub mod local_group;
pub mod locks;
#[cfg_attr(
    feature = "server",
    expect(unsafe_code, reason = "variables of the server")
)]
pub mod process;
pub mod row;
pub mod runtime;
pub mod sequence;
#[expect(unsafe_code, reason = "shared memory")]
pub mod shmem;
pub mod transport;
pub mod worker;
pub mod writeset;
pub mod xact_log;

#[cfg(feature = "server")]
pub mod apply;
#[cfg(feature = "server")]
#[expect(unsafe_code, reason = "what calls PostgreSQL")]
pub mod commands;
#[cfg(feature = "server")]
#[expect(unsafe_code, reason = "what PostgreSQL calls")]
pub mod hooks;
#[cfg(feature = "server")]
#[expect(unsafe_code, reason = "what calls PostgreSQL")]
pub mod member;
#[cfg(feature = "server")]
#[expect(unsafe_code, reason = "what calls PostgreSQL")]
pub mod pg;
#[cfg(feature = "server")]
#[expect(unsafe_code, reason = "what calls PostgreSQL")]
pub mod utility;
