//! The statistics views and the functions of Postgres-R, for databases that initdb has not given
//! them. They reach other members like every schema change, and have the same OIDs there.

use crate::pg::background::Background;
use crate::pg::guard::Result;
use crate::pg::{self, names, query, rebuild, sys, transaction};
use crate::process::databases;
use std::ffi::{CStr, CString};

/// A view in `pg_catalog`.
struct View {
    name: &'static CStr,
    create: &'static CStr,
}

/// All views.
const VIEWS: [View; 15] = [
    View {
        name: c"pg_stat_replication_leases",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_leases AS
            SELECT * FROM pg_catalog.pg_stat_get_replication_leases()",
    },
    View {
        name: c"pg_stat_replication_log",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_log AS
            SELECT * FROM pg_catalog.pg_stat_get_replication_log()",
    },
    View {
        name: c"pg_stat_replication_comparisons",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_comparisons AS
            SELECT c.oid AS relid, n.nspname AS schemaname, c.relname, s.last_compared, s.was_equal
            FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
            LEFT JOIN pg_catalog.pg_stat_get_replication_comparisons() s ON s.relid = c.oid
            WHERE (c.oid >= 16384 OR c.oid = 2613) AND c.relkind IN ('r', 'm') AND c.relpersistence = 'p' AND c.relispopulated",
    },
    // Its functions need the rights that `pg_file_settings` and the files themselves need.
    View {
        name: c"pg_replication_settings",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_replication_settings AS
            WITH line AS (SELECT * FROM pg_catalog.pg_show_all_file_settings())
            SELECT l.name, l.setting, CASE
                WHEN s.source = 'command line' OR EXISTS
                    (SELECT FROM line later WHERE later.seqno > l.seqno AND lower(later.name) = l.name)
                    THEN 'overridden'
                WHEN l.applied THEN 'applied'
                WHEN s.context = 'postmaster' AND l.error IS NOT NULL THEN 'pending restart'
                ELSE 'not applied' END AS status
            FROM line l LEFT JOIN pg_catalog.pg_settings s ON lower(s.name) = l.name
            WHERE l.sourcefile LIKE '%/pg_group.config/postgresql.conf'
            UNION ALL
            SELECT r.name, content, CASE WHEN r.is_wrong THEN 'not applied' ELSE 'applied' END
            FROM (VALUES
                ('pg_hba', EXISTS (SELECT FROM pg_catalog.pg_hba_file_rules() WHERE type IS NULL)),
                ('pg_ident', EXISTS (SELECT FROM pg_catalog.pg_ident_file_mappings() WHERE map_name IS NULL))
            ) r (name, is_wrong), pg_catalog.pg_read_file('pg_group.config/' || r.name || '.conf', true) content
            WHERE content <> ''",
    },
    View {
        name: c"pg_stat_replication_round_trips",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_round_trips AS
            SELECT * FROM pg_catalog.pg_stat_get_replication_round_trips()",
    },
    View {
        name: c"pg_stat_replication_blockers",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_blockers AS
            SELECT * FROM pg_catalog.pg_stat_get_replication_blockers()",
    },
    View {
        name: c"pg_stat_replication_failover_slots",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_failover_slots AS SELECT * FROM pg_catalog.pg_stat_get_replication_failover_slots()",
    },
    View {
        name: c"pg_stat_replication_databases",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_databases AS SELECT d.oid AS datid, d.datname, d.datname = g.database AS is_first FROM pg_catalog.pg_database d, pg_catalog.pg_stat_get_replication_group() g WHERE d.datname = g.database OR g.database IS NOT NULL AND EXISTS (SELECT FROM pg_catalog.pg_shdepend m WHERE (m.classid, m.objid, m.deptype) = (d.tableoid, d.oid, 'g'))",
    },
    View {
        name: c"pg_stat_replication_lock_waits",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_lock_waits AS SELECT * FROM pg_catalog.pg_stat_get_replication_lock_waits()",
    },
    View {
        name: c"pg_stat_replication_health",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_health AS SELECT * FROM pg_catalog.pg_stat_get_replication_health()",
    },
    View {
        name: c"pg_stat_replication_group",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_group AS SELECT * FROM pg_catalog.pg_stat_get_replication_group()",
    },
    View {
        name: c"pg_stat_replication_members",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_members AS SELECT * FROM pg_catalog.pg_stat_get_replication_members()",
    },
    View {
        name: c"pg_stat_replication_open_transactions",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_open_transactions AS SELECT * FROM pg_catalog.pg_stat_get_replication_open_transactions()",
    },
    View {
        name: c"pg_stat_replication_conflicts",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_conflicts AS SELECT s.relid, n.nspname AS schemaname, c.relname, s.local_victims, s.certification_failures, s.below_floor, s.replays, s.retries, s.stats_reset FROM pg_catalog.pg_stat_get_replication_conflicts() s LEFT JOIN pg_catalog.pg_class c ON c.oid = s.relid LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace",
    },
    View {
        name: c"pg_stat_replication_indexes_aside",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_indexes_aside AS SELECT i.indrelid AS relid, i.indexrelid, n.nspname AS schemaname, t.relname, c.relname AS indexrelname FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid JOIN pg_catalog.pg_class t ON t.oid = i.indrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE i.indislive AND NOT i.indisready AND NOT i.indisvalid AND c.relname !~ '_cc(new|old)[0-9]*$'",
    },
];

