//! A timeline of WAL that no other member has.
//!
//! Members write different WAL. PostgreSQL tells histories apart by their timelines: in the names
//! of segments, in backup manifests, for standbys and in pg_rewind. So a copy leaves the timeline
//! of its provider when its recovery ends. It keeps the system identifier, because backup tools
//! take another one for another server, and stop.
//!
//! The timeline is random, because copies of one backup start without knowing of each other. It is
//! far from its parent, because `recovery_target_timeline = latest` follows consecutive numbers.
//!
//! Invariant: the reason for a switch lasts until the control file has the new timeline. After a
//! crash in between, the next start takes yet another one.

use super::group_file::{self, DIR};
use super::join_signal;
use super::resync_files::files::{list, name, sync};
use super::resync_files::{HISTORY, WAL};
use crate::datadir::missing::found;
use crate::gcs::egcs::members::IDENTITY_FILE;
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// A file in `pg_group` with which an administrator asks for a new timeline.
const REQUEST: &str = "new_timeline";
/// So many numbers after a timeline are left to restores and promotions.
pub const GAP: u32 = 1024;
/// Programs and SQL functions read a timeline as a signed number.
const LAST: u32 = i32::MAX as u32;
/// A switch chooses from this part of the remaining numbers, so that copies of copies don't use
/// them up.
const SHARE: u32 = 256;
/// The name of a file in `pg_wal` begins with its timeline.
const TIMELINE_DIGITS: usize = 8;

/// The number of a timeline.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Timeline(pub u32);

/// What the control file says when a recovery without a signal file begins.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    /// Timeline of the checkpoint.
    pub checkpoint: Timeline,
    /// Timeline of the minimum recovery point. A backup label sets that point, as does the recovery
    /// of a standby. The first checkpoint that the server makes itself clears it.
    pub recovery_point: Option<Timeline>,
}

/// Returns whether the server must take a new timeline. If its WAL is another server's, that is
/// kept out of the archive.
pub fn prepare(data_dir: &Path, start: Start) -> io::Result<bool> {
    if !group_file::exists(data_dir) {
        return Ok(false);
    }
    let own = data_dir.join(DIR);
    let is_member = own.join(IDENTITY_FILE).try_exists()?;
    let is_requested = own.join(REQUEST).try_exists()?;
    let is_copy = match start.recovery_point {
        // A server that was promoted, and began a group before its next checkpoint, has its
        // timeline already.
        Some(timeline) => !(is_member && timeline > start.checkpoint),
        None => is_requested && !is_member,
    };
    if is_copy {
        never_archive(data_dir, |_, _| true)?;
    }
    if is_copy && !is_member {
        join_signal::mark_copy(data_dir)?;
    }
    Ok(is_copy || is_requested)
}

/// Chooses the timeline that follows `parent` from the segment with this name on.
pub fn choose(
    data_dir: &Path,
    parent: Timeline,
    segment: &str,
    random: u64,
) -> io::Result<Timeline> {
    let switch = parse(segment).map_or("", |(_, position)| position);
    // What these segments have of the history is in the new timeline, too. Later timelines are left
    // from a crash.
    never_archive(data_dir, |timeline, rest| {
        let is_segment = rest.len() == switch.len();
        timeline > parent || is_segment && rest >= switch
    })?;
    // Backup tools take a higher timeline for a later one, so it follows all that this server has
    // had.
    let files = list(&data_dir.join(WAL))?;
    let known = files.iter().filter_map(|file| parse(name(file)));
    let histories = known.filter(|(_, rest)| *rest == HISTORY);
    let highest = histories.fold(parent, |highest, (timeline, _)| highest.max(timeline));
    after(highest, random)
        .ok_or_else(|| io::Error::other(format!("no number is left after {}", highest.0)))
}

/// Ends a request, once the control file has the new timeline.
pub fn settle(data_dir: &Path) -> io::Result<()> {
    let own = data_dir.join(DIR);
    found(fs::remove_file(own.join(REQUEST)))?.map_or(Ok(()), |()| sync(&own))
}

fn after(highest: Timeline, random: u64) -> Option<Timeline> {
    let first = highest.0.checked_add(GAP)?;
    let choices = LAST.checked_sub(first)? / SHARE + 1;
    Some(Timeline(first + (random % u64::from(choices)) as u32))
}

/// Splits the name of a file in `pg_wal` into its timeline and the rest.
fn parse(file: &str) -> Option<(Timeline, &str)> {
    let (timeline, rest) = file.split_at_checked(TIMELINE_DIGITS)?;
    Some((Timeline(u32::from_str_radix(timeline, 16).ok()?), rest))
}

