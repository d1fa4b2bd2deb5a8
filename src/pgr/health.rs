//! `pgr health`: answers load balancers, Prometheus and browsers about one member.

use super::connect::NO_GROUP;
use super::http::{self, Response};
use super::members::Ways;
use super::report::Report;
use super::survey::Survey;
use super::target::TargetServer;
use super::{metrics, page};
use local_group::libpq::{self, Connection};
use local_group::{LocalGroupError, Result};
use pgr_core::datadir::resync_files;
use std::net::TcpListener;
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// How long the member may take to accept a connection, and for each answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request waits for the member. A server that stands still enforces no timeout.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// Further requests that would wait for the member are answered with 503 at once.
const WAITING_MAX: usize = 64;
/// Only a login shows that a new client gets in, and a session keeps a smart shutdown from ending.
const SESSION_TIME: Duration = Duration::from_secs(3);
/// A member is in step if it has to apply no more transactions than this.
const IN_STEP_MAX: i64 = 1000;

/// Whether new sessions of the group's database are read-only. If that is one of initdb, it stands
/// for all the others. Settings of this session's own role or database don't count.
const IS_READ_ONLY: &str = "(SELECT bool_and(coalesce(
        (SELECT split_part(setting, '=', 2)::bool FROM pg_db_role_setting, unnest(setconfig) setting
         WHERE setrole = 0 AND setdatabase = d.oid AND setting ^@ 'default_transaction_read_only='),
        (SELECT setting::bool AND source IN ('configuration file', 'command line', 'global') FROM pg_settings
         WHERE name = 'default_transaction_read_only')))
    FROM (SELECT oid FROM pg_database
          WHERE datname = g.database OR oid IN (SELECT objid FROM pg_shdepend WHERE (refclassid, deptype) = ('pg_database'::regclass, 'g'))
          ORDER BY datname IN ('postgres', 'template1'), datname <> g.database FETCH FIRST ROW WITH TIES) d)";

const PAGE: &str = "/status";
const METRICS: &str = "/metrics";

/// Answers HTTP requests on an address until the process ends.
pub fn serve(address: &str, connection: &str) -> Result<()> {
    let (target, listener) = (TargetServer::new(None, Some(connection))?, listen(address)?);
    let bound = listener
        .local_addr()
        .map_err(|e| LocalGroupError::new("listening", e))?;
    outln!("listening on {bound}");
    answer(listener, target)
}

pub fn listen(address: &str) -> Result<TcpListener> {
    TcpListener::bind(address)
        .map_err(|e| LocalGroupError::new(format!("listening on {address}"), e))
}

/// Returns only if it can't begin.
pub fn answer(listener: TcpListener, mut target: TargetServer) -> Result<()> {
    target.conninfo = (target.conninfo)
        .with("connect_timeout", TIMEOUT.as_secs())
        .with("tcp_user_timeout", TIMEOUT.as_millis())
        .with_default("application_name", "pgr health");
    // The page waits for other members, and the metrics for other databases. Neither must delay a
    // balancer's check.
    let [pages, metrics, others] = [(); 3].map(|()| Member::spawn(target.clone()));
    let Err(error) = http::serve(listener, move |path| {
        if path == "/alive" {
            return Response::text(200, "alive");
        }
        let (reply, answer) = mpsc::channel();
        let requests = match path {
            PAGE => &pages,
            METRICS => &metrics,
            _ => &others,
        };
        let sent = requests.try_send((path.to_owned(), reply)).ok();
        sent.and_then(|()| answer.recv_timeout(ANSWER_TIMEOUT).ok())
            .unwrap_or_else(|| unavailable(path, "the server does not answer"))
    });
    Err(LocalGroupError::new("serving HTTP", error))
}

fn unavailable(path: &str, why: &str) -> Response {
    match path {
        PAGE => Response::html(503, page::of_error(why)),
        _ => Response::text(503, why),
    }
}

/// Whether a copy of another member's data is arriving. Only a role that may see files finds out.
fn is_copying(server: &mut Connection) -> bool {
    let folder = resync_files::folder(Path::new("."));
    let sql = format!(
        "SELECT isdir FROM pg_stat_file('{}', true)",
        folder.display()
    );
    server.query_one(&sql).is_ok_and(|row| row.is_true(0))
}

