//! Fills an empty data directory from the backups of a group.
//!
//! Invariant: the data enters the directory only when it has reached its goal and belongs to no
//! group. Until then it lies in a folder of its own, where its server has no address and no
//! archive. So a broken attempt leaves what counts as empty.

use super::backup::{BackupPlan, Restore, RestoreSource};
use super::children::is_stopping;
use super::data::{Data, STAGE};
use super::initialize::{admit_account, finish};
use super::log::say;
use super::options::Options;
use super::requests;
use super::server::{Purpose, Server, with_room_for_prepared};
use super::tls;
use super::watch::Watch;
use crate::new_member::during;
use crate::target::TargetServer;
use local_group::Result;
use local_group::libpq::{self, Connection};
use pgr_core::datadir::group_file::FORMING;
use pgr_core::datadir::missing::found;
use pgr_core::datadir::{auto_conf, configuration};
use std::collections::VecDeque;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// As on the other peers. The addresses of another machine could keep the server from starting.
const EVERYWHERE: &[u8] = b"listen_addresses = '*'\n";
/// Without these settings, the server could fall back on the `trust` rules of initdb.
const RULES: [&str; 2] = ["hba_file", "ident_file"];
/// With these settings, the restored server would use the files of the original.
const PLACES: [&str; 2] = ["data_directory", "external_pid_file"];

pub struct Recovery<'a> {
    pub data: &'a Data,
    pub options: &'a Options,
    pub watch: &'a Watch,
    /// Another place for WAL.
    pub wal: Option<&'a Path>,
    /// Whether the data is only checked. It then stays in its folder, with all its tablespaces.
    pub is_trial: bool,
}

impl Recovery<'_> {
    /// Makes the data of a new group.
    pub fn make_first(&self, plan: &BackupPlan, source: &RestoreSource, host: &str) -> Result<()> {
        self.restore(plan, source)?;
        self.data.unstage()?;
        tls::make_own(&self.data.path, host)?;
        requests::note_restore(self.data, source)?;
        self.data.mark(FORMING)?;
        finish(self.data)
    }

    /// Fills the folder [`STAGE`], and says from what. Where one member's backup fails, another's
    /// may do. Where its files can't be had, an older one may.
    pub fn restore(&self, plan: &BackupPlan, source: &RestoreSource) -> Result<String> {
        let ways = Restore::choose(&plan.repository, &source.name, source.goal, &self.stage()?)?;
        if !self.is_trial {
            ways[0].check_is_last(&source.name)?;
        }
        let mut ways = VecDeque::from(ways);
        loop {
            let way = ways
                .pop_front()
                .expect("there is one, and the last one returns");
            say(&format!("restoring {way}"));
            let fetched = self.fetch(&way);
            let has_files = fetched.is_ok();
            let Err(error) = fetched.and_then(|options| self.recover(&way, &options)) else {
                return Ok(way.to_string());
            };
            if self.is_trial || is_stopping() {
                return Err(error);
            }
            if !has_files {
                match way.older(&self.scratch()) {
                    Ok(older) => ways.extend(older),
                    Err(error) => say(&error.to_string()),
                }
            }
            if ways.is_empty() {
                return Err(error);
            }
            say(&error.to_string());
        }
    }

    /// A place for segments of the archive.
    fn scratch(&self) -> PathBuf {
        self.data.path.join("pgr.wal")
    }

    /// Makes the folder anew.
    fn stage(&self) -> Result<PathBuf> {
        self.data.begin()?;
        let stage = self.data.path.join(STAGE);
        (DirBuilder::new().mode(0o700).create(&stage))
            .and_then(|()| stage.canonicalize())
            .map_err(during(&format!("making {}", stage.display())))
    }

    /// Returns the options of the server that recovers from the backup.
    fn fetch(&self, way: &Restore) -> Result<Options> {
        let mut options = self.options.clone();
        options.data = self.stage()?;
        let tablespaces = self.is_trial.then(|| self.data.path.join("tablespaces"));
        (options.server).extend(way.fetch(&options.data, self.wal, tablespaces.as_deref())?);
        Ok(options)
    }

    fn recover(&self, way: &Restore, options: &Options) -> Result<()> {
        forget_other_machine(&options.data).map_err(during("resetting settings"))?;
        let options = with_room_for_prepared(options)?;
        admit_account(&options.data).map_err(during("changing pg_ident.conf"))?;
        let target = TargetServer::new(Some(options.data.clone()), None)?;
        let server = Server::start(&options, self.watch, &target, Purpose::Setup)?;
        server.until_gone(&options.data.join("recovery.signal"))?;
        let step = "logging in to the restored server, for which POSTGRES_USER and \
                    POSTGRES_PASSWORD must be those of the old group";
        let mut session = server.session_or_refusal()?.map_err(during(step))?;
        way.check(&mut session, &self.scratch())?;
        enter_all(&mut session, self.is_trial).map_err(during("checking the databases"))?;
        server.stop()
    }
}

/// The backup may be that of any member. The rules of access may need its files for TLS, and the
/// permissions of its socket.
fn forget_other_machine(data: &Path) -> std::io::Result<()> {
    for file in ["postgresql.conf", auto_conf::NAME] {
        let Some(mut content) = found(std::fs::read(data.join(file)))? else {
            continue;
        };
        for name in auto_conf::names(&content) {
            if name == "listen_addresses" {
                content = [&auto_conf::without(&name, &content), EVERYWHERE].concat();
                say(
                    "the restored server listens on all addresses, unless its command has -- -h ADDRESS",
                );
            } else if RULES.contains(&&*name) {
                say(&format!(
                    "warning: {name} in {file} stays that of the backup's machine; -- -c {name}=FILE names another"
                ));
            } else if configuration::is_own(&name, "")
                && !name.contains("ssl_")
                && name != "unix_socket_permissions"
                || PLACES.contains(&&*name)
            {
                content = auto_conf::without(&name, &content);
                say(&format!(
                    "{name} in {file} described the machine of the backup, and is reset"
                ));
            } else if file == auto_conf::NAME
                && !name.starts_with("recovery_")
                && name != "restore_command"
            {
                say(&format!(
                    "this member alone keeps {name} from the backup's {file}"
                ));
            }
        }
        std::fs::write(data.join(file), content)?;
    }
    Ok(())
}

/// The first login to a database builds the indexes that it lacks. A trial fails for one that does
/// not open.
fn enter_all(session: &mut Connection, is_trial: bool) -> libpq::Result<()> {
    let open = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2";
    for row in session.query(open)? {
        let (name, server) = (row.text(0), session.same_server());
        match Connection::open(&server.with("dbname", name).with("connect_timeout", 0)) {
            Ok(_) => {}
            Err(error) if is_trial => {
                return Err(libpq::Error::new(format!("database {name}: {error}")));
            }
            Err(error) => say(&format!("warning: database {name} does not open: {error}")),
        }
    }
    Ok(())
}
