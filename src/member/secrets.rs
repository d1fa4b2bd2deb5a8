//! The secrets of a running member: follows their file, and the others in a change of the secret.

use super::interrupts::is_reloaded;
use super::{site, trust};
use crate::pg::{elog, guc, shmem, sys};
use pgr_core::gcs::egcs::rotation::{Fingerprints, Others, Rotation};
use pgr_core::gcs::egcs::tls::Trust;
use pgr_core::runtime::secret;
use pgr_core::shmem::clock;
use std::path::Path;

pub(super) struct Secrets {
    rotation: Rotation,
    /// [`guc::reloads`] when secrets and certificates were read last.
    reloads: u32,
}

impl Secrets {
    /// `trust` is what the member has begun with.
    pub fn new(trust: &Trust) -> Secrets {
        let former = secret::load_former(Path::new(shmem::DATA_DIR));
        let configured = site::secret_file().and_then(|file| trust::read_secrets(&file));
        let rotation = Rotation::new(configured.unwrap_or_else(|_| trust.secrets.clone()), former);
        if rotation.former() != former {
            store_former(&rotation);
        }
        Secrets {
            rotation,
            reloads: guc::reloads(),
        }
    }

    pub fn fingerprints(&self) -> Fingerprints {
        self.rotation.fingerprints()
    }

    /// Called at each tick. Returns what the member shows and accepts from now on, if that is new.
    pub fn tick(&mut self) -> Option<Trust> {
        let renewed = self.renew().inspect_err(|error| {
            let news = format!("secret and certificates stay as they are: {error}");
            elog::log(sys::WARNING, &news);
        });
        renewed.ok()?
    }

    fn renew(&mut self) -> Result<Option<Trust>, String> {
        let is_reloaded = is_reloaded(&mut self.reloads);
        if !is_reloaded && self.rotation.former().is_none() {
            return Ok(None);
        }
        let mut next = self.rotation.clone();
        if is_reloaded {
            next.reload(trust::read_secrets(&site::secret_file()?)?);
        }
        next.advance(&others(), clock::now());
        let is_new = is_reloaded || next.in_force() != self.rotation.in_force();
        let trust = is_new.then(|| trust::of_secrets(next.in_force()));
        let trust = trust.transpose()?;
        if is_reloaded || next.former() != self.rotation.former() {
            store_former(&next);
        }
        let news = match (self.rotation.former(), next.former()) {
            (None, Some(_)) => Some("keeps its former secret until the others have the new one"),
            (Some(_), None) => Some("no longer accepts its former secret"),
            _ => None,
        };
        if let Some(news) = news {
            elog::log(sys::LOG, &format!("replication group: this member {news}"));
        }
        self.rotation = next;
        Ok(trust)
    }
}

fn store_former(rotation: &Rotation) {
    if let Err(error) = secret::store_former(Path::new(shmem::DATA_DIR), rotation.former()) {
        let news = format!("could not note the group's former secret: {error}");
        elog::log(sys::WARNING, &news);
    }
}

fn others() -> Others {
    let (me, rows) = (shmem::group().me(), shmem::reports().health.get());
    let heard = rows
        .iter()
        .filter(|row| row.id != me.0 && row.state.is_some());
    Others {
        connected: Vec::from_iter(heard.map(|row| row.secrets)),
        members: rows.len(),
    }
}
