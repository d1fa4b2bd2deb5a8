//! The versions of this library.

use super::patchset::PATCHSET;
use super::sys;

/// The minor release of the server.
pub const MINOR: u8 = (sys::PG_VERSION_NUM % 100) as u8;

/// The release of the library, the patch series that it was built for, and the release of the
/// server.
#[must_use]
pub fn text() -> String {
    let server = String::from_utf8_lossy(sys::PG_VERSION);
    let server = server.trim_end_matches('\0');
    format!(
        "Postgres-R {}, patch set {PATCHSET}, PostgreSQL {server}",
        env!("CARGO_PKG_VERSION"),
    )
}
