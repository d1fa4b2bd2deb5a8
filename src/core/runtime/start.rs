//! Creation and restart of a member.
//!
//! The directory of a member has the file `identity` and the folder `log`. A log belongs to the
//! identity that names its member number. So the log is created first and the identity last.
//! Without an identity, the log's directory can only have remains of a failed attempt.

use super::backend::Backend;
use super::choice::{self, Choice};
use super::delivered::{self, Recorder};
use super::event_loop::Parts;
use super::log::LogFiles;
use super::nonce::Nonces;
use super::peers::Peers;
use super::rejoin;
use super::reread::Reread;
use super::start_error::StartError;
use crate::certifier::parameters::GroupParameters;
use crate::certifier::replicated::Birth;
use crate::coordinator::message::Capabilities;
use crate::coordinator::{Config as CoreConfig, Coordinator};
use crate::gcs::egcs::auth::Local;
use crate::gcs::egcs::disk::{Disk, FileDisk};
use crate::gcs::egcs::kind::{self, ByLibrary};
use crate::gcs::egcs::log::Checkpoint;
use crate::gcs::egcs::members::Identity;
use crate::gcs::egcs::reader::DiskReader;
use crate::gcs::egcs::tls::Trust;
use crate::gcs::egcs::{self, Node, recover};
use crate::group_state::MemberRole;
use crate::ids::{Gid, GroupId, Incarnation, MemberId};
use crate::moving::swap::message::RECORD_FILE;
use crate::release;
use bytes::Bytes;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Folder of the log, in the directory of a member.
pub const LOG_DIR: &str = "log";

/// Configuration of a member's server.
#[derive(Clone)]
pub struct Site {
    /// Directory of the member, `pg_group` in the data directory.
    pub dir: PathBuf,
    /// Address on which the server listens.
    pub listen: SocketAddr,
    /// Address at which the other members reach this server, `host:port`.
    pub address: String,
    /// The group's secret, and certificates.
    pub trust: Trust,
    /// Versions and architecture that must be equal on all members.
    pub fingerprint: String,
    /// The collation libraries that the database uses.
    pub collations: ByLibrary<bool>,
    /// Number of bytes of the group log that are kept for members that lag.
    pub log_keep_bytes: u64,
    /// Number of helpers that will report to the core.
    pub helpers: u32,
    /// Number of helpers for further databases.
    pub pool: u32,
    /// Selection of the I/O backend.
    pub backend: Choice,
    /// Capabilities of this server.
    pub capabilities: Capabilities,
    /// The [level](release) of the group, as this server has stored it.
    pub level: u8,
    /// The minor release of this server's PostgreSQL.
    pub minor: u8,
    /// What the member is meant to be.
    pub role: MemberRole,
    /// Parameters of the core; [`GroupParameters::default`] outside of tests.
    pub parameters: GroupParameters,
}

impl Site {
    /// Returns the identity of this server, if it has one.
    pub fn identity(&self) -> Result<Option<Identity>, StartError> {
        if !self.dir.is_dir() {
            return Ok(None);
        }
        Ok(Identity::load(&FileDisk::open(&self.dir))?)
    }

    /// What this server needs of the members that it connects to.
    pub(super) fn kind(&self) -> u64 {
        kind::needs(&self.fingerprint, self.collations)
    }

    /// Opens the directory of the member, and creates it if necessary.
    pub fn disk(&self) -> Result<FileDisk, StartError> {
        open(&self.dir)
    }

    fn log_dir(&self) -> PathBuf {
        self.dir.join(LOG_DIR)
    }

    /// Opens the log's directory after it was emptied.
    pub(super) fn fresh_log(&self) -> Result<FileDisk, StartError> {
        empty_log(&self.log_dir())
    }
}

fn open(dir: &Path) -> Result<FileDisk, StartError> {
    FileDisk::create_dir(dir)
        .map_err(|e| StartError::Io(format!("make directory {}", dir.display()), e))
}

fn empty_log(dir: &Path) -> Result<FileDisk, StartError> {
    let empty = || {
        let disk = FileDisk::create_dir(dir)?;
        for name in disk.list()? {
            disk.remove(&name)?;
        }
        disk.sync_dir()?;
        Ok(disk)
    };
    empty().map_err(|e| StartError::Io("empty the group log's directory".into(), e))
}

/// Creates a group of one member: this server, with number 1. Afterwards [`restart`] starts the
/// member.
pub fn bootstrap(site: &Site, group: GroupId, birth: Birth) -> Result<(), StartError> {
    let disk = site.disk()?;
    if Identity::load(&disk)?.is_some() {
        let why = io::Error::from(io::ErrorKind::AlreadyExists);
        return Err(StartError::Io(
            "form a group, this server has an identity".into(),
            why,
        ));
    }
    let member = MemberId(1);
    let state = Bytes::from(birth.checkpoint(&site.parameters));
    let birth = Checkpoint::birth(member, &site.address, Gid::ZERO, state);
    recover::create(&site.fresh_log()?, group, member, birth)?;
    let identity = Identity {
        group,
        member,
        incarnation: Incarnation(0),
        nonce: 0,
        address: site.address.clone(),
    };
    identity.store(&disk)?;
    Ok(())
}

/// A member that is ready for its event loop.
pub struct Started {
    /// Parts for [`super::event_loop::Loop::new`].
    pub parts: Parts<Node>,
    /// Identity of the member, with its new incarnation.
    pub identity: Identity,
    /// Reason why io_uring is not used, for one line in the log.
    pub no_uring: Option<io::Error>,
}

