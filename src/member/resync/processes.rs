//! The processes that read and write the files of a new copy, while the coordinators go on voting.

use super::socket::ToCoordinator;
use crate::pg::background::Background;
use crate::pg::databases::of_worker;
use crate::pg::guard::{PgError, Result};
use crate::pg::{backend, latch, query, resync, shmem, transaction};
use crate::process::databases;
use pgr_core::datadir::resync_files::archive::{self, Packer, Tablespaces};
use pgr_core::datadir::resync_files::{self, TABLESPACES};
use pgr_core::moving::transfer::CHUNK_BYTES;
use std::fs;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

fn failed(error: io::Error) -> PgError {
    PgError::new("58030", error.to_string())
}

fn connect_to_database() -> Result<()> {
    let folders = resync_files::database_folders(Path::new(shmem::DATA_DIR)).map_err(failed)?;
    let any = databases::any().or_else(|| folders.keys().next().copied());
    backend::start_helper(any.unwrap_or_default())
}

/// Finds the names of tablespaces. A link without a name is what a crash has left.
fn named(oids: Vec<u32>) -> Result<Tablespaces> {
    let mut tablespaces = Tablespaces::new();
    for oid in oids {
        transaction::begin()?;
        let name = query::first(&format!(
            "SELECT spcname FROM pg_tablespace WHERE oid = {oid}"
        ))?;
        transaction::commit()?;
        tablespaces.insert(oid, name.unwrap_or_default());
    }
    Ok(tablespaces)
}

/// Main function of the process that sends a base backup of this server.
pub fn sender() -> Result<()> {
    let socket = ToCoordinator::connect(Background::Sender).map_err(failed)?;
    connect_to_database()?;
    let mut packer = Packer {
        data_dir: Path::new(shmem::DATA_DIR),
        pages: resync::PAGES,
        out: BufWriter::with_capacity(CHUNK_BYTES, socket),
    };
    let sent = send(&mut packer);
    let reason = sent.as_ref().err().map(PgError::message);
    let finished = packer.finish(reason.as_deref().map_or(Ok(()), Err));
    sent.and(finished.map_err(failed))
}

fn send(packer: &mut Packer<impl Write>) -> Result<()> {
    let last_change = || {
        fs::metadata(TABLESPACES)
            .and_then(|m| m.modified())
            .map_err(failed)
    };
    let before = last_change()?;
    let homes = resync_files::database_homes(packer.data_dir).map_err(failed)?;
    let tablespaces = named(resync_files::tablespaces(packer.data_dir).map_err(failed)?)?;
    resync::backup_start()?;
    let size = packer.sizes(&tablespaces);
    shmem::server().copy_sizes[of_worker() as usize].store(size.map_err(failed)?, Relaxed);
    packer.data(&tablespaces).map_err(failed)?;
    latch::fail_point(c"replication-copy-send")?;
    // The copy has all commits up to the end of the backup, and needs the group log from there on.
    let gid = shmem::order().shown();
    shmem::server().copy_gids[of_worker() as usize].store(gid.0 + 1, Relaxed);
    let label = resync::backup_stop()?;
    // Redo of CREATE TABLESPACE would use this server's location on the other one.
    if last_change()? != before {
        return Err(PgError::new(
            "55000",
            "a tablespace was created or dropped meanwhile",
        ));
    }
    // Redo would copy the database from a folder that the copy may lack.
    let now = resync_files::database_homes(packer.data_dir).map_err(failed)?;
    if (now.iter()).any(|(oid, home)| homes.get(oid).is_some_and(|before| before != home)) {
        let message = "a database was moved to another tablespace meanwhile";
        return Err(PgError::new("55000", message));
    }
    if !shmem::group().may_have_previous_release() {
        packer.offer(&super::offer::make()?).map_err(failed)?;
    }
    let mut nth = 0;
    while let Some(segment) = resync::backup_segment(nth)? {
        packer.wal(&segment).map_err(failed)?;
        nth += 1;
    }
    packer
        .file("backup_label", &mut label.as_bytes())
        .map_err(failed)
}

/// Main function of the process that stores a copy. It answers with one line, which is empty if
/// the copy is whole.
pub fn receiver() -> Result<()> {
    let data_dir = Path::new(shmem::DATA_DIR);
    let socket = ToCoordinator::connect(Background::Receiver).map_err(failed)?;
    let oids = resync_files::tablespaces(data_dir).map_err(failed)?;
    // The database may be damaged, so the process enters it only for names.
    if !oids.is_empty() {
        connect_to_database()?;
    }
    let own = named(oids)?;
    let mut stream = BufReader::with_capacity(CHUNK_BYTES, socket);
    // Only a process that the coordinator has accepted gets bytes.
    stream.fill_buf().map_err(failed)?;
    let stored = resync_files::lock(data_dir).and_then(|_lock| {
        resync_files::discard(data_dir)?;
        let stored = archive::unpack(data_dir, &own, &mut stream);
        stored.or_else(|error| resync_files::discard(data_dir).and(Err(error)))
    });
    let answer = stored.err().map_or_else(String::new, |e| e.to_string());
    // If the coordinator does not listen any more, it has logged the reason.
    let _ = writeln!(stream.get_mut(), "{answer}");
    Ok(())
}
