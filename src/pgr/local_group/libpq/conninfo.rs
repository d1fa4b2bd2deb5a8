//! The options of a connection string.
#![expect(unsafe_code, reason = "a C library")]

use super::library::{c_string, text};
use super::{Error, Libpq, Result};
use std::collections::BTreeMap;

/// Options that are as good as a password.
const SECRETS: [&str; 5] = [
    "password",
    "sslpassword",
    "oauth_client_secret",
    "scram_client_key",
    "scram_server_key",
];

/// Options by their keywords. libpq takes missing ones from a service or the environment, but not
/// empty ones.
#[derive(Clone)]
pub struct Conninfo {
    pub(super) libpq: &'static Libpq,
    pub(super) options: BTreeMap<String, String>,
}

impl Conninfo {
    /// Reads what `psql -d` takes: keywords with values, a URI, or the name of a database.
    pub fn parse(libpq: &'static Libpq, string: &str) -> Result<Conninfo> {
        let mut conninfo = Conninfo {
            libpq,
            options: BTreeMap::new(),
        };
        let is_uri = string.starts_with("postgresql://") || string.starts_with("postgres://");
        if !is_uri && !string.contains('=') && !string.is_empty() {
            return Ok(conninfo.with("dbname", string));
        }
        let (string, mut message) = (c_string(string)?, std::ptr::null_mut());
        // SAFETY: the string lives during the call. The caller of the function owns the array and
        // the message.
        unsafe {
            let options = (libpq.PQconninfoParse)(string.as_ptr(), &raw mut message);
            if options.is_null() {
                let error = Error::new(text(message).as_deref().unwrap_or("out of memory"));
                (libpq.PQfreemem)(message.cast());
                return Err(error);
            }
            conninfo.options.extend(libpq.take(options));
        }
        Ok(conninfo)
    }

    /// The value of an option, unless it is empty.
    pub fn get(&self, keyword: &str) -> Option<&str> {
        let value = self.options.get(keyword);
        value.map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Sets an option.
    #[must_use]
    pub fn with(mut self, keyword: &str, value: impl ToString) -> Conninfo {
        self.options.insert(keyword.into(), value.to_string());
        self
    }

    /// Sets an option, unless this string or the environment does, or a service may.
    #[must_use]
    pub fn with_default(self, keyword: &str, value: impl ToString) -> Conninfo {
        // SAFETY: the caller of the function owns the array.
        let defaults = unsafe { self.libpq.take((self.libpq.PQconndefaults)()) };
        let mut given = self.options.keys().chain(defaults.iter().map(|(k, _)| k));
        if given.any(|given| given == keyword) || self.get("service").is_some() {
            return self;
        }
        self.with(keyword, value)
    }

    /// Returns these options for connecting to one server, whatever its state is.
    #[must_use]
    pub fn at(&self, host: &str, port: impl ToString) -> Conninfo {
        (self.clone().with("host", host).with("hostaddr", ""))
            .with("port", port)
            .with("target_session_attrs", "any")
    }

    /// Returns these options for a server on this machine, which need not prove who it is.
    #[must_use]
    pub fn at_own(&self, host: &str, port: u16) -> Conninfo {
        let relaxed = [
            ("sslmode", "prefer"),
            ("sslrootcert", ""),
            ("sslnegotiation", "postgres"),
            ("gssencmode", "disable"),
            ("channel_binding", "prefer"),
            // An empty list would allow no password. This method exists only on Windows.
            ("require_auth", "!sspi"),
            ("options", ""),
        ];
        (relaxed.iter()).fold(self.at(host, port), |own, (k, value)| own.with(k, value))
    }

    /// One string for each server that this one names.
    pub fn servers(&self) -> Vec<Conninfo> {
        let list = |keyword| -> Vec<&str> { self.get(keyword).unwrap_or("").split(',').collect() };
        let (hosts, addresses, ports) = (list("host"), list("hostaddr"), list("port"));
        let server = |i: usize| {
            let port = ports.get(i).unwrap_or(&ports[0]);
            self.at(hosts.get(i).unwrap_or(&""), port)
                .with("hostaddr", addresses.get(i).unwrap_or(&""))
        };
        (0..hosts.len().max(addresses.len())).map(server).collect()
    }

    /// Returns the options that others may see, and the secret ones.
    pub fn split_secrets(&self) -> (Conninfo, BTreeMap<String, String>) {
        let (secrets, options) =
            (self.options.clone().into_iter()).partition(|(k, _)| SECRETS.contains(&k.as_str()));
        let libpq = self.libpq;
        (Conninfo { libpq, options }, secrets)
    }

    /// The connection string, with its secrets.
    pub fn to_text(&self) -> String {
        let pair = |(keyword, value): (&String, &String)| {
            let value = value.replace('\\', "\\\\").replace('\'', "\\'");
            format!("{keyword}='{value}'")
        };
        self.options.iter().map(pair).collect::<Vec<_>>().join(" ")
    }
}
