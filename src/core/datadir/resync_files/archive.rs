//! The data of a server as a stream of records, and how the stream becomes a copy.
//!
//! A record is its kind u8, its length u32 (little endian), and its content. Only a stream that
//! ends with [`END`] is whole.

use super::files::{list, name, sync};
use super::locations::free_in;
use super::relations::{Discarded, Name, Pages};
use super::space::advice;
use super::{
    DATA, HISTORY, OFFERED, SPARE_TABLESPACES, STAGED, TABLESPACES, WAL, folder, version_folders,
};
use crate::codec::Codec;
use crate::datadir::missing::found;
use crate::datadir::offer::Offer;
use crate::datadir::room::Needs;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

/// The path of a folder.
const FOLDER: u8 = 1;
/// The path of a file.
const FILE: u8 = 2;
/// The next bytes of that file.
const BYTES: u8 = 3;
/// The OID of a tablespace, a space, and its name.
const TABLESPACE: u8 = 4;
/// Why the sender has given up.
const ERROR: u8 = 5;
const END: u8 = 6;
/// The size of a tablespace, a space, and its name; without a name, that of the data directory.
/// These records come first.
const SIZE: u8 = 7;

const CONTENT_BYTES_MAX: usize = 256 << 10;
/// A file is synced after so many bytes, so that no single sync holds up the group log for long.
const SYNC_BYTES: usize = 32 << 20;

/// Folders whose content a base backup leaves out, as in basebackup.c.
const EMPTY: [&str; 8] = [
    "pg_dynshmem",
    "pg_notify",
    "pg_replslot",
    "pg_serial",
    "pg_snapshots",
    "pg_stat_tmp",
    "pg_subtrans",
    WAL,
];

/// Names of a server's tablespaces, by OID.
pub type Tablespaces = BTreeMap<u32, String>;

fn invalid(what: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("the copy has {what}"))
}

/// The files and folders in a folder that belong into a copy.
fn sent_entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut entries = list(folder)?;
    let discarded = Discarded::among(entries.iter().map(|entry| name(entry)));
    entries.retain(|entry| {
        let name = name(entry);
        let is_passing = name.starts_with("pgsql_tmp") || name.starts_with("pg_internal.init");
        !(name.is_empty() || is_passing || discarded.has(name))
    });
    Ok(entries)
}

/// The segment of a relation that lies at this path in the data directory.
fn segment_at(path: &str) -> Option<u32> {
    let ((top, _), (_, file)) = (path.split_once('/')?, path.rsplit_once('/')?);
    let has_relations = ["base", "global", TABLESPACES].contains(&top);
    Some(Name::parse(file).filter(|_| has_relations)?.segment)
}

/// The bytes of the files that [`Packer::data`] would add now.
pub fn size(data_dir: &Path, tablespaces: impl IntoIterator<Item = u32>) -> io::Result<u64> {
    let tops = DATA.iter().filter(|top| has_files(top));
    let own = size_below(Vec::from_iter(tops.map(|top| data_dir.join(top))))?;
    let sizes = tablespaces
        .into_iter()
        .map(|oid| tablespace_size(data_dir, oid));
    Ok(own + sizes.sum::<io::Result<u64>>()?)
}

fn link(oid: u32) -> PathBuf {
    Path::new(TABLESPACES).join(oid.to_string())
}

fn tablespace_size(data_dir: &Path, oid: u32) -> io::Result<u64> {
    size_below(version_folders(data_dir, &data_dir.join(link(oid)))?)
}

fn size_below(mut paths: Vec<PathBuf>) -> io::Result<u64> {
    let mut bytes = 0;
    while let Some(path) = paths.pop() {
        match found(fs::metadata(&path))? {
            Some(folder) if folder.is_dir() => paths.extend(sent_entries(&path)?),
            Some(file) => bytes += file.len(),
            None => {}
        }
    }
    Ok(bytes)
}

