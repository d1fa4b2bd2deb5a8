//! `pgr config`: ALTER SYSTEM ... FOR GROUP, and the view `pg_replication_settings`.

use crate::arguments::{ConfigAction, OneServer};
use crate::connect::NO_GROUP;
use crate::environment::{self, wrong};
use crate::members::Entry;
use crate::new_member::during;
use crate::status::print_table;
use crate::target::TargetServer;
use local_group::Result;
use local_group::libpq::{Connection, Row};
use pgr_core::datadir::configuration::File;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use std::path::Path;

/// ALTER SYSTEM takes each element of these as a value of its own. No catalog tells them, so
/// `pg_dump` has such a list, too.
const QUOTED_LISTS: [&str; 6] = [
    "local_preload_libraries",
    "oauth_validator_libraries",
    "search_path",
    "session_preload_libraries",
    "shared_preload_libraries",
    "temp_tablespaces",
];

pub fn run(action: ConfigAction) -> Result<()> {
    match action {
        ConfigAction::Show(server) => show(&settings(open(server)?)?),
        ConfigAction::Get { name, server } => {
            let all = settings(open(server)?)?;
            let row = find(&all, &name).ok_or_else(|| wrong(&name, "the group has no value"))?;
            outln!("{}", row.text(1).trim_end_matches('\n'));
        }
        ConfigAction::Set {
            name,
            value,
            server,
        } => set(server, &name, &value)?,
        ConfigAction::Reset { name, server } => {
            let mut session = alter(server, &format!("RESET {}", parameter(&name)))?;
            let pending = format!(
                "SELECT FROM pg_settings WHERE lower(name) = lower({}) AND pending_restart",
                escape_literal(&name)
            );
            if session.query(&pending).is_ok_and(|rows| !rows.is_empty()) {
                print_restart(&name);
            }
        }
        ConfigAction::Hba(rules) => set(rules.server, "pg_hba", &read(&rules.file)?)?,
        ConfigAction::Ident(rules) => set(rules.server, "pg_ident", &read(&rules.file)?)?,
    }
    Ok(())
}

fn open(server: OneServer) -> Result<Connection> {
    let target = TargetServer::with_password(server.dir, server.connection.as_deref())?;
    Ok(Entry::open(&target)?.session)
}

fn read(file: &Path) -> Result<String> {
    match file.to_str() {
        Some("-") => {
            std::io::read_to_string(std::io::stdin()).map_err(during("reading standard input"))
        }
        _ => environment::read(file),
    }
}

fn parameter(name: &str) -> String {
    escape_identifier(&name.to_ascii_lowercase())
}

fn alter(server: OneServer, action: &str) -> Result<Connection> {
    let mut session = open(server)?;
    session.print_notices();
    (session.execute(&format!("ALTER SYSTEM {action} FOR GROUP")))
        .map_err(during("changing the group's configuration"))?;
    Ok(session)
}

fn set(server: OneServer, name: &str, value: &str) -> Result<()> {
    let lower = name.to_ascii_lowercase();
    let values = match QUOTED_LISTS.contains(&&*lower) {
        true => elements(value, !lower.ends_with("_libraries")),
        false => vec![value.to_owned()],
    };
    let values = Vec::from_iter(values.iter().map(|value| escape_literal(value))).join(", ");
    let session = alter(server, &format!("SET {} = {values}", parameter(name)))?;
    // The change is made. A role that may set a parameter need not be allowed to read the view.
    let all = settings(session).unwrap_or_default();
    match find(&all, name).map(|row| row.text(2)) {
        Some("pending restart") => print_restart(name),
        Some("overridden") => outln!("this member has its own value of {name}, which wins"),
        Some("not applied") => outln!("this member has not applied {name}: see `pgr status`"),
        _ => {}
    }
    Ok(())
}

fn print_restart(name: &str) {
    outln!("{name} needs a restart: run `pgr restart --pending`");
}

/// Splits a list as the server does in a configuration file. It `folds` names outside of double
/// quotes to lower case.
fn elements(list: &str, folds: bool) -> Vec<String> {
    let mut is_quoted = false;
    let ends_element = |c: char| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    };
    let element =
        |written: &str| match (written.strip_prefix('"')).and_then(|w| w.strip_suffix('"')) {
            Some(inner) => inner.replace("\"\"", "\""),
            None if folds => written.to_ascii_lowercase(),
            None => written.to_owned(),
        };
    list.split(ends_element)
        .map(str::trim)
        .map(element)
        .collect()
}

/// Name, value and status of all that the group has.
fn settings(mut session: Connection) -> Result<Vec<Row>> {
    let step = "reading pg_replication_settings";
    let sql = "SELECT to_regclass('pg_replication_settings') IS NULL AND database <> current_database(), database
        FROM pg_stat_get_replication_group()";
    let group = session.query_opt(sql).map_err(during(step))?;
    let group = group.ok_or(NO_GROUP).map_err(during(step))?;
    // An upgrade creates the view only in the group's first database.
    if group.is_true(0) {
        let there = session.same_server().with("dbname", group.text(1));
        session = Connection::open(&there).map_err(during(step))?;
    }
    let sql = "SELECT name, setting, status FROM pg_replication_settings ORDER BY name";
    session.query(sql).map_err(during(step))
}

fn find<'a>(all: &'a [Row], name: &str) -> Option<&'a Row> {
    (all.iter()).find(|row| row.text(0).eq_ignore_ascii_case(name))
}

fn show(all: &[Row]) {
    let is_text = |row: &&Row| File::of_rules(row.text(0).as_bytes()).is_some();
    let (rules, parameters): (Vec<_>, Vec<_>) = all.iter().partition(is_text);
    if parameters.is_empty() {
        outln!("the group has no parameters");
    } else {
        let mut table = vec![["name", "status", "setting"].map(String::from).to_vec()];
        let cells = |row: &&Row| [0, 2, 1].map(|i| row.text(i).to_owned()).to_vec();
        table.extend(parameters.iter().map(cells));
        print_table(&table);
    }
    for row in rules {
        let (name, text) = (row.text(0), row.text(1).trim_matches(['\r', '\n']));
        outln!("\n{name}.conf, {}:\n{text}", row.text(2));
    }
}
