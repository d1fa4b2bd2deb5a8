//! Postgres-R inside PostgreSQL: the static library that the patched server is linked with.
//!
//! `ARCHITECTURE.md` describes the design, the path of a transaction and the order of the modules.

pub mod apply;
pub mod capture;
#[expect(unsafe_code, reason = "what calls PostgreSQL")]
pub mod commands;
#[expect(unsafe_code, reason = "what PostgreSQL calls")]
pub mod hooks;
#[expect(unsafe_code, reason = "what calls PostgreSQL")]
pub mod member;
#[expect(unsafe_code, reason = "what calls PostgreSQL")]
pub mod pg;
#[expect(unsafe_code, reason = "variables of the server")]
pub mod process;
pub mod upgrade;
#[expect(unsafe_code, reason = "what calls PostgreSQL")]
pub mod utility;
pub mod worker;
