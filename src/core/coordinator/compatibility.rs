//! Properties that must be equal on all members. Otherwise a changeset, the bytes of a row, or the
//! hash of a key would have different meanings.

use super::message::VERSION;
use crate::bounds;
use crate::gcs::egcs::kind;

/// Two words of every fingerprint. They tell nothing, but members that meet must have the same.
const PRODUCT: (&str, &str) = ("0.1.0", "cbf6806c86921b28");

/// PostgreSQL's major version. Rows of catalogs travel as they are, so a group has only one.
const MAJOR: u16 = 18;
/// Fingerprints don't name this one.
const FIRST_MAJOR: u16 = 18;

/// The properties as a text, which members compare when they connect. The parameters are the
/// versions of the collation libraries.
#[must_use]
pub fn fingerprint(libc: &str, icu: &str) -> String {
    of_format(VERSION, MAJOR, libc, icu)
}

fn of_format(version: u8, major: u16, libc: &str, icu: &str) -> String {
    let (release, patches) = PRODUCT;
    let mut rest = format!(
        "postgres_r {release} format {version} patches {patches} {} {}-endian",
        std::env::consts::ARCH,
        if cfg!(target_endian = "little") {
            "little"
        } else {
            "big"
        },
    );
    if major != FIRST_MAJOR {
        rest += &format!(" on PostgreSQL {major}");
    }
    if let Some(seed) = bounds::seed() {
        rest += &format!(" with the small bounds of seed {seed}");
    }
    kind::join(&rest, [libc, icu])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gcs::egcs::auth::{Handshake, Local, NONCE_BYTES};
    use crate::gcs::egcs::kind::kind;
    use crate::gcs::egcs::secret::AuthError;
    use crate::ids::{GroupId, Incarnation, MemberId};
    use crate::limits::SECRET_BYTES;

    /// Returns the second member's answer when the first one connects.
    fn meet(first: &str, second: &str) -> Option<AuthError> {
        let local = |member, fingerprint: &str| Local {
            group: GroupId(1),
            member: MemberId(member),
            incarnation: Incarnation(1),
            kind: kind(fingerprint),
            fingerprint: fingerprint.to_owned(),
            secrets: vec![[5; SECRET_BYTES]],
            takes_previous: false,
        };
        let (_, hello) = Handshake::dial(local(1, first), MemberId(2), [1; NONCE_BYTES]);
        let mut second = Handshake::accept(local(2, second), [2; NONCE_BYTES]);
        second.take(&hello, || 1).err()
    }

    #[test]
    fn members_of_other_major_versions_neither_meet_nor_join() {
        let upstream = include_str!("../../../pg-patches/UPSTREAM");
        assert!(upstream.contains(&format!("\nUPSTREAM_VERSION={MAJOR}.")));
        let [own, next] = [MAJOR, MAJOR + 1].map(|major| of_format(VERSION, major, "2.36", "72"));
        for (first, second) in [(&own, &next), (&next, &own)] {
            assert_eq!(meet(first, second), Some(AuthError::Kind));
            assert!(!kind::may_join(first, second, [false; 2]));
        }
    }

    #[test]
    fn members_whose_changesets_have_other_formats_do_not_meet() {
        let of = |version| of_format(version, MAJOR, "2.36", "72");
        assert_eq!(fingerprint("2.36", "72"), of(VERSION));
        assert_eq!(meet(&of(VERSION), &of(VERSION)), None);
        for other in [VERSION - 1, VERSION + 1] {
            assert_eq!(meet(&of(VERSION), &of(other)), Some(AuthError::Kind));
        }
    }
}
