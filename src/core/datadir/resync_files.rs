//! A new copy of the data, and how it takes the place of the old data.
//!
//! The copy is a folder in `pg_group`, whose name tells how far it is:
//!
//! | name | meaning |
//! |---|---|
//! | `copy` | It is being made, while the server runs. |
//! | `whole` | It is on disk. The next start looks once more whether anything would be lost. |
//! | `copied` | The old data is being removed. |
//! | `adopted` | The copy is being moved into place. |
//!
//! Every step can be repeated, so a crash in between does no harm.
//!
//! Invariant: there are always a `PG_VERSION` and a `global/pg_control`, without which the server
//! does not start.

pub mod archive;
pub mod files;
pub mod locations;
pub mod relations;
mod space;

use super::database_list::List;
use super::group_file::{self, DIR, MEMBERS, State, replace};
use super::join_signal;
use super::offer::Offer;
use crate::codec::Codec;
use crate::datadir::missing::found;
use files::{BeforeChange, empty, list, merge, name, remove, sync};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const COPY: &str = "copy";
const WHOLE: &str = "whole";
const COPIED: &str = "copied";
const ADOPTED: &str = "adopted";
/// A file in `pg_group` that says that the member has not been online with its new copy yet.
const FRESH: &str = "fresh";
/// Files in a copy that stand for its [`Terms`].
const KEEPS_MEMBER: &str = "keeps_member";
const FOR_NEWCOMER: &str = "for_newcomer";
const DISPENSABLE: &str = "dispensable";
/// A file in a copy with its provider's [`Offer`].
const OFFERED: &str = "offered";
/// A file in `pg_group` with the databases of the copy that are not in its list.
const INHERITED: &str = "inherited";

/// The folder with the links to tablespaces.
pub const TABLESPACES: &str = "pg_tblspc";
/// The part of a copy that lies in a tablespace's location.
const STAGED: &str = "pg_group.copy";
/// Has the locations of tablespaces that only the provider had, until they are moved out.
const SPARE_TABLESPACES: &str = "pg_group.tablespaces";
pub(crate) const WAL: &str = "pg_wal";
/// End of the name of a timeline's history file.
pub(crate) const HISTORY: &str = ".history";
const VERSION: &str = "PG_VERSION";
const GLOBAL: &str = "global";
const CONTROL_FILE: &str = "pg_control";

/// What is replaced. The rest of a data directory is the member's own configuration, or belongs to
/// the server as it runs.
const DATA: [&str; 27] = [
    VERSION,
    GLOBAL,
    "backup_label",
    "base",
    "pg_commit_ts",
    "pg_dynshmem",
    "pg_group.collations",
    super::configuration::FOLDER,
    "pg_group.database",
    "pg_group.no_data",
    "pg_group.state",
    "pg_group.xacts",
    "pg_group.xids",
    "pg_logical",
    "pg_multixact",
    "pg_notify",
    "pg_replslot",
    "pg_serial",
    "pg_snapshots",
    "pg_stat",
    "pg_stat_tmp",
    "pg_subtrans",
    TABLESPACES,
    "pg_twophase",
    WAL,
    "pg_xact",
    group_file::RESTORED,
];

/// Takes no connections, so as a rule it is as initdb has made it.
const TEMPLATE0: u32 = 4;
/// Relations that initdb has made have files with lower numbers.
const FIRST_NORMAL_FILE: u32 = 16384;

/// What a server is with its copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Successor {
    /// It keeps its number, its votes and its log.
    SameMember,
    /// It joins its group again.
    NewMember,
    /// It has had no group, and joins that of the copy.
    Newcomer,
}

/// What a copy may replace.
#[derive(Clone, Debug)]
pub struct Terms {
    /// What becomes of the member.
    pub successor: Successor,
    /// Those of the [`unlisted`] databases that have nothing to lose.
    pub dispensable: BTreeSet<u32>,
}

