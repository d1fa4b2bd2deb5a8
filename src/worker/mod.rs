//! A client's transaction, from COMMIT to its position in the total order. See `README.md`.

pub mod abort_request;
pub mod ahead;
pub mod barrier;
pub mod brief;
pub mod column_versions;
pub mod commit;
pub mod consistency;
pub mod ctids;
pub mod detached;
pub mod durability;
pub mod early_xids;
pub mod errors;
pub mod foreign;
pub mod fragments;
pub mod fresh;
pub mod group_xid;
pub mod inquiry;
pub mod large;
pub mod last_commit;
pub mod locks;
pub mod login;
pub mod messages;
pub mod optimistic;
pub mod outcome;
pub mod outgoing;
pub mod preparing;
pub mod readers;
pub mod roles;
pub mod sequence;
pub mod singleton;
mod state;
pub mod trips;
pub mod two_phase;
pub mod unlogged;
pub mod victim;

/// Called when a transaction has ended at all levels.
pub fn ended() {
    foreign::ended();
    group_xid::ended();
    locks::transaction_ended();
    state::transaction_ended();
    crate::process::channel::release();
}
