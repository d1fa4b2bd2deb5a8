//! The configuration files of a new server.

use super::during;
use super::source::SourceServer;
use local_group::{LocalGroupError, Result};
use pgr_core::datadir::configuration::FOLDER;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::{fmt, fs, io};

pub const MAIN: &str = "postgresql.conf";
const AUTO: &str = "postgresql.auto.conf";

/// The files that a data directory needs, each with the setting that can move it elsewhere.
const FILES: [(&str, &str); 3] = [
    (MAIN, "config_file"),
    ("pg_hba.conf", "hba_file"),
    ("pg_ident.conf", "ident_file"),
];
/// Settings that would point a copy at the files of its source.
const LOCATIONS: [&str; 4] = [
    "data_directory",
    "hba_file",
    "ident_file",
    "external_pid_file",
];

pub struct Setting {
    name: String,
    value: String,
}

impl Setting {
    pub fn new(name: &str, value: impl ToString) -> Setting {
        Setting {
            name: name.into(),
            value: value.to_string(),
        }
    }
}

/// A line of a configuration file.
impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value.replace('\\', "\\\\").replace('\'', "''");
        writeln!(f, "{} = '{}'", self.name, value.replace('\n', "\\n"))
    }
}

/// Names and contents of the files that the source keeps outside of its data directory, where a
/// base backup misses them.
pub fn outside_files(source: &mut SourceServer) -> Result<Vec<(&'static str, String)>> {
    let (data, mut files) = (source.setting("data_directory")?, Vec::new());
    for (name, setting) in FILES {
        let path = source.setting(setting)?;
        if Path::new(&path) != Path::new(&data).join(name) {
            let step = format!("reading {path}, which lies outside of the source's data directory");
            let content =
                content(source, setting).map_err(|e| LocalGroupError::new(step, e.cause))?;
            files.push((name, content));
        }
    }
    Ok(files)
}

fn content(source: &mut SourceServer, setting: &str) -> Result<String> {
    let rules = match setting {
        "hba_file" => "pg_hba_file_rules",
        "ident_file" => "pg_ident_file_mappings",
        _ => {
            // This has the lines of included files, too.
            let sql = format!(
                "SELECT name, setting FROM pg_file_settings WHERE name IS NOT NULL AND sourcefile NOT LIKE '%/{AUTO}' AND sourcefile NOT LIKE '%/{FOLDER}/%' ORDER BY seqno"
            );
            let rows = source.query(&sql)?;
            return Ok(rows
                .iter()
                .map(|row| Setting::new(row.text(0), row.text(1)).to_string())
                .collect());
        }
    };
    let included = source.value(&format!(
        "SELECT file_name FROM {rules} WHERE file_name <> current_setting('{setting}') AND file_name NOT LIKE '%/{FOLDER}/%'"
    ))?;
    if !included.is_empty() {
        let why = format!(
            "it includes {included}: take a base backup, add a configuration and start it, as the manual says"
        );
        return Err(LocalGroupError::new("", why));
    }
    source.value(&format!(
        "SELECT pg_read_file(current_setting('{setting}'))"
    ))
}

pub fn write(data: &Path, name: &str, content: impl AsRef<[u8]>) -> Result<()> {
    let path = data.join(name);
    let written = fs::File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&path)
        .and_then(|mut file| {
            file.write_all(content.as_ref())?;
            file.sync_all()
        });
    written.map_err(during(&format!("writing {}", path.display())))
}

/// Gives a server these settings and further lines, in place of what it has inherited.
pub fn configure(data: &Path, settings: &[Setting], lines: &[String]) -> Result<()> {
    let mut own: String = settings.iter().map(Setting::to_string).collect();
    own.extend(lines.iter().map(|line| format!("{line}\n")));
    let replaced: Vec<&[u8]> = (own.lines().chain(LOCATIONS))
        .map(|line| name_in(line.as_bytes()))
        .filter(|name| !name.is_empty())
        .collect();
    let is_kept = |line: &&[u8]| {
        !replaced
            .iter()
            .any(|name| name.eq_ignore_ascii_case(name_in(line)))
    };
    for (name, added) in [(MAIN, format!("\n# by pgr\n{own}")), (AUTO, String::new())] {
        let content = match fs::read(data.join(name)) {
            Err(e) if name == AUTO && e.kind() == io::ErrorKind::NotFound => continue,
            read => read.map_err(during(&format!("reading {}", data.join(name).display())))?,
        };
        let kept = content.split_inclusive(|b| *b == b'\n').filter(is_kept);
        write(
            data,
            name,
            kept.chain([added.as_bytes()]).collect::<Vec<_>>().concat(),
        )?;
    }
    Ok(())
}

/// The name that a line sets. It is empty for a comment, and for a directive that may stand more
/// than once.
fn name_in(line: &[u8]) -> &[u8] {
    let name = line
        .trim_ascii_start()
        .split(|b| b" \t='#".contains(b))
        .next();
    name.filter(|name| !name.starts_with(b"include"))
        .unwrap_or_default()
}
