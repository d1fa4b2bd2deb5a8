//! The group and the reference. They serve one script after the other, until a fault breaks them.

use super::oracle::{self, Record};
use super::runner::{self, Verdict};
use super::script::Script;
use super::site::{DATABASES, MEMBERS, Site};
use super::stage::Pace;
use crate::members::{Checked, checks};
use crate::stock::{Stock, stock};
use crate::support::{self, TestGroup};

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
}

impl Servers {
    pub fn start() -> Servers {
        let mut options = support::options(MEMBERS);
        options.configuration += CONFIGURATION;
        let group = support::group_with("overlap", options, "");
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
        }
    }

    pub fn record(&self, script: &Script, pace: Pace) -> Checked<Record> {
        oracle::record(&self.reference, script, pace)
    }

    /// After an error, these servers are of no more use.
    pub fn follow(&mut self, script: &Script, record: &Record, pace: Pace) -> Checked<Verdict> {
        self.runs += 1;
        if self.runs.is_multiple_of(RUNS_PER_VACUUM) {
            self.members.vacuum()?;
            self.reference.vacuum()?;
        }
        let verdict = runner::follow(&self.members, script, record, pace);
        checks::healthy(&self.group)?;
        for server in &self.group.servers {
            std::fs::write(&server.log, "").expect("the log of this run");
        }
        verdict
    }
}
