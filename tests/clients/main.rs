//! Drivers that applications use, beside conflicts, cancels, sessions that are ended and a server
//! that is killed: what each client was told is so, and each of its connections goes on. See
//! README.md.
//!
//! `PGR_BINDIR` names the programs, `PGR_CLIENTS` the folder of `scripts/client-drivers`.
//! `CLIENTS_SECONDS` (6).

mod tokio;

use local_group::group::query_one;
use local_group::server::wait_for;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use support::installed::Installed;
use support::{TIMEOUT, TestGroup, group};

/// What a client says of one of its transactions: its name, the transaction's number, what came of
/// it.
type Line = (String, i32, String);

/// Connections of each driver: two to each of two members.
const SESSIONS: usize = 4;

/// Transactions that clients end between one disturbance and the next.
const BETWEEN: usize = 25;

/// JDBC sends a batch of 1,000 INSERTs in about five parts, each of which asks for a loan. Without
/// loans, the batch takes 1,000 round trips.
const BATCH_TRIPS_MAX: u32 = 50;

fn main() -> ExitCode {
    let seconds = std::env::var("CLIENTS_SECONDS").map_or(6.0, |s| s.parse().expect("a number"));
    let mut group = group(
        "clients",
        3,
        "CREATE TABLE hot (id int4 PRIMARY KEY, v int8); INSERT INTO hot SELECT i, 0 FROM generate_series(1, 4) i;
         CREATE TABLE done (name text, number int4, PRIMARY KEY (name, number));
         CREATE TABLE batched (id bigserial PRIMARY KEY, n int4);",
    );
    let ports: Vec<u16> = (1..=2)
        .map(|m| group.member(m).expect("member").port)
        .collect();
    let (say, said) = channel();
    let mut drivers = vec!["tokio"];
    let running = tokio::start(&ports, seconds, &say);
    let (mut children, mut missing) = (Vec::new(), Vec::new());
    for (name, command) in others(&ports, seconds) {
        match command {
            Some(command) => {
                children.push(start(command, &say));
                drivers.push(name);
            }
            None => missing.push(name),
        }
    }
    drop(say);
    let mut lines = disturb(&mut group, Duration::from_secs_f64(seconds), &said);
    lines.extend(said);
    for session in running {
        session.join().expect("it ends");
    }
    for mut child in children {
        assert!(child.wait().expect("it ends").success());
    }
    group.assert_identical();
    let there = rows(&group);
    let mut failed = 0;
    for (n, driver) in (1..).zip(&drivers) {
        let verdict = judge(driver, &lines, &there);
        failed += usize::from(verdict.is_err());
        match verdict {
            Ok(counts) => println!("ok {n} - {driver} # {counts}"),
            Err(wrong) => println!("not ok {n} - {driver}\n# {wrong}"),
        }
    }
    let mut next = drivers.len() + 1;
    match batch_trips(&group) {
        Some(trips) => {
            let is_slow = trips > BATCH_TRIPS_MAX;
            let verdict = if is_slow { "not ok" } else { "ok" };
            println!("{verdict} {next} - a batch of jdbc # {trips} round trips");
            (failed, next) = (failed + usize::from(is_slow), next + 1);
        }
        None => missing.push("a batch of jdbc"),
    }
    for (n, driver) in (next..).zip(missing) {
        println!("ok {n} - {driver} # SKIP it is not installed");
    }
    ExitCode::from(u8::from(failed > 0))
}

/// The round trips of such a batch, on a member that is not the home of its table.
fn batch_trips(group: &TestGroup) -> Option<u32> {
    let mut command = Installed::find().java("Batch")?;
    group.keep_locks_on(1);
    let port = group.member(3).expect("member").port;
    let output = command.args([&port.to_string(), "1000"]).output();
    let output = output.expect("java");
    let trips = String::from_utf8_lossy(&output.stdout).trim().parse();
    Some(trips.unwrap_or_else(|_| panic!("{output:?}")))
}

