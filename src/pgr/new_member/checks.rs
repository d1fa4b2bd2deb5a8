//! Finds out, before anything is copied, whether a new server can run as the user has asked.

use super::configuration::Setting;
use super::folder::{Folder, has_room_beside};
use super::source::SourceServer;
use super::{Request, during};
use local_group::{Account, LocalGroupError, Result};
use pgr_core::gcs::options::Address;
use std::fs::OpenOptions;
use std::io::ErrorKind;
use std::net::{IpAddr, TcpListener, ToSocketAddrs};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The place of a new server, after all checks.
pub struct NewMemberPlan {
    pub data: PathBuf,
    pub folder: Folder,
    pub log: PathBuf,
    pub port: u16,
    /// The entries of `listen_addresses`.
    pub client_hosts: Vec<String>,
    gcs: String,
}

impl NewMemberPlan {
    /// Connects to the source, and checks the request. As root, the command begins again under the
    /// servers' account.
    pub fn make(request: &Request) -> Result<(NewMemberPlan, SourceServer)> {
        let data = std::path::absolute(&request.data).map_err(during("checking -D"))?;
        let data: PathBuf = data.components().collect();
        let nearest = data.ancestors().find(|folder| folder.exists());
        Account::for_dir(nearest.unwrap_or(&data))?.assume()?;

        let step = format!("checking --listen {}", request.listen);
        let listen = Address::parse(request.listen.trim()).map_err(during(&step))?;
        // It stays bound, so that a port for clients that is the same is noticed.
        let _bound = TcpListener::bind(listen.to_string()).map_err(during(&step))?;
        let advertise = request
            .advertise
            .as_deref()
            .map(|text| Address::parse(text.trim()));
        let advertise = advertise
            .transpose()
            .map_err(during("checking --advertise"))?;
        let mut source = SourceServer::connect(&request.from)?;
        let seeds: Vec<String> = source
            .report
            .members
            .iter()
            .map(|m| m.address.clone())
            .collect();
        check_announced(advertise.as_ref().unwrap_or(&listen), &seeds)?;

        let port = match request.port {
            Some(0) => {
                return Err(LocalGroupError::new(
                    "checking --port",
                    "it is not between 1 and 65535",
                ));
            }
            Some(port) => port,
            None => source
                .setting("port")?
                .parse()
                .map_err(during("reading the source's port"))?,
        };
        let client_hosts = client_hosts(&source.setting("listen_addresses")?, &listen.host);
        for host in &client_hosts {
            let bound = TcpListener::bind((if host == "*" { "0.0.0.0" } else { host }, port));
            // PostgreSQL goes on without an address that the machine lacks, such as ::1.
            if let Some(error) = bound
                .err()
                .filter(|e| matches!(e.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied))
            {
                let why = format!("{error}; choose another one with --port");
                return Err(LocalGroupError::new(
                    format!("checking port {port} for clients at {host}"),
                    why,
                ));
            }
        }
        let advertise =
            advertise.map_or_else(String::new, |address| format!(";advertise={address}"));
        let plan = NewMemberPlan {
            folder: Folder::take(&data)?,
            log: make_log(&data)?,
            data,
            port,
            client_hosts,
            gcs: format!(
                "egcs:listen={listen}{advertise};seeds={};secret={}",
                seeds.join(","),
                source.secret
            ),
        };
        Ok((plan, source))
    }

    /// The settings that give the server its place.
    pub fn settings(&self) -> Vec<Setting> {
        vec![
            Setting::new("port", self.port),
            Setting::new("listen_addresses", self.client_hosts.join(",")),
            Setting::new("replication_gcs", &self.gcs),
        ]
    }
}

pub fn resolve(host: &str) -> Vec<IpAddr> {
    let found = (host, 0).to_socket_addrs().into_iter().flatten();
    found.map(|address| address.ip()).collect()
}

fn is_loopback(host: &str) -> bool {
    resolve(host).first().is_some_and(IpAddr::is_loopback)
}

pub fn is_wildcard(host: &str) -> bool {
    host == "*" || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
}

/// Refuses an address at which the other members would dial themselves.
fn check_announced(address: &Address, seeds: &[String]) -> Result<()> {
    let mut seeds = seeds.iter().filter_map(|seed| Address::parse(seed).ok());
    let is_own_only = address
        .host
        .parse()
        .is_ok_and(|ip: IpAddr| ip.is_loopback())
        || address.host == "localhost";
    if is_wildcard(&address.host) || is_own_only && seeds.all(|seed| !is_loopback(&seed.host)) {
        let why = "other members can't reach this machine there; name its address with --advertise HOST:PORT";
        return Err(LocalGroupError::new(format!("checking {address}"), why));
    }
    Ok(())
}

/// The source's `listen_addresses`, with the new server's host in place of those that belong to the
/// source's machine.
fn client_hosts(of_source: &str, own: &str) -> Vec<String> {
    let entries = of_source
        .split(',')
        .map(|host| host.trim().trim_matches('"'));
    let mut hosts: Vec<&str> = entries.filter(|host| !host.is_empty()).collect();
    if !hosts.is_empty() && !hosts.iter().any(|host| is_wildcard(host)) {
        hosts.retain(|host| is_loopback(host) && !is_wildcard(own));
        let covered: Vec<IpAddr> = hosts.iter().flat_map(|host| resolve(host)).collect();
        if !resolve(own).iter().all(|ip| covered.contains(ip)) {
            hosts.push(own);
        }
    }
    hosts.into_iter().map(String::from).collect()
}

/// Makes the log file beside the data directory, or else names one in it.
fn make_log(data: &Path) -> Result<PathBuf> {
    if !has_room_beside(data) {
        return Ok(data.join("server.log"));
    }
    let log = data.with_added_extension("log");
    let made = OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(&log);
    made.map_err(during(&format!("making {}", log.display())))?;
    Ok(log)
}
