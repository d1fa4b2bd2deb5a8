//! `pg_group.config`: the settings and the rules of access that all members have.
//!
//! The folder has up to three files, with the names and the syntax of PostgreSQL's. They are data:
//! only the total order changes them, WAL has each new version, and a copy replaces them. Unlike
//! rows of a catalog, the postmaster can read them, and users without rights can't.

use super::auto_conf::{line, without};
use super::group_file::replace;
use super::resync_files::files::sync;
use crate::codec::{Codec, variants};
use crate::datadir::missing::found;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The folder in the data directory.
pub const FOLDER: &str = "pg_group.config";

const HEADER: &[u8] = b"# The settings of the replication group. Use ALTER SYSTEM ... FOR GROUP.\n";
/// Tells the WAL record of a file from other records of its type.
const RECORD_MAGIC: &[u8] = b"PGRC";

/// Beginnings of the names and categories of settings that describe one machine or its role.
const OWN: &[&str] = &[
    "File Locations",
    "Replication / Standby Servers",
    "Write-Ahead Log / Archive Recovery",
    "Write-Ahead Log / Recovery Target",
    "bonjour_name",
    "cluster_name",
    // A member with PostgreSQL 18.6 would not start with it.
    "composite_type_mismatch",
    "krb_server_keyfile",
    "listen_addresses",
    "log_directory",
    "pgr.backup_requests",
    "pgr.machine",
    "pgr.supervised",
    "pgr.trial",
    "port",
    "replication_drain",
    "replication_gcs",
    "replication_leader_priority",
    "replication_local_databases",
    "replication_member_role",
    "replication_provider",
    "replication_read_lease",
    "replication_resync",
    "replication_ssl_",
    "ssl_ca_file",
    "ssl_cert_file",
    "ssl_crl_",
    "ssl_dh_params_file",
    "ssl_key_file",
    "ssl_passphrase_",
    "synchronized_standby_slots",
    "synchronous_standby_names",
    "unix_socket_",
];

/// Whether each member has this setting for itself. The category is that of `pg_settings`.
#[must_use]
pub fn is_own(name: &str, category: &str) -> bool {
    // The prefix of an extension's setting can begin with anything.
    let is_named = |own: &str| name.starts_with(own) && name.contains('.') == own.contains('.');
    (OWN.iter()).any(|own| is_named(own) || category.starts_with(own))
}

/// Beginnings of the names and categories of settings that follow from the size of a machine, or
/// from a job that only it has.
const TUNING: &[&str] = &[
    "Query Tuning",
    "Reporting and Logging",
    "Resource Usage",
    "Statistics",
    "Vacuuming",
    "Write-Ahead Log / Archiving",
    "Write-Ahead Log / Checkpoints",
    "max_connections",
    "replication_helpers",
    "replication_imessage_buffers",
    "replication_lock_buffers",
    "replication_log_keep_size",
    "replication_max_helpers",
    // A data directory may have no certificate.
    "ssl",
    "wal_buffers",
];

/// It is in the category of memory, but every member must have room for a prepared transaction.
const NO_TUNING: &str = "max_prepared_transactions";

/// Whether members must agree in a setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Each has its own value.
    Own,
    /// A difference may be intended.
    Tuning,
    /// A difference is a problem. That holds for every setting that is not listed.
    Common,
}

impl Kind {
    /// The category is that of `pg_settings`.
    #[must_use]
    pub fn of(name: &str, category: &str) -> Kind {
        let is_tuning = |it: &&str| name.starts_with(it) || category.starts_with(it);
        if is_own(name, category) {
            Kind::Own
        } else if TUNING.iter().any(is_tuning) && name != NO_TUNING {
            Kind::Tuning
        } else {
            Kind::Common
        }
    }
}

/// Whether a configuration file can have this name. SET takes more, such as `a.b.c`.
#[must_use]
pub fn fits_file(name: &[u8]) -> bool {
    let is_letter = |byte: &u8| byte.is_ascii_alphabetic() || *byte == b'_' || !byte.is_ascii();
    name.splitn(2, |byte| *byte == b'.').all(|part| {
        part.first().is_some_and(is_letter)
            && part.iter().all(|b| is_letter(b) || b.is_ascii_digit())
    })
}

/// One of the files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum File {
    /// Parameters.
    Settings,
    /// Rules of client authentication.
    Hba,
    /// User name maps.
    Ident,
}

variants!(File { 1 => Settings, 2 => Hba, 3 => Ident });

impl File {
    /// The file of rules that has this name in ALTER SYSTEM.
    #[must_use]
    pub fn of_rules(name: &[u8]) -> Option<File> {
        match &*name.to_ascii_lowercase() {
            b"pg_hba" => Some(File::Hba),
            b"pg_ident" => Some(File::Ident),
            _ => None,
        }
    }

