//! A server's settings and rules of access, and which of them members must have in common.

use super::disk::MAY_READ_NOTE;
use crate::target::{REFUSED, SUPERVISED};
use local_group::libpq::{Connection, Result, Row};
use pgr_core::datadir::configuration::Kind;
use std::collections::BTreeMap;

/// `reset_val` is free of what this session has SET. What the client has sent hides the server's
/// value altogether.
const SETTINGS: &str = "SELECT name, reset_val, unit, category, vartype = 'string', reset_val IS NOT DISTINCT FROM boot_val,
        pending_restart, source = 'command line', source = 'override'
    FROM pg_settings WHERE context <> 'internal' AND source <> 'client'";

const MAY_READ_FILES: &str = "SELECT bool_and(has_function_privilege(f, 'EXECUTE'))
    FROM unnest('{pg_show_all_file_settings(),pg_hba_file_rules(),pg_ident_file_mappings()}'::text[]) f";

const MAY_CHECK_TLS: &str = "SELECT to_regproc('pg_replication_check_ssl') IS NOT NULL
    AND pg_has_role('pg_read_all_settings', 'USAGE')";

/// The lines that a reload would not apply. A removed line has no name, but its error has it.
const NOT_APPLIED: &str = r#"SELECT lower(coalesce(name, substring(error FROM '^[^"]*"([^"]*)"'))), sourcefile, sourceline
    FROM pg_show_all_file_settings() WHERE error IS NOT NULL ORDER BY seqno"#;

/// Only these options of a rule are sure to hold no password.
const RULES: &str = "SELECT concat_ws(' ', type, database, user_name, address, netmask, auth_method,
        (SELECT string_agg(CASE WHEN o ~ '^(map|clientcert|clientname|ldapserver|radiusservers)=' THEN o ELSE split_part(o, '=', 1) END, ' ')
         FROM unnest(options) o)),
        type IS NULL, file_name, line_number
    FROM pg_hba_file_rules()";
const MAPS: &str = "SELECT concat_ws(' ', map_name, sys_name, pg_username), map_name IS NULL, file_name, line_number
    FROM pg_ident_file_mappings()";

/// Settings that clients or `pgr` set for their sessions, so that the server's value is hidden.
const OF_SESSION: &[&str] = &[
    "application_name",
    "client_encoding",
    "default_transaction_read_only",
    "replication_consistency",
];

/// The text settings whose values may be shown, by the beginning of their name or category. Any
/// other could hold a password, as commands do.
const HARMLESS_TEXTS: &[&str] = &[
    "Client Connection Defaults",
    "File Locations",
    "listen_addresses",
    "log_destination",
    "log_timezone",
    "replication_gcs",
    "replication_local_databases",
    "replication_singleton_workers",
    "unix_socket_",
];

pub struct Setting {
    /// With its unit.
    pub value: String,
    pub kind: Kind,
    pub is_default: bool,
    pub may_be_shown: bool,
}

impl Setting {
    fn of(row: &Row) -> Setting {
        let (name, category) = (row.text(0), row.text(3));
        let is_in = |list: &[&str]| {
            list.iter()
                .any(|it| name.starts_with(it) || category.starts_with(it))
        };
        Setting {
            value: match (row.number::<f64>(1), row.text(2)) {
                (Some(blocks @ 1.0..), "8kB") => format!("{}kB", blocks * 8.0),
                (Some(amount), unit) if amount > 0.0 => format!("{}{unit}", row.text(1)),
                _ => row.text(1).into(),
            },
            kind: match OF_SESSION.contains(&name) {
                true => Kind::Own,
                false => Kind::of(name, category),
            },
            is_default: row.is_true(5),
            may_be_shown: !row.is_true(4) || is_in(HARMLESS_TEXTS),
        }
    }
}

/// The lines of `pg_hba.conf` and `pg_ident.conf` with what they include, as the server reads them.
pub struct Rules {
    pub hba: Vec<String>,
    pub ident: Vec<String>,
}

#[derive(Default)]
pub struct Configuration {
    pub settings: BTreeMap<String, Setting>,
    /// Names of the settings that a restart would change.
    pub pending_restart: Vec<String>,
    /// `None` if the role may not read the files.
    pub rules: Option<Rules>,
    /// Places in the files that would make the next start fail.
    pub errors: Vec<String>,
    /// What would make the next start of `pgr run` itself fail, such as "the certificate".
    pub refused: Option<String>,
    /// What `pgr run` can't bring up to date, for this or any other reason.
    pub stale: Option<String>,
}