/// Clients that are programs of their own; `None` for one that can't be run here.
fn others(ports: &[u16], seconds: f64) -> Vec<(&'static str, Option<Command>)> {
    let installed = Installed::find();
    let source = support::checkout().join("tests/clients");
    let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
    let python = |name| {
        let mut command = installed.python(name, &source.join("sessions.py"))?;
        command.arg(name);
        Some(command)
    };
    let mut clients = vec![
        ("psycopg2", python("psycopg2")),
        ("psycopg", python("psycopg")),
        ("sqlalchemy", python("sqlalchemy")),
        ("asyncpg", python("asyncpg")),
        ("node", installed.node("pg", &source.join("sessions.js"))),
        ("jdbc", installed.java("Sessions")),
    ];
    for command in clients.iter_mut().filter_map(|(_, c)| c.as_mut()) {
        command.arg(ports.join(",")).arg(seconds.to_string());
    }
    clients
}

fn start(mut command: Command, say: &Sender<Line>) -> std::process::Child {
    let mut child = command
        .stdout(Stdio::piped())
        .spawn()
        .unwrap_or_else(|e| panic!("{command:?}: {e}"));
    let (output, say) = (child.stdout.take().expect("piped"), say.clone());
    std::thread::spawn(move || {
        for line in BufReader::new(output).lines() {
            let line = line.expect("UTF-8");
            let mut words = line.splitn(3, ' ');
            let mut word = || words.next().unwrap_or_default().to_owned();
            let (name, number, outcome) = (word(), word(), word());
            let number = number.parse().unwrap_or_else(|e| panic!("{line}: {e}"));
            say.send((name, number, outcome)).expect("they are awaited");
        }
    });
    child
}

/// Cancels, ends sessions, and kills a member once, as long as clients are at work; what they said
/// meanwhile.
fn disturb(group: &mut TestGroup, time: Duration, said: &Receiver<Line>) -> Vec<Line> {
    let (start, mut killed, mut lines) = (Instant::now(), false, Vec::new());
    let mut round = 0;
    while start.elapsed() < time {
        round += 1;
        if !killed && start.elapsed() > time / 2 {
            group.member(2).expect("member").kill().expect("kill");
            group.start(2);
            killed = true;
        }
        let how = if round % 10 == 0 {
            "terminate"
        } else {
            "cancel"
        };
        let sql = format!(
            "SELECT pg_{how}_backend(pid)::text FROM pg_stat_activity
             WHERE backend_type = 'client backend' AND datname = 'app' AND pid <> pg_backend_pid() AND state <> 'idle' ORDER BY random() LIMIT 1"
        );
        let server = group.member(round % 2 + 1).expect("member");
        // There may be nobody.
        let _ = query_one::<String>(server, "postgres", &sql);
        let next = || said.recv_timeout(time.saturating_sub(start.elapsed())).ok();
        lines.extend(std::iter::from_fn(next).take(BETWEEN));
    }
    lines
}

fn rows(group: &TestGroup) -> BTreeSet<(String, i32)> {
    let rows = wait_for(TIMEOUT, || {
        group
            .client(1)
            .query("SELECT name, number FROM done", &[])
            .ok()
    });
    let rows = rows.expect("the server is up");
    rows.iter().map(|row| (row.get(0), row.get(1))).collect()
}

/// Whether all that the sessions of a driver were told is so.
fn judge(driver: &str, lines: &[Line], there: &BTreeSet<(String, i32)>) -> Result<String, String> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let prefix = format!("{driver}-");
    for (name, number, outcome) in lines.iter().filter(|l| l.0.starts_with(&prefix)) {
        let is_there = there.contains(&(name.clone(), *number));
        match (outcome.as_str(), is_there) {
            ("committed", false) => return Err(format!("{name}: {number} is lost")),
            ("failed", true) => return Err(format!("{name}: {number} failed, and is there")),
            ("committed" | "failed" | "unknown" | "ended", _) => {}
            (other, _) => return Err(format!("{name}: {number}: {other}")),
        }
        *counts.entry(outcome).or_default() += 1;
    }
    let count = |outcome| counts.get(outcome).copied().unwrap_or(0);
    if count("ended") != SESSIONS || count("committed") == 0 || count("failed") == 0 {
        return Err(format!("not all of it came about: {counts:?}"));
    }
    Ok(format!("{counts:?}"))
}