    /// Its name in the folder.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            File::Settings => "postgresql.conf",
            File::Hba => "pg_hba.conf",
            File::Ident => "pg_ident.conf",
        }
    }

    /// Its place.
    #[must_use]
    pub fn path(self, data_dir: &Path) -> PathBuf {
        data_dir.join(FOLDER).join(self.name())
    }

    /// Its content. An empty file and a missing one mean the same.
    pub fn read(self, data_dir: &Path) -> io::Result<Vec<u8>> {
        Ok(found(fs::read(self.path(data_dir)))?.unwrap_or_default())
    }

    /// Replaces it atomically and durably.
    pub fn write(self, data_dir: &Path, content: &[u8]) -> io::Result<()> {
        let folder = data_dir.join(FOLDER);
        fs::create_dir_all(&folder)?;
        sync(data_dir)?;
        replace(&folder, self.name(), content)
    }

    /// The data of the WAL record that gives it this content.
    #[must_use]
    pub fn record(self, content: &[u8]) -> Vec<u8> {
        [RECORD_MAGIC, &self.encoded(), content].concat()
    }

    /// Reverses [`File::record`]. `None` for any other record.
    #[must_use]
    pub fn of_record(record: &[u8]) -> Option<(File, &[u8])> {
        let mut rest = record.strip_prefix(RECORD_MAGIC)?;
        Some((File::get(&mut rest)?, rest))
    }
}

/// Whether there is any setting or rule.
pub fn exists(data_dir: &Path) -> io::Result<bool> {
    for file in [File::Settings, File::Hba, File::Ident] {
        if !file.read(data_dir)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// What one statement does. A file may be ahead of its member's GID, after a crash or in a base
/// backup. That does no harm: changes that are made again in their order have the same result.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Change {
    /// Sets a parameter, or resets it if there is no value.
    Set {
        name: Vec<u8>,
        value: Option<Vec<u8>>,
    },
    /// Replaces a whole file.
    Replace { file: File, content: Vec<u8> },
}

variants!(Change { 1 => Set { name, value }, 2 => Replace { file, content } });

impl Change {
    /// The file that it changes, and the new content.
    pub fn result(self, data_dir: &Path) -> io::Result<(File, Vec<u8>)> {
        let (name, value) = match self {
            Change::Replace { file, content } => return Ok((file, content)),
            Change::Set { name, value } => (name, value),
        };
        let old = File::Settings.read(data_dir)?;
        let mut lines = without(&name, old.trim_prefix(HEADER));
        lines.extend(value.iter().flat_map(|value| line(&name, value)));
        if !lines.is_empty() {
            lines = [HEADER, &lines].concat();
        }
        Ok((File::Settings, lines))
    }
}

/// The number of the first line of rules that reads another file, by a directive or with `@`.
/// Lines are continued, and split into tokens, as in `hba.c`.
#[must_use]
pub fn line_with_file(rules: &[u8]) -> Option<usize> {
    let (mut whole, mut first) = (Vec::new(), 1);
    let lines = rules.split(|byte| *byte == b'\n').chain([&[][..]]);
    for (number, mut line) in (1..).zip(lines) {
        while let [rest @ .., b'\r'] = line {
            line = rest;
        }
        let continued = line.strip_suffix(b"\\");
        whole.extend(continued.unwrap_or(line));
        if continued.is_some() {
            continue;
        }
        if names_file(&whole) {
            return Some(first);
        }
        whole.clear();
        first = number + 1;
    }
    None
}

fn names_file(line: &[u8]) -> bool {
    let (mut tokens, mut is_quoted) = (vec![Vec::new()], false);
    for &byte in line {
        is_quoted ^= byte == b'"';
        match byte {
            b'#' if !is_quoted => break,
            b' ' | b'\t' | b'\r' | b',' if !is_quoted => tokens.push(Vec::new()),
            _ => tokens.last_mut().expect("there is one").push(byte),
        }
    }
    let is_directive = |token: &Vec<u8>| {
        let word = Vec::from_iter(token.iter().copied().filter(|byte| *byte != b'"'));
        matches!(&*word, b"include" | b"include_dir" | b"include_if_exists")
    };
    let mut words = tokens.iter().filter(|token| !token.is_empty());
    words.next().is_some_and(is_directive) || tokens.iter().any(|t| matches!(**t, [b'@', _, ..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_files_are_found_in_every_spelling() {
        for (rules, line) in [
            ("host all all all md5\n\"include\" x", Some(2)),
            ("# a\r\nincl\\\r\nude_dir x\\", Some(2)),
            ("host all a,@b all md5", Some(1)),
            ("map \"@a #\" a@b # @c\nhost include all all md5", None),
        ] {
            assert_eq!(line_with_file(rules.as_bytes()), line, "{rules}");
        }
    }

    #[test]
    fn names_are_those_of_the_lexer_and_extensions_have_no_own_ones() {
        let names = ["a_1", "ä.b", "a.b.c", "a.b$", "a.", ""];
        let fit = names.map(|name| fits_file(name.as_bytes()));
        assert_eq!(fit, [true, true, false, false, false, false]);
        assert!(is_own("port", "") && is_own("pgr.supervised", "") && !is_own("portal.x", ""));
    }
}
