//! The same through tokio-postgres, here by its blocking face.

use super::Line;
use local_group::server::wait_for;
use postgres::{Client, Config, Error, NoTls};
use std::sync::mpsc::Sender;
use std::thread::{JoinHandle, spawn};
use std::time::{Duration, Instant};
use support::TIMEOUT;

const UNKNOWN: &str = "PR003";
const CANCELLED: &str = "57014";

/// The server's answer; `None` if the connection is gone, or nearly.
fn sqlstate(error: &Error) -> Option<&str> {
    let code = error.code()?.code();
    (!code.starts_with("08") && !code.starts_with("57P0")).then_some(code)
}

fn is_cancel(error: &Error) -> bool {
    sqlstate(error) == Some(CANCELLED)
}

fn connect(port: u16) -> Client {
    let mut config = Config::new();
    config
        .host("127.0.0.1")
        .port(port)
        .user("postgres")
        .dbname("app");
    wait_for(TIMEOUT, || config.connect(NoTls).ok()).expect("the server is up")
}

/// Clients of each of these ports.
pub fn start(ports: &[u16], seconds: f64, say: &Sender<Line>) -> Vec<JoinHandle<()>> {
    let end = Instant::now() + Duration::from_secs_f64(seconds);
    let sessions = ports.iter().flat_map(|port| [(*port, 0), (*port, 1)]);
    let start = |(port, n)| {
        let (name, say) = (format!("tokio-{port}-{n}"), say.clone());
        spawn(move || session(port, &name, end, &say))
    };
    sessions.map(start).collect()
}

fn session(port: u16, name: &str, end: Instant, say: &Sender<Line>) {
    let mut client = connect(port);
    let mut number = 0;
    let tell = |number, outcome: &str| {
        let line = (name.to_owned(), number, outcome.to_owned());
        say.send(line).expect("they are awaited");
    };
    let (mut has_committed, mut has_failed) = (false, false);
    while Instant::now() < end || !has_committed || !has_failed {
        number += 1;
        let result = transaction(&mut client, name, number);
        // As on one server, a cancel may meet BEGIN, ROLLBACK or the start of COMMIT. The block
        // then stays open, which this driver does not notice.
        if matches!(&result, Err((is_sent, error)) if !is_sent || is_cancel(error)) {
            while client
                .batch_execute("ROLLBACK")
                .is_err_and(|e| is_cancel(&e))
            {}
        }
        let outcome = match result {
            Ok(()) if number % 5 == 0 => "failed",
            Ok(()) => "committed",
            Err((true, error)) if matches!(sqlstate(&error), None | Some(UNKNOWN)) => "unknown",
            Err(_) => "failed",
        };
        has_committed |= outcome == "committed";
        has_failed |= outcome == "failed";
        tell(number, outcome);
        match client.batch_execute("SELECT 1") {
            Err(error) if sqlstate(&error).is_none() => client = connect(port),
            Err(error) if sqlstate(&error) != Some(CANCELLED) => {
                tell(
                    number,
                    &format!("wrong: the session does not go on: {error:?}"),
                );
            }
            _ => {}
        }
    }
    drop(client);
    drop(connect(port));
    tell(number, "ended");
}

/// One in five is rolled back. An error says whether COMMIT was sent.
fn transaction(client: &mut Client, name: &str, number: i32) -> Result<(), (bool, Error)> {
    let before = |error| (false, error);
    let mut transaction = client.transaction().map_err(before)?;
    let hot = "UPDATE hot SET v = v + 1 WHERE id = $1";
    transaction
        .execute(hot, &[&(number % 4 + 1)])
        .map_err(before)?;
    let done = "INSERT INTO done VALUES ($1, $2)";
    transaction
        .execute(done, &[&name, &number])
        .map_err(before)?;
    if number % 5 == 0 {
        return transaction.rollback().map_err(before);
    }
    transaction.commit().map_err(|error| (true, error))
}
