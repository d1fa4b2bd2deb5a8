//! A group of servers in one folder: how it is created, grows and ends.

use super::server::{StopMode, wait_closely};
use super::{Account, LocalGroupError, Result, Server, db_error, status};
use pgr_core::datadir::{auto_conf, join_signal};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Time limit for a start with recovery, a base backup or a join.
const SLOW: Duration = Duration::from_secs(300);

/// How member 1 starts a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Beginning {
    /// It fills the database, and then replicates the whole server.
    FilledServer,
    /// It replicates the whole server, and then creates and fills the database.
    EmptyServer,
    /// It fills the database, and replicates no other.
    OneDatabase,
}

/// Options of `pgr up`.
#[derive(Clone, Debug)]
pub struct UpOptions {
    /// Number of members.
    pub members: usize,
    /// Port of member 1. Member I listens on `port + I - 1`. Its group traffic uses a port that is
    /// 2000 higher.
    pub port: u16,
    /// Name of the replicated database.
    pub database: String,
    /// Name of the group.
    pub group: String,
    /// How the group begins.
    pub beginning: Beginning,
    /// File with SQL that fills the database.
    pub init: Option<PathBuf>,
    /// Fills the database with pgbench's tables at this scale instead.
    pub pgbench_scale: Option<u32>,
    /// Additional lines for every postgresql.conf.
    pub configuration: String,
    /// Where to keep the result of initdb, which is copied for the next group.
    pub template: Option<PathBuf>,
    /// Folder of PostgreSQL's programs.
    pub bin: PathBuf,
}

impl UpOptions {
    /// Three members with database `app`, and programs from `bin`.
    pub fn new(bin: PathBuf) -> Self {
        Self {
            members: 3,
            port: 5501,
            database: "app".into(),
            group: "app".into(),
            init: None,
            pgbench_scale: None,
            beginning: Beginning::FilledServer,
            configuration: String::new(),
            template: None,
            bin,
        }
    }
}

/// Difference between a member's port for clients and its port for group traffic.
pub const GROUP_PORT_OFFSET: u16 = 2000;

/// The servers of a group in one folder.
#[derive(Clone, Debug)]
pub struct LocalGroup {
    /// Folder of the group.
    pub dir: PathBuf,
    /// Name of the replicated database.
    pub database: String,
    /// Name of the group.
    pub group: String,
    /// Port of member 1.
    pub port: u16,
    /// The servers, in the order in which they were created.
    pub servers: Vec<Server>,
    configuration: String,
    bin: PathBuf,
    account: Account,
}

impl LocalGroup {
    /// Creates a group. Member 1 starts it, and the others join while it runs.
    pub fn up(dir: &Path, options: &UpOptions, say: &mut dyn FnMut(&str)) -> Result<LocalGroup> {
        if options.members == 0 || options.members > pgr_core::limits::MEMBERS_MAX {
            return Err(LocalGroupError::new(
                "checking -n",
                format!("1 to {} members", pgr_core::limits::MEMBERS_MAX),
            ));
        }
        let mut group = Self::create(dir, options)?;
        group.first(options, say)?;
        let mut copies: Vec<Server> = Vec::new();
        for _ in 1..options.members {
            let copy = match copies.first() {
                Some(first) => group.copy_again(first, say)?,
                None => group.prepare_join(say)?,
            };
            copies.push(copy);
        }
        for copy in &copies {
            group.take_in(copy, say)?;
        }
        Ok(group)
    }

