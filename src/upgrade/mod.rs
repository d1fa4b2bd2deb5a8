//! Brings the data of earlier releases up to date. See `README.md`.

pub mod completion;
pub mod index_oids;
pub mod settings;
