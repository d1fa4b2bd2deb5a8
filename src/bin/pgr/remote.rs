//! Commands for members on any machine, which are named by a connection string. PostgreSQL's own programs connect, so
//! they find passwords and certificates where users keep them.

use super::commands::{programs, progress};
use postgres_r::auto_conf;
use postgres_r::gcs::options::{self, Address, Network, Options};
use postgres_r::local_group::{Account, LocalGroupError, Result};
use std::fs::{self, OpenOptions};
use std::io::{IsTerminal as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

/// How long `pgr join` waits for the new member.
const JOIN_PATIENCE: Duration = Duration::from_secs(600);
/// The longest pause between two looks at it. Each one leaves a line in its log.
const JOIN_PAUSE_MAX: Duration = Duration::from_secs(4);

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
    let listen = check_listen(listen)?;
    check_layout(&programs, from)?;
    say("copying the data");
    let place = data.display().to_string();
    copy(&programs, from, &place)?;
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
        .map_err(|e| LocalGroupError::new("changing postgresql.conf of the copy", e))?;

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
    await_open(&programs, &["-h", host, "-p", port, "-d", database]).map_err(|why| {
        LocalGroupError::new(
            "joining the group",
            format!("{why}\npgr has not stopped the server. See {log}"),
        )
    })?;
    let host = listen.host.as_str();
    if port
        .parse()
        .is_ok_and(|port: u16| TcpStream::connect((host, port)).is_err())
    {
        say(&format!(
            "clients can't connect at {host}: the copy has \"listen_addresses\" of its source"
        ));
    }
    say("the new member is in step");
    Ok(())
}

fn check_listen(text: &str) -> Result<Address> {
    let step = format!("checking --listen {text}");
    let address = Address::parse(text.trim()).map_err(|e| LocalGroupError::new(&step, e))?;
    TcpListener::bind(address.to_string()).map_err(|e| LocalGroupError::new(&step, e))?;
    Ok(address)
}

/// Fails if a copy would have no configuration. A user who may not look at files learns that after the copy.
fn check_layout(programs: &Programs, from: &str) -> Result<()> {
    let is_missing = programs.sql(from, "SELECT pg_stat_file('postgresql.conf', true) IS NULL");
    if is_missing.is_ok_and(|answer| answer == "t") {
        let why = "it keeps postgresql.conf outside of its data directory: take a base backup, add a configuration and start it, as the manual says";
        return Err(LocalGroupError::new("checking the source", why));
    }
    Ok(())
}

/// Takes a base backup. On a terminal, pg_basebackup shows its progress.
fn copy(programs: &Programs, from: &str, place: &str) -> Result<()> {
    let step = "running pg_basebackup";
    let status = programs
        .command("pg_basebackup")
        .args(["-d", from, "-D", place, "-c", "fast"])
        .args(std::io::stderr().is_terminal().then_some("--progress"))
        .status()
        .map_err(|e| LocalGroupError::new(step, e))?;
    status
        .success()
        .then_some(())
        .ok_or_else(|| LocalGroupError::new(step, status))
}

/// Waits until a database opens. A closed one gives its reason before it asks for a password.
fn await_open(programs: &Programs, database: &[&str]) -> std::result::Result<(), String> {
    /// Exit code of pg_isready.
    const NO_RESPONSE: i32 = 2;
    let begun = Instant::now();
    loop {
        let ready = programs
            .command("pg_isready")
            .args(["-q", "-t", "60"])
            .args(database)
            .status();
        let ready = ready.map_err(|e| format!("pg_isready: {e}"))?;
        if ready.success() {
            return Ok(());
        }
        if let Err(refusal) = programs.run("psql", &[&["-Xwc", ""], database].concat())
            && (refusal.cause.contains("It has failed")
                || ready.code() == Some(NO_RESPONSE)
                || begun.elapsed() > JOIN_PATIENCE)
        {
            return Err(refusal.cause);
        }
        std::thread::sleep((begun.elapsed() / 2).min(JOIN_PAUSE_MAX));
    }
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