/// Marks files of `pg_wal` as archived. A checkpoint would hand one without a mark to the archiver.
fn never_archive(data_dir: &Path, is_meant: impl Fn(Timeline, &str) -> bool) -> io::Result<()> {
    let wal = data_dir.join(WAL);
    let marks = wal.join("archive_status");
    for file in list(&wal)? {
        let file = name(&file);
        if parse(file).is_some_and(|(timeline, rest)| is_meant(timeline, rest)) {
            File::create(marks.join(format!("{file}.done")))?;
            found(fs::remove_file(marks.join(format!("{file}.ready"))))?;
        }
    }
    sync(&marks)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    const SEGMENTS: [&str; 3] = [
        "000000020000000000000009",
        "00000002000000000000000A",
        "00000002000000000000000B",
    ];

    /// A data directory on timeline 2 with these other files. Its first segment waits for the
    /// archiver.
    struct Data(PathBuf);

    impl Data {
        fn new(test: &str, files: &[&str]) -> Data {
            let dir = std::env::temp_dir().join(format!("pgr-{test}-{}", std::process::id()));
            fs::create_dir_all(dir.join("pg_wal/archive_status")).unwrap();
            fs::create_dir_all(dir.join(DIR)).unwrap();
            let ready = format!("archive_status/{}.ready", SEGMENTS[0]);
            let wal = SEGMENTS.iter().copied().chain([&*ready]);
            let wal = wal.map(|file| dir.join(WAL).join(file));
            for file in wal.chain(files.iter().map(|file| dir.join(file))) {
                File::create(file).unwrap();
            }
            Data(dir)
        }

        fn marks(&self) -> String {
            let marks = list(&self.0.join("pg_wal/archive_status")).unwrap();
            let marks = marks.iter().map(|mark| name(mark).trim_start_matches('0'));
            let marks = marks.map(|mark| mark.replace("000000000000000", "/"));
            marks.collect::<Vec<_>>().join(" ")
        }
    }

    impl Drop for Data {
        fn drop(&mut self) {
            fs::remove_dir_all(&self.0).unwrap();
        }
    }

    #[test]
    fn copies_and_requests_get_a_timeline_and_copies_archive_nothing_old() {
        let (state, member) = (group_file::NAME, "pg_group/identity");
        let request = "pg_group/new_timeline";
        let (own, foreign) = ("2/9.ready", "2/9.done 2/A.done 2/B.done");
        let cases: [(&[&str], _, _, _); 9] = [
            (&[], Some(2), false, own),
            (&[state], Some(2), true, foreign),
            (&[state], Some(3), true, foreign),
            (&[state], None, false, own),
            (&[state, request], None, true, foreign),
            (&[state, member], Some(2), true, foreign),
            (&[state, member], Some(3), false, own),
            (&[state, member], None, false, own),
            (&[state, member, request], None, true, own),
        ];
        for (files, recovery_point, switches, marks) in cases {
            let data = Data::new("timeline-reasons", files);
            let start = Start {
                checkpoint: Timeline(2),
                recovery_point: recovery_point.map(Timeline),
            };
            let found = (prepare(&data.0, start).unwrap(), data.marks());
            assert_eq!(found, (switches, marks.into()), "{files:?}, {start:?}");
        }
    }

    #[test]
    fn a_switch_archives_only_whole_segments_and_passes_earlier_attempts() {
        let attempt = ["00005001.history", "00005001000000000000000A"];
        let files = ["00000002.history", attempt[0], attempt[1]].map(|f| format!("{WAL}/{f}"));
        let data = Data::new("timeline-switch", &files.each_ref().map(String::as_str));
        let chosen = choose(&data.0, Timeline(2), SEGMENTS[1], 7).unwrap();
        assert_eq!(chosen, Timeline(0x5001 + GAP + 7));
        let marks = "2/9.ready 2/A.done 2/B.done 5001.history.done 5001/A.done";
        assert_eq!(data.marks(), marks);
    }

    #[test]
    fn numbers_last_for_a_thousand_copies_of_copies() {
        let mut timeline = Timeline(1);
        for generation in 0..1000 {
            let choices = (LAST - timeline.0 - GAP) / SHARE;
            assert!(choices > 100_000, "generation {generation}");
            let highest = after(timeline, choices.into()).unwrap();
            assert_eq!(after(timeline, 0), Some(Timeline(timeline.0 + GAP)));
            assert_eq!(highest.0, timeline.0 + GAP + choices);
            timeline = highest;
        }
        assert_eq!(after(Timeline(LAST - GAP), 9), Some(Timeline(LAST)));
        assert_eq!(after(Timeline(LAST - GAP + 1), 0), None);
        assert_eq!(after(Timeline(u32::MAX), 0), None);
    }
}