/// What a start has done.
#[derive(PartialEq, Eq, Debug)]
pub enum Adoption {
    /// There was no whole copy.
    NoCopy,
    /// The copy was removed, for this reason.
    Refused(&'static str),
    /// The copy has replaced the data.
    Done {
        /// Replication slots of the old data, if this start has removed them.
        lost_slots: Vec<String>,
    },
}

/// Folder in which the copy is made.
#[must_use]
pub fn folder(data_dir: &Path) -> PathBuf {
    data_dir.join(DIR).join(COPY)
}

/// OIDs of the tablespaces that have a location.
pub fn tablespaces(data_dir: &Path) -> io::Result<Vec<u32>> {
    let links = list(&data_dir.join(TABLESPACES))?;
    Ok(links
        .iter()
        .filter_map(|link| name(link).parse().ok())
        .collect())
}

/// This server's part of a tablespace's location, which servers of other major versions may share.
fn version_folders(data_dir: &Path, location: &Path) -> io::Result<Vec<PathBuf>> {
    let prefix = format!("PG_{}_", fs::read_to_string(data_dir.join(VERSION))?.trim());
    let mut folders = list(location)?;
    folders.retain(|folder| name(folder).starts_with(&prefix));
    Ok(folders)
}

/// The folders of each database in all tablespaces, by its OID.
pub fn database_folders(data_dir: &Path) -> io::Result<BTreeMap<u32, Vec<PathBuf>>> {
    let mut folders = list(&data_dir.join("base"))?;
    for link in list(&data_dir.join(TABLESPACES))? {
        for version in version_folders(data_dir, &link)? {
            folders.extend(list(&version)?);
        }
    }
    let mut databases = BTreeMap::<u32, Vec<PathBuf>>::new();
    for folder in folders {
        if let Ok(oid) = name(&folder).parse() {
            databases.entry(oid).or_default().push(folder);
        }
    }
    Ok(databases)
}

/// Where each database has its catalogs, and since when. SET TABLESPACE changes both.
pub fn database_homes(data_dir: &Path) -> io::Result<BTreeMap<u32, Vec<(PathBuf, SystemTime)>>> {
    let mut homes = BTreeMap::<u32, Vec<_>>::new();
    for (oid, folders) in database_folders(data_dir)? {
        for folder in folders {
            if let Some(version) = found(fs::metadata(folder.join(VERSION)))? {
                homes
                    .entry(oid)
                    .or_default()
                    .push((folder, version.modified()?));
            }
        }
    }
    Ok(homes)
}

/// The configuration that has come with a whole copy. Release 0.6.0 sends none.
pub fn offer(data_dir: &Path) -> io::Result<Option<Offer>> {
    let decode = |bytes: Vec<u8>| Offer::decoded(&bytes).ok_or(io::ErrorKind::InvalidData.into());
    found(fs::read(folder(data_dir).join(OFFERED)))?
        .map(decode)
        .transpose()
}

/// The databases that have files, and are not known to be replicated.
pub fn unlisted(data_dir: &Path) -> io::Result<BTreeSet<u32>> {
    let mut databases = database_folders(data_dir)?;
    if let Some(state) = read_state(data_dir)? {
        for entry in List::read(data_dir, state.group, state.database.0).entries {
            databases.remove(&entry.oid);
        }
    }
    // The file of a dropped table stays until the next checkpoint, and is empty.
    let has_rows = |file: &PathBuf| {
        let is_new = name(file)
            .parse()
            .is_ok_and(|n: u32| n >= FIRST_NORMAL_FILE);
        is_new && fs::metadata(file).is_ok_and(|file| file.len() > 0)
    };
    for folder in databases.remove(&TEMPLATE0).unwrap_or_default() {
        if list(&folder)?.iter().any(has_rows) {
            databases.entry(TEMPLATE0).or_default();
        }
    }
    Ok(databases.into_keys().collect())
}

/// Returns the reason why the data must not be replaced, if there is one.
fn obstacle(data_dir: &Path, terms: &Terms) -> io::Result<Option<&'static str>> {
    Ok(match (read_state(data_dir)?, terms.successor) {
        (Some(_), Successor::Newcomer) => Some("it has entered a group meanwhile"),
        (None, Successor::SameMember | Successor::NewMember) => Some("it has left its group"),
        _ if unlisted(data_dir)?.is_subset(&terms.dispensable) => None,
        _ => Some("it has other databases, which would be lost"),
    })
}