    /// Creates the folder of a group with its secret, but no server.
    pub fn create(dir: &Path, options: &UpOptions) -> Result<LocalGroup> {
        let step = format!("making {}", dir.display());
        if LocalGroup::is_in(dir) {
            return Err(LocalGroupError::new(
                step,
                "there is a group already; `pgr down --purge` removes it",
            ));
        }
        std::fs::create_dir_all(dir).map_err(|e| LocalGroupError::new(&step, e))?;
        let dir = dir
            .canonicalize()
            .map_err(|e| LocalGroupError::new(&step, e))?;
        let account = Account::for_dir(&dir)?;
        account.own(&dir)?;
        let bin = reachable_programs(&options.bin, &dir, &account)?;
        let secret = dir.join("secret");
        pgr_core::runtime::secret::create(&secret)
            .map_err(|e| LocalGroupError::new(format!("writing {}", secret.display()), e))?;
        account.own(&secret)?;
        let group = LocalGroup {
            dir,
            database: options.database.clone(),
            group: options.group.clone(),
            port: options.port,
            servers: Vec::new(),
            configuration: options.configuration.clone(),
            bin,
            account,
        };
        group.save()?;
        Ok(group)
    }

    /// Whether [`LocalGroup::create`] made this folder.
    #[must_use]
    pub fn is_in(dir: &Path) -> bool {
        dir.join("cluster.conf").exists()
    }

    /// Opens a folder that [`LocalGroup::create`] made.
    pub fn open(dir: &Path) -> Result<LocalGroup> {
        let path = dir.join("cluster.conf");
        let step = format!("reading {}", path.display());
        let text = std::fs::read_to_string(&path).map_err(|e| LocalGroupError::new(&step, e))?;
        let dir = dir
            .canonicalize()
            .map_err(|e| LocalGroupError::new(&step, e))?;
        let value = |name: &str| {
            text.lines()
                .find_map(|l| l.strip_prefix(name)?.strip_prefix(" = ").map(str::to_owned))
                .ok_or_else(|| LocalGroupError::new(&step, format!("no line \"{name} = …\"")))
        };
        let number = |name: &str| {
            value(name)?
                .parse::<u16>()
                .map_err(|e| LocalGroupError::new(&step, format!("{name}: {e}")))
        };
        let mut group = LocalGroup {
            database: value("database")?,
            group: value("group")?,
            port: number("port")?,
            bin: PathBuf::from(value("bin")?),
            account: Account::for_dir(&dir)?,
            servers: Vec::new(),
            configuration: std::fs::read_to_string(dir.join("member.conf")).unwrap_or_default(),
            dir,
        };
        for member in 1..=number("members")? {
            group.servers.push(group.server(usize::from(member)));
        }
        Ok(group)
    }

    fn save(&self) -> Result<()> {
        let text = format!(
            "database = {}\ngroup = {}\nport = {}\nbin = {}\nmembers = {}\n",
            self.database,
            self.group,
            self.port,
            self.bin.display(),
            self.servers.len()
        );
        std::fs::write(self.dir.join("cluster.conf"), text)
            .and_then(|()| std::fs::write(self.dir.join("member.conf"), &self.configuration))
            .map_err(|e| LocalGroupError::new("writing cluster.conf", e))
    }

    /// The server with this number, which need not exist yet.
    #[must_use]
    pub fn server(&self, number: usize) -> Server {
        Server {
            number,
            data: self.dir.join(format!("m{number}")),
            log: self.dir.join(format!("m{number}.log")),
            port: self.port + number as u16 - 1,
            bin: self.bin.clone(),
            account: self.account.clone(),
        }
    }

    /// The member with this number.
    pub fn member(&self, number: usize) -> Result<&Server> {
        number
            .checked_sub(1)
            .and_then(|i| self.servers.get(i))
            .ok_or_else(|| {
                LocalGroupError::new(
                    "choosing the member",
                    format!(
                        "there is no member {number}: {} has {} members",
                        self.dir.display(),
                        self.servers.len()
                    ),
                )
            })
    }

    /// Address for a member's group traffic. Each member has a loopback address of its own, so that
    /// tests can cut it off.
    pub fn group_address(&self, server: &Server) -> String {
        format!(
            "127.0.0.{}:{}",
            server.number,
            self.group_port(server.number)
        )
    }

