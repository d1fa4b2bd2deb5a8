//! The server that a command asks: that of a data directory, or that of a connection string.

use crate::connect::parse;
use crate::environment;
use crate::new_member::is_wildcard;
use local_group::Result;
use local_group::libpq::{Connection, Conninfo};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// A file in a data directory that `pgr run` is filling. Nothing there is worth keeping.
pub const UNFINISHED: &str = "pgr.unfinished";
/// One in a data directory that waits for a copy from a member.
pub const JOINING: &str = "pgr.joining";
/// One by which `pgr restart` asks `pgr run` to restart its server.
pub const RESTART: &str = "pgr.restart";
/// One in which `pgr run` names the files of the user that are wrong, and in a second line all
/// whose changes it can't take. Backups leave it out.
pub const REFUSED: &str = "pgsql_tmp.refused";
/// A setting that is on in a server whose `pgr run` looks for that file.
pub const SUPERVISED: &str = "pgr.supervised";

/// An error that is a text for the user.
pub type Answer<T> = std::result::Result<T, String>;

#[derive(Clone)]
pub struct TargetServer {
    pub conninfo: Conninfo,
    /// Its password is that of `POSTGRES_PASSWORD`, whose file may change.
    follows_password: bool,
    data: Option<PathBuf>,
    /// The member that must answer. A balancer may lead to another one each time.
    member: Option<u16>,
    /// The session that all clones share, after [`TargetServer::in_one_session`].
    session: Option<Arc<Mutex<Kept>>>,
}

impl TargetServer {
    /// With a data directory, the connection string only says who connects.
    pub fn new(data: Option<PathBuf>, connection: Option<&str>) -> Result<TargetServer> {
        let data = match (data, connection) {
            (None, None) => environment::plain("PGDATA")?.map(PathBuf::from),
            (data, _) => data,
        };
        let mut conninfo = parse(connection.unwrap_or_default())?;
        if connection.is_none() {
            // Other databases are closed while the member is not online.
            conninfo = conninfo.with("dbname", "postgres");
            conninfo = match data {
                Some(_) => conninfo.with("user", environment::superuser()?),
                None => conninfo.with_default("user", environment::superuser()?),
            };
            if let Some(password) = environment::value("POSTGRES_PASSWORD")? {
                conninfo = conninfo.with("password", password);
            }
        }
        Ok(TargetServer {
            data,
            // A pipe can be read only once.
            follows_password: connection.is_none()
                && environment::plain("POSTGRES_PASSWORD_FILE")?
                    .is_some_and(|file| Path::new(&file).is_file()),
            ..TargetServer::at(conninfo)
        })
    }

    /// Makes a target as `new` does, but `POSTGRES_PASSWORD` also completes a connection string
    /// that names the superuser and no host. A container has that variable, and other members ask
    /// for a password.
    pub fn with_password(data: Option<PathBuf>, connection: Option<&str>) -> Result<TargetServer> {
        let mut target = TargetServer::new(data, connection)?;
        if target.conninfo.get("user") == Some(&environment::superuser()?)
            && ["host", "hostaddr", "service", "passfile"]
                .iter()
                .all(|key| target.conninfo.get(key).is_none())
            && ["PGHOST", "PGHOSTADDR", "PGPASSFILE", "PGPASSWORD"]
                .iter()
                .all(|name| std::env::var_os(name).is_none())
            && let Some(password) = environment::value("POSTGRES_PASSWORD")?
        {
            target.conninfo = target.conninfo.with_default("password", password);
        }
        Ok(target)
    }

    pub fn at(conninfo: Conninfo) -> TargetServer {
        TargetServer {
            conninfo,
            follows_password: false,
            data: None,
            member: None,
            session: None,
        }
    }

    /// Lets [`TargetServer::open`] fail unless it reaches the member with this number.
    pub fn of_member(self, id: u16) -> TargetServer {
        let member = Some(id);
        TargetServer { member, ..self }
    }

