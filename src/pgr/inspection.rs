//! What `pgr status` finds in the databases of a member.

use crate::report::Report;
use local_group::libpq::{Connection, Result};
use local_group::{indexes, scope};
use postgres_protocol::escape::escape_identifier;
use std::collections::BTreeSet;

const FACTS: &str = "SELECT to_regproc('pg_stat_get_replication_comparisons') IS NOT NULL,
    current_setting('replication_unlogged_tables', true) = 'local'";

const UNEQUAL: &str = "SELECT format('%s of database %I', relid::regclass, current_database())
    FROM pg_stat_get_replication_comparisons() JOIN pg_class c ON c.oid = relid WHERE NOT was_equal";

#[derive(Default)]
pub struct Inspection {
    /// What is not replicated, and not declared local, with its cure. That counts as no problem.
    pub local: Vec<String>,
    /// The indexes that are invalid on this member alone.
    pub invalid: Vec<String>,
    /// Why databases were not looked at.
    unseen: Vec<String>,
    /// The tables whose last comparison has found a difference.
    unequal: BTreeSet<String>,
}

impl Inspection {
    /// `None` unless the member is online.
    pub fn of(member: &mut Connection, report: &Report) -> Option<Inspection> {
        (report.state == "online").then(|| {
            let mut found = Inspection::default();
            if let Err(why) = found.add_all(member, report.member_id) {
                found.add_unseen(report.member_id, "the databases", why);
            }
            found
        })
    }

    /// Stands for a member that has not answered.
    pub fn unanswered(id: u16, why: &str) -> Inspection {
        let mut found = Inspection::default();
        found.add_unseen(id, "the databases", why);
        found
    }

    fn add_unseen(&mut self, id: u16, what: &str, why: impl ToString) {
        let why = why.to_string().replace('\n', " ");
        (self.unseen).push(format!("{what} of member {id} can't be checked: {why}"));
    }

    fn add_all(&mut self, member: &mut Connection, id: u16) -> Result<()> {
        for database in scope::databases(member)? {
            let name = escape_identifier(&database.name);
            if database.is_local() && !database.is_declared_local {
                self.local.push(format!(
                    "database {name}; restore its dump into a new database to share it, \
                     or declare it local by ALTER DATABASE {name} SET pgr.local = on"
                ));
            }
            if let Err(why) = database
                .enter(member, |inside| self.add(inside, id))
                .flatten()
            {
                self.add_unseen(id, &format!("database {name}"), why);
            }
        }
        Ok(())
    }

    fn add(&mut self, database: &mut Connection, id: u16) -> Result<()> {
        self.invalid.extend(indexes::invalid(id, database)?);
        self.invalid.extend(indexes::leftovers(id, database)?);
        let facts = database.query_one(FACTS)?;
        if facts.is_true(0) {
            let rows = database.query(UNEQUAL)?;
            (self.unequal).extend(rows.iter().map(|row| row.text(0).into()));
        }
        if !facts.is_true(1) {
            let cure = "and replication_unlogged_tables = local for its database declares it local";
            let tables = scope::local_tables(database)?;
            (self.local).extend(tables.iter().map(|table| format!("{table}, {cure}")));
        }
        Ok(())
    }
}

/// What needs an administrator. A member that has got a new copy knows of no difference, so one
/// counts only if all members have seen it.
pub fn problems(all: &[&Inspection]) -> Vec<String> {
    let own = all
        .iter()
        .flat_map(|one| one.invalid.iter().chain(&one.unseen));
    let unequal = all.iter().take(1).flat_map(|first| &first.unequal);
    let unequal = unequal.filter(|table| all.iter().all(|one| one.unequal.contains(*table)));
    let describe = |table| {
        format!(
            "members had different rows in table {table} at their last comparison; run pgr verify"
        )
    };
    own.cloned().chain(unequal.map(describe)).collect()
}
