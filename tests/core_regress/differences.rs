//! Scripts whose output differs from what PostgreSQL expects: `different/SUITE/SCRIPT.diff`.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// How the output of a script differs; the default is not at all.
#[derive(Default)]
pub struct Difference {
    /// Why it does.
    pub reason: Option<String>,
    /// Lines that are missing (-) or come instead (+). If a reason stands alone, any may differ.
    pub lines: String,
}

impl Difference {
    /// Whether these are the lines that differ.
    pub fn is(&self, lines: &str) -> bool {
        let any = self.reason.is_some() && self.lines.is_empty();
        (any && !lines.is_empty()) || self.lines == lines && !any
    }
}

/// The listed differences of a suite, by script.
pub struct Differences {
    folder: PathBuf,
    listed: BTreeMap<String, Difference>,
}

impl Differences {
    pub fn of(suite: &str) -> Differences {
        let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
            .join("tests/core_regress/different")
            .join(suite);
        let mut listed = BTreeMap::new();
        for entry in std::fs::read_dir(&folder).into_iter().flatten() {
            let path = entry.expect("a file of the list").path();
            let text = std::fs::read_to_string(&path).expect("a listed difference");
            let (reason, lines) = text.split_once('\n').unwrap_or((&text, ""));
            let reason = reason.strip_prefix("# ").map(str::to_owned);
            assert!(reason.is_some(), "{} gives no reason", path.display());
            let script = path.file_stem().expect("a name").to_string_lossy();
            let lines = lines.to_owned();
            listed.insert(script.into_owned(), Difference { reason, lines });
        }
        Differences { folder, listed }
    }

    /// Takes the difference of a script off the list.
    pub fn remove(&mut self, script: &str) -> Option<Difference> {
        self.listed.remove(script)
    }

    /// Scripts that are still on the list.
    pub fn left(&self) -> Vec<&String> {
        self.listed.keys().collect()
    }

    /// Writes what differs now. Who accepts a new difference must say why it is there.
    pub fn accept(&self, script: &str, reason: Option<&str>, lines: &str) {
        let file = self.folder.join(format!("{script}.diff"));
        if lines.is_empty() {
            std::fs::remove_file(file).expect("the file of this difference");
            return;
        }
        std::fs::create_dir_all(&self.folder).expect("the folder of the list");
        let reason = reason.map_or_else(|| "#".to_owned(), |why| format!("# {why}"));
        std::fs::write(file, format!("{reason}\n{lines}")).expect("written");
    }
}

/// Takes apart what pg_regress wrote with `diff -U0`, by script. Numbers of lines are left out:
/// they differ between releases of PostgreSQL.
pub fn parse(diffs: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for section in diffs
        .split("\ndiff -U0 ")
        .map(|s| s.trim_start_matches("diff -U0 "))
    {
        let mut lines = section.lines();
        let Some(output) = lines.next().and_then(|l| l.rsplit('/').next()) else {
            continue;
        };
        let lines = lines.skip(2).map(|line| match line.strip_prefix("@@") {
            Some(_) => "@@\n".to_owned(),
            None => format!("{line}\n"),
        });
        found.insert(output.trim_end_matches(".out").to_owned(), lines.collect());
    }
    found
}
