//! What the user has asked for, by flags or else by the environment.

use super::backup::{self, BackupPlan};
use super::secret::SecretSource;
use super::tls;
use crate::arguments::Run;
use crate::environment::{given, plain, wrong};
use crate::peers;
use local_group::Result;
use pgr_core::gcs::options::Address;
use pgr_core::limits::GROUP_NAME_BYTES_MAX;
use std::num::NonZeroU16;
use std::path::PathBuf;

#[derive(Clone, Default)]
pub struct Options {
    pub data: PathBuf,
    pub peers: Vec<Address>,
    pub may_form: bool,
    pub group: String,
    /// Whether the user has given that name.
    pub is_named: bool,
    /// The node of Kubernetes on which it runs.
    pub machine: Option<String>,
    pub secret: Option<SecretSource>,
    pub tls: Option<tls::CertificateFiles>,
    pub listen: Option<Address>,
    pub advertise: Option<Address>,
    pub health: Option<String>,
    pub init_scripts: Option<PathBuf>,
    pub backups: Option<BackupPlan>,
    /// Arguments of `postgres`.
    pub server: Vec<String>,
}

impl Options {
    pub fn of(flags: Run) -> Result<Options> {
        let data = given(flags.dir, "PGDATA")?
            .ok_or_else(|| wrong("-D", "name the data directory, or set PGDATA"))?;
        let address = |flag, text, variable| {
            let text: Option<String> = given(text, variable)?;
            text.map(|text| peers::address(flag, &text)).transpose()
        };
        let named: Option<String> = given(flags.group, "PGR_GROUP")?;
        let (is_named, group) = (named.is_some(), named.unwrap_or_else(|| "main".into()));
        if !(1..=GROUP_NAME_BYTES_MAX).contains(&group.len()) {
            return Err(wrong(
                "--group",
                format!("a name has 1 to {GROUP_NAME_BYTES_MAX} bytes"),
            ));
        }
        let port: Option<NonZeroU16> = given(flags.port, "PGR_PORT")?;
        let mut server = Vec::from_iter(port.map(|port| format!("--port={port}")));
        server.extend(flags.server);
        let health = given(flags.health, "PGR_HEALTH")?.unwrap_or_else(|| "127.0.0.1:8008".into());
        let backups = BackupPlan::of(flags.backups, &group)?;
        let restores = backups.as_ref().is_some_and(|plan| plan.restore.is_some());
        Ok(Options {
            data: std::path::absolute(data).map_err(|e| wrong("-D", e))?,
            peers: peers::list(&given(flags.peers, "PGR_PEERS")?.unwrap_or_default())?,
            may_form: flags.form || is_on("PGR_FORM")? || restores,
            group,
            is_named,
            machine: plain("PGR_MACHINE")?,
            secret: SecretSource::of(flags.secret_file)?,
            tls: tls::CertificateFiles::of(
                given(flags.tls_cert_file, "PGR_TLS_CERT_FILE")?,
                given(flags.tls_key_file, "PGR_TLS_KEY_FILE")?,
            )?,
            listen: address("--listen", flags.listen, "PGR_LISTEN")?,
            advertise: address("--advertise", flags.advertise, "PGR_ADVERTISE")?,
            health: Some(health).filter(|health| health != "off"),
            init_scripts: given(flags.init_scripts, "PGR_INIT_SCRIPTS")?,
            backups,
            server,
        })
    }

    /// The plan, if this member is to take backups.
    pub fn scheduled(&self) -> Option<&BackupPlan> {
        self.backups.as_ref().filter(|plan| plan.schedule.is_some())
    }

    /// What to restore in place of a new and empty group.
    pub fn restore(&self) -> Option<(&BackupPlan, &backup::RestoreSource)> {
        let plan = self.backups.as_ref()?;
        Some((plan, plan.restore.as_ref()?))
    }

    /// Whether the server may show other members certificates of the user's.
    pub fn may_name_certificates(&self) -> bool {
        let all = self.server.join(" ").replace('-', "_");
        all.contains("replication_ssl_") || all.contains("config_file")
    }
}

fn is_on(variable: &str) -> Result<bool> {
    match plain(variable)?.unwrap_or_default().to_lowercase().trim() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" | "" => Ok(false),
        other => Err(wrong(
            variable,
            format!("\"{other}\" is neither true nor false"),
        )),
    }
}
