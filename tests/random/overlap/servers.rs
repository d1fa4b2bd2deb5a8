//! The group and the reference. They serve one script after the other, until a fault breaks them.

use super::oracle::{self, Record};
use super::runner::{self, Terms, Verdict};
use super::script::Script;
use super::site::{DATABASES, MEMBERS, Site};
use crate::HOME;
use crate::away::{self, Writes};
use crate::members::{Checked, checks};
use support::away::loan_uses;
use support::stock::{Stock, stock};
use support::{self, TestGroup};

/// Autovacuum would take locks that no script decides. VACUUM would try for seconds to truncate a
/// table that is in use, and show no blocker meanwhile.
const CONFIGURATION: &str = "fsync = off\nautovacuum = off\nvacuum_truncate = off
    max_prepared_transactions = 5\ndeadlock_timeout = 10ms\nmax_wal_size = 128MB\n";
const RUNS_PER_VACUUM: usize = 50;

/// The reference lies in the group's folder, so it is dropped first.
pub struct Servers {
    members: Site,
    reference: Site,
    pub stock: Stock,
    group: TestGroup,
    runs: usize,
    /// The line of a log that shows an outage during the last run.
    pub outage: Option<String>,
}

impl Servers {
    pub fn start() -> Servers {
        let mut options = support::options(MEMBERS);
        options.configuration += CONFIGURATION;
        let group = support::group_with("overlap", options, "");
        if away::is_on() {
            group.keep_locks_on(HOME);
        }
        let stock = stock(
            &group,
            CONFIGURATION,
            &format!("CREATE DATABASE {}", DATABASES[0]),
        );
        let site = |servers| Site::new(servers).unwrap_or_else(|e| panic!("{e}"));
        Servers {
            members: site(&group.servers),
            reference: site(std::slice::from_ref(&stock.0)),
            stock,
            group,
            runs: 0,
            outage: None,
        }
    }

    pub fn record(&self, script: &Script) -> Checked<Record> {
        oracle::record(&self.reference, script)
    }

    /// After an error, these servers are of no more use.
    pub fn follow(
        &mut self,
        script: &Script,
        record: &Record,
        terms: Terms,
        writes: &mut Writes,
    ) -> Checked<Verdict> {
        self.runs += 1;
        if self.runs.is_multiple_of(RUNS_PER_VACUUM) {
            self.members.vacuum()?;
            self.reference.vacuum()?;
        }
        if away::is_on() {
            self.group.await_locks_on(HOME);
        }
        let verdict = runner::follow(&self.members, script, record, terms, writes);
        checks::healthy(&self.group)?;
        writes.has_borrowed = writes.has_borrowed || loan_uses(&self.group.servers) > 0;
        self.outage = None;
        for server in &self.group.servers {
            let log = std::fs::read_to_string(&server.log).expect("the log of this run");
            if let Some(line) = crate::outage::find(&log) {
                self.outage = Some(line.to_owned());
            }
            std::fs::write(&server.log, "").expect("the log of this run");
        }
        verdict
    }
}
