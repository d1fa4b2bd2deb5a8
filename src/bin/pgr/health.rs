//! `pgr health`: tells load balancers whether a member can be used, and Prometheus its statistics.

use super::connect::{cause, connect, parse};
use super::http::{self, Response};
use postgres::Client;
use postgres::config::Config;
use postgres_r::group_state::GroupState;
use postgres_r::local_group::{LocalGroupError, Result};
use std::fmt::Write as _;
use std::net::TcpListener;
use std::sync::mpsc;
use std::time::Duration;

/// How long the member may take to accept a connection, and for each answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long a request waits for the member. A server that stands still enforces no timeout.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// Further requests that would wait for the member are answered with 503 at once.
const WAITING_MAX: usize = 64;
/// A member is in step if it has to apply no more transactions than this.
const IN_STEP_MAX: i64 = 1000;

/// Whether new sessions of the replicated database are read-only. Settings of this session's own role or database don't count.
const IS_READ_ONLY: &str = "coalesce(
    (SELECT split_part(setting, '=', 2)::bool FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting
     WHERE setrole = 0 AND datname = g.database AND setting ^@ 'default_transaction_read_only='),
    (SELECT setting::bool AND source IN ('configuration file', 'command line', 'global') FROM pg_settings
     WHERE name = 'default_transaction_read_only'))";

/// Names of labels, each with the SQL expression of its value.
type Labels = &'static [(&'static str, &'static str)];

/// Functions with statistics: the prefix of their names, and the labels of each row with what they show. Columns that
/// are neither numbers nor booleans are left out. There are views, too, but only in the replicated database, which
/// may be closed.
const STATISTICS: [(&str, &str, Labels); 3] = [
    (
        "postgres_r",
        "pg_stat_get_replication_group()",
        &[("member_id", "v.member_id")],
    ),
    (
        "postgres_r_member",
        "pg_stat_get_replication_members()",
        &[("member_id", "v.member_id"), ("address", "v.address")],
    ),
    (
        "postgres_r_conflicts",
        "pg_stat_get_replication_conflicts()",
        &[("relation", "v.relid::regclass")],
    ),
];

/// Statistics that only grow.
const COUNTERS: [&str; 10] = [
    "applied",
    "below_floor",
    "certification_failures",
    "changeset_bytes",
    "commits",
    "helper_errors",
    "local_victims",
    "replays",
    "retries",
    "trigger_errors",
];

/// Answers HTTP requests on an address until the process ends.
pub fn serve(listen: &str, connection: &str) -> Result<()> {
    let mut config = parse(connection)?;
    let milliseconds = PATIENCE.as_millis();
    config
        .connect_timeout(PATIENCE)
        .tcp_user_timeout(PATIENCE)
        .application_name("pgr health")
        .options(&format!("-c statement_timeout={milliseconds}"));
    let failed = |e| LocalGroupError::new(format!("listening on {listen}"), e);
    let listener = TcpListener::bind(listen).map_err(failed)?;
    println!("listening on {}", listener.local_addr().map_err(failed)?);
    let mut member = Member {
        config,
        client: None,
    };
    let (requests, waiting) = mpsc::sync_channel::<(String, mpsc::Sender<Response>)>(WAITING_MAX);
    std::thread::spawn(move || {
        for (path, reply) in waiting {
            // The request may have timed out.
            let _ = reply.send(member.answer(&path));
        }
    });
    http::serve(&listener, move |path| {
        let (reply, answer) = mpsc::channel();
        let sent = requests.try_send((path.to_owned(), reply)).ok();
        sent.and_then(|()| answer.recv_timeout(ANSWER_TIMEOUT).ok())
            .unwrap_or_else(|| (503, "the server does not answer\n".into()))
    })
}

/// The member that is asked. The connection is kept.
struct Member {
    config: Config,
    client: Option<Client>,
}

