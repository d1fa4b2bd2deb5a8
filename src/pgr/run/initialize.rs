//! Fills an empty data directory, by the variables of PostgreSQL's official image.

use super::children::run;
use super::data::{Data, STAGE};
use super::log::say;
use super::options::Options;
use super::server::{Purpose, Server};
use super::tls;
use super::watch::Watch;
use crate::console::programs;
use crate::environment::{plain, superuser, value, wrong};
use crate::new_member::{during, program};
use crate::target::{JOINING, TargetServer, UNFINISHED};
use local_group::Result;
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::unistd::{User, geteuid};
use pgr_core::datadir::group_file::FORMING;
use postgres_protocol::escape::escape_identifier;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const PASSWORD: &str = "POSTGRES_PASSWORD";

pub struct Recipe {
    user: String,
    password: Option<String>,
    database: String,
    host_method: String,
    initdb: Vec<String>,
    pub wal: Option<PathBuf>,
}

impl Recipe {
    pub fn from_environment() -> Result<Recipe> {
        let (user, arguments) = (superuser()?, "POSTGRES_INITDB_ARGS");
        let mut initdb = shlex::split(&value(arguments)?.unwrap_or_default())
            .ok_or_else(|| wrong(arguments, "a quotation has no end"))?;
        let wal = plain("POSTGRES_INITDB_WALDIR")?;
        initdb.extend(wal.iter().map(|wal| format!("--waldir={wal}")));
        Ok(Recipe {
            password: value(PASSWORD)?,
            database: value("POSTGRES_DB")?.unwrap_or_else(|| user.clone()),
            host_method: value("POSTGRES_HOST_AUTH_METHOD")?
                .unwrap_or_else(|| "scram-sha-256".into()),
            user,
            initdb,
            wal: wal.map(PathBuf::from),
        })
    }

    /// Makes an empty server, whose data a copy will replace.
    pub fn make_newcomer(&self, data: &Data, host: &str) -> Result<()> {
        self.initdb(data, host)?;
        data.mark(JOINING)?;
        finish(data)
    }

    /// Makes the data of a new group. After a failure, the next attempt begins anew.
    pub fn make_first(
        &self,
        data: &Data,
        host: &str,
        options: &Options,
        watch: &Watch,
        target: &TargetServer,
    ) -> Result<()> {
        if self.password.is_none() && self.host_method != "trust" {
            return Err(wrong(
                PASSWORD,
                "it is not set, but a new group's superuser needs one",
            ));
        }
        let scripts = options
            .init_scripts
            .as_deref()
            .map(list)
            .transpose()?
            .unwrap_or_default();
        self.initdb(data, host)?;
        let server = Server::start(options, watch, target, Purpose::Setup)?;
        let mut session = server.session()?;
        if !["postgres", "template1"].contains(&&*self.database) {
            (session.execute(&format!(
                "CREATE DATABASE {}",
                escape_identifier(&self.database)
            )))
            .map_err(during("creating the database"))?;
        }
        drop(session);
        if !scripts.is_empty() {
            self.run_scripts(&scripts, data, target)?;
        }
        // A script may have restarted it, so it need not be our child.
        let stop = ["stop", "--silent", "--timeout=86400", "-D"];
        run(
            "stopping the server",
            program("pg_ctl")?.args(stop).arg(&data.path),
        )?;
        drop(server);
        data.mark(FORMING)?;
        finish(data)
    }

