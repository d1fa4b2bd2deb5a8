//! Keeps the group's settings and rules of access in force on this server. The files are described
//! in `src/core/datadir/configuration.rs`.
//!
//! A client's process inherits its rules from the postmaster, and may then wait for its member to
//! catch up. So it compares them with the files before it authenticates its client.

use crate::pg::configuration::{self as pg, Lines};
use crate::pg::guard::{PgError, Result, internal};
use crate::pg::{latch, shmem};
use pgr_core::codec::Codec;
use pgr_core::datadir::configuration::{self as files, Change, FOLDER, File};
use std::cell::Cell;
use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::path::Path;

const RULES: [File; 2] = [File::Hba, File::Ident];

thread_local! {
    /// Version of the group's file that this process has given to the tokenizer last.
    static READ: Cell<u64> = const { Cell::new(0) };
    /// Versions of the [`RULES`] that are in force in this process.
    static LOADED: [Cell<u64>; 2] = const { [Cell::new(0), Cell::new(0)] };
    /// Whether the login of this process began while the member was not open.
    static CAME_EARLY: Cell<bool> = const { Cell::new(false) };
}

fn data_dir() -> &'static Path {
    Path::new(shmem::DATA_DIR)
}

fn failed(error: io::Error) -> PgError {
    let message = format!("could not access the group's configuration in \"{FOLDER}\": {error}");
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => PgError::new("53100", message),
        _ => PgError::new("58030", message),
    }
}

/// Whether this server has any setting or rule of a group.
pub fn exists() -> Result<bool> {
    files::exists(data_dir()).map_err(failed)
}

/// Makes an encoded [`Change`]. A helper calls this at its turn, and commits afterwards.
///
/// The file comes before its WAL record. So a base backup that has the commit either has begun
/// after the file was written, or has the record.
pub fn apply(message: &[u8]) -> Result<()> {
    let change = Change::decoded(message)
        .ok_or_else(|| internal("a message about the configuration is damaged"))?;
    let (file, content) = change.result(data_dir()).map_err(failed)?;
    file.write(data_dir(), &content).map_err(failed)?;
    latch::stop_point(c"replication-configuration-file");
    pg::log(&file.record(&content))?;
    pg::reload_server();
    Ok(())
}

/// Redoes a WAL record, if [`apply`] has written it.
pub fn redo(record: &[u8]) -> Result<()> {
    let Some((file, content)) = File::of_record(record) else {
        return Ok(());
    };
    if file.read(data_dir()).map_err(failed)? != content {
        file.write(data_dir(), content).map_err(failed)?;
        pg::reload_server();
    }
    Ok(())
}

/// A number that tells contents apart. It is 0 if the group has no such rules.
fn version(content: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(content);
    if content.is_empty() {
        0
    } else {
        hasher.finish()
    }
}

/// Adds the group's rules to the member's own. They replace those about connections over TCP.
pub fn add_rules(file: File, lines: &mut Lines) -> Result<()> {
    let content = match file.read(data_dir()) {
        Ok(content) => content,
        Err(error) => return lines.add_error(file, &failed(error).message()),
    };
    READ.set(version(&content));
    if content.is_empty() {
        return Ok(());
    }
    if file == File::Hba {
        lines.drop_hosts();
    }
    lines.add(file, &content)
}

/// Notes that the lines of the last [`add_rules`] are in force.
pub fn rules_loaded(file: File) {
    LOADED.with(|loaded| loaded[usize::from(file == File::Ident)].set(READ.get()));
}

fn is_outdated(file: &File) -> bool {
    let loaded = LOADED.with(|loaded| loaded[usize::from(*file == File::Ident)].get());
    !(file.read(data_dir())).is_ok_and(|content| version(&content) == loaded)
}

/// Gives this process the rules that the files have now. If that fails, only a client at the Unix
/// socket may go on, with the old ones: somebody must be able to mend the server.
pub fn before_authentication() -> Result<()> {
    CAME_EARLY.set(!shmem::group().is_open());
    for file in RULES.into_iter().filter(is_outdated) {
        if !pg::load_rules(file)? && pg::client_uses_tcp() {
            let message = "this member can't load the rules of access of its replication group";
            return Err(PgError::new("57P03", message)
                .hint("Connect to another member. The server's log has the cause."));
        }
    }
    Ok(())
}

/// Refuses a client that was authenticated by rules which its member has replaced while it caught
/// up. To be called after the check that the member is open.
pub fn check_authenticated() -> Result<()> {
    if CAME_EARLY.get() && pg::client_uses_tcp() && RULES.iter().any(is_outdated) {
        let message = "the rules of access have changed during the login";
        return Err(PgError::new("57P03", message).hint("Try again."));
    }
    Ok(())
}
