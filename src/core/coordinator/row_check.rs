//! Comparisons of a table's rows: what members tell each other, and what it means.

use crate::ids::{Gid, MemberId, Oid};
use crate::row::piece::Piece;
use crate::shmem::row_hashes::Sums;

/// Digest of a member that can't compare the table now.
pub const UNKNOWN: u64 = 0;
/// Digest of a member that can't read the table, because its files are damaged.
pub const DAMAGED: u64 = u64::MAX;

/// A message about the rows of a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Content {
    /// Questions follow.
    Begin,
    /// All members compute the digest of this table as of the question's GID.
    Ask {
        /// The table.
        relation: Oid,
    },
    /// A question about a piece of a table.
    AskPiece(Piece),
    /// No more questions follow in any database.
    End,
    /// The sender's digest.
    Answer {
        /// GID of the question.
        gid: Gid,
        /// The digest, [`UNKNOWN`] or [`DAMAGED`].
        digest: u64,
    },
    /// All members say what they have added to the hashes of their tables since the last question.
    AskChanges,
    /// What the sender has added between two of these questions.
    Changes {
        /// GID of the question.
        gid: Gid,
        /// GID of the question before it.
        since: Gid,
        /// The sums.
        sums: Sums,
    },
}

impl Content {
    /// Encodes it as text.
    #[must_use]
    pub fn encode(&self) -> String {
        match self {
            Content::Begin => "begin".into(),
            Content::Ask { relation } => format!("ask {relation}"),
            Content::AskPiece(piece) if piece.is_by_pages => {
                format!("pages {} {}", piece.groups, piece.relation)
            }
            Content::AskPiece(piece) => {
                let after = String::from_utf8_lossy(&piece.after);
                let members = piece.members.iter().map(|member| format!(" {}", member.0));
                format!(
                    "piece {} {} {} {} {} {after}{}",
                    piece.groups,
                    piece.relation,
                    piece.rows,
                    piece.page,
                    piece.rows_per_page,
                    String::from_iter(members)
                )
            }
            Content::End => "end".into(),
            Content::Answer { gid, digest } => format!("answer {gid} {digest}"),
            Content::AskChanges => "changes".into(),
            Content::Changes { gid, since, sums } => {
                let sums = sums.map(|sum| format!("{sum:x}")).join(" ");
                format!("changes {gid} {since} {sums}")
            }
        }
    }

    /// Decodes a message. `None` if it is of another release.
    #[must_use]
    pub fn decode(content: &[u8]) -> Option<Content> {
        let words: Vec<&str> = std::str::from_utf8(content).ok()?.split(' ').collect();
        match words[..] {
            ["begin"] => Some(Content::Begin),
            ["ask", relation] => Some(Content::Ask {
                relation: Oid(relation.parse().ok()?),
            }),
            ["pages", groups, relation] => Some(Content::AskPiece(Piece::by_pages(
                groups.parse().ok()?,
                relation.parse().ok()?,
            ))),
            // The key becomes a part of a query.
            [
                "piece",
                groups,
                relation,
                rows,
                page,
                rows_per_page,
                after,
                ref members @ ..,
            ] if after.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                Some(Content::AskPiece(Piece {
                    groups: groups.parse().ok()?,
                    relation: relation.parse().ok()?,
                    rows: rows.parse().ok()?,
                    after: after.into(),
                    members: (members.iter().map(|id| id.parse().ok().map(MemberId)))
                        .collect::<Option<_>>()?,
                    page: page.parse().ok()?,
                    rows_per_page: rows_per_page.parse().ok()?,
                    is_by_pages: false,
                }))
            }
            ["end"] => Some(Content::End),
            ["answer", gid, digest] => Some(Content::Answer {
                gid: Gid(gid.parse().ok()?),
                digest: digest.parse().ok()?,
            }),
            ["changes"] => Some(Content::AskChanges),
            ["changes", gid, since, ref sums @ ..] => Some(Content::Changes {
                gid: Gid(gid.parse().ok()?),
                since: Gid(since.parse().ok()?),
                sums: (sums.iter().map(|sum| u64::from_str_radix(sum, 16).ok()))
                    .collect::<Option<Vec<u64>>>()?
                    .try_into()
                    .ok()?,
            }),
            _ => None,
        }
    }
}

/// What the answers to a question say.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Finding {
    /// Some members have not answered yet.
    Open,
    /// All connected members have read the table, and have the same rows.
    Equal,
    /// No difference was found, but a member does not know, or there is none to compare with.
    Unknown,
    /// This member is wrong, because a majority of the group agrees on other rows.
    Wrong,
    /// These members differ from the majority.
    Others(Vec<MemberId>),
    /// Members differ, and there is no majority.
    Undecided,
}

