//! Finds all members of a group from a connection to one of them.

use super::connect::connect_by;
use super::new_member::during;
use super::report::{Member, Report};
use super::target::{Answer, TargetServer};
use local_group::libpq::{self, Connection, Conninfo, Error};
use local_group::verify::Members;
use local_group::{LocalGroupError, Result};
use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// A session on the member that the user has named, and the ways to the others.
pub struct Entry {
    pub session: Connection,
    pub ways: Ways,
}

impl Entry {
    /// On a terminal, this asks for a password that is missing.
    pub fn open(target: &TargetServer) -> Result<Entry> {
        let entrance = target.entrance().map_err(during("connecting"))?;
        let session = connect_by(&entrance, Connection::open_at_once)?;
        let ways = Ways::of(target, &session);
        Ok(Entry { session, ways })
    }
}

/// Where members take clients. The group itself knows only their addresses for each other.
#[derive(Clone)]
pub struct Ways {
    /// The servers that the user has named.
    named: Vec<Conninfo>,
    /// The options for any other member. It is looked for on the host of its address.
    pub like: Conninfo,
}

impl From<&Connection> for Ways {
    fn from(session: &Connection) -> Ways {
        let mut like = session.same_server();
        let password = like.get("password").unwrap_or_default();
        let mut all = session.conninfo().with("password", password);
        // The others need not be asked at once only because this session is.
        if like.get("options") == Some(local_group::AT_ONCE) {
            [like, all] = [like, all].map(|used| used.with("options", ""));
        }
        Ways {
            named: all.servers(),
            like,
        }
    }
}

impl Ways {
    pub fn of(target: &TargetServer, session: &Connection) -> Ways {
        let mut ways = Ways::from(session);
        // The way to a data directory's server drops the user's demands on TLS. Others keep them.
        if target.is_local() {
            let [port, password] =
                ["port", "password"].map(|key| ways.like.get(key).unwrap_or_default());
            ways.like = (target.login().with("port", port)).with_default("password", password);
        }
        ways
    }