/// Begins a new incarnation of a member, durably, and reads its log. The member's data has all GIDs
/// up to `recovered`. The process and thread that runs the loop must call this function.
pub fn restart(site: &Site, recovered: Gid) -> Result<Started, StartError> {
    let disk = site.disk()?;
    let identity = Identity::load(&disk)?.filter(|i| i.member.0 != 0);
    let mut identity = identity.ok_or(StartError::Stranger)?;
    let (group, me) = (identity.group, identity.member);
    if let Some(why) = rejoin::renounced(&site.dir, me)? {
        return Err(StartError::Renounced(why));
    }
    if !identity.address.eq_ignore_ascii_case(&site.address) {
        return Err(StartError::Moved(me, identity.address));
    }
    let log_dir = site.log_dir();
    let (found, writer) = recover::recover(&FileDisk::open(&log_dir), group, me)?;
    identity.next_life(&disk)?;

    let io = |what: &'static str| move |e| StartError::Io(what.into(), e);
    let seed = Nonces::new()
        .and_then(|mut n| n.number())
        .map_err(io("read randomness"))?;
    // A passive member cuts its log like any member, even if its data stays behind.
    let is_beyond_data = found.marks.first().is_some_and(|m| m.gid > recovered);
    let newest = found.marks.last().filter(|_| is_beyond_data);
    let config = egcs::Config {
        group,
        me,
        incarnation: identity.incarnation,
        recovered: newest.map_or(recovered, |mark| mark.gid),
        fingerprint: site.fingerprint.clone(),
        keep_bytes: site.log_keep_bytes,
        seed: seed as u64,
    };
    let reader = DiskReader::new(FileDisk::open(&log_dir), group, me);
    let abstains = site.role == MemberRole::NonVoter;
    let joining = !(voted(&reader, &found, me) || abstains && !found.marks.is_empty());
    let mut gcs = Node::new(config, found, Box::new(reader)).map_err(StartError::Engine)?;
    if abstains {
        gcs.abstain();
    }
    if let Some(position) = delivered::read(&site.dir) {
        gcs.recall(position);
    }

    let mut core = Coordinator::new(CoreConfig {
        me,
        incarnation: identity.incarnation,
        group,
        recovered,
        helpers: site.helpers,
        pool: site.pool,
        joining,
        capabilities: site.capabilities,
        level: site.level,
        minor: site.minor,
        parameters: site.parameters,
    });
    core.start_as(site.role);
    if is_beyond_data {
        core.start_beyond_data();
    }
    let (backend, no_uring) = choice::open(site.backend).map_err(io("set io_uring up"))?;
    let local = Local {
        group,
        member: me,
        incarnation: identity.incarnation,
        kind: site.kind(),
        fingerprint: site.fingerprint.clone(),
        secrets: site.trust.secrets.clone(),
        takes_previous: release::may_have_previous(site.level),
    };
    let parts = Parts {
        gcs,
        core,
        peers: listen(local, site, &*backend)?,
        backend,
        log: LogFiles::open(&log_dir, writer).map_err(io("open the group log's directory"))?,
        reread: Reread::new(&log_dir, group, me),
        recorder: Recorder::start(&site.dir).map_err(io("start a thread"))?,
        address: site.address.clone(),
    };
    Ok(Started {
        parts,
        identity,
        no_uring,
    })
}

fn listen(local: Local, site: &Site, backend: &dyn Backend) -> Result<Peers, StartError> {
    let failed = |e| StartError::Io(format!("listen on {}", site.listen), e);
    let credentials = site.trust.credentials.clone();
    let peers = Peers::new(local, credentials, site.listen, backend);
    peers.map_err(failed)
}

/// Whether this member is a voter in the newest checkpoint. If it became a voter later, it starts
/// as a joining member. That does no harm, because the log then tells it that it votes.
fn voted(reader: &dyn egcs::reader::LogReader, found: &recover::Recovered, me: MemberId) -> bool {
    let newest = found
        .marks
        .last()
        .and_then(|mark| reader.checkpoint(*mark).ok());
    newest.is_some_and(|c| c.members.iter().any(|m| m.id == me && m.voter))
}

/// Whether the server with this directory has ever been in a group.
#[must_use]
pub fn has_had_log(dir: &Path) -> bool {
    dir.join(LOG_DIR).exists()
}

/// Lets the member in this directory start at another address from now on.
pub fn settle(dir: &Path, address: &str) -> Result<(), StartError> {
    let disk = open(dir)?;
    let mut identity = Identity::load(&disk)?.ok_or(StartError::Stranger)?;
    address.clone_into(&mut identity.address);
    identity.store(&disk)?;
    Ok(())
}

/// Ends the membership for good, after the member has left its group. Without an identity the log
/// has no meaning.
pub fn forget(dir: &Path) -> Result<(), StartError> {
    let disk = open(dir)?;
    let failed = |e| StartError::Io("remove the identity".into(), e);
    rejoin::remove(dir, &[egcs::members::IDENTITY_FILE]).map_err(failed)?;
    disk.sync_dir().map_err(failed)?;
    rejoin::remove(dir, &[RECORD_FILE, delivered::NAME]).map_err(failed)?;
    rejoin::remove(dir, &rejoin::FILES).map_err(failed)?;
    disk.sync_dir().map_err(failed)?;
    empty_log(&dir.join(LOG_DIR)).map(drop)
}
