//! Tests of the whole engine. `memory_group` has the group in memory that they share.

mod checker;
mod faults;
mod group;
mod latency;
mod memory_group;
mod segments;
mod wire;
