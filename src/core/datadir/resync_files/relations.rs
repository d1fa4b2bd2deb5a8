//! The files of relations in a copy: which are left out, and whether their pages are sound.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;

/// How often a page is read again while it changes between the reads.
const READS_MAX: usize = 100;

/// The name of such a file, as in `reinit.c`: a number, perhaps a fork, and perhaps a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Name<'a> {
    number: u32,
    fork: &'a str,
    pub segment: u32,
}

impl Name<'_> {
    pub fn parse(name: &str) -> Option<Name<'_>> {
        let (name, segment) = name.split_once('.').unwrap_or((name, "0"));
        let (number, fork) = name.split_once('_').unwrap_or((name, "main"));
        ["main", "fsm", "vm", "init"]
            .contains(&fork)
            .then_some(())?;
        Some(Name {
            number: number.parse().ok()?,
            fork,
            segment: segment.parse().ok()?,
        })
    }
}

/// Tells which files of a folder the end of recovery would remove: those of temporary relations,
/// and all but the empty fork of unlogged ones.
pub(super) struct Discarded(BTreeSet<u32>);

impl Discarded {
    pub fn among<'a>(names: impl Iterator<Item = &'a str>) -> Discarded {
        let unlogged = names.filter_map(Name::parse).filter(|n| n.fork == "init");
        Discarded(unlogged.map(|name| name.number).collect())
    }

    pub fn has(&self, name: &str) -> bool {
        let temporary = name.strip_prefix('t').and_then(|rest| rest.split_once('_'));
        match temporary {
            Some((process, rest)) => process.parse::<u32>().is_ok() && Name::parse(rest).is_some(),
            None => {
                Name::parse(name).is_some_and(|n| n.fork != "init" && self.0.contains(&n.number))
            }
        }
    }
}

/// How a server's pages are checked.
#[derive(Clone, Copy)]
pub struct Pages {
    /// The size of one.
    pub bytes: usize,
    /// How many a file has at most.
    pub in_segment: u32,
    /// Whether the page with this number has the right checksum, or is replaced by the copy's WAL.
    pub is_sound: fn(&[u8], u32) -> bool,
}

impl Pages {
    /// Checks what was read from a segment at `offset`. A page that was written meanwhile may be
    /// torn, so it is read again into `chunk`. Returns the number of the first damaged page.
    pub(super) fn check(
        &self,
        (file, segment): (&File, u32),
        offset: u64,
        chunk: &mut [u8],
    ) -> io::Result<Option<u32>> {
        let first = segment * self.in_segment + (offset / self.bytes as u64) as u32;
        for (nth, page) in (0..).zip(chunk.chunks_exact_mut(self.bytes)) {
            let place = offset + u64::from(nth) * self.bytes as u64;
            if !self.settles(file, place, page, first + nth)? {
                return Ok(Some(first + nth));
            }
        }
        Ok(None)
    }

    fn settles(&self, file: &File, place: u64, page: &mut [u8], number: u32) -> io::Result<bool> {
        let mut equal_reads = 0;
        for _ in 0..READS_MAX {
            if (self.is_sound)(page, number) {
                return Ok(true);
            }
            let before = page.to_vec();
            match file.read_exact_at(page, place) {
                // The relation was truncated, which WAL repeats.
                Err(e) if e.kind() == ErrorKind::UnexpectedEof => return Ok(true),
                read => read?,
            }
            equal_reads = if before == page { equal_reads + 1 } else { 0 };
            if equal_reads == 3 {
                break;
            }
            std::thread::yield_now();
        }
        Ok((self.is_sound)(page, number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_empty_fork_of_an_unlogged_relation_is_kept() {
        let kept = [
            "7_init",
            "70",
            "70.1",
            "70_vm",
            "PG_VERSION",
            "pg_filenode.map",
        ];
        let discarded = ["7", "7.2", "7_fsm", "7_vm", "t3_70", "t3_70_fsm.1"];
        let rule = Discarded::among(kept.into_iter().chain(discarded));
        assert_eq!(kept.map(|name| rule.has(name)), [false; 6]);
        assert_eq!(discarded.map(|name| rule.has(name)), [true; 6]);
    }

    #[test]
    fn a_torn_page_is_read_again_and_a_damaged_one_is_named() {
        let pages = Pages {
            bytes: 2,
            in_segment: 10,
            is_sound: |page, number| page == [number as u8; 2],
        };
        let path = std::env::temp_dir().join(format!("pgr-pages-{}", std::process::id()));
        std::fs::write(&path, [10, 10, 11, 11, 12, 12, 13, 0]).unwrap();
        let file = File::open(&path).unwrap();
        std::fs::remove_file(path).unwrap();
        let mut torn = [11, 0, 12, 12];
        assert_eq!(pages.check((&file, 1), 2, &mut torn).unwrap(), None);
        assert_eq!(torn, [11, 11, 12, 12]);
        let found = pages.check((&file, 1), 4, &mut [12, 12, 13, 0]);
        assert_eq!(found.unwrap(), Some(13));
        assert_eq!(pages.check((&file, 1), 8, &mut [14, 0]).unwrap(), None);
    }
}
