//! Checks that every template can succeed, and that together they cover PostgreSQL's own lists of
//! statements.
//!
//! The server's log says which command tags and subcommands of ALTER TABLE it has completed, so
//! templates need no labels.

use super::generator::{ALONE, CLEAN_UP, OBJECTS, TABLES};
use super::servers::Servers;
use crate::Tap;
use crate::members::past;
use crate::members::session::Session;
use crate::members::template::{self, Filler, SEPARATOR};
use std::collections::BTreeSet;
use std::path::Path;

/// How often a template is filled before it counts as one that never succeeds.
const ATTEMPTS: usize = 300;

/// Tags that no statement has. PostgreSQL uses them in messages or for event triggers, or not at
/// all.
const UNUSED_TAGS: &[&str] = &[
    "???",
    "ALTER ACCESS METHOD",
    "ALTER CAST",
    "ALTER CONSTRAINT",
    "ALTER TRANSFORM",
    "CLOSE",
    "COPY FROM",
    "CREATE CONSTRAINT",
    "CREATE ROUTINE",
    "DISCARD",
    "DROP CONSTRAINT",
    "LOGIN",
    "SELECT FOR KEY SHARE",
    "SELECT FOR NO KEY UPDATE",
    "SELECT FOR SHARE",
    "SELECT FOR UPDATE",
    "SELECT INTO",
];

/// A template has this statement, but it fails, because the installation has no label provider.
const FAILING_TAG: &str = "SECURITY LABEL";

/// Subcommands that the parser never makes, each with a part of the template from which PostgreSQL
/// derives it.
const DERIVED: &[(&str, &str)] = &[
    ("AT_AddColumnToView", "CREATE OR REPLACE VIEW {+v}"),
    ("AT_ReplaceRelOptions", "CREATE OR REPLACE VIEW {+v}"),
    ("AT_CookedColumnDefault", "(LIKE {table} INCLUDING ALL)"),
    ("AT_AddIndex", "ADD PRIMARY KEY"),
    ("AT_AddIndexConstraint", "UNIQUE USING INDEX"),
    ("AT_ReAddIndex", "IS 'added again'"),
    ("AT_ReAddConstraint", "IS 'added again'"),
    ("AT_ReAddComment", "IS 'added again'"),
    ("AT_ReAddStatistics", "IS 'added again'"),
    ("AT_ReAddDomainConstraint", "CHECK ((VALUE).a"),
];

pub fn test(tap: &mut Tap) {
    let reference = Servers::reference();
    reference.reset();
    let settings = "ALTER ROLE postgres SET log_duration = on; ALTER ROLE postgres SET debug_pretty_print = off";
    reference.session().rows(settings).expect(settings);
    let mut report = |name: &str, missing: Vec<String>| match missing[..] {
        [] => tap.pass(&format!("coverage, {name}")),
        _ => tap.fail(&format!("coverage, {name}"), &missing.join("\n")),
    };
    let (mut session, mut filler) = (reference.session(), Filler::new(1));
    let mut broken = Vec::new();
    for file in [TABLES, OBJECTS, ALONE, past::TEMPLATES] {
        for (_, template) in template::parse(file)
            .iter()
            .filter(|(_, t)| !t.contains("\\crash"))
        {
            let in_block = [TABLES, OBJECTS].contains(&file);
            broken.extend(try_template(template, in_block, &mut filler, &mut session).err());
        }
    }
    report("every template can succeed", broken);

    let server = reference.first();
    let log = std::fs::read_to_string(&server.log).expect("the log");
    let (tags, subcommands) = completed(&log);
    let include = server
        .run("finding headers", "pg_config", &["--includedir-server"])
        .expect("pg_config");
    let header = |name| std::fs::read_to_string(Path::new(include.trim()).join(name)).expect(name);

    let list = header("tcop/cmdtaglist.h");
    let listed = list
        .lines()
        .filter_map(|l| l.strip_prefix("PG_CMDTAG(")?.split('"').nth(1));
    let mut wanted: BTreeSet<&str> = listed.collect();
    wanted.retain(|tag| !UNUSED_TAGS.contains(tag));
    report(
        "every command tag",
        wanted
            .symmetric_difference(&tags)
            .map(|t| t.to_string())
            .collect(),
    );

    let list = header("nodes/parsenodes.h");
    let list = list
        .split("typedef enum AlterTableType")
        .nth(1)
        .and_then(|l| l.split('}').next());
    let words = list
        .expect("the enum")
        .lines()
        .filter_map(|l| l.trim().split(',').next());
    let listed: Vec<&str> = words.filter(|word| word.starts_with("AT_")).collect();
    assert!(subcommands.iter().all(|n| *n < listed.len()), "{listed:?}");
    let has_template = |part: &str| TABLES.contains(part) || OBJECTS.contains(part);
    let is_derived = |name| {
        DERIVED
            .iter()
            .any(|(n, part)| *n == name && has_template(part))
    };
    let missing = (0..)
        .zip(listed)
        .filter(|(n, name)| !subcommands.contains(n) && !is_derived(*name));
    report(
        "every subcommand of ALTER TABLE",
        missing.map(|(_, name)| name.to_owned()).collect(),
    );
}

/// Fills and runs a template until all its statements end as they should. A block is rolled back.
fn try_template(
    template: &str,
    in_block: bool,
    filler: &mut Filler,
    session: &mut Session,
) -> Result<(), String> {
    let mut last = "no object fits".to_owned();
    for _ in 0..ATTEMPTS {
        filler.forget();
        let Some(line) = filler.fill(template, session) else {
            continue;
        };

        session.rows(&format!(
            "SET debug_print_parse = {}",
            line.contains("ALTER")
        ))?;
        if in_block {
            session.rows("BEGIN")?;
        }
        let errors = line.split(SEPARATOR).filter_map(|statement| {
            let should_fail = statement.starts_with("\\fails") || statement.starts_with("\\cancel");
            match session.run(statement) {
                Err(e) if !should_fail || e.code == "42601" => Some(format!("{statement}: {e}")),
                Ok(_) if should_fail => Some(format!("{statement}: no error")),
                _ => None,
            }
        });
        let errors: Vec<String> = errors.collect();
        session.rows(CLEAN_UP)?;
        match errors.into_iter().next() {
            Some(error) => last = error,
            None => return Ok(()),
        }
    }
    Err(format!("{template}\n    {last}"))
}

/// The command tags, and the numbers of the subcommands, of the statements that a log shows as
/// completed.
fn completed(log: &str) -> (BTreeSet<&str>, BTreeSet<usize>) {
    let (mut tags, mut subcommands, mut parsed) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for (tag, message) in log.split("] <").filter_map(|entry| entry.split_once("> ")) {
        if message.starts_with("LOG:  duration") || tag == FAILING_TAG {
            tags.insert(tag);
            subcommands.extend(parsed.drain(..));
        } else if message.starts_with("ERROR") {
            parsed.clear();
        } else {
            let number = |node: &str| node.split_whitespace().nth(1)?.parse::<usize>().ok();
            parsed.extend(message.split("{ALTERTABLECMD").skip(1).filter_map(number));
        }
    }
    (tags, subcommands)
}
