//! Creates nonces from the system's random numbers.

use crate::gcs::egcs::auth::NONCE_BYTES;
use std::fs::File;
use std::io::{self, Read};

/// The open device. It stays open, so a shortage of descriptors can't prevent a handshake.
pub struct Nonces(File);

impl Nonces {
    /// # Errors
    /// If the device doesn't exist.
    pub fn new() -> io::Result<Nonces> {
        File::open("/dev/urandom").map(Nonces)
    }

    /// Returns a nonce for a handshake.
    ///
    /// # Errors
    /// If the device can't be read.
    pub fn fresh(&mut self) -> io::Result<[u8; NONCE_BYTES]> {
        let mut nonce = [0; NONCE_BYTES];
        self.0.read_exact(&mut nonce)?;
        Ok(nonce)
    }

    /// Returns a random number other than 0. It serves for an attempt to join, a group id, or the
    /// random delay of elections.
    ///
    /// # Errors
    /// If the device can't be read.
    pub fn number(&mut self) -> io::Result<u128> {
        let mut bytes = [0; 16];
        self.0.read_exact(&mut bytes)?;
        Ok(u128::from_le_bytes(bytes).max(1))
    }
}
