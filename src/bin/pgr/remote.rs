//! Commands for members on any machine, which are named by a connection string. PostgreSQL's own programs connect, so
//! they find passwords and certificates where users keep them.

use super::commands::{programs, progress};
use postgres_r::auto_conf;
use postgres_r::gcs::options::{self, Network, Options};
use postgres_r::local_group::server::wait_for;
use postgres_r::local_group::{Account, LocalGroupError, Result};
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

/// How long `pgr join` waits for the new member.
const JOIN_PATIENCE: Duration = Duration::from_secs(600);

/// PostgreSQL's programs, run under the account of the servers.
struct Programs {
    bin: PathBuf,
    account: Account,
    /// A folder that the account may enter.
    home: PathBuf,
}

impl Programs {
    fn beside(home: &Path) -> Result<Programs> {
        Ok(Programs {
            bin: programs()?,
            account: Account::for_dir(home)?,
            home: home.to_owned(),
        })
    }

    fn command(&self, name: &str) -> Command {
        let mut command = self.account.command(self.bin.join(name), &self.home);
        command.stdin(Stdio::null());
        command
    }

    fn run(&self, name: &str, arguments: &[&str]) -> Result<String> {
        let step = format!("running {name}");
        let output = self.command(name).args(arguments).output();
        let output = output.map_err(|e| LocalGroupError::new(&step, e))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
        if output.status.success() {
            return Ok(text(&output.stdout));
        }
        Err(LocalGroupError::new(step, text(&output.stderr)))
    }

    /// Runs SQL, and returns the rows as lines, with tabs between the columns.
    fn sql(&self, connection: &str, sql: &str) -> Result<String> {
        self.run("psql", &["-XqAt", "-F", "\t", "-d", connection, "-c", sql])
    }
}

fn anywhere() -> Result<Programs> {
    Programs::beside(Path::new("/"))
}

/// Makes a new member in the folder `data`: copies the one at `from`, configures and starts the copy, and waits until
/// it is in step.
pub fn join(from: &str, data: &Path, listen: &str, port: Option<u16>) -> Result<()> {
    let (step, mut say) = ("preparing the new member", progress());
    let failed = |e: std::io::Error| LocalGroupError::new(step, e);
    let data = std::path::absolute(data).map_err(failed)?;
    let programs = Programs::beside(data.parent().unwrap_or(&data))?;
    let group = programs.sql(
        from,
        "SELECT g.database, current_setting('replication_gcs'), string_agg(m.address, ',')
         FROM pg_stat_get_replication_group() g, pg_stat_get_replication_members() m GROUP BY 1, 2",
    )?;
    let [database, gcs, seeds] = group.split('\t').collect::<Vec<_>>()[..] else {
        return Err(LocalGroupError::new(step, "the server belongs to no group"));
    };
    let Ok(Some(Options {
        network: Network::Tcp { .. },
        secret,
    })) = options::parse(gcs)
    else {
        let why = format!(
            "the group uses \"{gcs}\": take a base backup and start it, as the manual says for that engine"
        );
        return Err(LocalGroupError::new(step, why));
    };
    say("copying the data");
    let place = data.display().to_string();
    programs.run("pg_basebackup", &["-d", from, "-D", &place, "-c", "fast"])?;
    // A file with the secret lies at the same place on all machines.
    let gcs = auto_conf::gcs_line(&format!(
        "egcs:listen={listen};seeds={seeds};secret={secret}"
    ));
    let port = port.map_or_else(String::new, |port| format!("port = {port}\n"));
    let lines = format!("\n# by pgr join\n{port}{gcs}");
    let configuration = data.join("postgresql.conf");
    OpenOptions::new()
        .append(true)
        .open(configuration)
        .and_then(|mut file| file.write_all(lines.as_bytes()))
        .and_then(|()| auto_conf::reset_gcs(&data))
        .map_err(failed)?;

    say("starting the server");
    let log = data.with_extension("log").display().to_string();
    // The server keeps these, so a pipe would never end.
    let started = programs
        .command("pg_ctl")
        .args(["start", "-w", "-D", &place, "-l", &log])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    if !started.is_ok_and(|status| status.success()) {
        return Err(LocalGroupError::new(
            "starting the server",
            format!("see {log}"),
        ));
    }
    say("joining the group");
    let running = fs::read_to_string(data.join("postmaster.pid")).map_err(failed)?;
    let [port, socket, address] = running.lines().skip(3).take(3).collect::<Vec<_>>()[..] else {
        return Err(LocalGroupError::new(step, "the server has ended"));
    };
    let host = if socket.is_empty() { address } else { socket };
    let ready = ["-q", "-h", host, "-p", port, "-d", database];
    let joined = wait_for(JOIN_PATIENCE, || programs.run("pg_isready", &ready).ok());
    if joined.is_none() {
        let why = format!("it has not joined yet, and goes on trying: see {log}");
        return Err(LocalGroupError::new("joining the group", why));
    }
    say("the new member is in step");
    Ok(())
}

/// Prints the members as this one knows them. The exit code says whether all that count in majorities are connected.
pub fn status(connection: &str) -> Result<ExitCode> {
    let programs = anywhere()?;
    let members = "pg_stat_get_replication_members()";
    println!(
        "{}",
        programs.run(
            "psql",
            &[
                "-Xq",
                "-P",
                "footer=off",
                "-d",
                connection,
                "-c",
                &format!("SELECT * FROM {members} ORDER BY member_id")
            ]
        )?
    );
    let missing = format!(
        "SELECT count(*) FILTER (WHERE NOT connected), count(*) FROM {members} WHERE role = 'voter'"
    );
    let counts = programs.sql(connection, &missing)?;
    let (missing, voters) = counts.split_once('\t').unwrap_or_default();
    println!("{missing} of {voters} voters are not connected");
    Ok(if missing == "0" && voters != "0" {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Runs ALTER DATABASE with this action for the replicated database of a member.
pub fn alter(connection: &str, action: &str) -> Result<()> {
    let programs = anywhere()?;
    let statement = format!(
        "SELECT format('ALTER DATABASE %I {action}', database) FROM pg_stat_get_replication_group()"
    );
    let statement = programs.sql(connection, &statement)?;
    if statement.is_empty() {
        let why = "the server belongs to no group";
        return Err(LocalGroupError::new("asking the server", why));
    }
    programs.sql(connection, &statement).map(drop)
}
