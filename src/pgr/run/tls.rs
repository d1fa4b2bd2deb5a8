//! Certificates for clients: one that a new data directory makes for itself, or the user's.

use crate::environment::{self, wrong};
use crate::new_member::during;
use local_group::Result;
use pgr_core::datadir::group_file;
use rcgen::{CertificateParams, DnType, KeyPair};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// These two are PostgreSQL's defaults.
const OWN_CERTIFICATE: &str = "server.crt";
pub const OWN_KEY: &str = "server.key";
/// The server's copy of the user's certificates and key. They share a file, so that they change in
/// one step. Base backups leave out a file whose name begins like this.
pub const COPY: &str = "pgsql_tmp.tls";

/// The user's files. The server gets a copy, because a mounted key seldom has the owner and the
/// mode that the server asks for.
#[derive(Clone)]
pub struct CertificateFiles {
    certificate: PathBuf,
    key: PathBuf,
}

impl CertificateFiles {
    pub fn of(
        certificate: Option<PathBuf>,
        key: Option<PathBuf>,
    ) -> Result<Option<CertificateFiles>> {
        match (certificate, key) {
            (Some(certificate), Some(key)) => Ok(Some(CertificateFiles { certificate, key })),
            (None, None) => Ok(None),
            (Some(_), None) => Err(wrong("--tls-cert-file", "it needs --tls-key-file")),
            (None, Some(_)) => Err(wrong("--tls-key-file", "it needs --tls-cert-file")),
        }
    }

    /// The content of the copy.
    pub fn read(&self) -> Result<String> {
        let read = |file: &Path, label: &str| match environment::read(file)? {
            text if has_whole(&text, label) => Ok(text + "\n"),
            _ => Err(wrong(
                &file.display().to_string(),
                format!("it has no {label} in PEM format, or only a part of one"),
            )),
        };
        let certificates = read(&self.certificate, "CERTIFICATE")?;
        let key = read(&self.key, "PRIVATE KEY")?;
        if is_foreign(&key, &certificates) {
            let certificate = self.certificate.display();
            let why = format!("this key does not belong to the first certificate in {certificate}");
            return Err(wrong(&self.key.display().to_string(), why));
        }
        // One file may have both. Its certificates must not come twice.
        Ok(if key == certificates {
            key
        } else {
            certificates + &key
        })
    }
}

/// Whether a text has such a block of PEM, and is not cut off in the middle of any.
fn has_whole(text: &str, label: &str) -> bool {
    let [begins, ends] = ["-----BEGIN ", "-----END "].map(|mark| text.matches(mark).count());
    begins == ends && text.matches(&format!("{label}-----")).count() >= 2
}

/// Whether the first certificate is for another key. Only the server can judge a key that is
/// encrypted, or of a rare kind.
///
/// A certificate has its public key as these very bytes. The parser of rustls would refuse those of
/// version 1, which PostgreSQL takes.
fn is_foreign(key: &str, certificates: &str) -> bool {
    let compare = || {
        let certificate = CertificateDer::from_pem_slice(certificates.as_bytes()).ok()?;
        let key = any_supported_type(&PrivateKeyDer::from_pem_slice(key.as_bytes()).ok()?).ok()?;
        let public = key.public_key()?;
        Some(
            !certificate
                .windows(public.len())
                .any(|part| part == &*public),
        )
    };
    compare().unwrap_or(false)
}

/// Arguments for a server that is to use the copy.
pub fn arguments() -> [String; 3] {
    [
        "--ssl=on".into(),
        format!("--ssl_cert_file={COPY}"),
        format!("--ssl_key_file={COPY}"),
    ]
}

/// Replaces the server's copy in one step. Returns whether it was different.
pub fn store(data: &Path, content: &str) -> Result<bool> {
    let file = data.join(COPY);
    if fs::read_to_string(&file).is_ok_and(|stored| stored == content) {
        return Ok(false);
    }
    write_private(&file, content).map_err(during(&format!("writing {}", file.display())))?;
    Ok(true)
}

/// Gives a new data directory a self-signed certificate, which does not expire. The key is for
/// ECDSA with SHA-256, because channel binding needs a signature with a hash.
pub fn make_own(data: &Path, host: &str) -> Result<()> {
    let step = "making a certificate for clients";
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(during(step))?;
    let names = [host.trim_matches(['[', ']']), "localhost"].map(String::from);
    let mut params = CertificateParams::new(names).map_err(during(step))?;
    params.distinguished_name.push(DnType::CommonName, host);
    let certificate = params.self_signed(&key).map_err(during(step))?;
    write_private(&data.join(OWN_KEY), &key.serialize_pem()).map_err(during(step))?;
    write_private(&data.join(OWN_CERTIFICATE), &certificate.pem()).map_err(during(step))
}

fn write_private(file: &Path, content: &str) -> io::Result<()> {
    group_file::replace_with_mode(file, content.as_bytes(), group_file::PRIVATE)
}

#[cfg(test)]
mod tests {
    use super::{has_whole, is_foreign};

    #[test]
    fn a_key_must_be_that_of_the_first_certificate() {
        let [(own, key), (other, _)] = [(); 2].map(|()| {
            let made = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
            (made.cert.pem(), made.signing_key.serialize_pem())
        });
        let all = format!("{key}{own}{other}").replace('\n', "\r\n");
        assert!(!is_foreign(&key, &own) && !is_foreign(&all, &all));
        assert!(is_foreign(&key, &other) && is_foreign(&key, &format!("{other}{own}")));
        assert!(!is_foreign(
            &key.replace("PRIVATE", "ENCRYPTED PRIVATE"),
            &other
        ));
    }

    #[test]
    fn a_file_that_is_being_written_is_not_taken() {
        let one = "-----BEGIN CERTIFICATE-----\r\nAA\r\n-----END CERTIFICATE-----\r\n";
        assert!(has_whole(one, "CERTIFICATE") && !has_whole(one, "PRIVATE KEY"));
        assert!(!has_whole(&one[..32], "CERTIFICATE"));
        assert!(!has_whole(&format!("{one}{}", &one[..32]), "CERTIFICATE"));
    }
}
