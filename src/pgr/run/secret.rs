//! The group's secret. The server gets a copy in its data directory, because a mounted file seldom
//! has the owner and the mode that the server asks for.

use super::log::say;
use crate::environment::{self, plain, wrong};
use crate::new_member::during;
use local_group::Result;
use pgr_core::datadir::group_file;
use pgr_core::gcs::egcs::secret::Secret;
use pgr_core::gcs::options::DEFAULT_SECRET;
use pgr_core::runtime::secret;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

pub const VARIABLE: &str = "PGR_SECRET";

#[derive(Clone)]
pub enum SecretSource {
    File(PathBuf),
    Variable(String),
}

impl SecretSource {
    pub fn of(flag: Option<PathBuf>) -> Result<Option<SecretSource>> {
        match (flag, plain("PGR_SECRET_FILE")?, plain(VARIABLE)?) {
            (Some(file), _, _) => Ok(Some(SecretSource::File(file))),
            (None, Some(file), None) => Ok(Some(SecretSource::File(file.into()))),
            (None, None, text) => Ok(text.map(SecretSource::Variable)),
            _ => Err(wrong(VARIABLE, "PGR_SECRET_FILE is set, too; set only one")),
        }
    }

    /// That is no error, because Docker mounts a secret in this way.
    pub fn warn_if_open(&self) {
        if let SecretSource::File(file) = self
            && let Ok(mode) = fs::metadata(file).map(|found| found.mode() & 0o7777)
            && mode & 0o007 != 0
        {
            let name = file.display();
            say(&format!(
                "warning: {name} has mode {mode:04o}, which is open to all users"
            ));
        }
    }

    pub fn read(&self) -> Result<Vec<Secret>> {
        let (name, text) = match self {
            SecretSource::Variable(text) => (VARIABLE.into(), text.clone()),
            SecretSource::File(file) => (file.display().to_string(), environment::read(file)?),
        };
        secret::parse(text.as_bytes()).map_err(|e| {
            let why = format!("{e}; `openssl rand -hex 32` makes a secret");
            wrong(&format!("the secret in {name}"), why)
        })
    }
}

/// Replaces the server's copy in one step. Returns whether it was different.
pub fn store(data: &Path, secrets: &[Secret]) -> Result<bool> {
    let file = data.join(DEFAULT_SECRET);
    let stored = secret::load(&file).unwrap_or_default();
    if stored == secrets {
        return Ok(false);
    }
    let step = format!("writing {}", file.display());
    // The server may be down. It needs its former secret until the others have the new one.
    let former = stored.first().filter(|former| !secrets.contains(former));
    if former.is_some() && group_file::exists(data) && secret::load_former(data).is_none() {
        secret::store_former(data, former.copied()).map_err(during(&step))?;
    }
    secret::replace(&file, secrets).map_err(during(&step))?;
    Ok(true)
}
