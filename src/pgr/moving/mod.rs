//! `pgr move`: moves a database by PostgreSQL's logical replication. Either end is a server or a
//! group.
//!
//! Invariant: at most one end is open to clients, and the other one subscribes to it. A switch
//! opens an end only when it has all that the other has acknowledged.

mod checks;
mod contents;
mod end;
mod steps;

pub use steps::run;
