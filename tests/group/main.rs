//! Real servers: groups of the patched PostgreSQL, written to from all sides, killed and compared.
//!
//! `PGR_BINDIR` names the programs (`make test` sets it to the build with assertions).

mod accepting;
mod admission;
mod behind;
mod bounds;
mod btree;
mod capture;
mod catalogs;
mod checks;
mod compression;
mod conflicts;
mod consistency;
mod contained;
mod coordinator;
#[path = "../daemons/corosync.rs"]
mod corosync;
mod crash;
#[path = "../daemons/mod.rs"]
mod daemons;
mod engines;
mod fairness;
mod giving_way;
mod group;
mod healing;
mod health;
mod index_builds;
mod index_entries;
mod large;
mod large_objects;
mod leaving;
mod load;
mod locks;
mod maintenance;
mod moving;
mod network;
mod notify;
mod oid_shares;
mod order;
mod other_database;
mod pipeline;
mod preparing;
mod processes;
mod proxy;
mod refused;
mod rejoining;
mod reload;
mod restored;
mod retry;
mod retry_batches;
mod role_oids;
mod rows;
mod savepoints;
mod schema;
mod schema_ahead;
mod sequence_locks;
mod sequences;
mod serializable;
mod sessions;
mod start;
#[path = "../storms/mod.rs"]
#[allow(dead_code, unused_imports)]
mod storms;
mod streaming;
mod subscription;
mod subscription_statements;
mod support;
mod triggers;
mod truncate;
mod trust;
mod two_phase;
mod updates;
mod verify;
mod waits;
mod whole_rows;
mod wire;
