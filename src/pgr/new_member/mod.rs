//! `pgr join --from` and `pgr witness`: a new server for a group on any machines.

mod checks;
mod configuration;
mod folder;
mod join;
mod server;
mod source;
mod witness;

pub use checks::{is_wildcard, resolve};
pub use folder::{empty, is_free};
pub use join::join;
pub use server::program;
pub use witness::witness;

use local_group::LocalGroupError;
use std::fmt::Display;
use std::path::PathBuf;

/// What the user has asked for.
pub struct Request {
    /// Connection string of a member.
    pub from: String,
    pub data: PathBuf,
    pub listen: String,
    pub advertise: Option<String>,
    pub port: Option<u16>,
    /// More lines for postgresql.conf.
    pub config: Vec<String>,
}

/// Makes an error of a step from its cause.
pub fn during<E: Display>(step: &str) -> impl Fn(E) -> LocalGroupError {
    move |cause| LocalGroupError::new(step, cause)
}
