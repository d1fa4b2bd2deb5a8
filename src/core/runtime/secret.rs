//! The group's secret: a file with 64 hexadecimal digits. More lines are secrets that are accepted
//! as well, while the group changes its secret. The rules for the file's mode are those of
//! PostgreSQL for `ssl_key_file`, but a group's rights don't count in a folder that is closed to
//! it.

use super::nonce::Nonces;
use crate::datadir::group_file::{self, PRIVATE};
use crate::datadir::typed::as_typed;
use crate::gcs::egcs::secret::Secret;
use crate::limits::SECRET_BYTES;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Reason why the secret can't be used.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The file can't be read or created.
    #[error(transparent)]
    Io(io::Error),
    /// Other users have rights on the file. The value is its mode.
    #[error(
        "its mode is {0:04o}, but only its owner may have rights on it (0600), or if that is root, its group may read it (0640)"
    )]
    Open(u32),
    /// The content is not a secret.
    #[error("its lines do not consist of {} hexadecimal digits", 2 * SECRET_BYTES)]
    Content,
}

/// What lies behind this size in a file does not count.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Rights that a file of this owner may not give.
const fn forbidden(owner: u32) -> u32 {
    if owner == 0 { 0o027 } else { 0o077 }
}

/// Opens a file that others may not read.
pub fn open(path: &Path) -> Result<File, SecretError> {
    let file = File::open(path).map_err(SecretError::Io)?;
    let found = file.metadata().map_err(SecretError::Io)?;
    let mode = found.permissions().mode() & 0o7777;
    let excess = mode & forbidden(found.uid());
    // Kubernetes gives a group rights on every file of a volume.
    if excess & 0o007 != 0 || excess != 0 && !is_in_private_folder(path, found.uid()) {
        return Err(SecretError::Open(mode));
    }
    Ok(file)
}

fn is_in_private_folder(path: &Path, owner: u32) -> bool {
    let folder = path
        .canonicalize()
        .ok()
        .and_then(|file| file.parent()?.metadata().ok());
    folder.is_some_and(|folder| folder.uid() == owner && folder.mode() & 0o077 == 0)
}

/// Reads the secret, and those that are accepted beside it.
pub fn load(path: &Path) -> Result<Vec<Secret>, SecretError> {
    let mut text = Vec::new();
    open(path)?
        .take(FILE_BYTES_MAX)
        .read_to_end(&mut text)
        .map_err(SecretError::Io)?;
    parse(&text)
}

/// Parses the content of a secret file: the secret, and those that are accepted beside it.
pub fn parse(text: &[u8]) -> Result<Vec<Secret>, SecretError> {
    let text = as_typed(text);
    let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let secrets: Option<Vec<Secret>> = lines.filter(|l| !l.is_empty()).map(secret).collect();
    secrets
        .filter(|all| !all.is_empty())
        .ok_or(SecretError::Content)
}

fn secret(digits: &[u8]) -> Option<Secret> {
    let mut secret = [0; SECRET_BYTES];
    hex::decode_to_slice(digits, &mut secret).ok()?;
    Some(secret)
}

/// Creates a new secret and makes it durable. The file must not exist yet.
pub fn create(path: &Path) -> Result<(), SecretError> {
    store(path, &[random().map_err(SecretError::Io)?])
}

/// The file with the former secret of a change that has not ended; see
/// [`crate::gcs::egcs::rotation`]. No base backup has it.
const FORMER: &str = "pgsql_tmp.former_secret";

/// That secret, if a data directory has one.
#[must_use]
pub fn load_former(data: &Path) -> Option<Secret> {
    load(&data.join(FORMER)).ok()?.first().copied()
}

/// Replaces that secret in one step, or removes it.
pub fn store_former(data: &Path, former: Option<Secret>) -> Result<(), SecretError> {
    match former {
        Some(former) => replace(&data.join(FORMER), &[former]),
        None => group_file::remove_file(data, FORMER).map_err(SecretError::Io),
    }
}

/// Replaces the secrets in a file, in one step.
pub fn replace(path: &Path, secrets: &[Secret]) -> Result<(), SecretError> {
    group_file::replace_with_mode(path, text(secrets).as_bytes(), PRIVATE).map_err(SecretError::Io)
}

fn text(secrets: &[Secret]) -> String {
    String::from_iter(secrets.iter().map(|secret| hex::encode(secret) + "\n"))
}

/// A new secret.
pub fn random() -> io::Result<Secret> {
    Nonces::new()?.fresh()
}

/// Writes secrets to a file, which must not exist yet, and makes them durable.
pub fn store(path: &Path, secrets: &[Secret]) -> Result<(), SecretError> {
    let write = || {
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(PRIVATE)
            .open(path)?;
        file.write_all(text(secrets).as_bytes())?;
        file.sync_all()
    };
    write().map_err(SecretError::Io)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, Permissions};

    #[test]
    fn rights_of_a_group_count_only_if_it_can_enter_the_folder() {
        let folder = std::env::temp_dir().join(format!("pgr-volume-{}", std::process::id()));
        let path = folder.join("secret");
        fs::create_dir(&folder).unwrap();
        create(&path).unwrap();
        for (outer, inner, is_good) in [
            (0o700, 0o660, true),
            (0o750, 0o660, false),
            (0o700, 0o664, false),
        ] {
            fs::set_permissions(&folder, Permissions::from_mode(outer)).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(inner)).unwrap();
            assert_eq!(load(&path).is_ok(), is_good, "{outer:o} {inner:o}");
        }
        fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn a_secret_is_made_once_read_back_and_kept_to_its_owner() {
        let path = std::env::temp_dir().join(format!("pgr-secret-{}", std::process::id()));
        let _ = fs::remove_file(&path);
        create(&path).unwrap();
        let secret = load(&path).unwrap();
        assert!(secret.len() == 1 && secret[0] != [0; SECRET_BYTES]);
        std::assert_matches!(create(&path), Err(SecretError::Io(_)));
        assert_eq!(load(&path).unwrap(), secret);
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        let open = load(&path).unwrap_err().to_string();
        assert!(open.starts_with("its mode is 0644, but only"), "{open}");
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        assert_eq!([forbidden(0) & 0o640, forbidden(1000) & 0o640], [0, 0o040]);
        for wrong in ["", "12", &"g".repeat(64), &"a".repeat(63), &"a".repeat(66)] {
            fs::write(&path, wrong).unwrap();
            assert!(matches!(load(&path), Err(SecretError::Content)), "{wrong}");
        }
        for (before, digit, after) in [("", "a", ""), ("\u{feff} ", "A", "\r\n\r\n")] {
            fs::write(&path, [before, &digit.repeat(64), after].concat()).unwrap();
            assert_eq!(load(&path).unwrap(), [[0xaa; SECRET_BYTES]]);
        }
        let two = ["b".repeat(64), "a".repeat(64)].join("\n");
        fs::write(&path, two).unwrap();
        let both = [[0xbb; SECRET_BYTES], [0xaa; SECRET_BYTES]];
        assert_eq!(load(&path).unwrap(), both);
        fs::remove_file(&path).unwrap();
    }
}
