//! A connection to a server. Values travel as text.
#![expect(unsafe_code, reason = "a C library")]

use super::library::{PGconn, PGresult, c_string, text};
use super::{Conninfo, Error, Libpq, Result};
use crate::{AT_ONCE, SECURE};
use std::ffi::{c_char, c_int, c_void};
use std::ptr::{self, NonNull};
use std::str::FromStr;

const CONNECTION_OK: c_int = 0;
const CONNECTION_BAD: c_int = 1;
const PQERRORS_VERBOSE: c_int = 2;
const PGRES_COMMAND_OK: c_int = 1;
const PGRES_TUPLES_OK: c_int = 2;
const PGRES_COPY_OUT: c_int = 3;

/// What a server answers before it asks who connects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ping {
    /// The database is open.
    Open,
    /// The server runs, and takes no connections to the database.
    Closed,
    /// No server answers.
    Silent,
}

/// An open connection.
pub struct Connection {
    libpq: &'static Libpq,
    raw: NonNull<PGconn>,
}

// SAFETY: any thread may use a connection, as long as only one does at a time. This type is not
// `Sync`.
unsafe impl Send for Connection {}

extern "C" fn ignore_notice(_: *mut c_void, _: *const c_char) {}

extern "C" fn print_notice(_: *mut c_void, message: *const c_char) {
    // SAFETY: libpq passes a C string.
    eprint!("{}", unsafe { text(message) }.unwrap_or_default());
}

impl Connection {
    /// Connects without waiting for a member that lags, if the user may.
    pub fn open_at_once(conninfo: &Conninfo) -> Result<Connection> {
        let at_once = match conninfo.options.get("options") {
            Some(none) if none.is_empty() => conninfo.clone().with("options", AT_ONCE),
            _ => conninfo.clone().with_default("options", AT_ONCE),
        };
        match Connection::open(&at_once) {
            // A pooler, or a server without replication, refuses the option.
            Err(e) if e.code.is_some() && !e.refuses_login() && !e.refuses_all() => {
                Connection::open(conninfo)
            }
            opened => opened,
        }
    }

    /// Connects.
    pub fn open(conninfo: &Conninfo) -> Result<Connection> {
        let libpq = conninfo.libpq;
        let conninfo = (conninfo.clone().with("client_encoding", "UTF8"))
            .with("fallback_application_name", "pgr");
        let string = c_string(&conninfo.to_text())?;
        // SAFETY: the string lives during the call.
        let raw = NonNull::new(unsafe { (libpq.PQconnectStart)(string.as_ptr()) });
        let raw = raw.ok_or_else(|| Error::new("out of memory"))?;
        let mut connection = Connection { libpq, raw };
        // SAFETY: the connection exists until it is dropped, also if it has failed.
        unsafe {
            (libpq.PQsetNoticeProcessor)(raw.as_ptr(), ignore_notice, ptr::null_mut());
            // libpq tells the SQLSTATE of a login only in a verbose message, and only a connection
            // that exists can ask for those. Unlike `PQconnectPoll`, a reset heeds
            // `connect_timeout`.
            let usual = (libpq.PQsetErrorVerbosity)(raw.as_ptr(), PQERRORS_VERBOSE);
            if (libpq.PQstatus)(raw.as_ptr()) != CONNECTION_BAD {
                (libpq.PQreset)(raw.as_ptr());
            }
            if (libpq.PQstatus)(raw.as_ptr()) != CONNECTION_OK {
                return Err(Error {
                    needs_password: (libpq.PQconnectionNeedsPassword)(raw.as_ptr()) != 0,
                    ..Error::of_verbose(&connection.error().message)
                });
            }
            (libpq.PQsetErrorVerbosity)(raw.as_ptr(), usual);
        }
        // A database's default role or session user would take a superuser's rights. Others may
        // need theirs.
        let login = connection
            .conninfo()
            .get("user")
            .unwrap_or_default()
            .to_owned();
        if connection
            .query_one(&format!("{SECURE}; SELECT current_user"))?
            .text(0)
            != login
        {
            connection.execute(
                "SELECT set_config('session_authorization', rolname, false), set_config('role', 'none', false)
                 FROM pg_stat_get_activity(pg_backend_pid()) JOIN pg_roles ON oid = usesysid WHERE rolsuper",
            )?;
        }
        Ok(connection)
    }

