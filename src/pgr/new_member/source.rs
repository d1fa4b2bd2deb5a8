//! The member from which a new one learns its group.

use super::during;
use crate::connect::connect;
use crate::report::Report;
use local_group::libpq::{Connection, Conninfo, Row};
use local_group::scope::FOR_MAINTENANCE;
use local_group::scope::{self, Database};
use local_group::{LocalGroupError, Result};
use pgr_core::gcs::options::{self, Network};

const STEP: &str = "asking the source";

pub struct SourceServer {
    connection: Connection,
    /// Leads to this very server.
    pub conninfo: Conninfo,
    pub report: Report,
    /// The file with the group's secret. It lies at the same place on all machines.
    pub secret: String,
}

impl SourceServer {
    /// Connects to a member that is online, in a group that uses TCP.
    pub fn connect(from: &str) -> Result<SourceServer> {
        let mut connection = connect(from)?;
        let report = Report::ask(&mut connection).map_err(during(STEP))?;
        if report.state != "online" {
            let why = format!("it is {}: name a member that is online", report.state);
            return Err(LocalGroupError::new(STEP, why));
        }
        let gcs = connection
            .query_one("SHOW replication_gcs")
            .map_err(during(STEP))?;
        let gcs = gcs.text(0);
        let options = options::parse(gcs).map_err(during(STEP))?;
        let Some(options) = options.filter(|o| matches!(o.network, Network::Tcp { .. })) else {
            let why = format!(
                "the group uses \"{gcs}\": take a base backup and start it, as the manual says for that engine"
            );
            return Err(LocalGroupError::new(STEP, why));
        };
        Ok(SourceServer {
            conninfo: connection.same_server(),
            connection,
            report,
            secret: options.secret,
        })
    }

    pub fn query(&mut self, sql: &str) -> Result<Vec<Row>> {
        self.connection.query(sql).map_err(during(STEP))
    }

    /// A replicated database that is closed until a member is online, if there is one.
    pub fn application_database(&mut self) -> Result<String> {
        let all = self.databases()?.into_iter();
        let best = all
            .filter(|d| d.is_replicated && d.takes_connections)
            .min_by_key(|d| {
                let is_initial = FOR_MAINTENANCE.contains(&&*d.name);
                (
                    is_initial,
                    d.name == "postgres",
                    d.name != self.report.database,
                    !d.is_current,
                )
            });
        Ok(best.map_or_else(|| self.report.database.clone(), |d| d.name))
    }

    /// The first value that a query returns. Without one it is empty.
    pub fn value(&mut self, sql: &str) -> Result<String> {
        let rows = self.query(sql)?;
        Ok(rows.first().map_or("", |row| row.text(0)).to_owned())
    }

    pub fn databases(&mut self) -> Result<Vec<Database>> {
        scope::databases(&mut self.connection).map_err(during(STEP))
    }

    /// With this, one of the members gives the group's secret to a new server.
    pub fn invitation(&mut self) -> Result<String> {
        self.value("SELECT invitation FROM pg_replication_copy_start()")
    }

    pub fn setting(&mut self, name: &str) -> Result<String> {
        self.value(&format!("SHOW {name}"))
    }
}
