//! Digests of what a suite's result depends on. They choose the gate's tenth, and say which results
//! of an earlier run still hold.

use crate::table::Suite;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// What every suite depends on: the product, its build, the harness, and the files that suites
/// borrow from each other.
const COMMON: [&str; 13] = [
    "deploy",
    "tests/random/away.rs",
    "tests/core_isolation/balancer.rs",
    "src",
    "pg-patches",
    "scripts",
    "build.rs",
    "Cargo.toml",
    "Cargo.lock",
    "rust-toolchain.toml",
    "tests/Cargo.toml",
    "tests/sampled_checks.c",
    "tests/support",
];
/// What a build writes into the checkout.
const MADE: [&str; 5] = [
    ".git",
    "build",
    "target",
    "tests/fuzz/Cargo.lock",
    "tests/fuzz/target",
];

/// The digest of each file of a checkout, as it was when the run began.
pub struct Inputs(BTreeMap<PathBuf, blake3::Hash>);

impl Inputs {
    pub fn read(top: &Path) -> io::Result<Inputs> {
        let (mut files, mut folders) = (BTreeMap::new(), vec![PathBuf::new()]);
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(top.join(&folder))? {
                let entry = entry?;
                let (path, kind) = (folder.join(entry.file_name()), entry.file_type()?);
                if is_made(&path) {
                    continue;
                } else if kind.is_dir() {
                    folders.push(path);
                } else if kind.is_file() {
                    files.insert(path, blake3::hash(&std::fs::read(entry.path())?));
                }
            }
        }
        Ok(Inputs(files))
    }

    fn digest(&self, mut hasher: blake3::Hasher, counts: impl Fn(&Path) -> bool) -> blake3::Hash {
        for (path, content) in self.0.iter().filter(|(path, _)| counts(path)) {
            hasher.update(path.as_os_str().as_encoded_bytes());
            hasher.update(content.as_bytes());
        }
        hasher.finalize()
    }

    /// The tenth that the content of `src` chooses.
    pub fn tenth(&self) -> u8 {
        let is_source = |path: &Path| path.starts_with("src") && !is_readme(path);
        let digest = self.digest(blake3::Hasher::new(), is_source);
        let [a, b, ..] = *digest.as_bytes();
        (u16::from_le_bytes([a, b]) % 10) as u8
    }

    /// Changes with the suite's command, with its fresh seed, and with each file that it depends
    /// on.
    pub fn of(&self, suite: &Suite, seed: u64) -> String {
        let is_read = |path: &Path, name: &str| match name {
            "." => true,
            "docs" => {
                path.starts_with("docs")
                    || ["README.md", "CHANGELOG.md"].map(Path::new).contains(&path)
            }
            _ => path.starts_with(Path::new("tests").join(name)) && !is_readme(path),
        };
        let counts = |path: &Path| {
            COMMON.iter().any(|common| path.starts_with(common)) && !is_readme(path)
                || suite.reads.iter().any(|name| is_read(path, name))
        };
        let mut hasher = blake3::Hasher::new();
        let command = suite.command.replace("$PGR_SEED", &seed.to_string());
        hasher.update(format!("{command} {:?}", suite.tenth).as_bytes());
        self.digest(hasher, counts).to_hex()[..16].to_owned()
    }
}

/// Whether a build or a run has written this, as `make test | tee test.log` does.
fn is_made(path: &Path) -> bool {
    let is_output = path.extension().is_some_and(|e| e == "log" || e == "out");
    MADE.iter().any(|made| path == Path::new(made))
        || path.ends_with("__pycache__")
        || is_output && path.iter().count() == 1
}

fn is_readme(path: &Path) -> bool {
    path.ends_with("README.md")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(path: &str, content: &str) -> Inputs {
        let file = |(path, content): (&str, &str)| (path.into(), blake3::hash(content.as_bytes()));
        Inputs(BTreeMap::from(
            [("src/lib.rs", ""), (path, content)].map(file),
        ))
    }

    #[test]
    fn a_result_holds_until_the_product_or_the_suites_own_files_change() {
        let suite = &crate::table::parse("a test tap 1 - - sim,docs x", 0).expect("a table")[0];
        let changes = |path| with(path, "old").of(suite, 1) != with(path, "new").of(suite, 1);
        for path in [
            "src/lib.rs",
            "tests/support/lib.rs",
            "tests/sim/main.rs",
            "docs/locks.md",
        ] {
            assert!(changes(path), "{path}");
        }
        for path in [
            "tests/group/main.rs",
            "tests/simple.rs",
            "src/core/README.md",
        ] {
            assert!(!changes(path), "{path}");
        }
    }

    #[test]
    fn a_result_of_fresh_seeds_holds_only_for_those() {
        let table = "a full tap 1 - - - x $PGR_SEED\nb full tap 1 - - - x";
        let suites = crate::table::parse(table, 0).expect("a table");
        let inputs = with("src/lib.rs", "");
        assert_ne!(inputs.of(&suites[0], 1), inputs.of(&suites[0], 2));
        assert_eq!(inputs.of(&suites[1], 1), inputs.of(&suites[1], 2));
    }

    #[test]
    fn the_output_of_a_run_is_no_input() {
        for path in ["ci.log", "nohup.out", "build", "tests/clients/__pycache__"] {
            assert!(is_made(Path::new(path)), "{path}");
        }
        for path in ["tests/build", "tests/core_regress/a.out", "README.md"] {
            assert!(!is_made(Path::new(path)), "{path}");
        }
    }

    #[test]
    fn only_the_sources_choose_the_tenth_and_they_choose_each() {
        let tenths = |path| {
            std::collections::BTreeSet::from_iter(
                (0..200).map(|n| with(path, &n.to_string()).tenth()),
            )
        };
        assert_eq!(tenths("src/lib.rs").len(), 10);
        assert_eq!(tenths("tests/group/main.rs").len(), 1);
    }
}