    /// Prints the server's notices and warnings from now on.
    pub fn print_notices(&mut self) {
        // SAFETY: the connection exists.
        unsafe {
            (self.libpq.PQsetNoticeProcessor)(self.raw.as_ptr(), print_notice, ptr::null_mut())
        };
    }

    /// Asks as `pg_isready` does.
    pub fn ping(conninfo: &Conninfo) -> Result<Ping> {
        let string = c_string(&conninfo.to_text())?;
        // SAFETY: the string lives during the call.
        Ok(match unsafe { (conninfo.libpq.PQping)(string.as_ptr()) } {
            0 => Ping::Open,
            1 => Ping::Closed,
            _ => Ping::Silent,
        })
    }

    /// All options, also those from a service and the environment.
    pub fn conninfo(&self) -> Conninfo {
        let libpq = self.libpq;
        // SAFETY: the connection exists, and the caller of the function owns the array.
        let options = unsafe { libpq.take((libpq.PQconninfo)(self.raw.as_ptr())) };
        let options = options.into_iter().filter(|(k, _)| k != "service");
        Conninfo {
            libpq,
            options: options.collect(),
        }
    }

    /// The options that lead to this very server again, with the password that was used.
    pub fn same_server(&self) -> Conninfo {
        let libpq = self.libpq;
        let [host, address, port, password] =
            [libpq.PQhost, libpq.PQhostaddr, libpq.PQport, libpq.PQpass]
                // SAFETY: the connection exists, and keeps these strings.
                .map(|get| unsafe { text(get(self.raw.as_ptr())) }.unwrap_or_default());
        (self.conninfo().at(&host, port))
            .with("hostaddr", address)
            .with("password", password)
    }

    /// Runs statements.
    pub fn execute(&mut self, sql: &str) -> Result<()> {
        self.query(sql).map(drop)
    }

    /// Has `pg_stat_activity` show only this server from now on. Stock PostgreSQL lacks the
    /// setting.
    pub fn hide_other_members(&mut self) -> Result<()> {
        self.execute(
            "SELECT set_config('replication_activity', 'member', false)
             WHERE current_setting('replication_activity', true) IS NOT NULL",
        )
    }

    /// Runs statements, and returns the rows of the last one.
    pub fn query(&mut self, sql: &str) -> Result<Vec<Row>> {
        let answer = self.send(sql)?;
        answer.expect(&[PGRES_COMMAND_OK, PGRES_TUPLES_OK], self)?;
        Ok(answer.rows())
    }

    /// The first row of a query, if it has one.
    pub fn query_opt(&mut self, sql: &str) -> Result<Option<Row>> {
        Ok(self.query(sql)?.into_iter().next())
    }

    /// The first row of a query.
    pub fn query_one(&mut self, sql: &str) -> Result<Row> {
        self.query_opt(sql)?
            .ok_or_else(|| Error::new("the server has returned no row"))
    }

    /// Runs statements within a transaction, and undoes them. An error leaves the transaction
    /// usable.
    pub fn query_and_undo(&mut self, sql: &str) -> Result<Vec<Row>> {
        self.execute("SAVEPOINT undo")?;
        let rows = self.query(sql);
        let undone = self.execute("ROLLBACK TO undo; RELEASE undo");
        rows.and_then(|rows| undone.map(|()| rows))
    }