/// Judges the answers; `own` is the digest of this member. `voters` has the members that count,
/// each with whether it is connected.
#[must_use]
pub fn judge(own: u64, answers: &[(MemberId, u64)], voters: &[(MemberId, bool)]) -> Finding {
    let digest = |member: MemberId| answers.iter().find(|a| a.0 == member).map(|a| a.1);
    let known: Vec<(MemberId, u64)> = voters
        .iter()
        .filter_map(|(member, _)| Some((*member, digest(*member)?)))
        .filter(|(_, digest)| *digest != UNKNOWN)
        .collect();
    let support = |digest: u64| known.iter().filter(|k| k.1 == digest).count();
    // Members that can't read a table must not outvote the last one that can.
    let majority = (known.iter()).find(|k| k.1 != DAMAGED && support(k.1) * 2 > voters.len());
    if majority.is_some_and(|m| own != UNKNOWN && own != m.1) {
        return Finding::Wrong;
    }
    if (voters.iter()).any(|(member, connected)| *connected && digest(*member).is_none()) {
        return Finding::Open;
    }
    let Some(reference) = majority.or(known.first()) else {
        return Finding::Unknown;
    };
    let is_unknown = |(member, _): &(MemberId, bool)| digest(*member) == Some(UNKNOWN);
    let is_compared = !voters.iter().any(is_unknown) && known.len() >= voters.len().min(2);
    let others = known.iter().filter(|k| k.1 != reference.1).map(|k| k.0);
    let others: Vec<MemberId> = others.collect();
    match (others.is_empty(), majority) {
        // Members that can't read a table don't know that their rows are equal.
        (true, _) if is_compared && reference.1 != DAMAGED => Finding::Equal,
        (true, _) => Finding::Unknown,
        (false, Some(_)) => Finding::Others(others),
        (false, None) => Finding::Undecided,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn pieces_grow_until_they_take_a_second_and_their_keys_stay_digits() {
        let first = Piece::first(3, 16384, 70);
        let both = [MemberId(1), MemberId(12)];
        let next = |millis| first.next(b"7b317d", Duration::from_millis(millis), &both);
        assert_eq!(
            [0, 800, 10_000].map(|ms| next(ms).rows),
            [20_000, 12_500, 1000]
        );
        for content in [next(0), first.clone(), Piece::by_pages(3, 16384)].map(Content::AskPiece) {
            assert_eq!(Content::decode(content.encode().as_bytes()), Some(content));
        }
        assert_eq!(Content::decode(b"piece 3 16384 5 0 1 7b'"), None);
    }

    #[test]
    fn damaged_members_do_not_outvote_a_sound_one() {
        let digests = answers(&[DAMAGED, DAMAGED, 7]);
        for own in [7, DAMAGED] {
            assert_eq!(judge(own, &digests, &THREE), Finding::Undecided);
        }
    }

    const THREE: [(MemberId, bool); 3] = [
        (MemberId(1), true),
        (MemberId(2), true),
        (MemberId(3), true),
    ];

    fn answers(digests: &[u64]) -> Vec<(MemberId, u64)> {
        (1..).map(MemberId).zip(digests.iter().copied()).collect()
    }

    #[test]
    fn a_majority_decides_who_is_wrong() {
        assert_eq!(judge(7, &answers(&[7, 7]), &THREE), Finding::Open);
        assert_eq!(judge(7, &answers(&[7, 7, 7]), &THREE), Finding::Equal);
        let one_differs = answers(&[7, 7, 8]);
        let third = Finding::Others(vec![MemberId(3)]);
        assert_eq!(judge(7, &one_differs, &THREE), third);
        assert_eq!(judge(8, &one_differs, &THREE), Finding::Wrong);
        assert_eq!(judge(8, &answers(&[7, 7]), &THREE), Finding::Wrong);
        assert_eq!(judge(7, &answers(&[7, 8, 9]), &THREE), Finding::Undecided);
        assert_eq!(judge(7, &answers(&[7, 8]), &THREE[..2]), Finding::Undecided);
    }

    #[test]
    fn who_does_not_know_or_is_away_has_no_say() {
        let unknown = answers(&[7, UNKNOWN, 8]);
        assert_eq!(judge(7, &unknown, &THREE), Finding::Undecided);
        let mut away = THREE;
        away[2].1 = false;
        assert_eq!(judge(7, &answers(&[7, 7]), &away), Finding::Equal);
        assert_eq!(
            judge(DAMAGED, &answers(&[7, 7, DAMAGED]), &THREE),
            Finding::Wrong
        );
    }

    #[test]
    fn unknown_is_never_equal() {
        for digests in [
            [7, 7, UNKNOWN],
            [7, UNKNOWN, UNKNOWN],
            [UNKNOWN; 3],
            [DAMAGED; 3],
        ] {
            for own in digests {
                assert_eq!(judge(own, &answers(&digests), &THREE), Finding::Unknown);
            }
        }
        let alone = [THREE[0], (MemberId(2), false)];
        assert_eq!(judge(7, &answers(&[7]), &alone), Finding::Unknown);
        assert_eq!(judge(7, &answers(&[7]), &THREE[..1]), Finding::Equal);
    }

    #[test]
    fn messages_are_read_as_they_were_written() {
        let ask = Content::Ask {
            relation: Oid(16384),
        };
        let answer = Content::Answer {
            gid: Gid(7),
            digest: DAMAGED,
        };
        let changes = Content::Changes {
            gid: Gid(9),
            since: Gid(7),
            sums: std::array::from_fn(|i| u64::MAX >> i),
        };
        for content in [Content::Begin, ask, answer, Content::AskChanges, changes] {
            assert_eq!(Content::decode(content.encode().as_bytes()), Some(content));
        }
        assert_eq!(Content::decode(b"ask"), None);
        assert_eq!(Content::decode(b"changes 9 7 1"), None);
        assert_eq!(Content::decode(b"later 1"), None);
    }
}