    /// The host of [`LocalGroup::group_address`].
    pub fn group_host(&self, server: &Server) -> String {
        let address = self.group_address(server);
        address.split(':').next().unwrap_or(&address).to_owned()
    }

    /// The `replication_gcs` that has a member listen at that address.
    pub fn tcp_gcs(&self, server: &Server) -> String {
        format!("egcs:listen={}", self.group_address(server))
    }

    /// The statement that gives each member another `replication_gcs`.
    pub fn set_gcs(&self, value: impl Fn(&Server) -> String) -> String {
        let of = |s| format!("{} FOR MEMBER {}", escape_literal(&value(s)), s.number);
        let values: Vec<String> = self.servers.iter().map(of).collect();
        let database = escape_identifier(&self.database);
        format!(
            "ALTER DATABASE {database} SET REPLICATION GCS {}",
            values.join(", ")
        )
    }

    /// Port for the group traffic of the member with this number.
    pub(crate) fn group_port(&self, number: usize) -> u16 {
        self.port + number as u16 - 1 + GROUP_PORT_OFFSET
    }

    fn server_configuration(&self, server: &Server, seeds: &[String]) -> String {
        let mut text = String::from("\n# by pgr\n");
        let _ = writeln!(text, "port = {}", server.port);
        let _ = writeln!(text, "listen_addresses = '127.0.0.1'");
        let _ = writeln!(text, "unix_socket_directories = '{}'", self.dir.display());
        let _ = write!(
            text,
            "replication_gcs = 'egcs:listen={};secret={}",
            self.group_address(server),
            self.dir.join("secret").display()
        );
        if !seeds.is_empty() {
            let _ = write!(text, ";seeds={}", seeds.join(","));
        }
        text.push_str("'\n");
        text.push_str(&self.configuration);
        text.push('\n');
        text
    }

    /// Creates member 1: initdb, the content of the database, and START REPLICATION.
    fn first(&mut self, options: &UpOptions, say: &mut dyn FnMut(&str)) -> Result<()> {
        let server = self.server(1);
        say("member 1: initdb");
        match &options.template {
            Some(template) => server.initdb_once(template)?,
            None => server.initdb()?,
        }
        server.configure(&self.server_configuration(&server, &[]))?;
        say("member 1: starting");
        server.start(SLOW)?;
        self.servers.push(server.clone());
        self.save()?;
        let (what, session) = match options.beginning {
            Beginning::FilledServer => ("SYSTEM".into(), &*self.database),
            Beginning::EmptyServer => ("SYSTEM".into(), "postgres"),
            Beginning::OneDatabase => (
                format!("DATABASE {}", escape_identifier(&self.database)),
                &*self.database,
            ),
        };
        if options.beginning != Beginning::EmptyServer {
            self.fill(&server, options, say)?;
        }
        say(&format!("member 1: starting group {}", self.group));
        let start = format!(
            "ALTER {what} START REPLICATION IN GROUP {}",
            escape_identifier(&self.group)
        );
        let notices = server.notices_of(session, "starting replication", &start)?;
        notices
            .iter()
            .for_each(|notice| say(&format!("member 1: {notice}")));
        status::wait_online(&server, SLOW)?;
        if options.beginning == Beginning::EmptyServer {
            self.fill(&server, options, say)?;
        }
        Ok(())
    }