/// A function of this library, as `pg_proc.dat` has it. Data of stock PostgreSQL lacks them.
struct Function {
    name: &'static str,
    arguments: &'static str,
    /// What follows the arguments.
    rest: &'static str,
}

/// All but `postgres_r_test_guard`, which only tests call.
const FUNCTIONS: [Function; 23] = [
    Function {
        name: "pg_stat_get_replication_early_xids",
        arguments: "oid",
        rest: "RETURNS bool STRICT VOLATILE PARALLEL RESTRICTED",
    },
    Function {
        name: "pg_replication_end_early_xids",
        arguments: "",
        rest: "RETURNS void STRICT VOLATILE",
    },
    Function {
        name: "pg_stat_get_replication_versions",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, postgresql_version text)
            VOLATILE PARALLEL RESTRICTED ROWS 5",
    },
    Function {
        name: "postgres_r_version",
        arguments: "",
        rest: "RETURNS text STRICT STABLE PARALLEL SAFE",
    },
    Function {
        name: "pg_replication_now",
        arguments: "",
        rest: "RETURNS timestamptz STRICT VOLATILE PARALLEL RESTRICTED",
    },
    Function {
        name: "pg_replication_end_sessions",
        arguments: "",
        rest: "RETURNS void STRICT VOLATILE",
    },
    Function {
        name: "pg_stat_get_replication_clock",
        arguments: "",
        rest: "RETURNS TABLE (group_time timestamptz, majority_time timestamptz,
            last_commit_time timestamptz) VOLATILE PARALLEL RESTRICTED ROWS 1",
    },
    Function {
        name: "pg_stat_get_replication_secrets",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, configured text, in_use text, is_accepted bool)
            VOLATILE PARALLEL RESTRICTED ROWS 3",
    },
    Function {
        name: "pg_stat_get_replication_leases",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, has_lease bool, reason text, promise_seconds float8,
            delay_seconds float8, late_fraction float8) VOLATILE PARALLEL RESTRICTED ROWS 3",
    },
    Function {
        name: "pg_stat_get_replication_log",
        arguments: "",
        rest: "RETURNS TABLE (log_bytes int8, keep_bytes int8, bytes_per_second int8,
            max_absence_seconds float8, copy_gid int8) VOLATILE PARALLEL RESTRICTED ROWS 1",
    },
    Function {
        name: "pg_stat_get_replication_comparisons",
        arguments: "",
        rest: "RETURNS TABLE (relid oid, last_compared timestamptz, was_equal bool)
            VOLATILE PARALLEL RESTRICTED ROWS 100",
    },
    Function {
        name: "pg_replication_check_ssl",
        arguments: "",
        rest: "RETURNS bool STRICT VOLATILE PARALLEL RESTRICTED",
    },
    Function {
        name: "pg_stat_get_replication_loan_uses",
        arguments: "",
        rest: "RETURNS int8 STRICT VOLATILE PARALLEL RESTRICTED",
    },
    Function {
        name: "pg_stat_get_replication_round_trips",
        arguments: "",
        rest: "RETURNS TABLE (purpose text, round_trips int8, total_time float8,
            session_round_trips int8, session_time float8) VOLATILE PARALLEL RESTRICTED ROWS 5",
    },
    Function {
        name: "pg_stat_get_replication_blockers",
        arguments: "",
        rest: "RETURNS TABLE (blocker text, waits int8, aborts int8, last_gid int8)
            STABLE PARALLEL RESTRICTED ROWS 5",
    },
    Function {
        name: "pg_stat_get_replication_failover_slots",
        arguments: "",
        rest: "RETURNS TABLE (slot_name name, database name, plugin name, state text, active_member_id int4, confirmed_position pg_lsn, current_position pg_lsn, lag_transactions int8) VOLATILE PARALLEL RESTRICTED ROWS 10",
    },
    Function {
        name: "pg_stat_get_replication_lock_waits",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, pid int4, group_pid int4, locktype text, relation oid, mode text, blocking_member_id int4, blocking_pid int4, blocking_group_pid int4) VOLATILE PARALLEL RESTRICTED ROWS 10",
    },
    Function {
        name: "pg_stat_get_replication_health",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, state text, is_leader bool, leader_priority int4, term int8, elections int8, lag_seconds float8, round_trip_seconds float8, flush_seconds float8) STABLE PARALLEL RESTRICTED ROWS 3",
    },
    Function {
        name: "pg_stat_get_replication_group",
        arguments: "",
        rest: "RETURNS TABLE (group_name name, database name, state text, member_id int4, incarnation int4, last_committed_gid int8, last_ordered_gid int8, flushed_gid int8, apply_queue int4, in_flight int4, members int4, voters int4, commits int8, applied int8, certification_failures int8, local_victims int8, replays int8, helper_errors int8, trigger_errors int8, changeset_bytes int8, failure text) STABLE PARALLEL RESTRICTED ROWS 1",
    },
    Function {
        name: "pg_stat_get_replication_members",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, address text, role text, is_self bool, connected bool, last_committed_gid int8, flushed_gid int8) STABLE PARALLEL RESTRICTED ROWS 3",
    },
    Function {
        name: "pg_stat_get_replication_conflicts",
        arguments: "",
        rest: "RETURNS TABLE (relid oid, local_victims int8, certification_failures int8, below_floor int8, replays int8, retries int8, stats_reset timestamptz) STABLE PARALLEL RESTRICTED ROWS 10",
    },
    Function {
        name: "pg_stat_get_replication_open_transactions",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, fragments int8, bytes int8) STABLE PARALLEL RESTRICTED ROWS 10",
    },
    Function {
        name: "pg_replication_copy_start",
        arguments: "",
        rest: "RETURNS TABLE (group_name text, group_id int8, features int4, gid int8, snapshot text, sequences text, invitation text) STRICT ROWS 1",
    },
];

