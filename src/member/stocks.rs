//! Keeps the unused values of sequences over an orderly restart. A failure only leaves a gap.

use crate::pg::{elog, shmem, sys};
use pgr_core::codec::Codec;
use pgr_core::datadir::stocks;
use pgr_core::gcs::egcs::members::Identity;
use pgr_core::locks::stock::Saved;
use std::path::Path;

/// Takes what the incarnation before this one has saved.
pub fn take(identity: &Identity) -> Saved {
    let stored = stocks::take(
        Path::new(shmem::DATA_DIR),
        (identity.member, identity.incarnation),
    );
    let bytes = stored.map_err(warn).ok().flatten();
    bytes
        .and_then(|bytes| Saved::decoded(&bytes))
        .unwrap_or_default()
}

/// Saves the values for the incarnation after this one.
pub fn save(identity: &Identity, saved: &Saved) {
    let of = (identity.member, identity.incarnation);
    stocks::write(Path::new(shmem::DATA_DIR), of, &saved.encoded()).unwrap_or_else(warn);
}

fn warn(error: std::io::Error) {
    let text = format!("could not keep the unused values of sequences over a restart: {error}");
    elog::log(sys::WARNING, &text);
}
