//! The database at one end of a move.

use crate::connect::connect;
use crate::members::Ways;
use crate::new_member::during;
use crate::wait::POLL_INTERVAL;
use local_group::libpq::{Connection, Row};
use local_group::{LocalGroupError, Result};
use postgres_protocol::escape::escape_identifier;
use std::time::{Duration, Instant};

/// Both ends show values as the same text, and no limit for applications ends a step.
const SETTINGS: &str = "SELECT set_config(name, value, false) FROM pg_settings JOIN (VALUES
    ('DateStyle', 'ISO'), ('IntervalStyle', 'postgres'), ('TimeZone', 'UTC'), ('lc_monetary', 'C'),
    ('extra_float_digits', '3'), ('bytea_output', 'hex'), ('application_name', 'pgr move'),
    ('statement_timeout', '0'), ('transaction_timeout', '0'), ('idle_session_timeout', '0'),
    ('idle_in_transaction_session_timeout', '0'), ('synchronous_commit', 'on'),
    ('replication_maintenance', 'member'), ('default_transaction_read_only', 'off')
    ) wanted(name, value) USING (name)";

pub const THIS_DATABASE: &str = "(SELECT oid FROM pg_database WHERE datname = current_database())";

const CLIENTS: &str = "pg_stat_activity WHERE datname = current_database()
    AND backend_type = 'client backend' AND application_name !~ '^pgr( move| health)?$'";

pub struct MoveSide {
    /// The flag that names it.
    pub flag: &'static str,
    pub session: Connection,
    pub is_group: bool,
}

impl MoveSide {
    pub fn connect(flag: &'static str, connection: &str) -> Result<MoveSide> {
        let session = connect(connection).map_err(during(&format!("at {flag}")))?;
        let mut end = MoveSide {
            flag,
            session,
            is_group: false,
        };
        if !end.holds("current_setting('is_superuser')::bool")? {
            return Err(end.error("the role is no superuser"));
        }
        end.execute(SETTINGS)?;
        end.is_group = end.holds("to_regproc('pg_stat_get_replication_group') IS NOT NULL")?
            && end.holds("EXISTS (SELECT FROM pg_stat_get_replication_group())")?;
        Ok(end)
    }

    pub fn error(&self, why: impl std::fmt::Display) -> LocalGroupError {
        LocalGroupError::new(format!("at {}", self.flag), why)
    }

    pub fn query(&mut self, sql: &str) -> Result<Vec<Row>> {
        self.session.query(sql).map_err(|e| self.error(e))
    }

    pub fn execute(&mut self, sql: &str) -> Result<()> {
        self.query(sql).map(drop)
    }

    /// The first column of all rows.
    pub fn list(&mut self, sql: &str) -> Result<Vec<String>> {
        Ok(self
            .query(sql)?
            .iter()
            .map(|row| row.text(0).into())
            .collect())
    }

    /// Empty if there is no row.
    pub fn value(&mut self, sql: &str) -> Result<String> {
        Ok(self.list(sql)?.pop().unwrap_or_default())
    }

    pub fn holds(&mut self, condition: &str) -> Result<bool> {
        Ok(self.value(&format!("SELECT {condition}"))? == "t")
    }

    /// Fails if the query finds names.
    pub fn refuse(&mut self, what: &str, sql: &str) -> Result<()> {
        match self.list(sql)? {
            names if names.is_empty() => Ok(()),
            names => Err(self.error(format!("{what}: {}", names.join(", ")))),
        }
    }

    pub fn subscribes(&mut self) -> Result<bool> {
        self.holds(&format!(
            "('pgr_move', {THIS_DATABASE}) IN (SELECT subname, subdbid FROM pg_subscription)"
        ))
    }

    pub fn is_closed(&mut self) -> Result<bool> {
        self.holds("datconnlimit = 0 FROM pg_database WHERE datname = current_database()")
    }

    /// The limit does not hold for superusers and for jobs in the server, so those can only read.
    fn set_access(&mut self, limit: &str, writes: &str) -> Result<()> {
        let name = escape_identifier(&self.value("SELECT current_database()")?);
        self.execute(&format!(
            "ALTER DATABASE {name} CONNECTION LIMIT {limit}; ALTER DATABASE {name} {writes}"
        ))
    }

    /// Lets clients in, as many as before the move.
    pub fn open(&mut self) -> Result<()> {
        let limit = self.value("SELECT connection_limit FROM pgr_move.state")?;
        self.set_access(&limit, "RESET default_transaction_read_only")
    }

    /// Keeps new clients out, and ends the sessions of all servers.
    pub fn close(&mut self, timeout: Duration) -> Result<()> {
        let mut servers = self.servers()?;
        let superusers = format!(
            "SELECT format('%s (process %s)', usename, pid) FROM {CLIENTS}
             AND usesysid IN (SELECT oid FROM pg_roles WHERE rolsuper)"
        );
        for server in &mut servers {
            server.refuse(
                "superusers can't be kept out, so end their sessions",
                &superusers,
            )?;
        }
        self.set_access("0", "SET default_transaction_read_only = on")?;
        // A login that has read the old limit has this lock until it shows as a client.
        let logins = format!(
            "SELECT virtualtransaction FROM pg_locks WHERE mode = 'RowExclusiveLock'
             AND (classid, objid) = ('pg_database'::regclass, {THIS_DATABASE})"
        );
        let (ended, begun) = (
            format!("SELECT pg_terminate_backend(pid) FROM {CLIENTS}"),
            Instant::now(),
        );
        for server in &mut servers {
            let early = server.list(&logins)?;
            while server
                .list(&logins)?
                .iter()
                .any(|login| early.contains(login))
                || !server.list(&ended)?.is_empty()
            {
                if begun.elapsed() > timeout {
                    return Err(self.error("sessions of clients have not ended in time"));
                }
                std::thread::sleep(POLL_INTERVAL / 10);
            }
        }
        let prepared = "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()";
        self.refuse("prepared transactions are open", prepared)
    }

    /// A further session on each server.
    pub fn servers(&mut self) -> Result<Vec<MoveSide>> {
        let sessions = if self.is_group {
            let same = self.session.same_server();
            let members = Ways::from(&self.session).reach(same.get("dbname"))?;
            if !members.unreached.is_empty() {
                return Err(self.error(members.unreached.join("; ")));
            }
            members.clients
        } else {
            vec![Connection::open(&self.session.same_server()).map_err(|e| self.error(e))?]
        };
        let prepare = |session| {
            let mut server = MoveSide { session, ..*self };
            server.execute(SETTINGS).map(|()| server)
        };
        sessions.into_iter().map(prepare).collect()
    }
}
