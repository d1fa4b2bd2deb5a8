//! Whether two servers are of a kind that can form a group.
//!
//! A fingerprint ends in the versions of two collation libraries. A version counts only while the
//! database of one of the two servers uses that library. So each end says what it needs, and checks
//! what the other one needs.

/// Stands for both versions on a server without data, to which they don't matter.
pub const ANY: &str = "any";

/// Something for libc, and for ICU.
pub type ByLibrary<T> = [T; 2];

/// The names of the libraries.
pub const LIBRARIES: ByLibrary<&str> = ["libc", "ICU"];

/// Appends the versions to the rest of a fingerprint.
#[must_use]
pub fn join(rest: &str, [libc, icu]: ByLibrary<&str>) -> String {
    format!("{rest}, collations of libc {libc}, ICU {icu}")
}

fn split(fingerprint: &str) -> (&str, ByLibrary<&str>) {
    let parts = fingerprint.split_once(", collations of libc ");
    let parts = parts.and_then(|(rest, versions)| Some((rest, versions.split_once(", ICU ")?)));
    parts.map_or((fingerprint, [""; 2]), |(rest, versions)| {
        (rest, versions.into())
    })
}

/// Whether a server with the fingerprint `other` may join one that uses these libraries.
#[must_use]
pub fn may_join(own: &str, other: &str, used: ByLibrary<bool>) -> bool {
    let ((rest, versions), (other_rest, others)) = (split(own), split(other));
    let agrees = |i: usize| !used[i] || versions[i] == others[i] || others[i] == ANY;
    rest == other_rest && agrees(0) && agrees(1)
}

/// The hash of a fingerprint, or of a part of one.
#[must_use]
pub fn kind(fingerprint: &str) -> u64 {
    let hash = blake3::hash(fingerprint.as_bytes());
    let (first, _) = hash.as_bytes().split_first_chunk().expect("32 bytes");
    u64::from_le_bytes(*first)
}

/// Hashes of the versions; 0 for [`ANY`].
#[must_use]
pub fn versions(fingerprint: &str) -> ByLibrary<u16> {
    (split(fingerprint).1).map(|version| {
        if version == ANY {
            0
        } else {
            (kind(version) as u16).max(1)
        }
    })
}

/// What a member sends in the handshake: hashes of the rest, and of the versions that it needs.
#[must_use]
pub fn needs(fingerprint: &str, used: ByLibrary<bool>) -> u64 {
    let versions = versions(fingerprint);
    let needed = |i: usize| if used[i] { u64::from(versions[i]) } else { 0 };
    kind(split(fingerprint).0) << 32 | needed(0) << 16 | needed(1)
}

/// Whether a member has what another one has sent that it needs.
#[must_use]
pub fn satisfies(fingerprint: &str, sent: u64) -> bool {
    let all = [[false, false], [false, true], [true, false], [true, true]];
    // The other end checks the rest of a member without data.
    versions(fingerprint) == [0; 2]
        || sent == kind(fingerprint)
        || all.into_iter().any(|used| sent == needs(fingerprint, used))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_counts_only_if_its_library_is_used() {
        let own = join("x86", ["2.36", "153"]);
        let newer_libc = join("x86", ["2.41", "153"]);
        for used in [[false, false], [false, true], [true, false], [true, true]] {
            let fits = |other: &str| {
                (
                    may_join(&own, other, used),
                    satisfies(other, needs(&own, used)),
                )
            };
            assert_eq!(fits(&own), (true, true));
            assert_eq!(fits(&newer_libc), (!used[0], !used[0]));
            assert_eq!(fits(&join("x86", ["2.36", "154"])), (!used[1], !used[1]));
            assert_eq!(fits(&join("arm", ["2.36", "153"])), (false, false));
            assert_eq!(fits(&join("x86", [ANY; 2])), (true, true));
        }
        assert!(satisfies(&own, kind(&own)) && !satisfies(&newer_libc, kind(&own)));
        assert!(!satisfies(&own, needs(&join("arm", [ANY; 2]), [true; 2])));
    }
}
