//! Keeps the server's copies of the secret and the certificates equal to what the user has given.
//!
//! The files are polled. Kubernetes replaces a link above a file and editors replace the file
//! itself, so a notification about the file would miss both.

use super::log::say;
use super::options::Options;
use super::secret::{self, SecretSource};
use super::tls;
use crate::target::REFUSED;
use local_group::Result;
use pgr_core::gcs::egcs::secret::Secret;
use pgr_core::gcs::options::DEFAULT_SECRET;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The value of files that another program may be writing.
struct Watched<T> {
    what: &'static str,
    /// The value in force.
    value: T,
    /// The result of the last reading. It may have seen half a file.
    seen: Option<T>,
    /// Why the value could not be read or copied. The log has each reason once.
    trouble: Option<String>,
    /// Whether a reading after the first has succeeded. None does if only root may read the file.
    is_followed: bool,
}

impl<T: Clone + PartialEq> Watched<T> {
    fn new(what: &'static str, value: T) -> Watched<T> {
        Watched {
            what,
            value,
            seen: None,
            trouble: None,
            is_followed: false,
        }
    }

    fn stale(&self) -> Option<&'static str> {
        self.trouble.as_ref().map(|_| self.what)
    }

    fn refused(&self) -> Option<&'static str> {
        (self.is_followed && self.seen.is_none()).then_some(self.what)
    }

    /// Takes a value that two readings in a row have found, and offers it to `copy`. Returns
    /// whether that has changed the server's copy.
    fn refresh(&mut self, read: Result<T>, copy: impl Fn(&T) -> Result<bool>) -> bool {
        let before = std::mem::replace(&mut self.seen, read.as_ref().ok().cloned());
        self.is_followed |= read.is_ok();
        let copied = read.and_then(|value| {
            if before.as_ref() == Some(&value) {
                self.value = value;
            }
            copy(&self.value)
        });
        let trouble = copied.as_ref().err().map(ToString::to_string);
        if let Some(why) = trouble.as_ref().filter(|_| trouble != self.trouble) {
            say(&format!("{} stays as it is: {why}", self.what));
        }
        self.trouble = trouble;
        let has_changed = copied.unwrap_or(false);
        if has_changed {
            say(&format!("{} has changed", self.what));
        }
        has_changed
    }
}

struct Files {
    data: PathBuf,
    secret: Option<(SecretSource, Watched<Vec<Secret>>)>,
    tls: Option<(tls::CertificateFiles, Watched<String>)>,
}

/// The main thread and the thread for signals share this. Its lock also guards the copies.
#[derive(Clone)]
pub struct Watch(Arc<Mutex<Files>>);

impl Watch {
    /// Reads the files for the first time. Only now is a bad one an error.
    pub fn begin(options: &Options) -> Result<Watch> {
        let mut files = Files {
            data: options.data.clone(),
            secret: None,
            tls: None,
        };
        if let Some(source) = &options.secret {
            source.warn_if_open();
            files.secret = Some((source.clone(), Watched::new("the secret", source.read()?)));
        }
        if let Some(source) = &options.tls {
            files.tls = Some((
                source.clone(),
                Watched::new("the certificate", source.read()?),
            ));
        }
        Ok(Watch(Arc::new(Mutex::new(files))))
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Empty if the user has given none.
    pub fn secrets(&self) -> Vec<Secret> {
        (self.files().secret.as_ref()).map_or_else(Vec::new, |(_, secrets)| secrets.value.clone())
    }

    pub fn store_secret(&self) -> Result<()> {
        let files = self.files();
        match &files.secret {
            Some((_, secrets)) => secret::store(&files.data, &secrets.value).map(drop),
            None => Ok(()),
        }
    }

    /// Without certificates of the user's, this removes the copy that an earlier start has left.
    pub fn store_certificates(&self) -> Result<()> {
        let files = self.files();
        match &files.tls {
            Some((_, content)) => tls::store(&files.data, &content.value).map(drop),
            None => {
                // Usually there is none.
                let _ = std::fs::remove_file(files.data.join(tls::COPY));
                Ok(())
            }
        }
    }

    /// Reads the files again, and mends the copies that exist. Returns whether the server must
    /// reload.
    ///
    /// A server that leaves its group removes its secret, and must stay without one. If it begins
    /// a new group, it makes one up, which no other machine has. This replaces that one, too.
    pub fn refresh(&self) -> bool {
        let Files { data, secret, tls } = &mut *self.files();
        let has_new_certificate = tls.as_mut().is_some_and(|(source, content)| {
            content.refresh(source.read(), |content| {
                Ok(data.join(tls::COPY).exists() && tls::store(data, content)?)
            })
        });
        has_new_certificate
            | secret.as_mut().is_some_and(|(source, secrets)| {
                secrets.refresh(source.read(), |secrets| {
                    Ok(data.join(DEFAULT_SECRET).exists() && secret::store(data, secrets)?)
                })
            })
    }

    /// Tells `pgr status` which files the last reading could not take. The log says so, too, so a
    /// note that can't be written is no error.
    pub fn note_refusals(&self) {
        let Files { data, secret, tls } = &*self.files();
        let (secret, tls) = (
            secret.as_ref().map(|it| &it.1),
            tls.as_ref().map(|it| &it.1),
        );
        let lines = [
            [
                secret.and_then(Watched::refused),
                tls.and_then(Watched::refused),
            ],
            [
                secret.and_then(Watched::stale),
                tls.and_then(Watched::stale),
            ],
        ];
        let lines = lines.map(|names| Vec::from_iter(names.into_iter().flatten()).join(" and "));
        let (file, note) = (data.join(REFUSED), lines.join("\n").trim_end().to_owned());
        if std::fs::read_to_string(&file).unwrap_or_default() != note {
            let _ = std::fs::write(file, note);
        }
    }

    /// Puts the files into force now, when the user says that they are complete. It reads them
    /// twice, because a value counts only when two readings in a row have found it.
    pub fn refresh_at_once(&self) {
        self.refresh();
        self.refresh();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::wrong;

    #[test]
    fn a_value_counts_when_two_readings_in_a_row_have_found_it() {
        let mut watched = Watched::new("the value", "old");
        watched.refresh(Err(wrong("it", "only for root")), |_| Ok(false));
        assert_eq!(
            (watched.refused(), watched.stale()),
            (None, Some("the value"))
        );
        for (read, in_force) in [
            (Some("ha"), "old"),
            (Some("half"), "old"),
            (None, "old"),
            (Some("half"), "old"),
            (Some("new"), "old"),
            (Some("new"), "new"),
            (None, "new"),
        ] {
            watched.refresh(read.ok_or_else(|| wrong("it", "gone")), |_| Ok(false));
            assert_eq!(watched.value, in_force);
            assert_eq!(watched.refused().is_some(), read.is_none());
        }
    }
}
