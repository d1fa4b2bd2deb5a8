//! The list of machines that a group is meant to have.

use crate::environment::wrong;
use local_group::Result;
use pgr_core::gcs::options::Address;

pub const DEFAULT_PORT: u16 = 7501;

/// Reads `HOST` or `HOST:PORT`.
pub fn address(flag: &str, text: &str) -> Result<Address> {
    let mut text = text.trim().to_ascii_lowercase();
    if !text.contains(':') || text.ends_with(']') {
        text += &format!(":{DEFAULT_PORT}");
    }
    Address::parse(&text).map_err(|e| wrong(flag, e))
}

/// Reads addresses with commas, spaces or line ends between them.
pub fn list(text: &str) -> Result<Vec<Address>> {
    let mut peers = Vec::new();
    let entries = text.split(|c: char| c == ',' || c.is_whitespace());
    for entry in entries.filter(|entry| !entry.is_empty()) {
        let peer = address("--peers", entry)?;
        if peers.contains(&peer) {
            return Err(wrong("--peers", format!("{peer} is there twice")));
        }
        peers.push(peer);
    }
    Ok(peers)
}

pub fn to_text<'a>(peers: impl IntoIterator<Item = &'a Address>) -> String {
    Vec::from_iter(peers.into_iter().map(Address::to_string)).join(",")
}