    fn initdb(&self, data: &Data, host: &str) -> Result<()> {
        let step = "running initdb";
        let mut command = program("initdb")?;
        command.args([
            "--no-sync",
            "--no-instructions",
            "--auth=peer",
            "--set=listen_addresses=*",
            "--set=ssl=on",
        ]);
        command
            .args(["-U", &self.user])
            .args(&self.initdb)
            .arg("-D")
            .arg(data.path.join(STAGE));
        // Without a locale, the encoding would be SQL_ASCII.
        if plain("LANG")?.is_none() {
            command.env("LANG", "C.UTF-8");
        }
        if let Some(password) = &self.password {
            if password.contains(['\r', '\n']) {
                return Err(wrong(PASSWORD, "it has more than one line"));
            }
            let file = memfd_create("password", MFdFlags::MFD_CLOEXEC).map_err(during(step))?;
            let mut file = File::from(file);
            writeln!(file, "{password}").map_err(during(step))?;
            command.arg("--pwfile=/dev/stdin").stdin(file);
        }
        data.begin()?;
        run(step, &mut command)?;
        data.unstage()?;
        tls::make_own(&data.path, host)?;
        self.write_rules(&data.path)
            .map_err(during("writing pg_hba.conf and pg_ident.conf"))
    }

    /// Whoever can read the files needs no password. Everybody else does.
    fn write_rules(&self, data: &Path) -> io::Result<()> {
        let method = &self.host_method;
        if method == "trust" {
            say("warning: whoever reaches this server can log in without a password");
        }
        let rules = format!(
            "local all,replication all     peer map=pgr\nhost  all,replication all all {method}\n"
        );
        fs::write(data.join("pg_hba.conf"), rules)?;
        fs::write(data.join("pg_ident.conf"), own_map()? + "pgr root all\n")
    }

    fn run_scripts(&self, scripts: &[PathBuf], data: &Data, target: &TargetServer) -> Result<()> {
        let step = "running the init scripts";
        let entrance = target.entrance().map_err(during(step))?;
        let mut command = Command::new("bash");
        command
            .args(["-c", include_str!("scripts.sh"), "pgr"])
            .arg(programs()?)
            .args(scripts);
        command
            .stdin(Stdio::null())
            .env("PGDATA", &data.path)
            .envs([
                ("PGHOST", entrance.get("host").unwrap_or_default()),
                ("PGPORT", entrance.get("port").unwrap_or_default()),
                ("PGUSER", &self.user),
                ("PGDATABASE", &self.database),
                ("POSTGRES_USER", &self.user),
                ("POSTGRES_DB", &self.database),
            ]);
        if let Some(password) = &self.password {
            command.env(PASSWORD, password).env("PGPASSWORD", password);
        }
        run(
            step,
            command.env_remove("PGHOSTADDR").env_remove("PGSERVICE"),
        )
    }
}

/// Hidden entries are left out: a volume of Kubernetes has some.
fn list(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = std::path::absolute(folder).and_then(|at| fs::read_dir(at)?.collect());
    let mut entries: Vec<fs::DirEntry> =
        entries.map_err(during(&format!("reading {}", folder.display())))?;
    entries.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    entries.sort_by_key(fs::DirEntry::file_name);
    Ok(entries.iter().map(fs::DirEntry::path).collect())
}

pub fn finish(data: &Data) -> Result<()> {
    run(
        "flushing the data",
        program("initdb")?
            .args(["--sync-only", "-D"])
            .arg(&data.path),
    )?;
    data.unmark(UNFINISHED)
}

/// The line of `pg_ident.conf` that lets this account in through the socket.
fn own_map() -> io::Result<String> {
    let account = User::from_uid(geteuid())?.ok_or(io::ErrorKind::NotFound)?;
    Ok(format!("pgr {} all\n", escape_identifier(&account.name)))
}

/// Adds that line to restored data, which may be of a machine with another account.
pub fn admit_account(data: &Path) -> io::Result<()> {
    let (path, line) = (data.join("pg_ident.conf"), own_map()?);
    let maps = fs::read(&path).unwrap_or_default();
    let has = |wanted: &str| {
        maps.split_inclusive(|b| *b == b'\n')
            .any(|l| l == wanted.as_bytes())
    };
    match has("pgr root all\n") && !has(&line) {
        true => fs::write(&path, [line.as_bytes(), &maps].concat()),
        false => Ok(()),
    }
}
