//! Every function that the patched server calls. `src/pg/include/replication/postgres_r.h`
//! declares them. Each is a thin wrapper:
//! [`guard::boundary`](crate::pg::guard::boundary) around one call of the layer that does the work.
#![allow(clippy::missing_safety_doc)] // That header states the contracts.

mod ahead;
mod answers;
mod bgworker;
mod capture;
mod columns;
mod commit;
mod configuration;
mod consistency;
mod ddl;
mod errors;
mod failover;
mod group_xids;
mod helper;
mod locks;
mod maintenance;
mod notify;
mod pids;
mod read;
mod recovery;
mod retired;
mod schema;
mod sequence;
mod server;
mod snapshots;
mod stat;
mod subscription;
mod timeline;
mod transactions;
mod trigger;
mod two_phase;
mod version;
mod victim;
mod wal;
mod xids;
