//! Tests of a single core, which get all events from the test.

mod ahead;
mod availability;
mod bench;
mod claims;
mod dispatching;
mod ending;
mod fragment_window;
mod minor;
mod passive;
mod recovering;
mod reserving;
mod rules;
mod streaming;
mod verdicts;
mod waiting;