    /// Asks all other members that are connected and have data, at the same time. `ask` gets a
    /// session on one, and its own report. Threads ask, because a server that stands still enforces
    /// no timeout.
    pub fn ask_others<T: Send + 'static>(
        &self,
        report: &Report,
        time: Duration,
        ask: fn(&mut Connection, &Report) -> Answer<T>,
    ) -> BTreeMap<u16, libpq::Result<T>> {
        let is_asked =
            |m: &&Member| m.id != report.member_id && m.is_connected && m.role != "witness";
        let others = Vec::from_iter(report.members.iter().filter(is_asked));
        let wanted = BTreeMap::from_iter(others.iter().map(|m| (m.id, m.address.clone())));
        let named = (self.named.iter()).filter(|_| self.named.len() > 1 && !others.is_empty());
        let mut failures =
            BTreeMap::from_iter(named.clone().enumerate().map(|(at, _)| (at, silence())));
        let careful = self.careful();
        let guessed = others.iter().map(|m| (on_host_of(&careful, m), Some(m.id)));
        let (begun, (sender, answers)) = (Instant::now(), mpsc::channel());
        let servers = named.map(|server| (server.clone(), None)).chain(guessed);
        for (at, (server, expected)) in servers.enumerate() {
            let (sender, wanted) = (sender.clone(), wanted.clone());
            std::thread::spawn(move || {
                let found = Connection::open_at_once(&server).and_then(|mut session| {
                    let own = Report::ask(&mut session).map_err(Error::new)?;
                    let id = own.member_id;
                    let is_wanted = own
                        .own()
                        .is_some_and(|m| wanted.get(&id) == Some(&m.address));
                    match expected {
                        None if !is_wanted => Ok(None),
                        Some(expected) if !is_wanted || expected != id => {
                            Err(Error::new(is_another(&server, id)))
                        }
                        _ => Ok(Some((id, ask(&mut session, &own).map_err(Error::new)))),
                    }
                });
                // The time may be over.
                let _ = sender.send((at, expected, found));
            });
        }
        drop(sender);
        let mut missed = BTreeMap::from_iter(wanted.keys().map(|id| (*id, silence())));
        let mut all = BTreeMap::new();
        while all.len() < wanted.len()
            && let Ok((at, expected, found)) =
                answers.recv_timeout(time.saturating_sub(begun.elapsed()))
        {
            failures.remove(&at);
            match (found, expected) {
                (Ok(found), _) => all.extend(found.filter(|(id, _)| !all.contains_key(id))),
                (Err(why), Some(id)) => drop(missed.insert(id, why)),
                (Err(why), None) => drop(failures.insert(at, why)),
            }
        }
        let failures = Vec::from_iter(failures.into_values());
        for (id, why) in missed {
            (all.entry(id)).or_insert_with(|| Err(self.explain(report, why, &failures)));
        }
        all
    }

    /// Why a member was not found, given the errors of the `guess` at its place and of the servers
    /// that the user has named. A server that refuses a login does not tell which member it is.
    fn explain(&self, report: &Report, guess: Error, named: &[Error]) -> Error {
        let with_data = report.members.iter().filter(|m| m.role != "witness");
        match named {
            [first, ..] if guess.code.is_none() && self.named.len() >= with_data.count() => Error {
                code: (first.code.clone()).filter(|_| named.iter().all(|e| e.code == first.code)),
                needs_password: named.iter().all(|e| e.needs_password),
                message: Vec::from_iter(named.iter().map(|e| &*e.message)).join("; "),
            },
            _ => guess,
        }
    }

    /// For a server that the user has not named. It could ask for the password in clear text.
    fn careful(&self) -> Conninfo {
        self.like.clone().with_default("require_auth", "!password")
    }

    /// Logs in at a member in the way in which [`Ways::ask_others`] looks for one.
    pub fn try_login(&self, member: &Member) -> libpq::Result<()> {
        let server = on_host_of(&self.careful(), member).with("connect_timeout", 2);
        Connection::open_at_once(&server).map(drop)
    }

    /// Finds a member among the servers that the user has named, or else on its own host.
    pub fn find(&self, member: &Member) -> Answer<Conninfo> {
        let is_there = |server: &&Conninfo| {
            ask(server).is_ok_and(|report| {
                report
                    .own()
                    .is_some_and(|own| own.address == member.address)
            })
        };
        let named = self.named.iter().find(is_there).cloned();
        named.map_or_else(|| look(&self.like, member).map_err(|e| e.to_string()), Ok)
    }

    /// Connects to a database, by default the group's first, on every member that has data.
    pub fn reach(&self, database: Option<&str>) -> Result<Members> {
        let (mut found, mut failures, mut group) = (BTreeMap::new(), Vec::new(), None);
        for server in &self.named {
            match ask(server) {
                Ok(report) => {
                    found.insert(report.member_id, server.clone());
                    group.get_or_insert(report);
                }
                Err(why) => failures.push(why),
            }
        }
        let group = group.ok_or_else(|| {
            let causes = Vec::from_iter(failures.iter().map(Error::to_string));
            LocalGroupError::new("looking for the members", causes.join("; "))
        })?;
        let mut members = Members::default();
        for member in group.members.iter().filter(|m| m.role != "witness") {
            let server = (found.remove(&member.id)).map_or_else(|| look(&self.like, member), Ok);
            let server = server.map_err(|why| self.explain(&group, why, &failures));
            let client = server.and_then(|server| {
                Connection::open(&server.with("dbname", database.unwrap_or(&group.database)))
            });
            members.add(member.id.into(), client.map_err(|e| e.to_string()));
        }
        Ok(members)
    }
}

/// For a client, a member that does not answer is as one that takes no connections.
pub fn silence() -> Error {
    Error {
        code: Some("57P03".into()),
        ..Error::new("it does not answer")
    }
}

/// Looks for a member on the host of its address.
pub fn look(like: &Conninfo, member: &Member) -> libpq::Result<Conninfo> {
    let server = on_host_of(like, member);
    let placed = |why: Error| Error {
        message: format!("{}: {}", place(&server), why.message),
        ..why
    };
    match ask(&server).map_err(placed)?.member_id {
        found if found == member.id => Ok(server),
        found => Err(Error::new(is_another(&server, found))),
    }
}

fn on_host_of(like: &Conninfo, member: &Member) -> Conninfo {
    let address = &*member.address;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    like.at(
        host.trim_matches(['[', ']']),
        like.get("port").unwrap_or("5432"),
    )
}

fn place(server: &Conninfo) -> String {
    let [host, port] = ["host", "port"].map(|key| server.get(key).unwrap_or_default());
    format!("{host}, port {port}")
}

fn is_another(server: &Conninfo, found: u16) -> String {
    format!(
        "{}, is member {found}; name the hosts and ports of all members",
        place(server)
    )
}

fn ask(server: &Conninfo) -> libpq::Result<Report> {
    Report::ask(&mut Connection::open(server)?).map_err(Error::new)
}
