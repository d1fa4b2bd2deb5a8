//! What has run: `record.tsv` gets a line when a suite ends, and its log lies beside that.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

const HEADING: &str = "suite\toutcome\tseconds\tcommit\tseed\tinputs\texit\n";

/// One run of a suite.
#[derive(Clone, PartialEq, Debug)]
pub struct Entry {
    pub suite: String,
    pub has_passed: bool,
    pub seconds: u64,
    pub commit: String,
    /// The first of the fresh seeds.
    pub seed: u64,
    /// The digest of `inputs.rs`.
    pub inputs: String,
    /// The exit status of its command.
    pub exit: i32,
}

impl Entry {
    fn line(&self) -> String {
        let Entry {
            suite,
            seconds,
            commit,
            seed,
            inputs,
            exit,
            ..
        } = self;
        let outcome = if self.has_passed { "passed" } else { "failed" };
        format!("{suite}\t{outcome}\t{seconds}\t{commit}\t{seed}\t{inputs}\t{exit}\n")
    }

    fn parse(line: &str) -> Option<Entry> {
        let mut fields = line.split('\t');
        Some(Entry {
            suite: fields.next()?.into(),
            has_passed: fields.next()? == "passed",
            seconds: fields.next()?.parse().ok()?,
            commit: fields.next()?.into(),
            seed: fields.next()?.parse().ok()?,
            inputs: fields.next()?.into(),
            exit: fields.next()?.parse().ok()?,
        })
    }
}

pub struct Record {
    pub folder: PathBuf,
    entries: Vec<Entry>,
}

impl Record {
    pub fn open(folder: &Path) -> io::Result<Record> {
        std::fs::create_dir_all(folder)?;
        let path = folder.join("record.tsv");
        if !path.exists() {
            std::fs::write(&path, HEADING)?;
        }
        Ok(Record {
            folder: folder.into(),
            entries: Vec::from_iter(
                std::fs::read_to_string(path)?
                    .lines()
                    .filter_map(Entry::parse),
            ),
        })
    }

    pub fn add(&mut self, entry: Entry) -> io::Result<()> {
        let path = self.folder.join("record.tsv");
        let mut file = std::fs::File::options().append(true).open(path)?;
        file.write_all(entry.line().as_bytes())?;
        self.entries.push(entry);
        Ok(())
    }

    /// The runs of a suite since its inputs have become these, from the last one.
    pub fn runs<'a>(&'a self, suite: &'a str, inputs: &'a str) -> impl Iterator<Item = &'a Entry> {
        let own = self.entries.iter().rev().filter(move |e| e.suite == suite);
        own.take_while(move |entry| entry.inputs == inputs)
    }

    /// The seed of the last run.
    pub fn seed(&self) -> Option<u64> {
        self.entries.last().map(|entry| entry.seed)
    }

    /// A file of a suite's last run, or nothing if there is none.
    pub fn read(&self, suite: &str, extension: &str) -> String {
        let bytes = std::fs::read(self.path(suite, extension)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    pub fn path(&self, suite: &str, extension: &str) -> PathBuf {
        self.folder.join(format!("{suite}.{extension}"))
    }
}

#[test]
fn only_the_last_runs_with_the_same_inputs_count() {
    let folder = std::env::temp_dir().join(format!("pgr-record-{}", std::process::id()));
    let run = |inputs: &str, has_passed| Entry {
        suite: "unit".into(),
        has_passed,
        seconds: 3,
        commit: "9730203".into(),
        seed: 7,
        inputs: inputs.into(),
        exit: 0,
    };
    let mut record = Record::open(&folder).expect("a new record");
    for entry in [run("a", true), run("b", true), run("b", false)] {
        record.add(entry).expect("write");
    }
    let record = Record::open(&folder).expect("the record");
    std::fs::remove_dir_all(&folder).expect("remove");
    assert!(
        record
            .runs("unit", "b")
            .eq([&run("b", false), &run("b", true)])
    );
    assert_eq!(record.runs("unit", "a").count(), 0);
}