impl Member {
    fn answer(&mut self, path: &str) -> Response {
        let was_connected = self.client.is_some();
        let answer = match path {
            "/" | "/writable" => self.is("state = 'online'"),
            "/readable" => self.is("state IN ('online', 'read_only', 'no_quorum')"),
            "/in-step" => self.is(&format!(
                "state = 'online' AND last_ordered_gid - last_committed_gid <= {IN_STEP_MAX}"
            )),
            "/metrics" => self.metrics().map(|text| (200, text)),
            _ => return (404, "/writable, /readable, /in-step, /metrics\n".into()),
        };
        answer.unwrap_or_else(|e| {
            self.client = None;
            // The kept connection may be from before a restart.
            if was_connected {
                return self.answer(path);
            }
            (503, format!("{}\n", cause(&e)))
        })
    }

    fn client(&mut self) -> std::result::Result<&mut Client, postgres::Error> {
        let client = match self.client.take().filter(|client| !client.is_closed()) {
            Some(client) => client,
            None => connect(&self.config)?,
        };
        Ok(self.client.insert(client))
    }

    /// 200 if the condition holds for the row of the group, else 503. The text is the state.
    fn is(&mut self, condition: &str) -> std::result::Result<Response, postgres::Error> {
        let sql = format!("SELECT {condition}, state FROM (
                SELECT CASE WHEN state = 'online' AND {IS_READ_ONLY} THEN 'read_only' ELSE state END AS state, last_ordered_gid, last_committed_gid
                FROM pg_stat_get_replication_group() g) member");
        let Some(row) = self.client()?.query_opt(&sql, &[])? else {
            return Ok((503, "this server belongs to no group\n".into()));
        };
        let status = if row.get(0) { 200 } else { 503 };
        Ok((status, format!("{}\n", row.get::<_, String>(1))))
    }

    /// A gauge for each state, and one for whether `failure` has a text.
    fn state_metrics(&mut self) -> std::result::Result<String, postgres::Error> {
        let sql = "SELECT concat(member_id), state, concat(failure) <> '' FROM pg_stat_get_replication_group()";
        let Some(row) = self.client()?.query_opt(sql, &[])? else {
            return Ok(String::new());
        };
        let (member, current, has_failure): (&str, &str, bool) =
            (row.get(0), row.get(1), row.get(2));
        let mut text = format!(
            "# TYPE postgres_r_failure gauge\npostgres_r_failure{{member_id=\"{member}\"}} {}\n# TYPE postgres_r_state gauge\n",
            u8::from(has_failure)
        );
        for state in GroupState::ALL.map(GroupState::name) {
            let value = u8::from(state == current);
            let _ = writeln!(
                text,
                "postgres_r_state{{member_id=\"{member}\",state=\"{state}\"}} {value}"
            );
        }
        Ok(text)
    }

    /// All statistics in the text format of Prometheus.
    fn metrics(&mut self) -> std::result::Result<String, postgres::Error> {
        let mut text = self.state_metrics()?;
        for (prefix, function, labels) in STATISTICS {
            let labels = labels.iter().map(|(name, value)| {
                format!(
                    "'{name}=' || to_json(replace(coalesce({value}::text, ''), E'\\n', ' '))::text"
                )
            });
            let sql = format!(
                "SELECT key, CASE value WHEN 'true' THEN '1' WHEN 'false' THEN '0' ELSE value::text END, concat_ws(',', {})
                 FROM {function} v, jsonb_each(to_jsonb(v)) WHERE jsonb_typeof(value) IN ('number', 'boolean') AND key !~ '^(member_|rel)id$'
                 ORDER BY key, 3",
                labels.collect::<Vec<_>>().join(", ")
            );
            let mut last = String::new();
            for row in self.client()?.query(&sql, &[])? {
                let (key, value, labels): (String, String, String) =
                    (row.get(0), row.get(1), row.get(2));
                let (kind, suffix) = if COUNTERS.contains(&key.as_str()) {
                    ("counter", "_total")
                } else {
                    ("gauge", "")
                };
                let name = format!("{prefix}_{key}{suffix}");
                if name != last {
                    let _ = writeln!(text, "# TYPE {name} {kind}");
                }
                let _ = writeln!(text, "{name}{{{labels}}} {value}");
                last = name;
            }
        }
        Ok(text)
    }
}
