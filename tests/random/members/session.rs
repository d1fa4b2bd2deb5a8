//! A session that runs the statements of scripts, and their backslash commands.

use super::Checked;
use local_group::Server;
use postgres::{Client, NoTls, SimpleQueryMessage};
use std::fmt;

/// The SQLSTATE of a connection that was lost without a message.
const LOST: &str = "08006";

/// What a statement returned.
#[derive(Debug, Default, PartialEq)]
pub struct Output {
    /// Sorted, because each server has its own physical order. `|` separates the columns.
    pub rows: Vec<String>,
    /// The number in the command tag.
    pub count: u64,
}

/// The error of a statement.
#[derive(Debug)]
pub struct SqlError {
    pub code: String,
    /// The message, and the detail in further lines.
    pub text: String,
    /// The session is over.
    pub is_fatal: bool,
}

impl From<postgres::Error> for SqlError {
    fn from(error: postgres::Error) -> SqlError {
        match error.as_db_error() {
            Some(e) => SqlError {
                code: e.code().code().to_owned(),
                text: format!("{}\n{}", e.message(), e.detail().unwrap_or_default()),
                is_fatal: e.severity() != "ERROR",
            },
            None => SqlError {
                code: LOST.to_owned(),
                text: error.to_string(),
                is_fatal: true,
            },
        }
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.code, self.text.trim_end())
    }
}

pub type Outcome = Result<Output, SqlError>;

/// Connects when it is first used, and again after the server has ended the session.
pub struct Session {
    pub server: Server,
    database: String,
    options: &'static str,
    client: Option<Client>,
    other: Option<Box<Session>>,
}

impl Session {
    pub fn new(server: &Server, database: &str) -> Session {
        Session::with_options(server, database, "")
    }

    /// A session that fires no event triggers, which would change replicated tables.
    pub fn unobserved(server: &Server, database: &str) -> Session {
        Session::with_options(server, database, "-c event_triggers=off")
    }

    fn with_options(server: &Server, database: &str, options: &'static str) -> Session {
        Session {
            server: server.clone(),
            database: database.to_owned(),
            options,
            client: None,
            other: None,
        }
    }

    /// Runs SQL, or a backslash command of `README.md`.
    pub fn run(&mut self, statement: &str) -> Outcome {
        match statement.split_once(' ').unwrap_or((statement, "")) {
            ("\\other", sql) => {
                let new = || Box::new(Session::unobserved(&self.server, &self.database));
                self.other.get_or_insert_with(new).run(sql)
            }
            ("\\postgres", sql) => Session::new(&self.server, "postgres").run(sql),
            ("\\cancel", sql) => {
                self.send("SET lock_timeout = '30ms'")?;
                let outcome = self.send(sql);
                self.send("RESET lock_timeout").and(outcome)
            }
            ("\\fails", sql) => self.send(sql),
            ("\\reconnect", _) => {
                self.close();
                Ok(Output::default())
            }
            _ => self.send(statement),
        }
    }

    /// The rows of SQL that must not fail.
    pub fn rows(&mut self, sql: &str) -> Checked<Vec<String>> {
        let outcome = self.send(sql).map(|output| output.rows);
        outcome.map_err(|e| {
            format!(
                "{e}\non server {}: {:.200}",
                self.server.number,
                sql.lines().next().unwrap_or_default()
            )
        })
    }

    pub fn close(&mut self) {
        (self.client, self.other) = (None, None);
    }

    fn send(&mut self, sql: &str) -> Outcome {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => {
                let (url, options) = (self.server.url(&self.database), self.options);
                Client::connect(&format!("{url} options='-c timezone=UTC {options}'"), NoTls)?
            }
        };
        let messages = client.simple_query(sql).map_err(SqlError::from);
        if !messages.as_ref().is_err_and(|e| e.is_fatal) {
            self.client = Some(client);
        }
        let mut output = Output::default();
        for message in messages? {
            match message {
                SimpleQueryMessage::Row(row) => {
                    let values = (0..row.len()).map(|n| row.get(n).unwrap_or("NULL"));
                    output.rows.push(values.collect::<Vec<_>>().join("|"));
                }
                SimpleQueryMessage::CommandComplete(count) => output.count = count,
                _ => {}
            }
        }
        output.rows.sort();
        Ok(output)
    }
}
