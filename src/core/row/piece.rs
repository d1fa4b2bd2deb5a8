//! The part of a large table that members compare with one snapshot.

use crate::bounds;
use crate::ids::MemberId;
use std::time::Duration;

/// A piece should take about so long, because its snapshot keeps VACUUM from removing rows.
const PIECE_TIME: Duration = Duration::from_secs(1);

/// How many rows or pages to read next, if `count` of them `took` so long.
#[must_use]
pub fn resized(count: u32, took: Duration) -> u32 {
    let factor = PIECE_TIME.div_duration_f64(took).min(2.0);
    ((f64::from(count) * factor) as u32).max(1)
}

/// Some rows of a table, in the order of its primary key. That order misses rows which the key's
/// index lacks, so each member also looks for such rows in some of its own pages.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Piece {
    /// The groups of tables that its pass reads, one bit for each.
    pub groups: u32,
    /// OID of the table.
    pub relation: u32,
    /// Number of the rows; 0 for all.
    pub rows: u32,
    /// Empty, or the key after which they begin: its text in hexadecimal digits. All rows up to it
    /// were equal.
    pub after: Vec<u8>,
    /// The members that have had those equal rows.
    pub members: Vec<MemberId>,
    /// The first page to look at.
    pub page: u32,
    /// One page is looked at for so many rows.
    pub rows_per_page: u32,
    /// Whether all rows are read in the order of their pages, with many snapshots. Then the digests
    /// of equal tables may differ.
    pub is_by_pages: bool,
}

crate::codec::fields!(Piece {
    groups,
    relation,
    rows,
    after,
    members,
    page,
    rows_per_page,
    is_by_pages
});

impl Piece {
    /// All rows of a table.
    #[must_use]
    pub fn whole(groups: u32, relation: u32) -> Piece {
        Piece {
            groups,
            relation,
            ..Piece::default()
        }
    }

    /// All rows of a large table that has no key for pieces.
    #[must_use]
    pub fn by_pages(groups: u32, relation: u32) -> Piece {
        Piece {
            is_by_pages: true,
            ..Piece::whole(groups, relation)
        }
    }

    /// The first rows of a table.
    #[must_use]
    pub fn first(groups: u32, relation: u32, rows_per_page: u32) -> Piece {
        Piece {
            rows: bounds::COMPARED_FIRST_ROWS.get() as u32,
            rows_per_page,
            ..Piece::whole(groups, relation)
        }
    }

    /// The piece after this one, which ended with `key`, `took` so long to read, and was the same
    /// on the `equal` members.
    #[must_use]
    pub fn next(&self, key: &[u8], took: Duration, equal: &[MemberId]) -> Piece {
        let members = equal.iter().copied();
        bounds::COMPARED_FIRST_ROWS.note(true);
        Piece {
            rows: resized(self.rows, took),
            after: key.to_vec(),
            members: members.filter(|member| self.follows_on(*member)).collect(),
            page: self.end_page(),
            ..*self
        }
    }

    /// The page after the last one to look at. The last piece of a table looks at all that follow.
    #[must_use]
    pub fn end_page(&self) -> u32 {
        let pages = self.rows.div_ceil(self.rows_per_page.max(1));
        self.page.saturating_add(pages)
    }

    /// Whether all rows before it were compared on a member.
    #[must_use]
    pub fn follows_on(&self, member: MemberId) -> bool {
        self.after.is_empty() || self.members.contains(&member)
    }

    /// Whether it needs no key.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.rows == 0 && self.after.is_empty()
    }

    /// Whether it has the same rows as another.
    #[must_use]
    pub fn is_like(&self, other: &Piece) -> bool {
        (self.relation, self.rows, &self.after) == (other.relation, other.rows, &other.after)
            && self.is_by_pages == other.is_by_pages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_leave_out_no_page_and_know_who_has_missed_one() {
        let [one, two] = [1, 2].map(MemberId);
        let first = Piece::first(3, 16384, 70);
        let second = first.next(b"31", PIECE_TIME, &[one]);
        let third = second.next(b"32", PIECE_TIME, &[one, two]);
        assert_eq!([first.page, second.page, third.page], [0, 143, 286]);
        assert!(first.follows_on(two) && third.follows_on(one) && !third.follows_on(two));
    }
}