    /// Lets all who poll this target share one session. A balancer keeps the sessions of a drained
    /// member, but gives it no new one.
    pub fn in_one_session(self) -> TargetServer {
        let session = Some(self.session());
        TargetServer { session, ..self }
    }

    /// The shared session, or else one for the caller alone.
    pub fn session(&self) -> Arc<Mutex<Kept>> {
        self.session.clone().unwrap_or_default()
    }

    /// Whether the server is that of a data directory.
    pub fn is_local(&self) -> bool {
        self.data.is_some()
    }

    /// The server of a connection string, or else the one on this host.
    pub fn on_host(host: &str, connection: Option<&str>) -> Result<TargetServer> {
        let mut conninfo = TargetServer::new(None, connection)?.conninfo;
        if connection.is_none() {
            conninfo = conninfo.with("host", host);
        }
        Ok(TargetServer::at(conninfo))
    }

    /// Who connects, with the password as it is now. A file that only root reads keeps its first
    /// content.
    pub fn login(&self) -> Conninfo {
        match self
            .follows_password
            .then(|| environment::value("POSTGRES_PASSWORD"))
        {
            Some(Ok(Some(password))) => self.conninfo.clone().with("password", password),
            _ => self.conninfo.clone(),
        }
    }

    /// The way to the server as it runs now.
    pub fn entrance(&self) -> Answer<Conninfo> {
        let Some(data) = &self.data else {
            return Ok(self.login());
        };
        let (host, port) = listens_at(data)?;
        Ok(self.login().at_own(&host, port))
    }

    /// Whether `pgr run` is still filling the data directory.
    pub fn awaits_data(&self) -> bool {
        let has = |mark| (self.data.as_ref()).is_some_and(|data| data.join(mark).exists());
        has(UNFINISHED) || has(JOINING)
    }

    /// Connects to a server that is meant for clients.
    pub fn open(&self) -> Answer<Connection> {
        if self.awaits_data() {
            return Err("the server does not have its data yet".into());
        }
        let mut session = self.open_any()?;
        if let Some(id) = self.member {
            let sql = "SELECT member_id FROM pg_stat_get_replication_group()";
            let row = session.query_opt(sql).map_err(|e| e.message)?;
            if row.and_then(|row| row.number(0)) != Some(id) {
                return Err(format!(
                    "another server than member {id} answers; name the hosts and ports of the members, not a balancer"
                ));
            }
        }
        Ok(session)
    }

    /// Also to one that only `pgr run` is to use.
    pub fn open_any(&self) -> Answer<Connection> {
        Connection::open_at_once(&self.entrance()?).map_err(|e| e.message)
    }
}

/// A session for a command that polls. It is kept while it works, because libpq prints the notices
/// of every login.
#[derive(Default)]
pub struct Kept(Option<Connection>);

impl Kept {
    pub fn or_open(
        &mut self,
        open: impl FnOnce() -> Answer<Connection>,
    ) -> Answer<&mut Connection> {
        let kept = (self.0.take()).and_then(|mut kept| kept.execute("SELECT").ok().map(|()| kept));
        Ok(self.0.insert(kept.map_or_else(open, Ok)?))
    }
}

fn listens_at(data: &Path) -> Answer<(String, u16)> {
    let file = data.join("postmaster.pid");
    let running = fs::read_to_string(&file).map_err(|e| match e.kind() {
        std::io::ErrorKind::NotFound => format!("no server runs in {}", data.display()),
        _ => format!("{}: {e}", file.display()),
    })?;
    let line = |number| running.lines().nth(number).unwrap_or_default().trim();
    let host = match (line(4), line(5)) {
        ("", address) if is_wildcard(address) => "localhost",
        ("", host) | (host, _) => host,
    };
    // An attempt to connect before that would leave a line in the server's log.
    match (line(7), line(3).parse()) {
        ("ready" | "standby", Ok(port)) => Ok((host.into(), port)),
        ("stopping", _) => Err("the server is stopping".into()),
        _ => Err("the server is starting".into()),
    }
}
