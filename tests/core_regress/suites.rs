//! PostgreSQL's regression suites: where their scripts are, in which order they run, and what they
//! need. All but `core` say that in their Makefiles.

use std::path::{Path, PathBuf};

pub const CORE: &str = "core";

/// A suite in PostgreSQL's source.
pub struct Suite {
    pub name: String,
    /// The folder with `sql` and `expected`.
    pub folder: PathBuf,
    /// Scripts that run at the same time, in the order of these groups.
    pub groups: Vec<Vec<String>>,
    /// Whether no script was left out.
    pub is_whole: bool,
    /// Lines for `postgresql.conf`.
    pub configuration: String,
    /// `PGOPTIONS` for the sessions of the scripts.
    pub options: &'static str,
    /// Extensions that the scripts expect to find.
    pub extensions: Vec<String>,
}

impl Suite {
    /// `core`, `plpgsql`, and each module of `contrib` that has scripts.
    pub fn all(source: &Path) -> Vec<Suite> {
        let modules = std::fs::read_dir(source.join("contrib")).expect("PostgreSQL's source");
        let mut modules: Vec<PathBuf> = modules.map(|m| m.expect("a module").path()).collect();
        modules.retain(|folder| folder.join("Makefile").exists());
        modules.sort();
        let plpgsql = Suite::of_makefile("plpgsql", source.join("src/pl/plpgsql/src"));
        let mut all = vec![Suite::core(source), plpgsql.expect("a list of scripts")];
        all.extend(modules.iter().filter_map(|folder| {
            Suite::of_makefile(&folder.file_name()?.to_string_lossy(), folder.clone())
        }));
        all
    }

    fn core(source: &Path) -> Suite {
        let folder = source.join("src/test/regress");
        let schedule = read(&folder.join("parallel_schedule"));
        let groups = schedule.lines().filter_map(|l| l.strip_prefix("test: "));
        Suite {
            name: CORE.to_owned(),
            groups: groups.map(words).collect(),
            folder,
            is_whole: true,
            // The script `subscription` enables one for a moment. Its worker would connect to
            // whatever server has the default port.
            configuration: "max_logical_replication_workers = 0\n".to_owned(),
            options: "",
            extensions: Vec::new(),
        }
    }

    fn of_makefile(name: &str, folder: PathBuf) -> Option<Suite> {
        // PostgreSQL is always built with zlib.
        let makefile = read(&folder.join("Makefile"))
            .replace("\\\n", " ")
            .replace("$(CF_PGP_TESTS)", "$(ZLIB_TST)");
        let scripts = variable(&makefile, "REGRESS");
        let options = variable(&makefile, "REGRESS_OPTS");
        let configuration = (options.windows(2))
            .filter(|pair| pair[0] == "--temp-config")
            .map(|pair| read(&folder.join(Path::new(&pair[1]).file_name().expect("a file"))));
        let extensions = (options.iter()).filter_map(|o| o.strip_prefix("--load-extension="));
        // Its scripts list all statements of the server, so it must track no others.
        let (more, session_options) = match name {
            "pg_stat_statements" => (
                "pg_stat_statements.track = none\n",
                "-c pg_stat_statements.track=top",
            ),
            _ => ("", ""),
        };
        (!scripts.is_empty()).then(|| Suite {
            name: name.to_owned(),
            groups: scripts.into_iter().map(|script| vec![script]).collect(),
            is_whole: true,
            configuration: configuration.chain([more.to_owned()]).collect(),
            options: session_options,
            extensions: extensions.map(str::to_owned).collect(),
            folder: folder.clone(),
        })
    }

    /// Whether it is a module of `contrib`.
    pub fn is_module(&self) -> bool {
        self.folder.parent().is_some_and(|p| p.ends_with("contrib"))
    }

    /// Keeps the wanted scripts, and the first one, which makes what others use. Returns whether
    /// any is wanted.
    pub fn keep(&mut self, is_wanted: impl Fn(&str) -> bool) -> bool {
        let scripts = self.groups.concat();
        self.is_whole = scripts.iter().all(|script| is_wanted(script));
        for group in &mut self.groups {
            group.retain(|script| *script == scripts[0] || is_wanted(script));
        }
        self.groups.retain(|group| !group.is_empty());
        scripts.iter().any(|script| is_wanted(script))
    }
}

/// The words that a Makefile assigns or adds to a variable. A word that is another of its variables
/// is expanded.
fn variable(makefile: &str, name: &str) -> Vec<String> {
    let values = makefile.lines().filter_map(|line| {
        let rest = line.strip_prefix(name)?.trim_start();
        rest.trim_start_matches('+').strip_prefix('=')
    });
    let expand = |word: String| match word.strip_prefix("$(").and_then(|w| w.strip_suffix(')')) {
        Some(other) => variable(makefile, other),
        None => vec![word],
    };
    values.flat_map(words).flat_map(expand).collect()
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_else(|e| panic!("{}: {e}", file.display()))
}
