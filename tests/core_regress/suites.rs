//! PostgreSQL's regression suites: where their scripts are, and in which order they run.

use std::path::{Path, PathBuf};

/// Folders of suites whose scripts run one after the other, as their Makefiles list them.
const SERIAL: [(&str, &str); 7] = [
    ("plpgsql", "src/pl/plpgsql/src"),
    ("hstore", "contrib/hstore"),
    ("citext", "contrib/citext"),
    ("ltree", "contrib/ltree"),
    ("btree_gist", "contrib/btree_gist"),
    ("pg_trgm", "contrib/pg_trgm"),
    ("postgres_fdw", "contrib/postgres_fdw"),
];

/// A suite in PostgreSQL's source.
pub struct Suite {
    /// The folder with `sql` and `expected`.
    pub folder: PathBuf,
    /// Scripts that run at the same time, in the order of these groups.
    pub groups: Vec<Vec<String>>,
}

impl Suite {
    /// Finds a suite by its name: `core`, or one of [`SERIAL`].
    pub fn find(name: &str, source: &Path) -> Suite {
        if name == "core" {
            let folder = source.join("src/test/regress");
            let schedule = read(&folder.join("parallel_schedule"));
            let groups = schedule.lines().filter_map(|l| l.strip_prefix("test: "));
            let groups = groups.map(words).collect();
            return Suite { folder, groups };
        }
        let known = SERIAL.iter().find(|(n, _)| *n == name);
        let folder = source.join(
            known
                .unwrap_or_else(|| panic!("there is no suite {name}"))
                .1,
        );
        let makefile = read(&folder.join("Makefile")).replace("\\\n", " ");
        let mut lines = makefile.lines();
        let scripts = lines.find_map(|l| l.strip_prefix("REGRESS = "));
        let scripts = words(scripts.expect("a list of scripts"));
        let groups = scripts.into_iter().map(|script| vec![script]).collect();
        Suite { folder, groups }
    }

    /// Keeps the wanted scripts, and the first one, which makes what others use.
    pub fn keep(&mut self, is_wanted: impl Fn(&str) -> bool) {
        let first = self.groups[0][0].clone();
        for group in &mut self.groups {
            group.retain(|script| *script == first || is_wanted(script));
        }
        self.groups.retain(|group| !group.is_empty());
    }
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_else(|e| panic!("{}: {e}", file.display()))
}
