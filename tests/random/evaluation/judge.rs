//! Runs scripts on the reference and on the group, which serve until a fault breaks them.

use super::script::{HOME, MEMBERS, Script};
use super::site::Site;
use super::stage::{self, Record};
use super::{accepted, difference};
use crate::members::{Checked, Fault, checks};
use crate::{comment, outage, scripts};
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::time::Instant;
use support::stock::{Stock, stock};
use support::{self, TestGroup};

/// Without statistics, all servers choose the same plans.
const CONFIGURATION: &str =
    "fsync = off\nautovacuum = off\ndeadlock_timeout = 100ms\nmax_wal_size = 128MB\n";

/// The reference lies in the group's folder, so it is dropped first.
struct Servers {
    members: Site,
    reference: Site,
    _stock: Stock,
    group: TestGroup,
    /// How much of each member's log was checked.
    checked: [u64; MEMBERS],
}

impl Servers {
    fn start() -> Servers {
        let mut options = support::options(MEMBERS);
        options.configuration += CONFIGURATION;
        let group = support::group_with("evaluation", options, "");
        group.keep_locks_on(HOME);
        let stock = stock(&group, CONFIGURATION, "CREATE DATABASE app");
        let site = |servers| Site::new(servers, &group.dir).unwrap_or_else(|e| panic!("{e}"));
        Servers {
            members: site(&group.servers),
            reference: site(std::slice::from_ref(&stock.0)),
            _stock: stock,
            group,
            checked: [0; MEMBERS],
        }
    }

    /// Fails if the news in a log tell of a crash or of a failed apply. Otherwise returns the line
    /// that shows an outage, if there is one.
    fn check_logs(&mut self) -> Checked<Option<String>> {
        let mut news = Vec::new();
        for (server, checked) in self.group.servers.iter().zip(&mut self.checked) {
            let mut log = File::open(&server.log).expect("the log of a member");
            log.seek(SeekFrom::Start(*checked)).expect("its old end");
            *checked += log.read_to_end(&mut news).expect("its news") as u64;
        }
        let news = String::from_utf8_lossy(&news);
        if checks::alarm(&news).is_some() {
            checks::healthy(&self.group)?;
        }
        Ok(outage::find(&news).map(str::to_owned))
    }
}

#[derive(Default)]
pub struct Judge(Option<Servers>);

impl Judge {
    fn servers(&mut self) -> &mut Servers {
        self.0.get_or_insert_with(Servers::start)
    }

    /// What one server does, or `None` if the group may do something else.
    pub fn expect(&mut self, script: &Script) -> Checked<Option<Record>> {
        let mut record = Record::default();
        stage::play(&mut self.servers().reference, script, None, &mut record)?;
        Ok(accepted::has_one_outcome(script, &record.turns).then_some(record))
    }

    /// The group's record, if it is the expected one. A run is void if it differs while a member
    /// has an outage.
    pub fn compare(&mut self, script: &Script, expected: &Record) -> Checked<Record> {
        let mut outages = 0;
        loop {
            let (servers, mut found) = (self.servers(), Record::default());
            let turns = Some(&expected.turns[..]);
            let played = stage::play(&mut servers.members, script, turns, &mut found);
            let logs = servers.check_logs();
            let line = logs.clone().ok().flatten();
            let mut faults = Vec::from_iter(logs.err().into_iter().chain(played.err()));
            if !faults.is_empty() {
                self.0 = None;
            }
            faults.extend(difference::find(expected, &found));
            match line.filter(|_| outages < outage::MAX_VOID_RUNS) {
                _ if faults.is_empty() => return Ok(found),
                Some(line) => comment(&format!("a run is void after an outage: {line}")),
                None => return Err(faults.join("\n")),
            }
            outages += 1;
            self.servers().group.await_locks_on(HOME);
        }
    }

    /// Removes steps and objects while the same kind of fault remains. A fault that breaks the
    /// group ends this, because each further trial would need new servers.
    pub fn shrink(&mut self, script: &mut Script, fault: &mut Fault, deadline: Instant) {
        let mut attempt = |script: &mut Script, smaller: Script| {
            if self.0.is_some()
                && Instant::now() < deadline
                && let Ok(Some(expected)) = self.expect(&smaller)
                && let Err(other) = self.compare(&smaller, &expected)
                && other.lines().next() == fault.lines().next()
            {
                (*script, *fault) = (smaller, other);
            }
        };
        scripts::bisect(script.steps.len(), |range| {
            let mut smaller = script.clone();
            smaller.steps.drain(range);
            attempt(script, smaller);
            script.steps.len()
        });
        scripts::bisect(script.setup.len(), |range| {
            let mut smaller = script.clone();
            smaller.setup.drain(range);
            attempt(script, smaller);
            script.setup.len()
        });
    }

    pub fn loan_uses(&mut self) -> i64 {
        support::away::loan_uses(&self.servers().group.servers)
    }

    /// All members are online and equal, and no session has been in the way of a helper.
    pub fn assert_healthy(&mut self) {
        let group = &self.servers().group;
        checks::healthy(group).unwrap_or_else(|fault| panic!("{fault}"));
        group.execute(HOME, "DROP SCHEMA script CASCADE");
        group.assert_identical();
    }
}