fn write_oids(folder: &Path, file: &str, oids: &BTreeSet<u32>) -> io::Result<()> {
    let lines: String = oids.iter().map(|oid| format!("{oid}\n")).collect();
    replace(folder, file, lines.as_bytes())
}

/// A file that can't be read has none, so that nothing is deleted.
fn read_oids(file: &Path) -> BTreeSet<u32> {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

/// The [`unlisted`] databases of the last copy, until [`forget_inherited`].
#[must_use]
pub fn inherited(data_dir: &Path) -> BTreeSet<u32> {
    read_oids(&data_dir.join(DIR).join(INHERITED))
}

/// Ends [`inherited`].
pub fn forget_inherited(data_dir: &Path) -> io::Result<()> {
    group_file::remove_file(&data_dir.join(DIR), INHERITED)
}

fn read_state(dir: &Path) -> io::Result<Option<State>> {
    State::read(dir).map_err(|e| io::Error::other(e.to_string()))
}

/// Takes the right to make or discard a copy, until the file is closed.
pub fn lock(data_dir: &Path) -> io::Result<File> {
    let file = File::create(data_dir.join(DIR).join("copy.lock"))?;
    let busy = |e| io::Error::other(format!("an earlier attempt has not ended: {e}"));
    file.try_lock().map_err(busy)?;
    Ok(file)
}

/// Whether there is anything to [`discard`].
#[must_use]
pub fn has_remains(data_dir: &Path) -> bool {
    [COPY, WHOLE]
        .iter()
        .any(|stage| data_dir.join(DIR).join(stage).exists())
}

/// Keeps the next start from using a whole copy.
pub fn withdraw(data_dir: &Path) -> io::Result<()> {
    let own = data_dir.join(DIR);
    found(fs::rename(own.join(WHOLE), own.join(COPY)))?.map_or(Ok(()), |()| sync(&own))
}

/// Removes a copy that has not begun to replace the data.
pub fn discard(data_dir: &Path) -> io::Result<()> {
    withdraw(data_dir)?;
    let copy = folder(data_dir);
    for link in list(&copy.join(TABLESPACES))? {
        remove(&link.join(STAGED), &mut || Ok(()))?;
    }
    remove(&copy, &mut || Ok(()))
}

/// Has the next start replace the data. The copy is whole and on disk.
pub fn complete(data_dir: &Path, terms: &Terms) -> io::Result<()> {
    let (_lock, own, copy) = (lock(data_dir)?, data_dir.join(DIR), folder(data_dir));
    let group = |dir| read_state(dir).map(|state| state.map(|state| state.group));
    if terms.successor != Successor::Newcomer && group(&copy)? != group(data_dir)? {
        return Err(io::Error::other(
            "the server that was copied belongs to another group",
        ));
    }
    let major = |dir: &Path| fs::read_to_string(dir.join(VERSION));
    let (theirs, ours) = (major(&copy)?, major(data_dir)?);
    if theirs != ours {
        return Err(io::Error::other(format!(
            "the server that was copied runs PostgreSQL {}, and this one {}",
            theirs.trim(),
            ours.trim()
        )));
    }
    match terms.successor {
        Successor::SameMember => replace(&copy, KEEPS_MEMBER, &[])?,
        Successor::Newcomer => replace(&copy, FOR_NEWCOMER, &[])?,
        Successor::NewMember => {}
    }
    write_oids(&copy, DISPENSABLE, &terms.dispensable)?;
    fs::rename(&copy, own.join(WHOLE))?;
    sync(&own)
}

fn terms_of(copy: &Path) -> io::Result<Terms> {
    let successor = match (
        copy.join(KEEPS_MEMBER).try_exists()?,
        copy.join(FOR_NEWCOMER).try_exists()?,
    ) {
        (true, _) => Successor::SameMember,
        (_, true) => Successor::Newcomer,
        _ => Successor::NewMember,
    };
    Ok(Terms {
        successor,
        dispensable: read_oids(&copy.join(DISPENSABLE)),
    })
}

/// Whether this member has not been online since a copy has replaced its data.
#[must_use]
pub fn is_fresh(data_dir: &Path) -> bool {
    data_dir.join(DIR).join(FRESH).exists()
}

/// Ends [`is_fresh`].
pub fn settle(data_dir: &Path) -> io::Result<()> {
    group_file::remove_file(&data_dir.join(DIR), FRESH)
}

/// Replaces the data if there is a whole copy. No other process of the server runs.
pub fn adopt(data_dir: &Path) -> io::Result<Adoption> {
    adopt_by(data_dir, &mut || Ok(()))
}

fn adopt_by(data_dir: &Path, step: BeforeChange) -> io::Result<Adoption> {
    let own = data_dir.join(DIR);
    let [whole, copied, adopted] = [WHOLE, COPIED, ADOPTED].map(|stage| own.join(stage));
    let mut lost_slots = Vec::new();
    if whole.exists() {
        // Only now can no session create a database any more.
        if let Some(obstacle) = obstacle(data_dir, &terms_of(&whole)?)? {
            return discard(data_dir).map(|()| Adoption::Refused(obstacle));
        }
        step()?;
        fs::rename(&whole, &copied)?;
        sync(&own)?;
    }
    if copied.exists() {
        let slots = list(&data_dir.join("pg_replslot"))?;
        lost_slots.extend(slots.iter().map(|slot| name(slot).to_owned()));
        if terms_of(&copied)?.successor == Successor::SameMember {
            super::crashes::forget(data_dir)?;
            super::diverged::remove(data_dir)?;
            replace(&own, FRESH, &[])?;
        } else {
            empty(&own, &[COPIED, MEMBERS], step)?;
            join_signal::give(data_dir)?;
        }
        remove_data(data_dir, step)?;
        step()?;
        fs::rename(&copied, &adopted)?;
        sync(&own)?;
    } else if !adopted.exists() {
        return Ok(Adoption::NoCopy);
    }
    for link in list(&adopted.join(TABLESPACES))? {
        merge(&link.join(STAGED), &link, step)?;
        remove(&link.join(STAGED), step)?;
    }
    for top in DATA {
        merge(&adopted.join(top), &data_dir.join(top), step)?;
    }
    sync(data_dir)?;
    write_oids(&own, INHERITED, &unlisted(data_dir)?)?;
    remove(&adopted, step)?;
    // Files that were copied to another device must not be copied again over newer data.
    sync(&own)?;
    Ok(Adoption::Done { lost_slots })
}

/// Folders stay, because they may be links or mount points.
fn remove_data(data_dir: &Path, step: BeforeChange) -> io::Result<()> {
    for link in list(&data_dir.join(TABLESPACES))? {
        for version in version_folders(data_dir, &link)? {
            remove(&version, step)?;
            sync(&link)?;
        }
    }
    // The next timeline must be higher than those of the old data.
    let wal = list(&data_dir.join(WAL))?;
    let mut kept: Vec<&str> = wal.iter().map(|file| name(file)).collect();
    kept.retain(|file| file.ends_with(HISTORY));
    kept.push(CONTROL_FILE);
    for top in DATA.iter().filter(|top| **top != VERSION) {
        match data_dir.join(top) {
            folder if folder.is_dir() => empty(&folder, &kept, step)?,
            file => remove(&file, step)?,
        }
    }
    sync(data_dir)
}

#[cfg(test)]
mod tests;