    /// Creates the database, and gives it its content.
    pub fn fill(
        &self,
        server: &Server,
        options: &UpOptions,
        say: &mut dyn FnMut(&str),
    ) -> Result<()> {
        if self.database != "postgres" {
            let create = format!("CREATE DATABASE {}", escape_identifier(&self.database));
            server.execute("postgres", "creating the database", &create)?;
        }
        let url = server.url(&self.database);
        if let Some(file) = &options.init {
            say(&format!("member 1: running {}", file.display()));
            // The file, and those that it includes, belong to the caller.
            let mut psql = Command::new(options.bin.join("psql"));
            psql.args(["-Xq", "-v", "ON_ERROR_STOP=1", "-d", &url, "-f"])
                .arg(file);
            for (name, _) in
                std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"PG"))
            {
                psql.env_remove(name);
            }
            server.output("running the init file", "psql", &mut psql)?;
        }
        if let Some(scale) = options.pgbench_scale {
            say(&format!("member 1: pgbench tables, scale {scale}"));
            let arguments = ["-i", "-q", "-s", &scale.to_string(), &url];
            server.run("filling pgbench's tables", "pgbench", &arguments)?;
        }
        Ok(())
    }

    /// Adds a member: copies a running provider, and lets the copy join the group.
    pub fn join(&mut self, say: &mut dyn FnMut(&str)) -> Result<Server> {
        let server = self.prepare_join(say)?;
        self.take_in(&server, say)?;
        Ok(server)
    }

    /// Starts the copy of [`LocalGroup::prepare_join`], and waits until it is online.
    fn take_in(&self, server: &Server, say: &mut dyn FnMut(&str)) -> Result<()> {
        say(&format!("member {}: joining", server.number));
        server.start(SLOW)?;
        status::wait_online(server, SLOW)?;
        say(&format!("member {}: online", server.number));
        Ok(())
    }

    /// Like [`LocalGroup::prepare_join`], but copies an earlier result of that function, which must
    /// not have been started.
    fn copy_again(&mut self, first: &Server, say: &mut dyn FnMut(&str)) -> Result<Server> {
        let server = self.server(self.servers.len() + 1);
        say(&format!(
            "member {}: the same base backup as member {}",
            server.number, first.number
        ));
        server.copy("base backup", &first.data, &server.data)?;
        self.prepared(server)
    }

    /// Configures and adds a member that has its data already.
    pub fn prepared(&mut self, server: Server) -> Result<Server> {
        let seeds: Vec<String> = self.servers.iter().map(|s| self.group_address(s)).collect();
        server.configure(&self.server_configuration(&server, &seeds))?;
        self.servers.push(server.clone());
        self.save()?;
        Ok(server)
    }

    /// The first part of [`LocalGroup::join`]: a copy that is configured but not started.
    pub fn prepare_join(&mut self, say: &mut dyn FnMut(&str)) -> Result<Server> {
        let provider = self
            .servers
            .iter()
            .find(|s| status::group_state(s).is_ok_and(|g| g.state == "online"))
            .cloned()
            .ok_or_else(|| {
                LocalGroupError::new("looking for a provider", "no member of the group is online")
            })?;
        let server = self.server(self.servers.len() + 1);
        say(&format!(
            "member {}: base backup of member {}",
            server.number, provider.number
        ));
        let (port, data) = (provider.port.to_string(), server.data.display().to_string());
        // A failed attempt may have left a folder with this number, and pg_basebackup needs an
        // empty one.
        if server.data.exists() {
            std::fs::remove_dir_all(&server.data).map_err(|e| {
                LocalGroupError::on(&server, "removing the rest of an earlier join", e)
            })?;
        }
        server.run(
            "base backup",
            "pg_basebackup",
            &[
                "-D",
                &data,
                "-h",
                "127.0.0.1",
                "-p",
                &port,
                "-U",
                "postgres",
                "-c",
                "fast",
                "-X",
                "stream",
                "--no-sync",
            ],
        )?;
        auto_conf::reset_gcs(&server.data)
            .and_then(|()| std::fs::write(server.data.join(join_signal::NAME), ""))
            .map_err(|e| LocalGroupError::on(&server, "configuring the copy", e))?;
        self.prepared(server)
    }

    /// Stops all servers, newest first.
    pub fn stop_all(&self, mode: StopMode) -> Result<()> {
        let mut first_error = None;
        for server in self.servers.iter().rev() {
            // A paused server can't stop.
            let _ = server.signal_all(nix::sys::signal::Signal::SIGCONT);
            if let Err(error) = server.stop(mode) {
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Stops all servers and removes the folder.
    pub fn purge(self) -> Result<()> {
        // Stop all of them at once, because nothing of their data is needed.
        for server in &self.servers {
            server.quit();
        }
        for server in &self.servers {
            server.await_end()?;
        }
        std::fs::remove_dir_all(&self.dir)
            .map_err(|e| LocalGroupError::new(format!("removing {}", self.dir.display()), e))
    }

    /// Commands with which to connect, one line for each member.
    pub fn how_to_connect(&self) -> String {
        let mut text = String::new();
        for server in &self.servers {
            let _ = writeln!(
                text,
                "member {}: {}/psql -h 127.0.0.1 -p {} -U postgres {}",
                server.number,
                self.bin.display(),
                server.port,
                self.database
            );
        }
        text
    }

    /// Waits until every running member has committed everything that any of them has committed by
    /// now. Returns that GID.
    pub fn wait_in_step(&self, timeout: Duration) -> Result<i64> {
        let servers: Vec<&Server> = self.running().collect();
        let mut asked: Vec<status::Asked> = servers.iter().map(|s| status::Asked::new(s)).collect();
        let mut target = 0;
        for one in &mut asked {
            target = target.max(one.state()?.last_committed_gid);
        }
        for (server, one) in servers.into_iter().zip(&mut asked) {
            wait_closely(timeout, || {
                one.state().ok().filter(|g| g.last_committed_gid >= target)
            })
            .ok_or_else(|| {
                let now = status::group_state(server).map_or_else(
                    |e| e.to_string(),
                    |g| format!("it is {} at GID {}", g.state, g.last_committed_gid),
                );
                LocalGroupError::on(
                    server,
                    format!("waiting until it has applied GID {target}"),
                    now,
                )
            })?;
        }
        Ok(target)
    }

    /// The members that are running.
    pub fn running(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(|s| s.pid().is_some())
    }
}

/// The folder of programs that the account can run. That is `bin`, or a copy in the group's folder
/// if the account can't enter a parent folder of `bin`.
pub fn reachable_programs(bin: &Path, dir: &Path, account: &Account) -> Result<PathBuf> {
    let step = "finding PostgreSQL's programs";
    let bin = bin
        .canonicalize()
        .map_err(|e| LocalGroupError::new(step, format!("{}: {e}", bin.display())))?;
    if !bin.join("initdb").exists() {
        return Err(LocalGroupError::new(
            step,
            format!(
                "there is no initdb in {}; build it with `make pg`",
                bin.display()
            ),
        ));
    }
    if account.can_run(&bin.join("postgres"), dir) {
        return Ok(bin);
    }
    let prefix = bin
        .parent()
        .ok_or_else(|| LocalGroupError::new(step, "no installation prefix"))?;
    let copy = dir.join("pgsql");
    let done = Command::new("cp")
        .arg("-r")
        .arg(prefix)
        .arg(&copy)
        .status()
        .is_ok_and(|s| s.success());
    let copied = copy.join("bin");
    if done && account.can_run(&copied.join("postgres"), dir) {
        return Ok(copied);
    }
    Err(LocalGroupError::new(
        step,
        format!(
            "account {} can run neither {} nor a copy in {}; choose a folder that it can enter",
            account.name,
            bin.display(),
            dir.display()
        ),
    ))
}

/// Runs a query on a database of a server, and returns the first column of its only row.
pub fn query_one<T: for<'a> postgres::types::FromSql<'a>>(
    server: &Server,
    database: &str,
    sql: &str,
) -> Result<T> {
    let mut client = server.connect(database)?;
    let row = client
        .query_one(sql, &[])
        .map_err(|e| LocalGroupError::on(server, sql, db_error(&e)))?;
    row.try_get(0)
        .map_err(|e| LocalGroupError::on(server, sql, e))
}
