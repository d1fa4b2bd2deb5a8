//! Gives a member state that the other members don't have.

use super::Checked;
use super::session::Session;
use super::template::SEPARATOR;
use local_group::server::StopMode;
use local_group::{Server, status};
use support::TIMEOUT;

pub const TEMPLATES: &str = include_str!("past.sql");

/// Reads all temporary relations of the session.
const READ_TEMPORARY: &str = "DO $$ DECLARE r regclass; BEGIN
    FOR r IN SELECT oid FROM pg_class WHERE relnamespace = pg_my_temp_schema() AND relkind IN ('r', 'v') LOOP
        EXECUTE format('SELECT count(t::text) FROM %s t', r);
    END LOOP; END $$";

/// Classes of SQLSTATEs that mean damage: internal errors, and missing files.
const DAMAGE: [&str; 2] = ["XX", "58"];

/// Creates a tablespace inside the server's data directory.
pub fn create_tablespace(server: &Server, name: &str) -> Checked {
    let mut session = Session::new(server, "postgres");
    session.rows("SET allow_in_place_tablespaces = on")?;
    let create = format!("CREATE TABLESPACE {name} LOCATION ''");
    session.rows(&create).map(drop)
}

/// The session that makes a member's past, and holds its temporary objects.
pub struct Past(Session);

impl Past {
    /// The server must have a tablespace `past_space`.
    pub fn new(server: &Server, database: &str) -> Past {
        Past(Session::unobserved(server, database))
    }

    /// Runs a filled template. A statement may fail, because its object may be gone or unsuitable.
    pub fn run(&mut self, line: &str) -> Checked {
        self.read_temporary()?;
        line.split(SEPARATOR)
            .try_for_each(|statement| match statement {
                "\\crash" => self.restart(StopMode::Immediate),
                "\\restart" => self.restart(StopMode::Fast),
                _ => self.attempt(statement),
            })
    }

    /// Uses the temporary objects. A change on another member may have ended the session, or
    /// dropped them.
    pub fn read_temporary(&mut self) -> Checked {
        self.attempt(READ_TEMPORARY)
    }

    fn attempt(&mut self, statement: &str) -> Checked {
        match self.0.run(statement) {
            Err(e) if DAMAGE.contains(&&e.code[..2]) => Err(format!(
                "{e}\non member {}: {statement}",
                self.0.server.number
            )),
            _ => Ok(()),
        }
    }

    fn restart(&mut self, mode: StopMode) -> Checked {
        let server = &self.0.server;
        // The session is still open, so a crash leaves its temporary objects in the catalogs.
        let restarted = (server.stop(mode))
            .and_then(|()| server.start(TIMEOUT))
            // Any PostgreSQL fails to start once if the crash lost the rollback that removed an
            // unlogged file.
            .or_else(|error| {
                let is_stale_file = |line: &str| {
                    line.contains("FATAL:  could not create file") && line.ends_with("File exists")
                };
                if server.log_tail(6).lines().any(is_stale_file) {
                    server.start(TIMEOUT)
                } else {
                    Err(error)
                }
            })
            .and_then(|()| status::wait_online(server, TIMEOUT));
        self.0.close();
        restarted.map_err(|e| e.to_string())
    }
}