/// The member that is asked. The connection is kept for a moment.
struct Member {
    target: TargetServer,
    client: Option<Connection>,
    opened: Instant,
}

impl Member {
    /// Starts a thread that answers requests one after the other.
    fn spawn(target: TargetServer) -> mpsc::SyncSender<(String, mpsc::Sender<Response>)> {
        let mut member = Member {
            target,
            client: None,
            opened: Instant::now(),
        };
        let (requests, waiting) =
            mpsc::sync_channel::<(String, mpsc::Sender<Response>)>(WAITING_MAX);
        std::thread::spawn(move || {
            loop {
                let request = waiting.recv_timeout(SESSION_TIME);
                member
                    .client
                    .take_if(|_| member.opened.elapsed() >= SESSION_TIME);
                match request {
                    // The request may have timed out.
                    Ok((path, reply)) => drop(reply.send(member.answer(&path))),
                    Err(mpsc::RecvTimeoutError::Timeout) => {}
                    Err(mpsc::RecvTimeoutError::Disconnected) => return,
                }
            }
        });
        requests
    }

    fn answer(&mut self, path: &str) -> Response {
        let was_connected = self.client.is_some();
        match self.ask(path) {
            Ok(response) => response.unwrap_or_else(|| unavailable(path, NO_GROUP)),
            Err(error) => {
                self.client = None;
                // The kept connection may be from before a restart.
                if was_connected {
                    return self.answer(path);
                }
                unavailable(path, &error.message)
            }
        }
    }

    /// `None` if the server belongs to no group.
    fn ask(&mut self, path: &str) -> libpq::Result<Option<Response>> {
        Ok(match path {
            "/" | "/writable" => self.is("state = 'online'")?,
            "/readable" => {
                self.is("state IN ('online', 'read_only', 'no_quorum', 'stalled', 'standby')")?
            }
            "/in-step" => self.is(&format!(
                "state = 'online' AND last_ordered_gid - last_committed_gid <= {IN_STEP_MAX}"
            ))?,
            METRICS => self.metrics()?.map(|text| Response::text(200, &text)),
            PAGE => self.page()?,
            _ => Some(Response::text(
                404,
                "/writable, /readable, /in-step, /alive, /metrics, /status",
            )),
        })
    }

    /// A server that joins is not down, however long its copy takes.
    fn metrics(&mut self) -> libpq::Result<Option<String>> {
        if self.target.awaits_data() {
            return Ok(Some(metrics::of_newcomer()));
        }
        let session = self.client()?;
        let all = metrics::collect(session)?;
        Ok(all.or_else(|| is_copying(session).then(metrics::of_newcomer)))
    }

    fn page(&mut self) -> libpq::Result<Option<Response>> {
        let target = self.target.clone();
        let session = self.client()?;
        Ok(Report::query(session)?.map(|report| {
            let ways = Ways::of(&target, session);
            let survey = Survey::take(session, &report, &ways, TIMEOUT);
            Response::html(200, page::of_group(&report, &survey))
        }))
    }

    fn client(&mut self) -> libpq::Result<&mut Connection> {
        let client = match self.client.take() {
            Some(client) => client,
            None => {
                let mut client = self.target.open().map_err(libpq::Error::new)?;
                client.execute(&format!("SET statement_timeout = {}", TIMEOUT.as_millis()))?;
                self.opened = Instant::now();
                client
            }
        };
        Ok(self.client.insert(client))
    }

    /// 200 if the condition holds for the row of the group, else 503. The text is the state.
    fn is(&mut self, condition: &str) -> libpq::Result<Option<Response>> {
        let sql = format!("SELECT {condition}, state FROM (
                SELECT CASE WHEN pg_is_in_recovery() THEN 'standby' WHEN state = 'online' AND {IS_READ_ONLY} THEN 'read_only' ELSE state END AS state,
                    last_ordered_gid, last_committed_gid
                FROM pg_stat_get_replication_group() g) member");
        let row = self.client()?.query_opt(&sql)?;
        Ok(row.map(|row| Response::text(if row.is_true(0) { 200 } else { 503 }, row.text(1))))
    }
}