/// The functions that the database of this session lacks.
fn missing_functions() -> Result<Vec<&'static Function>> {
    let mut missing = Vec::new();
    for function in &FUNCTIONS {
        let found = format!("SELECT to_regproc('pg_catalog.{}')::text", function.name);
        if query::first(&found)?.is_none() {
            missing.push(function);
        }
    }
    Ok(missing)
}

fn add_functions() -> Result<()> {
    for Function {
        name,
        arguments,
        rest,
    } in missing_functions()?
    {
        let create = format!(
            "CREATE FUNCTION pg_catalog.{name}({arguments}) {rest} LANGUAGE internal AS '{name}'"
        );
        query::system(&CString::new(create).unwrap_or_default())?;
    }
    Ok(())
}

/// Gives the database of this process all functions and views.
pub fn create_all() -> Result<()> {
    add_functions()?;
    for view in &VIEWS {
        query::system(view.create)?;
        query::system(&view.grant())?;
    }
    query::system(&record_privileges())
}

/// Whether the database of this process has all that [`add_missing`] gives it.
pub fn is_complete() -> Result<bool> {
    for view in &VIEWS {
        if !is_readable(view.name)? {
            return Ok(false);
        }
    }
    Ok(missing_functions()?.is_empty() && query::first(&unrecorded_privileges())?.is_none())
}

