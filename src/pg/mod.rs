//! Safe bindings to PostgreSQL. See `README.md` in this folder.

pub mod activity;
pub mod answers;
pub mod backend;
pub mod background;
pub mod catalog;
pub mod catalog_values;
pub mod commit_gid;
pub mod configuration;
pub mod crash_mark;
pub mod databases;
pub mod decoding;
pub mod elog;
pub mod extensions;
pub mod group_locks;
pub mod guard;
pub mod guard_test;
pub mod guc;
pub mod guess;
pub mod heap;
pub mod index;
pub mod large_object;
pub mod latch;
pub mod library;
pub mod list;
pub mod local;
pub mod locks;
pub mod login;
pub mod maintenance;
pub mod maintenance_worker;
pub mod names;
pub mod news;
pub mod notify;
pub mod owner;
pub mod plan_rows;
pub mod probe;
pub mod query;
pub mod rebuild;
pub mod references;
pub mod relation;
pub mod replorigin;
pub mod resync;
pub mod roles;
pub mod scan;
pub mod schema;
pub mod search;
pub mod sequence;
pub mod settings;
pub mod shmem;
pub mod slots;
pub mod snapshots;
pub mod statistics;
pub mod sys;
pub mod text;
pub mod transaction;
pub mod trigger;
pub mod tuple;
pub mod two_phase;
pub mod unlogged;
pub mod version;
pub mod victim;

/// Names the patch series for which the library was built.
pub mod patchset {
    include!(concat!(env!("OUT_DIR"), "/patchset.rs"));
}
pub mod withheld;
pub mod xact_log;
