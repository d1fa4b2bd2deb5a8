//! A client's transaction, from COMMIT to its position in the total order. See `README.md`.

pub mod retry_buffer;

#[cfg(any(feature = "server", test))]
pub mod demand;

#[cfg(feature = "server")]
pub mod abort_request;
#[cfg(feature = "server")]
pub mod ahead;
#[cfg(feature = "server")]
pub mod barrier;
#[cfg(feature = "server")]
pub mod commit;
#[cfg(feature = "server")]
pub mod consistency;
#[cfg(feature = "server")]
pub mod ctids;
#[cfg(feature = "server")]
pub mod detached;
#[cfg(feature = "server")]
pub mod errors;
#[cfg(feature = "server")]
pub mod fairness;
#[cfg(feature = "server")]
pub mod foreign;
#[cfg(feature = "server")]
pub mod fragments;
#[cfg(feature = "server")]
pub mod fresh;
#[cfg(feature = "server")]
pub mod group_xid;
#[cfg(feature = "server")]
pub mod inquiry;
#[cfg(feature = "server")]
pub mod large;
#[cfg(feature = "server")]
pub mod last_commit;
#[cfg(feature = "server")]
pub mod locks;
#[cfg(feature = "server")]
pub mod login;
#[cfg(feature = "server")]
pub mod outcome;
#[cfg(feature = "server")]
pub mod outgoing;
#[cfg(feature = "server")]
pub mod preparing;
#[cfg(feature = "server")]
pub mod retry;
#[cfg(feature = "server")]
pub mod roles;
#[cfg(feature = "server")]
pub mod sequence;
#[cfg(feature = "server")]
pub mod singleton;
#[cfg(feature = "server")]
pub mod trips;
#[cfg(feature = "server")]
pub mod two_phase;
#[cfg(feature = "server")]
pub mod unlogged;
#[cfg(feature = "server")]
pub mod victim;
#[cfg(feature = "server")]
pub mod xids;

/// Called when a transaction has ended at all levels.
#[cfg(feature = "server")]
pub fn ended() {
    victim::ended();
    foreign::ended();
    group_xid::ended();
    locks::transaction_ended();
    sequence::transaction_ended();
    fairness::ended();
    crate::process::channel::release();
}
