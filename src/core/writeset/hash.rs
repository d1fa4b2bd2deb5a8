//! Hashes keys to the 64 bits that the certifier compares.
//!
//! Equal keys must have equal hashes on every member. So the hash contains nothing that differs
//! between servers, such as index OIDs, pointers or random seeds. If different keys have the same
//! hash, a transaction may be aborted for no reason, but no conflict is missed.

/// Seed of the extended hash functions of types. It is part of the format and equal on all members.
pub const VALUE_SEED: u64 = 0x5067_5f72;
/// Hash of a null under NULLS NOT DISTINCT.
pub const NULL_VALUE: u64 = 0x9ae1_6a3b_2f90_404f;

/// How a value is hashed. The two agree for small integers, positive numerics and strings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hashing {
    /// With what PostgreSQL leaves out, such as the sign of a numeric. It is for the keys of rows
    /// and of unique values, whose writers wait for each other.
    Exact,
    /// As in PostgreSQL, for the keys that only searches meet.
    Stock,
}

/// The object that a key names. It is part of the hash, so that different kinds of keys never
/// match.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum What {
    /// The relation itself, as used by transactions that write it.
    Relation,
    /// Locks of the whole relation or of any of its rows.
    Locks,
    /// Locks of the relation that allow or forbid writes, whether or not any row is written.
    Intent,
    /// The definition of the relation, which a schema change may rely on.
    Definition,
    /// A row, named by its replica identity.
    Row,
    /// An entry of a unique index. The digest is that of the index's definition.
    Unique(u64),
    /// Entries of a relation's indexes for which a writer does not name ranges.
    Unranged,
    /// Entries of a relation's indexes for which a writer does not name paths or GIN entries.
    Unnamed,
    /// An entry of a GIN index. The digest is that of the definition of its column.
    Inverted(u64),
    /// Entries of an index that have these values in its leading columns. The digest is that of the
    /// index's definition.
    Prefix(u64),
    /// Like [`What::Prefix`], with a bucket or a prefix of values of the next column.
    Bucket(u64),
    /// All equal rows of a table without a replica identity.
    Image,
    /// The values of a sequence.
    Sequence,
    /// An object of the schema, named by its OID in the catalog that is given as the relation.
    Object,
}

/// A key hash under construction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyHash(u64);

crate::codec::fields!(KeyHash { 0 });

impl KeyHash {
    /// Begins the key of a relation, a row or an index entry.
    #[must_use]
    pub const fn new(relation: u32, what: What) -> KeyHash {
        let (kind, digest) = match what {
            What::Relation => (1, 0),
            What::Row => (2, 0),
            What::Unique(digest) => (3, digest),
            What::Locks => (4, 0),
            What::Unranged => (5, 0),
            What::Prefix(digest) => (6, digest),
            What::Bucket(digest) => (7, digest),
            What::Image => (8, 0),
            What::Sequence => (9, 0),
            What::Object => (10, 0),
            What::Definition => (11, 0),
            What::Intent => (12, 0),
            What::Unnamed => (13, 0),
            What::Inverted(digest) => (14, digest),
        };
        KeyHash(kind).add(relation as u64).add(digest)
    }

    /// Adds the hash of a value. The order of values matters.
    #[must_use]
    pub const fn add(self, value: u64) -> KeyHash {
        KeyHash(mix(self
            .0
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(23)
            ^ value))
    }

    /// The hash of the key.
    #[must_use]
    pub const fn finish(self) -> u64 {
        mix(self.0 ^ 0x2545_f491_4f6c_dd1d)
    }
}

/// A digest of bytes, for definitions and fingerprints.
#[derive(Clone, Copy, Debug)]
pub struct Digest(KeyHash);

impl Digest {
    /// The digest of nothing.
    #[must_use]
    pub const fn new() -> Digest {
        Digest(KeyHash(0))
    }

    /// Adds a number.
    #[must_use]
    pub const fn number(self, n: u64) -> Digest {
        Digest(self.0.add(n))
    }

    /// Adds bytes and their length.
    #[must_use]
    pub fn bytes(self, bytes: &[u8]) -> Digest {
        let mut digest = self.number(bytes.len() as u64);
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            digest = digest.number(u64::from_le_bytes(word));
        }
        digest
    }

    /// The final digest.
    #[must_use]
    pub const fn finish(self) -> u64 {
        self.0.finish()
    }
}

impl Default for Digest {
    fn default() -> Self {
        Self::new()
    }
}

/// A bijection of 64 bits. Every input bit influences every output bit. It has two rounds of
/// multiply and shift, like the finalizers of the splitmix family.
const fn mix(mut x: u64) -> u64 {
    x ^= x >> 32;
    x = x.wrapping_mul(0xd6e8_feb8_6659_fd93);
    x ^= x >> 32;
    x = x.wrapping_mul(0xd6e8_feb8_6659_fd93);
    x ^ (x >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn kinds_relations_values_and_their_order_are_told_apart() {
        let mut seen = HashSet::new();
        for relation in 0..50 {
            let kinds = [
                What::Relation,
                What::Locks,
                What::Row,
                What::Unique(0),
                What::Unique(1),
                What::Unranged,
                What::Prefix(0),
                What::Bucket(0),
                What::Image,
                What::Sequence,
                What::Object,
                What::Definition,
                What::Intent,
                What::Unnamed,
                What::Inverted(0),
            ];
            for what in kinds {
                for a in 0..20 {
                    for b in 0..20 {
                        let hash = KeyHash::new(relation, what).add(a).add(b).finish();
                        assert!(seen.insert(hash), "{relation} {what:?} {a} {b}");
                    }
                }
            }
        }
    }

    #[test]
    fn golden_hashes_hold_so_that_members_of_two_builds_agree() {
        assert_eq!(
            KeyHash::new(16384, What::Relation).finish(),
            GOLDEN_RELATION
        );
        assert_eq!(KeyHash::new(16384, What::Locks).finish(), GOLDEN_LOCKS);
        assert_eq!(
            KeyHash::new(16384, What::Sequence).finish(),
            GOLDEN_SEQUENCE
        );
        assert_eq!(KeyHash::new(16384, What::Row).add(42).finish(), GOLDEN_ROW);
        assert_eq!(Digest::new().bytes(b"a definition").finish(), GOLDEN_DIGEST);
    }

    const GOLDEN_RELATION: u64 = 0x9912_9937_780a_a450;
    const GOLDEN_LOCKS: u64 = 0xe2d9_cedc_42aa_5a57;
    const GOLDEN_SEQUENCE: u64 = 0xee1a_9945_b7ed_d35e;
    const GOLDEN_ROW: u64 = 0x8aeb_bdb8_ca5d_c073;
    const GOLDEN_DIGEST: u64 = 0xcdc8_3ed8_c337_6c3c;
}
