//! The configuration that comes with a copy ([`pgr_core::datadir::offer`]).

use crate::pg::guard::{PgError, Result};
use crate::pg::text::c_string;
use crate::pg::{configuration, guc, query, shmem, transaction};
use pgr_core::datadir::configuration::FOLDER;
use pgr_core::datadir::offer::{Files, Offer};
use pgr_core::datadir::resync_files;
use std::path::Path;
use std::{fs, io};

/// Reads this server's own configuration files. Called outside of transactions.
pub(super) fn make() -> Result<Offer> {
    let unreadable = |e| PgError::new("58030", format!("could not read the rules of access: {e}"));
    let mut offer = rules().map_err(unreadable)?;
    transaction::begin()?;
    // After an error in one line, no line counts as applied.
    let own = format!(
        r#"FROM pg_file_settings, lower(name COLLATE "C") key
           WHERE error IS NULL AND sourcefile NOT LIKE '%/{FOLDER}/%'"#
    );
    let names = format!("SELECT string_agg(DISTINCT key, ' ') {own}");
    let names = query::first_bytes(names.as_bytes(), None)?.unwrap_or_default();
    for name in names.to_bytes().split(|byte| *byte == b' ') {
        // The name of a parameter has no quotes.
        let start = format!("SELECT setting {own} AND key = '");
        let last = [start.as_bytes(), name, b"' ORDER BY seqno DESC"].concat();
        if let Some(value) = query::first_bytes(&last, None)? {
            let (name, category) = configuration::describe(&c_string(name)?);
            offer.add(&name, &category, value.to_bytes());
        }
    }
    transaction::commit()?;
    Ok(offer)
}

fn rules() -> io::Result<Offer> {
    let [_, hba, ident] = guc::files();
    let mut offer = Offer::default();
    offer.hba = fs::read(hba)?;
    offer.ident = pgr_core::datadir::missing::found(fs::read(ident))?.unwrap_or_default();
    Ok(offer)
}

/// Gives an empty server the configuration of the copy that it has just received. The server
/// reloads its files when it takes the data.
pub(super) fn take() -> io::Result<()> {
    let [settings, hba, ident] = &guc::files();
    let files = Files {
        settings,
        hba,
        ident,
    };
    resync_files::offer(Path::new(shmem::DATA_DIR))?.map_or(Ok(()), |offer| offer.install(files))
}
