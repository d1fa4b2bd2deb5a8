//! Keeps the group's secret out of base backups, and invites new members. The secret allows
//! anything on every member, and backups are kept for long. So a superuser asks for an invitation,
//! with which a new server gets the secret from a member.

use super::trust;
use crate::pg::guard::{PgError, Result};
use crate::pg::{guc, shmem};
use pgr_core::datadir::group_file::{INVITATION, remove_file};
use pgr_core::datadir::{join_signal, missing};
use pgr_core::gcs::egcs::invitation;
use pgr_core::gcs::egcs::secret::Secret;
use pgr_core::gcs::egcs::tls::Trust;
use pgr_core::gcs::options;
use pgr_core::limits::INVITATION_SECONDS;
use pgr_core::runtime::peers::now;
use pgr_core::runtime::secret;
use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

/// The place of the group's secret in the data directory. `None` if it is elsewhere.
fn place(secret: &str) -> Option<PathBuf> {
    let secret = Path::new(secret);
    let inside = match secret.is_absolute() {
        true => secret.strip_prefix(std::env::current_dir().ok()?).ok()?,
        false => secret,
    };
    Some(without_dots(inside))
}

fn without_dots(path: &Path) -> PathBuf {
    let is_name = |part: &Component| *part != Component::CurDir;
    path.components().filter(is_name).collect()
}

fn own_secret() -> Option<PathBuf> {
    place(&options::parse(&guc::gcs()?).ok()??.secret)
}

/// Whether a base backup is made without this file of the data directory.
pub fn leaves_out(file: &str) -> bool {
    let file = without_dots(Path::new(file));
    let keys = [INVITATION, join_signal::NAME, options::DEFAULT_SECRET];
    keys.iter().any(|key| file == Path::new(key)) || own_secret() == Some(file)
}

/// Makes an invitation to the group whose secret is in this file.
pub fn invite(secret: &Path) -> Result<String> {
    let failed = |why: String| PgError::new("58000", "could not make an invitation").detail(why);
    let secrets = secret::load(secret).map_err(|e| failed(e.to_string()))?;
    let text = invitation::issue(&secrets, now().saturating_add(INVITATION_SECONDS));
    text.map_err(|e| failed(e.to_string()))
}

/// If this copy has an invitation and not the secret: with what it asks for the secret, and until
/// when.
pub fn invited(secret: &str) -> std::result::Result<Option<(Trust, u32)>, String> {
    let unusable = |why: &str| {
        format!(
            "could not use file \"{INVITATION}\": {why}; copy the group's secret, \"{secret}\", from a member"
        )
    };
    if Path::new(secret).exists() {
        return Ok(None);
    }
    let read = missing::found(fs::read_to_string(INVITATION));
    let Some(text) = read.map_err(|e| unusable(&e.to_string()))? else {
        return Ok(None);
    };
    let found = invitation::parse(&text).ok_or_else(|| unusable("it is damaged"))?;
    if found.until < now() {
        let days = INVITATION_SECONDS / 86_400;
        return Err(unusable(&format!(
            "members take it for {days} days only, and it is older, unless this machine's clock is ahead"
        )));
    }
    let trust = Trust {
        secrets: found.keys,
        credentials: trust::of_files()?.unwrap_or(found.credentials),
    };
    Ok(Some((trust, found.until)))
}

/// Keeps the secret that a member has given for the invitation.
pub fn keep(secret: &str, secrets: &[Secret]) -> std::result::Result<(), String> {
    secret::store(Path::new(secret), secrets)
        .map_err(|e| format!("could not write the group's secret to file \"{secret}\": {e}"))?;
    remove_file(Path::new(shmem::DATA_DIR), INVITATION)
        .map_err(|e| format!("could not remove file \"{INVITATION}\": {e}"))
}

/// Removes the secret of a group that goes on without this server. A file outside of the data
/// directory is not this server's.
pub fn forget(secret: &str) -> io::Result<()> {
    remove_file(Path::new(shmem::DATA_DIR), INVITATION)?;
    secret::store_former(Path::new("."), None).map_err(io::Error::other)?;
    place(secret).map_or(Ok(()), |secret| {
        remove_file(Path::new(shmem::DATA_DIR), secret)
    })
}

/// Fails for a copy that nobody has asked to join.
pub fn check_signal() -> std::result::Result<(), String> {
    let data_dir = Path::new(shmem::DATA_DIR);
    refuse_if(join_signal::is_missing(data_dir))?;
    refuse_if(join_signal::is_beside_original(data_dir))
}

/// Called before a server joins or moves. Fails if it is a snapshot that nobody has asked to.
pub fn check_snapshot() -> std::result::Result<(), String> {
    refuse_if(join_signal::is_unasked_snapshot(Path::new(shmem::DATA_DIR)))
}

fn refuse_if(is_unasked: io::Result<bool>) -> std::result::Result<(), String> {
    match is_unasked {
        Ok(false) => Ok(()),
        Ok(true) => Err(format!(
            "this is a copy of a member, which joins the group only if its data directory has the file \"{}\"",
            join_signal::NAME
        )),
        Err(e) => Err(e.to_string()),
    }
}
