//! Reads `table.txt`.

use std::str::FromStr;

/// The tiers, from the quickest one. A run names those that it wants.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tier {
    Lint,
    Test,
    Gate,
    Full,
    Long,
}

impl FromStr for Tier {
    type Err = String;

    fn from_str(word: &str) -> Result<Tier, String> {
        match word {
            "lint" => Ok(Tier::Lint),
            "test" => Ok(Tier::Test),
            "gate" => Ok(Tier::Gate),
            "full" => Ok(Tier::Full),
            "long" => Ok(Tier::Long),
            _ => Err(format!("there is no tier {word}")),
        }
    }
}

/// How a suite tells its results.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    Cargo,
    Tap,
    /// It is one test, whose result is its exit status.
    Status,
}

#[derive(Clone, Debug)]
pub struct Suite {
    pub name: String,
    /// The name of its row, which the tenths of a row share.
    pub row: &'static str,
    /// `None` if it runs only when it is named, or when another suite needs it.
    pub tier: Option<Tier>,
    pub format: Format,
    pub places: usize,
    pub lane: Option<&'static str>,
    pub after: Vec<&'static str>,
    pub reads: Vec<&'static str>,
    pub command: &'static str,
    /// The value of `PGR_TENTH`, for the suites that run a part of their tests.
    pub tenth: Option<u8>,
}

pub const TABLE: &str = include_str!("table.txt");

/// The suites of a table, if the gate has this tenth.
pub fn parse(table: &'static str, gate_tenth: u8) -> Result<Vec<Suite>, String> {
    let mut suites: Vec<Suite> = Vec::new();
    let is_row = |line: &&str| !line.is_empty() && !line.starts_with('#');
    for line in table.lines().filter(is_row) {
        let new = parse_row(line, gate_tenth).map_err(|why| format!("{why}, in: {line}"))?;
        let is_above = |name: &&str| suites.iter().any(|suite| suite.row == *name);
        if is_above(&new[0].row) || !new[0].after.iter().all(is_above) {
            return Err(format!(
                "a row must be new, and need only rows above it: {line}"
            ));
        }
        suites.extend(new);
    }
    Ok(suites)
}

fn parse_row(line: &'static str, gate_tenth: u8) -> Result<Vec<Suite>, String> {
    let mut rest = line;
    let mut column = || {
        let (word, more) = rest.split_once(' ').ok_or("columns are missing")?;
        rest = more.trim_start();
        Ok::<_, String>(word)
    };
    let list = |word: &'static str| Vec::from_iter(word.split(',').filter(|one| *one != "-"));
    let (row, tier) = (column()?, column()?);
    let format = match column()? {
        "cargo" => Format::Cargo,
        "tap" => Format::Tap,
        "status" => Format::Status,
        other => return Err(format!("no suite speaks {other}")),
    };
    let whole = Suite {
        name: row.into(),
        row,
        tier: None,
        format,
        places: column()?.parse().map_err(|e| format!("places: {e}"))?,
        lane: list(column()?).pop(),
        after: list(column()?),
        reads: list(column()?),
        command: rest,
        tenth: None,
    };
    let part = |tenth| Suite {
        name: format!("{row}-{tenth}"),
        tier: Some(if tenth == gate_tenth {
            Tier::Gate
        } else {
            Tier::Full
        }),
        tenth: Some(tenth),
        ..whole.clone()
    };
    Ok(match tier {
        "-" => vec![whole],
        "tenths" => Vec::from_iter((0..10).map(part)),
        _ => {
            let tier = Some(tier.parse()?);
            let tenth = (tier == Some(Tier::Gate)).then_some(gate_tenth);
            vec![Suite {
                tier,
                tenth,
                ..whole
            }]
        }
    })
}

/// The suites that `is_wanted` selects, and all that they need, in the order of the table.
pub fn with_needs(suites: &[Suite], is_wanted: impl Fn(&Suite) -> bool) -> Vec<&Suite> {
    let mut chosen: Vec<&Suite> = Vec::new();
    for suite in suites.iter().rev() {
        if is_wanted(suite) || chosen.iter().any(|later| later.after.contains(&suite.row)) {
            chosen.push(suite);
        }
    }
    chosen.reverse();
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn names(suites: &[&Suite]) -> Vec<String> {
        Vec::from_iter(suites.iter().map(|suite| suite.name.clone()))
    }

    #[test]
    fn the_gate_has_one_tenth_and_the_full_run_the_others() {
        let suites = parse(
            "a - status 1 - - - x\nb - status 1 - a - x\nc tenths tap 1 - b - x y",
            3,
        );
        let suites = suites.expect("a table");
        let of = |tier| with_needs(&suites, |suite| suite.tier == Some(tier));
        assert_eq!(names(&of(Tier::Gate)), ["a", "b", "c-3"]);
        assert_eq!(of(Tier::Full).len(), 2 + 9);
        assert!(!names(&of(Tier::Full)).contains(&"c-3".into()));
        assert_eq!(suites[2].command, "x y");
    }

    #[test]
    fn a_wrong_row_is_named() {
        for table in [
            "a test tap 1 - b - x",
            "a soon tap 1 - - - x",
            "a test tap 1 - -",
        ] {
            assert!(parse(table, 0).expect_err(table).contains(table));
        }
    }

    #[test]
    fn the_table_has_every_program_and_script_of_tests() {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let functions = std::fs::read_to_string(tests.join("../scripts/suite")).expect("read");
        let commands = [TABLE, &functions, "--test history --test suites"].concat();
        let files = |folder: &str| {
            let entries = std::fs::read_dir(tests.join(folder)).expect(folder);
            entries.map(|entry| entry.expect("a file").path())
        };
        for folder in files(".").filter(|folder| folder.join("main.rs").exists()) {
            let name = folder.file_name().expect("a name").display();
            assert!(commands.contains(&format!("--test {name}")), "{name}");
        }
        let suites = parse(TABLE, 0).expect("the table");
        let words = || suites.iter().flat_map(|s| s.command.split([' ', '/', '.']));
        for script in files("build").chain(files("deploy")) {
            let name = script.file_stem().expect("a name");
            let is_script = script.extension().is_some_and(|e| e == "sh");
            assert!(!is_script || words().any(|word| name == word), "{script:?}");
        }
    }
}