/// Whether a part of [`DATA`] is sent as it is.
fn has_files(top: &str) -> bool {
    !EMPTY.contains(&top) && top != TABLESPACES
}

/// Writes the stream.
pub struct Packer<'a, W> {
    /// The data directory.
    pub data_dir: &'a Path,
    /// How its pages are checked.
    pub pages: Pages,
    /// The stream.
    pub out: W,
}

impl<W: Write> Packer<'_, W> {
    fn record(&mut self, kind: u8, content: impl AsRef<[u8]>) -> io::Result<()> {
        let content = content.as_ref();
        self.out.write_all(&[kind])?;
        self.out.write_all(&(content.len() as u32).to_le_bytes())?;
        self.out.write_all(content)
    }

    /// Tells the receiver what room each of its disks needs. Returns the sum.
    pub fn sizes(&mut self, tablespaces: &Tablespaces) -> io::Result<u64> {
        let mut sum = size(self.data_dir, [])?;
        self.record(SIZE, format!("{sum} "))?;
        for (oid, tablespace) in tablespaces {
            let bytes = tablespace_size(self.data_dir, *oid)?;
            self.record(SIZE, format!("{bytes} {tablespace}"))?;
            sum += bytes;
        }
        Ok(sum)
    }

    /// Adds all data but WAL. A base backup must be running, whose WAL mends what changes
    /// meanwhile.
    pub fn data(&mut self, tablespaces: &Tablespaces) -> io::Result<()> {
        for top in DATA {
            if has_files(top) {
                self.tree(top)?;
            } else {
                self.record(FOLDER, top)?;
            }
        }
        for (oid, tablespace) in tablespaces {
            self.record(TABLESPACE, format!("{oid} {tablespace}"))?;
            let link = format!("{TABLESPACES}/{oid}");
            for version in version_folders(self.data_dir, &self.data_dir.join(&link))? {
                self.tree(&format!("{link}/{}", name(&version)))?;
            }
        }
        self.record(FOLDER, format!("{WAL}/archive_status"))?;
        let wal = list(&self.data_dir.join(WAL))?;
        let mut histories = wal.iter().map(|f| name(f)).filter(|f| f.ends_with(HISTORY));
        histories.try_for_each(|history| self.wal(history))
    }

    fn tree(&mut self, path: &str) -> io::Result<()> {
        let Some(mut file) = found(File::open(self.data_dir.join(path)))? else {
            return Ok(());
        };
        if path == "global/pg_control" {
            return self.control_file(path);
        }
        if !file.metadata()?.is_dir() {
            return match segment_at(path) {
                Some(segment) => self.relation(path, &file, segment),
                None => self.file(path, &mut file),
            };
        }
        self.record(FOLDER, path)?;
        let entries = sent_entries(&self.data_dir.join(path))?;
        (entries.iter()).try_for_each(|entry| self.tree(&format!("{path}/{}", name(entry))))
    }

    fn relation(&mut self, path: &str, file: &File, segment: u32) -> io::Result<()> {
        let pages = self.pages;
        self.checked_file(path, &mut &*file, |offset, chunk| {
            match pages.check((file, segment), offset, chunk)? {
                None => Ok(()),
                Some(page) => Err(io::Error::other(format!(
                    "block {page} in file \"{path}\" of the provider is damaged"
                ))),
            }
        })
    }

    /// A read that meets a checkpoint's write may be torn, and WAL does not mend this file.
    fn control_file(&mut self, path: &str) -> io::Result<()> {
        loop {
            let content = fs::read(self.data_dir.join(path))?;
            if content == fs::read(self.data_dir.join(path))? {
                return self.file(path, &mut &content[..]);
            }
        }
    }

    /// Adds a file with this content.
    pub fn file(&mut self, path: &str, content: &mut dyn Read) -> io::Result<()> {
        self.checked_file(path, content, |_, _| Ok(()))
    }

    /// The file ends with its first short chunk, so all chunks begin with a page.
    fn checked_file(
        &mut self,
        path: &str,
        content: &mut dyn Read,
        check: impl Fn(u64, &mut [u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.record(FILE, path)?;
        let mut chunk = Vec::with_capacity(CONTENT_BYTES_MAX);
        for offset in (0..).step_by(CONTENT_BYTES_MAX) {
            chunk.clear();
            (content.take(CONTENT_BYTES_MAX as u64)).read_to_end(&mut chunk)?;
            check(offset, &mut chunk)?;
            if !chunk.is_empty() {
                self.record(BYTES, &chunk)?;
            }
            if chunk.len() < CONTENT_BYTES_MAX {
                break;
            }
        }
        Ok(())
    }

    /// Adds the configuration that a newcomer takes from this server.
    pub fn offer(&mut self, offer: &Offer) -> io::Result<()> {
        self.file(OFFERED, &mut &offer.encoded()[..])
    }

    /// Adds a file of `pg_wal`. The sender archives it, so the receiver must not.
    pub fn wal(&mut self, name: &str) -> io::Result<()> {
        let path = format!("{WAL}/{name}");
        self.file(&path, &mut File::open(self.data_dir.join(&path))?)?;
        self.record(FILE, format!("{WAL}/archive_status/{name}.done"))
    }

    /// Ends the stream, as whole or with the reason why it is not.
    pub fn finish(mut self, result: Result<(), &str>) -> io::Result<()> {
        match result {
            Ok(()) => self.record(END, "")?,
            Err(reason) => self.record(ERROR, reason)?,
        }
        self.out.flush()
    }
}

/// Makes a durable copy of a stream. `own` are the tablespaces of this server.
pub fn unpack(data_dir: &Path, own: &Tablespaces, stream: &mut impl Read) -> io::Result<()> {
    match store(data_dir, own, stream) {
        Err(error) if error.kind() == ErrorKind::StorageFull => {
            Err(io::Error::other(format!("{error}: {}", advice(data_dir)?)))
        }
        stored => stored,
    }
}

fn store(data_dir: &Path, own: &Tablespaces, stream: &mut impl Read) -> io::Result<()> {
    let mut places = Places {
        data_dir,
        staged: BTreeMap::new(),
        folders: Vec::new(),
    };
    places.create(folder(data_dir))?;
    let (mut content, mut file, mut unsynced) = (Vec::new(), None::<File>, 0);
    let mut needs = Needs::default();
    loop {
        let kind = read_record(stream, &mut content)?;
        if kind != SIZE {
            check_room(&std::mem::take(&mut needs))?;
        }
        if let Some(file) = file
            .as_ref()
            .filter(|_| kind != BYTES || unsynced >= SYNC_BYTES)
        {
            file.sync_all()?;
            unsynced = 0;
        }
        let text = || String::from_utf8_lossy(&content);
        match (kind, file.take()) {
            (BYTES, Some(open)) => {
                file.insert(open).write_all(&content)?;
                unsynced += content.len();
            }
            (FILE, _) => file = Some(File::create(places.of(&text())?)?),
            (FOLDER, _) => places.create(places.of(&text())?)?,
            (SIZE, _) => places.need(&text(), own, &mut needs)?,
            (TABLESPACE, _) => places.tablespace(&text(), own)?,
            (ERROR, _) => return Err(io::Error::other(text())),
            (END, _) => return places.folders.iter().try_for_each(|f| sync(f)),
            _ => return Err(invalid("an unexpected record")),
        }
    }
}

fn check_room(needs: &Needs) -> io::Result<()> {
    let Some((folder, needed, free)) = needs.shortage() else {
        return Ok(());
    };
    let text = format!(
        "it needs {} MB, and only {} MB are free beside the old data in \"{}\"",
        needed.div_ceil(1 << 20),
        free >> 20,
        folder.canonicalize()?.display()
    );
    Err(io::Error::new(ErrorKind::StorageFull, text))
}

fn read_record(stream: &mut impl Read, content: &mut Vec<u8>) -> io::Result<u8> {
    let mut read = |into: &mut [u8]| match stream.read_exact(into) {
        Err(e) if e.kind() == ErrorKind::UnexpectedEof => Err(invalid("ended too early")),
        result => result,
    };
    let mut header = [0; 5];
    read(&mut header)?;
    let [kind, length @ ..] = header;
    let length = u32::from_le_bytes(length) as usize;
    if length > CONTENT_BYTES_MAX {
        return Err(invalid("a record that is too long"));
    }
    content.resize(length, 0);
    read(content).map(|()| kind)
}

/// Splits a record into its number and its name.
fn numbered<N: std::str::FromStr>(record: &str) -> Option<(N, &str)> {
    let (number, name) = record.split_once(' ')?;
    Some((number.parse().ok()?, name))
}

/// Where the parts of a copy go.
struct Places<'a> {
    data_dir: &'a Path,
    /// The folder for each link in `pg_tblspc`.
    staged: BTreeMap<PathBuf, PathBuf>,
    /// Folders with new entries.
    folders: Vec<PathBuf>,
}

