//! Whether an archive has all segments. pgBackRest may drop some and report success, and somebody
//! may remove some.

use super::reach::segment;
use super::repository::Repository;
use super::stanza::Stanza;
use local_group::Result;
use std::collections::BTreeSet;

/// The length of the part of a segment's name that is the name of its folder.
const FOLDER_BYTES: usize = 16;

/// The numbers of a segment's folder, with the timeline, and of its place in it.
fn parse(name: &str) -> Option<(u64, u32)> {
    let (folder, place) = name.split_at_checked(FOLDER_BYTES)?;
    let folder = u64::from_str_radix(folder, 16).ok()?;
    Some((folder, u32::from_str_radix(place, 16).ok()?))
}

fn next((folder, place): (u64, u32), per_folder: u32) -> (u64, u32) {
    match place + 1 {
        next if next < per_folder => (folder, next),
        _ => (folder + 1, 0),
    }
}

/// The first segment from `first` to `last` that the archive lacks.
pub fn first_missing(
    repository: &Repository,
    stanza: &Stanza,
    [first, last]: [&str; 2],
    per_folder: u32,
) -> Result<Option<String>> {
    let (Some(mut wanted), Some(last)) = (parse(first), parse(last)) else {
        return Ok(None);
    };
    while wanted <= last {
        let folder = wanted.0;
        let files = repository.archived(stanza, &format!("/{folder:016X}"))?;
        let found = BTreeSet::from_iter(files.iter().filter_map(|file| parse(segment(file)?)));
        while wanted <= last && wanted.0 == folder {
            if !found.contains(&wanted) {
                return Ok(Some(format!("{folder:016X}{:08X}", wanted.1)));
            }
            wanted = next(wanted, per_folder);
        }
    }
    Ok(None)
}

/// Splits the sorted files of an archive at its gaps, and drops those that are no segments.
pub fn unbroken_runs(mut files: Vec<String>) -> Vec<Vec<String>> {
    let number = |file: &String| parse(segment(file)?);
    files.retain(|file| number(file).is_some());
    // The repository does not tell the size of segments, but a folder has a power of two of them.
    let highest = files
        .iter()
        .filter_map(number)
        .map(|(_, place)| place)
        .max();
    let per_folder = (highest.unwrap_or(0) + 1).next_power_of_two();
    let follows = |a: &String, b: &String| {
        number(a) == number(b) || number(a).map(|a| next(a, per_folder)) == number(b)
    };
    Vec::from_iter(files.chunk_by(follows).map(<[String]>::to_vec))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_is_split_where_a_segment_is_missing() {
        let file = |(folder, place): (u32, u32)| {
            format!("00000001{folder:08X}/00000001{folder:08X}{place:08X}-checksum.gz")
        };
        let segments = [(0, 0xFE), (0, 0xFF), (1, 0), (1, 2), (1, 3), (2, 0)];
        let mut files = segments.map(file).to_vec();
        files.insert(
            1,
            "0000000100000000/0000000100000000000000FE.00000028.backup".into(),
        );
        let lengths = Vec::from_iter(unbroken_runs(files).iter().map(Vec::len));
        assert_eq!(lengths, [3, 2, 1]);
    }
}
