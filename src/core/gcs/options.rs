//! The setting `replication_gcs`: how this server reaches the others, and the group's secret.

use crate::limits::ADDRESS_BYTES_MAX;
use std::collections::BTreeMap;
use std::fmt;

/// Names of the engines.
pub const ENGINES: [&str; 5] = ["egcs", "corosync", "spread", "ensemble", "appia"];

/// Longest name of a group in Corosync.
pub const COROSYNC_GROUP_BYTES_MAX: usize = 128;
/// Longest name of a group in Spread.
pub const SPREAD_GROUP_BYTES_MAX: usize = 31;
/// Longest name of a group in Ensemble.
const ENSEMBLE_GROUP_BYTES_MAX: usize = 63;
/// Longest name of a group at Appia's gateway.
const APPIA_GROUP_BYTES_MAX: usize = 128;
/// Default name of the group.
const GROUP: &str = "postgres-r";

// Default ports of the daemons.
const SPREAD_PORT: u16 = 4803;
const ENSEMBLE_PORT: u16 = 5002;
const APPIA_PORT: u16 = 4810;

/// Default file of the group secret, in the data directory.
pub const DEFAULT_SECRET: &str = "pg_group.secret";

/// A parsed value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Options {
    /// How members reach each other.
    pub network: Network,
    /// File of the group secret. A relative path starts in the data directory.
    pub secret: String,
}

/// The canonical text, which [`parse`] turns into the same value.
impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.network.engine())?;
        match &self.network {
            Network::Tcp {
                listen,
                advertise,
                seeds,
            } => {
                write!(f, "listen={listen}")?;
                if let Some(advertise) = advertise {
                    write!(f, ";advertise={advertise}")?;
                }
                if !seeds.is_empty() {
                    let seeds: Vec<String> = seeds.iter().map(ToString::to_string).collect();
                    write!(f, ";seeds={}", seeds.join(","))?;
                }
            }
            Network::Corosync { group } => write!(f, "group={group}")?,
            Network::Spread(there) | Network::Ensemble(there) | Network::Appia(there) => {
                let Endpoint {
                    daemon,
                    group,
                    node,
                } = there;
                write!(f, "node={node};group={group};daemon={daemon}")?;
            }
        }
        if self.secret != DEFAULT_SECRET {
            write!(f, ";secret={}", self.secret)?;
        }
        Ok(())
    }
}

/// How members reach each other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Network {
    /// By TCP.
    Tcp {
        /// Address at which this server listens.
        listen: Address,
        /// Address at which the other members reach it, if that is another one.
        advertise: Option<Address>,
        /// Addresses at which to look for members, in the given order.
        seeds: Vec<Address>,
    },
    /// By Corosync, which knows the machines.
    Corosync {
        /// Name of the closed process group.
        group: String,
    },
    /// By Spread.
    Spread(Endpoint),
    /// By Ensemble.
    Ensemble(Endpoint),
    /// By Appia. Its daemon is the gateway.
    Appia(Endpoint),
}

impl Network {
    /// Whether a server is reached in the same way in both. Seeds are of no account.
    #[must_use]
    pub fn is_same_place(&self, other: &Network) -> bool {
        match (self, other) {
            (
                Network::Tcp { listen: one, .. },
                Network::Tcp {
                    listen: another, ..
                },
            ) => one == another && self.advertised() == other.advertised(),
            _ => self == other,
        }
    }

    /// The address at which the other members reach a server by TCP.
    #[must_use]
    pub fn advertised(&self) -> Option<&Address> {
        match self {
            Network::Tcp {
                listen, advertise, ..
            } => Some(advertise.as_ref().unwrap_or(listen)),
            _ => None,
        }
    }

    /// One of [`ENGINES`].
    #[must_use]
    pub fn engine(&self) -> &'static str {
        match self {
            Network::Tcp { .. } => "egcs",
            Network::Corosync { .. } => "corosync",
            Network::Spread(_) => "spread",
            Network::Ensemble(_) => "ensemble",
            Network::Appia(_) => "appia",
        }
    }

    /// Name of the group in the group communication system, if one is used.
    #[must_use]
    pub fn group(&self) -> Option<&str> {
        match self {
            Network::Tcp { .. } => None,
            Network::Corosync { group } => Some(group),
            Network::Spread(there) | Network::Ensemble(there) | Network::Appia(there) => {
                Some(&there.group)
            }
        }
    }
}