impl Configuration {
    pub fn ask(server: &mut Connection) -> Result<Configuration> {
        let may_read_files = server.query_one(MAY_READ_FILES)?.is_true(0);
        // This sets `pending_restart` in the session, also before a reload. So it comes first.
        let not_applied = (may_read_files.then(|| server.query(NOT_APPLIED))).transpose()?;
        let rows = server.query(SETTINGS)?;
        let mut found = Configuration::default();
        let mut needs_restart = Vec::new();
        for row in &rows {
            let name = row.text(0);
            // The server has computed such a value, as that of `hba_file`.
            if !row.is_true(8) {
                found.settings.insert(name.into(), Setting::of(row));
            }
            if !row.is_true(6) {
                continue;
            }
            needs_restart.push(name);
            // The flag outlasts a change that was taken back, and ignores the command line.
            let is_in = |lines: &Vec<Row>| {
                lines
                    .iter()
                    .any(|line| line.text(0).eq_ignore_ascii_case(name))
            };
            if !row.is_true(7) && not_applied.as_ref().is_none_or(is_in) {
                found.pending_restart.push(name.into());
            }
        }
        if server.query_one(MAY_CHECK_TLS)?.is_true(0)
            && !server
                .query_one("SELECT pg_replication_check_ssl()")?
                .is_true(0)
        {
            found
                .errors
                .push("the settings or files for TLS, which its log names".into());
        }
        [found.refused, found.stale] = refused_files(server)?;
        let Some(not_applied) = not_applied else {
            return Ok(found);
        };
        let place = |row: &Row, file| format!("line {} of {}", row.text(file + 1), row.text(file));
        let is_wrong = |line: &&Row| {
            !needs_restart
                .iter()
                .any(|name| name.eq_ignore_ascii_case(line.text(0)))
        };
        found.errors.extend(
            not_applied
                .iter()
                .filter(is_wrong)
                .map(|line| place(line, 1)),
        );
        let mut lines = |sql| -> Result<Vec<String>> {
            let (wrong, right): (Vec<_>, Vec<_>) = server
                .query(sql)?
                .into_iter()
                .partition(|row| row.is_true(1));
            found.errors.extend(wrong.iter().map(|line| place(line, 2)));
            Ok(right.iter().map(|row| row.text(0).into()).collect())
        };
        found.rules = Some(Rules {
            hba: lines(RULES)?,
            ident: lines(MAPS)?,
        });
        Ok(found)
    }

    /// Members that agree on all common settings have the same. Defaults don't count, because
    /// another release may have more settings.
    pub fn settings_checksum(&self) -> u32 {
        let counts = |(_, setting): &(&String, &Setting)| {
            setting.kind == Kind::Common && !setting.is_default
        };
        let settings = self.settings.iter().filter(counts);
        checksum(settings.flat_map(|(name, setting)| [name, &setting.value]))
    }

    pub fn rules_checksum(&self) -> Option<u32> {
        (self.rules.as_ref()).map(|rules| checksum(rules.hba.iter().chain(&rules.ident)))
    }
}

fn refused_files(server: &mut Connection) -> Result<[Option<String>; 2]> {
    if !server.query_one(MAY_READ_NOTE)?.is_true(0) {
        return Ok([None, None]);
    }
    let row = server.query_opt(&format!(
        "SELECT pg_read_file('{REFUSED}', true) WHERE current_setting('{SUPERVISED}', true) = 'on'"
    ))?;
    let line = |nth| {
        row.as_ref()?
            .get(0)?
            .lines()
            .nth(nth)
            .filter(|line| !line.is_empty())
    };
    Ok([0, 1].map(|nth| line(nth).map(Into::into)))
}

fn checksum<'a>(texts: impl Iterator<Item = &'a String>) -> u32 {
    let mut hasher = blake3::Hasher::new();
    for text in texts {
        hasher.update(text.as_bytes()).update(&[0]);
    }
    let [a, b, c, d, ..] = *hasher.finalize().as_bytes();
    u32::from_le_bytes([a, b, c, d])
}
