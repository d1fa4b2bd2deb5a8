//! Invitations. A superuser gets one for a new member. For some days, a member gives the secret
//! that it was made of to who shows it.
//!
//! ```text
//! until SECONDS     since 1970
//! key DIGITS        for each secret of the group: its key in the handshake
//! …                 certificates and a private key, see [`Credentials::of_pem`]
//! ```

use super::secret::Secret;
use super::tls::{self, Credentials};
use std::fmt::Write as _;
use std::io;

/// An invitation.
pub struct Invitation {
    /// When it ends, in seconds since 1970.
    pub until: u32,
    /// In the handshake, these take the place of the group's secrets.
    pub keys: Vec<Secret>,
    /// Certificates.
    pub credentials: Credentials,
}

/// The key of invitations that end at this time. It tells nothing about the secret, or about the
/// keys of others.
#[must_use]
pub fn key(secret: &Secret, until: u32) -> Secret {
    let mut hasher = blake3::Hasher::new_keyed(secret);
    hasher.update(b"postgres-r invitation v1");
    hasher.update(&until.to_le_bytes());
    *hasher.finalize().as_bytes()
}

/// Writes an invitation.
///
/// # Errors
/// If the system has no random numbers.
pub fn issue(secrets: &[Secret], until: u32) -> io::Result<String> {
    let mut text = format!("until {until}\n");
    for secret in secrets {
        let key = blake3::Hash::from_bytes(key(secret, until));
        let _ = writeln!(text, "key {}", key.to_hex());
    }
    text.push_str(&tls::guest_pem(secrets)?);
    Ok(text)
}

/// Reads an invitation. `None` if the text is not one.
#[must_use]
pub fn parse(text: &str) -> Option<Invitation> {
    let values = |name| text.lines().filter_map(move |l| l.strip_prefix(name));
    let keys: Result<Vec<Secret>, _> = values("key ")
        .map(|digits| blake3::Hash::from_hex(digits).map(|key| *key.as_bytes()))
        .collect();
    Some(Invitation {
        until: values("until ").next()?.parse().ok()?,
        keys: keys.ok().filter(|keys| !keys.is_empty())?,
        credentials: Credentials::of_pem(text).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::SECRET_BYTES;

    #[test]
    fn an_invitation_is_read_back_and_has_no_secret() {
        let secrets = [[7; SECRET_BYTES], [8; SECRET_BYTES]];
        let text = issue(&secrets, 5000).unwrap();
        let read = parse(&text).unwrap();
        assert_eq!(read.until, 5000);
        assert_eq!(read.keys, secrets.map(|s| key(&s, 5000)));
        assert!(!read.keys.contains(&key(&secrets[0], 5001)));
        assert!(!text.contains(&"07".repeat(SECRET_BYTES)));
        for wrong in ["", "until 5000\n", &text[..300], &text.replace("key ", "")] {
            assert!(parse(wrong).is_none(), "{wrong}");
        }
    }
}
