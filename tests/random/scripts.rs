//! What the parts with scripts share: their files, and the order in which they shrink.

use crate::{COMMAND, comment};
use std::fmt::Display;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Writes a script to a file, and prints the command that replays it.
pub fn save(part: &str, name: &str, script: &impl Display) {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(part);
    let file = folder.join(name.replace(' ', "-") + ".script");
    let written =
        std::fs::create_dir_all(folder).and_then(|()| std::fs::write(&file, script.to_string()));
    written.unwrap_or_else(|e| panic!("{file:?}: {e}"));
    comment(&format!("-- REPLAY={} {COMMAND} {part}", file.display()));
}

/// The names and texts of the scripts in REPLAY.
pub fn replayed() -> Option<Vec<(String, String)>> {
    let read = |file: PathBuf| {
        let text = std::fs::read_to_string(&file).unwrap_or_else(|e| panic!("{file:?}: {e}"));
        let stem = file.file_stem().unwrap_or_default();
        (format!("replay {}", stem.display()), text)
    };
    let files = std::env::var_os("REPLAY")?;
    Some(std::env::split_paths(&files).map(read).collect())
}

/// The lines of a printed script, with or without the `# ` of TAP before each.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().map(|l| l.trim_start_matches(['#', ' ']));
    lines.filter(|l| !l.is_empty() && !l.starts_with("--"))
}

/// Offers ever smaller ranges, from the end to the beginning. `remove` returns the length left.
pub fn bisect(mut length: usize, mut remove: impl FnMut(Range<usize>) -> usize) {
    let mut size = length;
    while size > 1 {
        size = size.min(length).div_ceil(2);
        let mut end = length;
        while end > 0 {
            let start = end.saturating_sub(size);
            length = remove(start..end);
            end = start.min(length);
        }
    }
}
