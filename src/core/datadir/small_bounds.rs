//! `pg_group.bounds`: the seed by which a group's [`bounds`] are shrunk, in tests.
//!
//! A server that has never been in a group takes its seed from `PGR_SMALL_BOUNDS`. From then on the
//! file decides, and copies carry it.

use super::group_file;
use super::missing::found;
use crate::bounds::{self, Bound};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

const NAME: &str = "pg_group.bounds";
const SEED_VARIABLE: &str = "PGR_SMALL_BOUNDS";
/// Names a folder, which gets the list `all`, and an empty file for each bound that is crossed.
const FOLDER_VARIABLE: &str = "PGR_CROSSED_BOUNDS";

fn parse(text: &str, place: &str) -> io::Result<NonZeroU64> {
    let problem = |_| io::Error::other(format!("{place} must have a number above 0"));
    text.trim().parse().map_err(problem)
}

/// The seed that the environment asks for. A build without assertions ignores it.
pub fn requested() -> io::Result<Option<NonZeroU64>> {
    let text = env::var(SEED_VARIABLE).ok();
    let text = text.filter(|text| cfg!(debug_assertions) && !text.is_empty());
    text.map(|text| parse(&text, SEED_VARIABLE)).transpose()
}

/// The seed of a data directory. One that is new stores the `requested` seed.
pub fn settle(data_dir: &Path, requested: Option<NonZeroU64>) -> io::Result<Option<NonZeroU64>> {
    if let Some(text) = found(fs::read_to_string(data_dir.join(NAME)))? {
        return parse(&text, NAME).map(Some);
    }
    let signs = [group_file::NAME, "pg_group/identity"];
    let is_new = !signs.iter().any(|sign| data_dir.join(sign).exists());
    let seed = requested.filter(|_| is_new);
    if let Some(seed) = seed {
        group_file::replace(data_dir, NAME, format!("{seed}\n").as_bytes())?;
    }
    Ok(seed)
}

/// Shrinks the bounds of this process and of its later children.
pub fn apply(seed: NonZeroU64) -> io::Result<()> {
    let folder = env::var_os(FOLDER_VARIABLE).map(PathBuf::from);
    if let Some(folder) = &folder {
        let names = bounds::ALL.iter().flat_map(|bound| [bound.name, "\n"]);
        // Other processes, also of other users, write the same files.
        let _ = fs::write(folder.join("all"), String::from_iter(names));
    }
    let observer = move |bound: Bound| {
        if let Some(folder) = &folder {
            let _ = fs::write(folder.join(bound.name), "");
        }
    };
    match bounds::shrink(seed, observer) {
        true => Ok(()),
        false => Err(io::Error::other("only a build with assertions can do that")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(name: &str) -> PathBuf {
        let dir = env::temp_dir().join(format!("pgr-bounds-{name}-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("a folder");
        dir
    }

    #[test]
    fn the_first_seed_stays() {
        let (dir, first) = (folder("new"), NonZeroU64::new(7));
        assert_eq!(settle(&dir, None).expect("no file"), None);
        for requested in [first, NonZeroU64::new(8), None] {
            assert_eq!(settle(&dir, requested).expect("a seed"), first);
        }
        fs::remove_dir_all(dir).expect("removed");
    }

    #[test]
    fn a_member_with_the_usual_bounds_keeps_them() {
        let dir = folder("old");
        fs::write(dir.join(group_file::NAME), "").expect("room");
        assert_eq!(settle(&dir, NonZeroU64::new(7)).expect("no file"), None);
        fs::remove_dir_all(dir).expect("removed");
    }
}