/// A server in a system whose daemon it reaches by TCP.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    /// Where the daemon listens.
    pub daemon: Address,
    /// Name of the group.
    pub group: String,
    /// Number of this server, which no other one in the group has.
    pub node: u16,
}

/// A host and a port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address {
    /// Host name or IP address. An IPv6 address has no brackets here.
    pub host: String,
    /// Port from 1 to 65535.
    pub port: u16,
}

impl Address {
    /// Parses `host:port`.
    pub fn parse(text: &str) -> Result<Address, OptionsError> {
        let wrong = |why: &str| OptionsError(format!("address \"{text}\" {why}"));
        if text.contains('=') {
            return Err(wrong(
                "runs into another option: put a semicolon between options",
            ));
        }
        if text.len() > ADDRESS_BYTES_MAX {
            return Err(wrong(&format!("is longer than {ADDRESS_BYTES_MAX} bytes")));
        }
        let (host, port) = text.rsplit_once(':').ok_or_else(|| wrong("has no port"))?;
        let host = match host.strip_prefix('[') {
            Some(rest) => {
                let inner = rest
                    .strip_suffix(']')
                    .ok_or_else(|| wrong("has an opening bracket only"))?;
                inner
                    .parse::<std::net::Ipv6Addr>()
                    .map_err(|_| wrong("has no IPv6 address in its brackets"))?;
                inner
            }
            None if host.contains(':') => {
                return Err(wrong("needs brackets round its IPv6 address"));
            }
            None => host,
        };
        let known = |c: char| c.is_ascii_alphanumeric() || ".-_:".contains(c);
        if host.is_empty() || !host.chars().all(known) {
            return Err(wrong("has no host name or number before its port"));
        }
        let port = port
            .parse()
            .ok()
            .filter(|p| *p != 0)
            .ok_or_else(|| wrong("has no port between 1 and 65535"))?;
        Ok(Address {
            host: host.to_owned(),
            port,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// A value is invalid. The text says why.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct OptionsError(String);

/// An example for a value that is meant like this one.
#[must_use]
pub fn example(value: &str) -> &'static str {
    let engine = value.split(':').next().unwrap_or_default();
    match find(&ENGINES, engine) {
        Some("corosync") => "corosync:group=app",
        Some("spread") => "spread:node=1;group=app;daemon=127.0.0.1:4803",
        Some("ensemble") => "ensemble:node=1;group=app;daemon=127.0.0.1:5002",
        Some("appia") => "appia:node=1;group=app;daemon=127.0.0.1:4810",
        _ => "egcs:listen=127.0.0.1:7001;seeds=127.0.0.1:7002,127.0.0.1:7003",
    }
}

/// Looks a name up, in any letter case and with spaces around it.
fn find(known: &[&'static str], name: &str) -> Option<&'static str> {
    known
        .iter()
        .copied()
        .find(|k| k.eq_ignore_ascii_case(name.trim()))
}

fn unknown(what: &str, name: &str, known: &[&str]) -> OptionsError {
    let (name, known) = (name.trim(), known.join(", "));
    OptionsError(format!("there is no {what} \"{name}\"; known are {known}"))
}

/// Parses a value. An empty one gives `None`: this server takes part in no group.
pub fn parse(value: &str) -> Result<Option<Options>, OptionsError> {
    parse_for(value, 0, DEFAULT_SECRET)
}

/// Parses a value, with defaults for `node` and `secret`. With a `node` of 0 that option has no
/// default.
pub fn parse_for(value: &str, node: u16, secret: &str) -> Result<Option<Options>, OptionsError> {
    let value = value.trim();
    if value.is_empty() {
        return Ok(None);
    }
    let (engine, rest) = value.split_once(':').ok_or_else(|| {
        OptionsError("it names no engine: the part before the first colon".to_owned())
    })?;
    let engine = find(&ENGINES, engine).ok_or_else(|| unknown("engine", engine, &ENGINES))?;
    let known: &[&str] = match engine {
        "egcs" => &["listen", "advertise", "seeds", "secret"],
        "corosync" => &["group", "secret"],
        _ => &["node", "group", "daemon", "secret"],
    };
    let mut given = BTreeMap::new();
    for option in rest.split(';').map(str::trim).filter(|o| !o.is_empty()) {
        let (name, text) = option
            .split_once('=')
            .ok_or_else(|| OptionsError(format!("option \"{option}\" has no value")))?;
        let name = find(known, name).ok_or_else(|| unknown("option", name, known))?;
        if given.insert(name, text.trim()).is_some() {
            return Err(OptionsError(format!("option \"{name}\" is given twice")));
        }
    }
    let secret = given.get("secret").copied().unwrap_or(secret);
    if secret.is_empty() || secret.contains(['\0', ';']) {
        return Err(OptionsError("option \"secret\" names no file".to_owned()));
    }
    let at = |port, group_bytes_max| endpoint(&given, node, port, group_bytes_max);
    let network = match engine {
        "corosync" => Network::Corosync {
            group: group(&given, COROSYNC_GROUP_BYTES_MAX)?,
        },
        "spread" => Network::Spread(at(SPREAD_PORT, SPREAD_GROUP_BYTES_MAX)?),
        "ensemble" => Network::Ensemble(at(ENSEMBLE_PORT, ENSEMBLE_GROUP_BYTES_MAX)?),
        "appia" => Network::Appia(at(APPIA_PORT, APPIA_GROUP_BYTES_MAX)?),
        _ => {
            let listen = (given.get("listen"))
                .ok_or_else(|| OptionsError("option \"listen\" is missing".to_owned()))?;
            let seeds = given.get("seeds").into_iter().flat_map(|s| s.split(','));
            Network::Tcp {
                listen: Address::parse(listen)?,
                advertise: given
                    .get("advertise")
                    .map(|a| Address::parse(a))
                    .transpose()?,
                seeds: seeds
                    .map(str::trim)
                    .filter(|seed| !seed.is_empty())
                    .map(Address::parse)
                    .collect::<Result<_, _>>()?,
            }
        }
    };
    Ok(Some(Options {
        network,
        secret: secret.to_owned(),
    }))
}

/// Options by their names.
type Given<'a> = BTreeMap<&'a str, &'a str>;

fn group(given: &Given<'_>, bytes_max: usize) -> Result<String, OptionsError> {
    let group = *given.get("group").unwrap_or(&GROUP);
    if group.is_empty() || group.len() > bytes_max {
        let message = format!("option \"group\" needs a name of 1 to {bytes_max} bytes");
        return Err(OptionsError(message));
    }
    Ok(group.to_owned())
}

fn endpoint(
    given: &Given<'_>,
    node: u16,
    port: u16,
    group_bytes_max: usize,
) -> Result<Endpoint, OptionsError> {
    let node = given
        .get("node")
        .map_or(Some(node), |n| n.parse().ok())
        .filter(|n| *n > 0);
    let group = group(given, group_bytes_max)?;
    if !group.chars().all(|c| c.is_ascii_graphic() && c != '#') {
        let message = "option \"group\" needs letters and digits".to_owned();
        return Err(OptionsError(message));
    }
    let daemon = given.get("daemon").map(|d| Address::parse(d)).transpose()?;
    Ok(Endpoint {
        daemon: daemon.unwrap_or_else(|| Address {
            host: "127.0.0.1".to_owned(),
            port,
        }),
        group,
        node: node.ok_or_else(|| {
            let message = "option \"node\" needs a number from 1 to 65535 that no other member has";
            OptionsError(message.to_owned())
        })?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn right(value: &str) -> Options {
        parse(value).expect("right").expect("some")
    }

    #[test]
    fn right_values_are_understood() {
        assert_eq!(parse(" "), Ok(None));
        let tcp = |value: &str| match right(value).network {
            Network::Tcp { listen, seeds, .. } => {
                let seeds: Vec<String> = seeds.iter().map(ToString::to_string).collect();
                (listen.to_string(), seeds.join(" "))
            }
            other => panic!("{other:?}"),
        };
        let seeds = "127.0.0.1:7002 127.0.0.1:7003".to_owned();
        assert_eq!(tcp(example("egcs")), ("127.0.0.1:7001".to_owned(), seeds));
        assert_eq!(right(example("egcs")).secret, DEFAULT_SECRET);
        assert_eq!(tcp("egcs:listen=a:1;seeds=").1, "");
        assert_eq!(tcp("egcs:listen=a:1;seeds=b:1, c:1,").1, "b:1 c:1");
        let spaces = "egcs: listen=[::1]:7001 ; secret=/etc/pg/secret;";
        assert_eq!(tcp(spaces), ("[::1]:7001".to_owned(), String::new()));
        assert_eq!(right(spaces).secret, "/etc/pg/secret");
        let corosync = |group: &str| Network::Corosync {
            group: group.to_owned(),
        };
        assert_eq!(right(example("corosync:x")).network, corosync("app"));
        assert_eq!(right("corosync:").network, corosync(GROUP));
        let spread = |group: &str, node| {
            Network::Spread(Endpoint {
                daemon: Address::parse("127.0.0.1:4803").expect("right"),
                group: group.to_owned(),
                node,
            })
        };
        assert_eq!(right(example("spread:x")).network, spread("app", 1));
        assert_eq!(right("spread:node=7").network, spread(GROUP, 7));
    }

    #[test]
    fn an_address_that_members_could_not_read_is_refused() {
        let of = |bytes: usize| Address::parse(&format!("{}:1", "h".repeat(bytes - 2)));
        assert!(of(ADDRESS_BYTES_MAX).is_ok());
        let error = of(ADDRESS_BYTES_MAX + 1).expect_err("too long");
        assert!(error.0.ends_with("is longer than 255 bytes"));
    }

    #[test]
    fn wrong_values_are_told_what_is_wrong() {
        for (value, what) in [
            ("127.0.0.1", "names no engine"),
            ("appia:", "\"node\" needs a number"),
            ("ensemble:node=1;NODE=2", "given twice"),
            ("ensemble:node=1;group=", "1 to 63 bytes"),
            ("spread:", "\"node\" needs a number"),
            ("spread:node=0", "\"node\" needs a number"),
            ("spread:node=1;group=a#b", "letters and digits"),
            ("spread:node=1;daemon=here", "has no port"),
            ("corosync:group=", "1 to 128 bytes"),
            ("corosync:listen=a:1", "known are group, secret"),
            ("galera:listen=a:1", "no engine \"galera\""),
            ("egcs:", "\"listen\" is missing"),
            ("egcs:listen", "has no value"),
            ("egcs:listen=nowhere", "has no port"),
            ("egcs:listen=a:0", "between 1 and 65535"),
            ("egcs:listen=a:65536", "between 1 and 65535"),
            ("egcs:listen=:7001", "no host name"),
            ("egcs:listen=a b:7001", "no host name"),
            ("egcs:listen=::1:7001", "needs brackets"),
            ("egcs:listen=[::1:7001", "bracket"),
            ("egcs:listen=[x]:7001", "no IPv6 address"),
            ("egcs:listen=a:1;listen=b:1", "given twice"),
            ("egcs:listen=a:1,seeds=b:1", "semicolon"),
            ("egcs:listen=a:1 seeds=b:1", "semicolon"),
            ("egcs:listen=a:1;secret=", "names no file"),
            ("egcs:listen=a:1;color=red", "no option \"color\""),
        ] {
            let error = parse(value).expect_err(value).to_string();
            assert!(error.contains(what), "{value}: {error}");
        }
    }

    #[test]
    fn each_engine_has_an_example_in_canonical_form() {
        for engine in ENGINES {
            let example = example(&format!(" {} :x", engine.to_uppercase()));
            let options = right(example);
            assert_eq!(options.to_string(), example);
            assert_eq!(options.network.engine(), engine);
            assert_eq!(options.network.group(), (engine != "egcs").then_some("app"));
        }
    }

    #[test]
    fn defaults_fill_in_only_what_is_missing() {
        for engine in ["Spread", "ENSEMBLE", "appia"] {
            let filled = parse_for(&format!(" {engine} : Group = app"), 1, "s");
            assert_eq!(filled, parse(&format!("{};secret=s", example(engine))));
            let whole = format!("{engine}:node=2;secret=t");
            assert_eq!(parse_for(&whole, 1, "s"), parse(&whole));
        }
        assert!(parse_for("spread:node=x", 1, "s").is_err());
    }

    fn values() -> impl Strategy<Value = String> {
        let address = r"([a-zA-Z0-9._-]{1,9}|\[::[1-9a-f]\]):[1-9][0-9]{0,3}";
        let text = r"[a-zA-Z/=:,é][^;\x00]{0,20}";
        let egcs = format!("egcs:listen={address}(;seeds={address}(, ?{address}){{0,3}})?");
        let corosync = format!("Corosync :(group={text})?");
        let options = format!("NODE=[1-9]{{1,4}}(;group=[<-~]{{1,31}})?(;daemon={address})?");
        let all = format!("({egcs}|{corosync}|(spread|ensemble|appia):{options})(;secret={text})?");
        prop::string::string_regex(&all).expect("a regular expression")
    }

    proptest! {
        #[test]
        fn the_canonical_text_gives_the_same_value(value in values()) {
            let options = right(&value);
            prop_assert_eq!(right(&options.to_string()), options);
        }
    }
}