impl Places<'_> {
    fn create(&mut self, folder: PathBuf) -> io::Result<()> {
        fs::create_dir(&folder)?;
        self.folders.push(folder);
        Ok(())
    }

    fn of(&self, path: &str) -> io::Result<PathBuf> {
        let path = Path::new(path);
        let is_plain = path.components().all(|c| matches!(c, Component::Normal(_)));
        if !is_plain
            || !DATA
                .iter()
                .chain([&OFFERED])
                .any(|top| path.starts_with(top))
        {
            return Err(invalid("a file outside of the data"));
        }
        let mut staged = self.staged.iter();
        let staged = staged.find_map(|(link, to)| Some(to.join(path.strip_prefix(link).ok()?)));
        Ok(staged.unwrap_or_else(|| folder(self.data_dir).join(path)))
    }

    /// The link to the location that a tablespace of this name has on this server.
    fn location(&self, name: &str, own: &Tablespaces) -> Option<PathBuf> {
        let (oid, _) = own.iter().find(|(_, own)| *own == name)?;
        Some(self.data_dir.join(link(*oid))).filter(|link| link.is_symlink())
    }

    fn need(&self, record: &str, own: &Tablespaces, needs: &mut Needs) -> io::Result<()> {
        let (bytes, name) = numbered(record).ok_or_else(|| invalid("a size that is no number"))?;
        let location = self.location(name, own).filter(|_| !name.is_empty());
        needs.add(location.as_deref().unwrap_or(self.data_dir), bytes, 0)
    }

    /// A tablespace goes to the location that its name has on this server, or else into the data
    /// directory.
    fn tablespace(&mut self, record: &str, own: &Tablespaces) -> io::Result<()> {
        let (oid, name) = numbered(record).ok_or_else(|| invalid("a tablespace without an OID"))?;
        let location = match self.location(name, own) {
            Some(location) => location,
            None => self.spare_location()?,
        };
        let location = location.canonicalize()?;
        // The link comes first, because the remains of an attempt are found by it.
        symlink(&location, folder(self.data_dir).join(link(oid)))?;
        found(fs::remove_dir_all(location.join(STAGED)))?;
        self.create(location.join(STAGED))?;
        self.staged.insert(link(oid), location.join(STAGED));
        self.folders.push(location);
        Ok(())
    }

    fn spare_location(&mut self) -> io::Result<PathBuf> {
        let spare = self.data_dir.join(SPARE_TABLESPACES);
        let location = free_in(&spare)?;
        fs::create_dir_all(&location)?;
        self.folders.extend([spare, self.data_dir.to_owned()]);
        Ok(location)
    }
}
