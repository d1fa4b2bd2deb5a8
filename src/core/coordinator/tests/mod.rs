//! Tests of a single core, which get all events from the test.

mod ahead;
mod availability;
mod bench;
mod claims;
mod dispatching;
mod ending;
mod fragment_window;
mod minor;
mod open_transactions;
mod passive;
mod recovering;
mod streaming;
mod upgrade;
mod verdicts;
mod waiting;