/// Like [`create_all`], but leaves the views alone that exist.
pub fn add_missing() -> Result<()> {
    add_functions()?;
    for view in &VIEWS {
        if oid_of(view.name)?.is_none() {
            query::system(view.create)?;
        }
        if !is_readable(view.name)? {
            query::system(&view.grant())?;
        }
    }
    query::system(&record_privileges())
}

fn oid_of(view: &CStr) -> Result<Option<String>> {
    let name = view.to_string_lossy();
    query::first(&format!("SELECT to_regclass('pg_catalog.{name}')::oid"))
}

/// Whether the database of this process has a view, and pg_monitor may read it.
pub fn is_readable(view: &CStr) -> Result<bool> {
    let Some(oid) = oid_of(view)? else {
        return Ok(false);
    };
    let may_read =
        format!("SELECT 1 WHERE has_table_privilege('pg_monitor', {oid}::oid, 'SELECT')");
    Ok(query::first(&may_read)?.is_some())
}

/// Selects the rows of `pg_init_privs` that the views lack. Without them pg_dump writes a GRANT for
/// each view, which fails in a database that is not replicated.
fn unrecorded_privileges() -> String {
    let names = VIEWS.map(|view| view.name.to_string_lossy()).join(",");
    format!(
        "SELECT c.oid, c.tableoid, 0, 'i', pg_catalog.array_append(pg_catalog.acldefault('r', relowner), pg_catalog.makeaclitem(0, relowner, 'SELECT', false))
         FROM pg_catalog.pg_class c WHERE relnamespace = 'pg_catalog'::regnamespace::oid AND relname = ANY ('{{{names}}}'::name[])
         AND NOT EXISTS (SELECT FROM pg_catalog.pg_init_privs WHERE (objoid, classoid, objsubid) = (c.oid, c.tableoid, 0))"
    )
}

fn record_privileges() -> CString {
    let insert = format!(
        "INSERT INTO pg_catalog.pg_init_privs {}",
        unrecorded_privileges()
    );
    CString::new(insert).unwrap_or_default()
}

impl View {
    /// Lets everybody read the view, like PostgreSQL's own.
    fn grant(&self) -> CString {
        let name = self.name.to_string_lossy();
        CString::new(format!("GRANT SELECT ON pg_catalog.{name} TO PUBLIC")).unwrap_or_default()
    }
}

/// Gives database `postgres` the functions, in the background. Administrators ask there while the
/// replicated one is closed. A server that initdb of this release has made has them.
/// Called in a transaction.
pub fn serve_postgres() -> Result<()> {
    let postgres = names::plain(sys::DatabaseRelationId, c"postgres")?;
    if let Some(oid) = postgres.filter(|oid| !databases::is_replicated(*oid)) {
        Background::ViewMaker.start(oid)?;
    }
    Ok(())
}

/// Main function of the process that does so, or gives the views to a new copy of `template0`.
pub fn main() -> Result<()> {
    let database = pg::databases::of_worker();
    rebuild::connect(database)?;
    transaction::begin()?;
    match databases::is_replicated(database) {
        true => create_all()?,
        false => add_functions()?,
    }
    transaction::commit()
}
