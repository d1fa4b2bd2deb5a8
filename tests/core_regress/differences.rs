//! Outputs that differ from what PostgreSQL expects, each stored as `NAME.diff`. The first line of
//! such a file gives the reason. `tests/core_isolation` shares this.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// How an output differs.
struct Difference {
    file: PathBuf,
    reason: String,
    /// Lines that are missing (-), come instead (+), or come with numbers that vary (~). Those
    /// between the lines `(` and `)` come either all or not at all. A line may be given as `=` and
    /// its checksum.
    lines: String,
}

/// The stored differences of a suite that have not been compared yet.
pub struct Differences {
    folder: PathBuf,
    stored: BTreeMap<String, Difference>,
}

impl Differences {
    /// Reads a folder below `tests`. Its subfolder `run` has what holds for this kind of run only.
    pub fn read(folder: &str, run: &str) -> Differences {
        let folder = support::checkout().join("tests").join(folder);
        let files = [folder.clone(), folder.join(run)]
            .into_iter()
            .flat_map(|folder| std::fs::read_dir(folder).into_iter().flatten())
            .map(|entry| entry.expect("a stored difference").path())
            .filter(|path| path.is_file());
        let (mut stored, release) = (BTreeMap::new(), support::postgres_version());
        for file in files {
            let text = std::fs::read_to_string(&file).expect("a stored difference");
            let (reason, lines) = (text.strip_prefix("# "))
                .and_then(|text| text.split_once('\n'))
                .filter(|(_, lines)| !lines.is_empty())
                .unwrap_or_else(|| panic!("{} needs a reason and lines", file.display()));
            let name = file.file_stem().expect("a name").to_string_lossy();
            let difference = Difference {
                file: file.clone(),
                reason: reason.to_owned(),
                lines: lines_for(&release, lines),
            };
            if !difference.lines.is_empty() {
                stored.insert(name.into_owned(), difference);
            }
        }
        Differences { folder, stored }
    }

    /// Passes if exactly the stored lines differ, and returns their reason if there are any. With
    /// `PGR_ACCEPT`, it stores the lines that fail.
    pub fn judge(&mut self, name: &str, lines: &str) -> Result<Option<String>, String> {
        let known = self.stored.remove(name);
        let stored = known.as_ref().map_or("", |known| &known.lines);
        let after: Vec<&str> = lines.lines().collect();
        let before = choose_variant(stored, &after);
        let same = count_same(&before, &after);
        if same == before.len() && same == after.len() {
            return Ok(known.map(|known| known.reason));
        }
        if std::env::var_os("PGR_ACCEPT").is_some() {
            self.accept(name, known.as_ref(), lines);
        }
        let rest = |lines: &[&str]| -> String {
            let lines = lines.iter().skip(same.saturating_sub(2)).take(30);
            lines.map(|line| format!("\n  {line}")).collect()
        };
        Err(format!(
            "the difference has changed in its line {}\nstored:{}\nnow:{}",
            same + 1,
            rest(&before),
            rest(&after)
        ))
    }

    /// Asserts that each stored difference belongs to an output that was judged.
    pub fn assert_all_judged(&self) {
        let left: Vec<_> = self.stored.values().map(|left| &left.file).collect();
        assert!(left.is_empty(), "no test belongs to {left:?}");
    }

    /// A new file has no reason, so the suite fails until somebody has written one.
    fn accept(&self, name: &str, known: Option<&Difference>, lines: &str) {
        let (file, heading) = match known {
            Some(known) => (known.file.clone(), format!("# {}", known.reason)),
            None => (self.folder.join(format!("{name}.diff")), "#".to_owned()),
        };
        if lines.is_empty() {
            std::fs::remove_file(file).expect("the file of this difference");
        } else {
            std::fs::create_dir_all(&self.folder).expect("the folder of the differences");
            std::fs::write(file, format!("{heading}\n{lines}")).expect("written");
        }
    }
}

/// The lines that hold for a release of PostgreSQL. A line that begins with the number of a release
/// holds only for that one.
fn lines_for(release: &str, lines: &str) -> String {
    let for_release = |line: &str| match line.split_once(' ') {
        Some((number, rest)) if number.starts_with(|c: char| c.is_ascii_digit()) => {
            (number == release).then(|| format!("{rest}\n"))
        }
        _ => Some(format!("{line}\n")),
    };
    lines.lines().filter_map(for_release).collect()
}

/// The stored lines, with those of their optional blocks that the actual lines have in that place.
fn choose_variant<'a>(stored: &'a str, actual: &[&str]) -> Vec<&'a str> {
    let (mut lines, mut chosen) = (stored.lines(), Vec::new());
    while let Some(line) = lines.next() {
        if line != "(" {
            chosen.push(line);
            continue;
        }
        let block: Vec<&str> = lines.by_ref().take_while(|line| *line != ")").collect();
        if count_same(&block, actual.get(chosen.len()..).unwrap_or_default()) == block.len() {
            chosen.extend(block);
        }
    }
    chosen
}

/// How many lines agree, from the first one on.
fn count_same(stored: &[&str], actual: &[&str]) -> usize {
    let pairs = stored.iter().zip(actual);
    pairs.take_while(|(a, b)| is_same(a, b)).count()
}

fn is_same(stored: &str, line: &str) -> bool {
    match (stored.strip_prefix('~'), line.strip_prefix('+')) {
        (Some(stored), Some(line)) => without_numbers(stored) == without_numbers(line),
        _ => stored == line || stored == format!("={:08x}", crc32fast::hash(line.as_bytes())),
    }
}

/// Makes all numbers and LSNs equal, and so also the widths of a table's columns.
fn without_numbers(line: &str) -> Vec<char> {
    let masked = line.trim().chars();
    let mut masked: Vec<char> = masked
        .map(|c| {
            if matches!(c, '0'..='9' | 'A'..='F') {
                '0'
            } else {
                c
            }
        })
        .collect();
    masked.dedup_by(|a, b| a == b && "0 -".contains(*a));
    masked
}
