//! What the conditions of an index scan say about the entries that it can find.
//!
//! A read is narrowed only for the types, operator families and collations that are listed here.
//! Any other condition is ignored, which can cost a needless 40001, but hides no conflict.

use super::range::Image;
use super::trie::Alphabet;
use crate::ids::FIRST_NORMAL_OID;

/// OIDs of built-in objects, which no release of PostgreSQL changes.
mod oid {
    pub const BTREE: u32 = 403;
    pub const HASH: u32 = 405;
    pub const GIN: u32 = 2742;

    pub const TEXT_OPS: u32 = 1994;
    pub const TEXT_PATTERN_OPS: u32 = 2095;

    pub const NAME: u32 = 19;
    pub const INT8: u32 = 20;
    pub const INT2: u32 = 21;
    pub const INT4: u32 = 23;
    pub const TEXT: u32 = 25;
    pub const OID: u32 = 26;
    pub const FLOAT4: u32 = 700;
    pub const FLOAT8: u32 = 701;
    pub const VARCHAR: u32 = 1043;
    pub const DATE: u32 = 1082;
    pub const TIMESTAMP: u32 = 1114;
    pub const TIMESTAMPTZ: u32 = 1184;
    pub const NUMERIC: u32 = 1700;
    pub const ANYARRAY: u32 = 2277;
    pub const UUID: u32 = 2950;
    pub const TSVECTOR: u32 = 3614;
    pub const JSONB: u32 = 3802;
}

/// Strategies of a B-tree.
const LESS: u16 = 1;
const LESS_EQUAL: u16 = 2;
const GREATER_EQUAL: u16 = 4;
const GREATER: u16 = 5;
/// The strategy of `jsonb @> jsonb` in GIN.
const CONTAINS: u16 = 7;

/// What a collation does with text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Collation {
    /// It sorts by bytes. Types without a collation count as that.
    Bytewise,
    /// Only equal bytes are equal.
    Deterministic,
    /// Anything else.
    Nondeterministic,
}

/// A key column of an index.
#[derive(Clone, Copy, Debug)]
pub struct IndexColumn {
    /// OID of the access method.
    pub method: u32,
    /// OID of the operator family.
    pub family: u32,
    /// OID of the operator class's input type.
    pub input_type: u32,
    /// The strategy that means equality, if there is one.
    pub equal: Option<u16>,
    /// Its collation.
    pub collation: Collation,
}

/// With what a scan key compares.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operand {
    /// The null value. Operators of indexes are strict, so that finds nothing.
    Null,
    /// A datum.
    Value(usize),
    /// Any element of this array.
    Array(usize),
    /// A row, a distance, or a test for null.
    Other,
}

/// A scan key.
#[derive(Clone, Copy, Debug)]
pub struct Condition {
    /// Its strategy in the column's operator family.
    pub strategy: u16,
    /// The type of the values, if it differs from the column's input type.
    pub other_type: Option<u32>,
    /// The values.
    pub operand: Operand,
}

/// What the conditions of a column allow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Allowed {
    /// No entry.
    Nothing,
    /// Those that equal the operand. Its type, if that is another, hashes equal values alike.
    Equal(Operand, Option<u32>),
    /// These integers, both ends included.
    Range(i64, i64),
    /// All, as far as hashes and integers tell.
    Any,
}

/// An end of a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bound {
    /// No value is lower.
    Lowest,
    /// No value is higher.
    Highest,
    /// All values are lower.
    Above,
}

/// How a column of a B-tree is sorted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    /// Like these integers.
    Integers(Image),
    /// Like the bytes of this type.
    Bytes(BytesType),
}

/// A type that is sorted like strings of bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BytesType {
    /// Its own bytes.
    Text,
    /// Likewise.
    Uuid,
    /// Those of [`numeric_bytes`].
    Numeric,
}

impl BytesType {
    /// What kind of strings these are.
    #[must_use]
    pub const fn alphabet(self) -> Alphabet {
        match self {
            BytesType::Text => Alphabet::Text,
            BytesType::Uuid | BytesType::Numeric => Alphabet::Fixed,
        }
    }
}

/// A number as a float with 7 bits of exponent, whose bytes are sorted like the numbers. Rounding
/// never reverses that order. The first byte tells powers of two apart, which keeps ranges with an
/// open end narrow. NaN is the highest.
#[must_use]
pub fn numeric_bytes(number: f64) -> [u8; 8] {
    const SIGN: u64 = 1 << 63;
    const LEAST: u64 = (1023 - 40) << 52;
    let size = (number.abs().to_bits().saturating_sub(LEAST)).min(!SIGN >> 4) << 4;
    let order = match number {
        _ if number.is_nan() => u64::MAX,
        _ if number.is_sign_negative() => !SIGN - size,
        _ => SIGN | size,
    };
    order.to_be_bytes()
}

fn image(of_type: u32) -> Option<Image> {
    match of_type {
        oid::INT2 => Some(Image::Signed(2)),
        oid::INT4 | oid::DATE => Some(Image::Signed(4)),
        oid::INT8 | oid::TIMESTAMP | oid::TIMESTAMPTZ => Some(Image::Signed(8)),
        oid::OID => Some(Image::Unsigned),
        _ => None,
    }
}

