//! What this server shows other members, and expects of them: the group's secret, and certificates.

use crate::pg::{guc, shmem};
use pgr_core::gcs::egcs::rotation::Rotation;
use pgr_core::gcs::egcs::secret::Secret;
use pgr_core::gcs::egcs::tls::{Credentials, Files, Trust};
use pgr_core::runtime::secret::{self, SecretError};
use std::path::{Path, PathBuf};

/// Reads the secret from this file, and the certificates from those that the settings name. The
/// secret is created if it is missing and `makes_secret` is set.
///
/// # Errors
/// The text says which file can't be used, and why.
pub fn load(file: &str, makes_secret: bool) -> Result<Trust, String> {
    if makes_secret && !Path::new(file).exists() {
        secret::create(Path::new(file)).map_err(|e| unusable(file, &e))?;
    }
    let former = secret::load_former(Path::new(shmem::DATA_DIR));
    of_secrets(Rotation::new(read_secrets(file)?, former).in_force())
}

/// Reads the secrets from this file.
pub fn read_secrets(file: &str) -> Result<Vec<Secret>, String> {
    secret::load(Path::new(file)).map_err(|e| unusable(file, &e))
}

fn unusable(file: &str, error: &SecretError) -> String {
    format!("could not use the group's secret in file \"{file}\": {error}")
}

/// Adds the certificates to these secrets.
pub fn of_secrets(secrets: Vec<Secret>) -> Result<Trust, String> {
    match of_files()? {
        Some(credentials) => Ok(Trust {
            secrets,
            credentials,
        }),
        None => {
            Trust::of_secrets(secrets).map_err(|e| format!("could not sign a certificate: {e}"))
        }
    }
}

/// Reads certificates from the files that the settings name. `None` if they name none.
///
/// # Errors
/// The text says which file can't be used, and why.
pub fn of_files() -> Result<Option<Credentials>, String> {
    let files = guc::ssl_files();
    if files.iter().all(String::is_empty) {
        return Ok(None);
    }
    let names = ["ca", "cert", "key"];
    if let Some((name, _)) = names.iter().zip(&files).find(|(_, file)| file.is_empty()) {
        return Err(format!(
            "\"replication_ssl_{name}_file\" is not set, but others of the three settings for certificates are"
        ));
    }
    let [ca, cert, key] = files.map(PathBuf::from);
    let private = |e| format!("could not use \"replication_ssl_key_file\": {e}");
    secret::open(&key).map_err(private)?;
    Credentials::of_files(&Files { ca, cert, key }).map(Some)
}

/// What a server shows that knows no secret.
///
/// # Errors
/// The system has no random numbers.
pub fn stranger() -> Result<Trust, String> {
    let trust = secret::random().and_then(|secret| Trust::of_secrets(vec![secret]));
    trust.map_err(|e| e.to_string())
}