    /// Begins COPY TO STDOUT.
    pub fn copy_out(&mut self, sql: &str) -> Result<CopyOut<'_>> {
        self.send(sql)?.expect(&[PGRES_COPY_OUT], self)?;
        Ok(CopyOut(Some(self)))
    }

    fn send(&mut self, sql: &str) -> Result<Answer> {
        let (libpq, sql) = (self.libpq, c_string(sql)?);
        // SAFETY: the connection exists, and the string lives during the call.
        let raw = unsafe { (libpq.PQexec)(self.raw.as_ptr(), sql.as_ptr()) };
        Ok(Answer { libpq, raw })
    }

    fn error(&self) -> Error {
        // SAFETY: the connection exists, and keeps the string until its next use.
        let message = unsafe { text((self.libpq.PQerrorMessage)(self.raw.as_ptr())) };
        Error::new(message.unwrap_or_default())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // SAFETY: the connection exists, and this is its last use.
        unsafe { (self.libpq.PQfinish)(self.raw.as_ptr()) }
    }
}

/// A `PGresult`. All of libpq's functions for it take null, as a result with an error and no rows.
struct Answer {
    libpq: &'static Libpq,
    raw: *mut PGresult,
}

impl Answer {
    fn expect(&self, statuses: &[c_int], connection: &Connection) -> Result<()> {
        // SAFETY: the result exists until it is dropped.
        if statuses.contains(&unsafe { (self.libpq.PQresultStatus)(self.raw) }) {
            return Ok(());
        }
        // SAFETY: the result exists, and keeps its fields.
        let field =
            |code: u8| unsafe { text((self.libpq.PQresultErrorField)(self.raw, code.into())) };
        let Some(mut message) = field(b'M') else {
            return Err(connection.error());
        };
        for (code, label) in [(b'D', "DETAIL"), (b'H', "HINT")] {
            message.extend(field(code).map(|more| format!(" {label}: {more}")));
        }
        Err(Error {
            code: field(b'C'),
            ..Error::new(message)
        })
    }

    fn rows(&self) -> Vec<Row> {
        let (libpq, raw) = (self.libpq, self.raw);
        // SAFETY: the result exists and keeps its values. Rows and columns are within its bounds.
        unsafe {
            let value = |row, column| match (libpq.PQgetisnull)(raw, row, column) {
                0 => text((libpq.PQgetvalue)(raw, row, column)),
                _ => None,
            };
            let row = |row| Row((0..(libpq.PQnfields)(raw)).map(|c| value(row, c)).collect());
            (0..(libpq.PQntuples)(raw)).map(row).collect()
        }
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        // SAFETY: this is the last use of the result.
        unsafe { (self.libpq.PQclear)(self.raw) }
    }
}

/// The values of a row. A column that the query lacks is a panic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Row(Vec<Option<String>>);

impl Row {
    /// A value, or `None` for NULL.
    pub fn get(&self, column: usize) -> Option<&str> {
        self.0[column].as_deref()
    }

    /// A value. NULL is empty.
    pub fn text(&self, column: usize) -> &str {
        self.get(column).unwrap_or_default()
    }

    /// Whether a boolean is true.
    pub fn is_true(&self, column: usize) -> bool {
        self.text(column) == "t"
    }

    /// A number, or `None` for NULL and for what is none.
    pub fn number<T: FromStr>(&self, column: usize) -> Option<T> {
        self.get(column)?.parse().ok()
    }
}

/// The lines of a COPY, without their ends. If some are left, the next statement discards them.
pub struct CopyOut<'c>(Option<&'c mut Connection>);

impl Iterator for CopyOut<'_> {
    type Item = Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        let connection = self.0.take()?;
        let (libpq, raw) = (connection.libpq, connection.raw.as_ptr());
        let mut buffer = ptr::null_mut();
        // SAFETY: the connection exists. A positive result is the length of a buffer that the
        // caller frees.
        unsafe {
            if let Ok(length @ 1..) =
                usize::try_from((libpq.PQgetCopyData)(raw, &raw mut buffer, 0))
            {
                let line = std::slice::from_raw_parts(buffer.cast::<u8>(), length - 1).to_vec();
                (libpq.PQfreemem)(buffer.cast());
                self.0 = Some(connection);
                return Some(Ok(line));
            }
        }
        // SAFETY: the connection exists.
        let raw = unsafe { (libpq.PQgetResult)(raw) };
        let end = Answer { libpq, raw }.expect(&[PGRES_COMMAND_OK], connection);
        end.err().map(Err)
    }
}
