//! Values from the environment, as PostgreSQL's official image takes them: `NAME`, or a file that
//! `NAME_FILE` names.

use local_group::{LocalGroupError, Result};
use pgr_core::datadir::typed::as_typed;
use std::env::{self, VarError};
use std::fmt::Display;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::str::FromStr;

/// The variable itself. An empty one counts as missing, because templates leave such.
pub fn plain(name: &str) -> Result<Option<String>> {
    match env::var(name) {
        Ok(value) => Ok(Some(as_meant(&value)).filter(|value| !value.is_empty())),
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => Err(wrong(name, "it is not in UTF-8")),
    }
}

/// The variable, or the content of its file.
pub fn value(name: &str) -> Result<Option<String>> {
    match (plain(name)?, plain(&format!("{name}_FILE"))?) {
        (Some(_), Some(_)) => Err(wrong(
            name,
            format!("{name}_FILE is set, too; set only one"),
        )),
        (None, Some(file)) => read(Path::new(&file)).map(Some),
        (value, None) => Ok(value),
    }
}

/// The value of a flag, or else that of its variable.
pub fn given<T: FromStr<Err: Display>>(flag: Option<T>, variable: &str) -> Result<Option<T>> {
    if flag.is_some() {
        return Ok(flag);
    }
    let parse = |text: String| {
        (text.trim().parse()).map_err(|e| wrong(variable, format!("\"{text}\": {e}")))
    };
    value(variable)?.map(parse).transpose()
}

/// The superuser that `pgr run` creates, and connects as.
pub fn superuser() -> Result<String> {
    Ok(value("POSTGRES_USER")?.unwrap_or_else(|| "postgres".into()))
}

/// The text in a file, which must not be empty.
pub fn read(file: &Path) -> Result<String> {
    let why = match (fs::read_to_string(file), fs::metadata(file)) {
        (Ok(text), _) if as_meant(&text).is_empty() => "it is empty".into(),
        (Ok(text), _) => return Ok(as_meant(&text)),
        (Err(e), _) if e.kind() == ErrorKind::InvalidData => "it is not saved as UTF-8".into(),
        (Err(e), Ok(found)) if e.kind() == ErrorKind::PermissionDenied => format!(
            "its mode is {:04o} and its owner {}:{}, so user {} can't read it",
            found.mode() & 0o7777,
            found.uid(),
            found.gid(),
            nix::unistd::geteuid()
        ),
        (Err(e), _) => e.to_string(),
    };
    Err(LocalGroupError::new(
        format!("reading {}", file.display()),
        why,
    ))
}

/// Without what editors add. Spaces stay, because a password may have them.
fn as_meant(text: &str) -> String {
    let text = String::from_utf8_lossy(as_typed(text.as_bytes()));
    text.trim_end_matches(['\r', '\n']).to_owned()
}

/// The error for a variable or a flag.
pub fn wrong(name: &str, why: impl Display) -> LocalGroupError {
    LocalGroupError::new(format!("checking {name}"), why)
}