fn are_integers(types: [u32; 2]) -> bool {
    (types.iter()).all(|one| matches!(*one, oid::INT2 | oid::INT4 | oid::INT8))
}

impl IndexColumn {
    /// A user's operator family may compare in any way.
    fn is_built_in(&self, method: u32) -> bool {
        self.method == method && self.family < FIRST_NORMAL_OID
    }

    /// How it is sorted, if ranges of it can have keys.
    #[must_use]
    pub fn order(&self) -> Option<Order> {
        let bytes = |of_type| Some(Order::Bytes(of_type));
        match (self.input_type, self.family, self.collation) {
            _ if !self.is_built_in(oid::BTREE) => None,
            (oid::UUID, ..) => bytes(BytesType::Uuid),
            (oid::NUMERIC, ..) => bytes(BytesType::Numeric),
            (oid::TEXT, oid::TEXT_PATTERN_OPS, _) => bytes(BytesType::Text),
            (oid::TEXT, oid::TEXT_OPS, Collation::Bytewise) => bytes(BytesType::Text),
            (other, ..) => image(other).map(Order::Integers),
        }
    }

    /// Whether a value of another type has the hash of each value of the column that equals it.
    fn hashes_like(&self, other: u32) -> bool {
        let is_listed = match [self.input_type, other] {
            [oid::FLOAT4, oid::FLOAT8] | [oid::FLOAT8, oid::FLOAT4] => true,
            // The hash of a name ignores the collation.
            [oid::TEXT, oid::NAME] | [oid::NAME, oid::TEXT] => {
                self.collation != Collation::Nondeterministic
            }
            both => are_integers(both),
        };
        is_listed && (self.is_built_in(oid::BTREE) || self.is_built_in(oid::HASH))
    }

    /// Examines the conditions of a scan for this column.
    pub fn allowed(&self, conditions: impl Iterator<Item = Condition> + Clone) -> Allowed {
        let equalities = conditions.clone();
        for condition in equalities.filter(|condition| Some(condition.strategy) == self.equal) {
            match (condition.operand, condition.other_type) {
                (Operand::Other, _) => {}
                (Operand::Null, _) => return Allowed::Nothing,
                (_, Some(other)) if !self.hashes_like(other) => {}
                (operand, other) => return Allowed::Equal(operand, other),
            }
        }
        match self.order() {
            Some(Order::Integers(own)) => self.range(own, conditions),
            _ => Allowed::Any,
        }
    }

    fn range(&self, own: Image, conditions: impl Iterator<Item = Condition>) -> Allowed {
        let (lowest, highest) = own.bounds();
        let (mut low, mut high, mut is_bounded) = (lowest.into(), highest.into(), false);
        for condition in conditions {
            let of_values = match condition.other_type {
                None => Some(own),
                Some(other) => image(other).filter(|_| are_integers([self.input_type, other])),
            };
            let value: i128 = match (of_values, condition.operand) {
                (Some(image), Operand::Value(datum)) => image.of(datum).into(),
                (Some(_), Operand::Null) => return Allowed::Nothing,
                _ => continue,
            };
            match condition.strategy {
                LESS => high = (value - 1).min(high),
                LESS_EQUAL => high = value.min(high),
                GREATER_EQUAL => low = value.max(low),
                GREATER => low = (value + 1).max(low),
                _ => continue,
            }
            is_bounded = true;
        }
        match (i64::try_from(low), i64::try_from(high)) {
            _ if !is_bounded => Allowed::Any,
            (Ok(low), Ok(high)) if low <= high => Allowed::Range(low, high),
            _ => Allowed::Nothing,
        }
    }

    /// Whether this is a column of GIN in which equal entries of this type have equal hashes.
    #[must_use]
    pub fn hashes_entries(&self, entry_type: u32) -> bool {
        use oid::{ANYARRAY, INT2, INT4, INT8, JSONB, TEXT, TSVECTOR, UUID, VARCHAR};
        self.is_built_in(oid::GIN)
            && matches!(self.input_type, JSONB | TSVECTOR | ANYARRAY)
            && matches!(entry_type, INT2 | INT4 | INT8 | UUID | TEXT | VARCHAR)
    }

    /// For such a column: a row that a condition finds has one of the query's `entries`. Returns
    /// those of them of which that still holds.
    #[must_use]
    pub fn telling_entries<'a, T>(&self, strategy: u16, entries: &'a [T]) -> Option<&'a [T]> {
        match entries {
            [] => None,
            // A document that contains another has all its entries. Keys come first, and are
            // common.
            [.., last] if (self.input_type, strategy) == (oid::JSONB, CONTAINS) => {
                Some(std::slice::from_ref(last))
            }
            all => Some(all),
        }
    }
}

impl Condition {
    /// The end that it gives to a column of [`Order::Bytes`], with its datum.
    #[must_use]
    pub const fn bound(&self) -> Option<(Bound, usize)> {
        let (None, Operand::Value(datum)) = (self.other_type, self.operand) else {
            return None;
        };
        match self.strategy {
            LESS => Some((Bound::Above, datum)),
            LESS_EQUAL => Some((Bound::Highest, datum)),
            GREATER_EQUAL | GREATER => Some((Bound::Lowest, datum)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
