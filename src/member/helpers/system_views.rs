//! Creates the statistics views, and the functions, that a database from an earlier release lacks.
//!
//! START REPLICATION creates the views that its release has. Those that came later are created by
//! the member that leads, once all members can apply schema changes. They reach the others in the
//! order of commits, like every schema change, and have the same OIDs there.

use crate::capture::message;
use crate::capture::scope::{self, Scope};
use crate::pg::background::Background;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::schema::{Object, lock};
use crate::pg::{self, elog, names, query, rebuild, shmem, sys, transaction};
use crate::process::databases;
use pgr_core::mode::Release;
use std::ffi::{CStr, CString, c_int};
use std::sync::atomic::Ordering;

/// Ticks before the process is started again, because it may have failed. They double each time.
const PAUSE_TICKS: u32 = 50;
const PAUSE_TICKS_MAX: u32 = 36_000;

/// A view in `pg_catalog`.
struct View {
    name: &'static CStr,
    create: &'static CStr,
    /// It is created only when all members run this release, and so have the code behind it.
    /// Until then it holds up no schema change.
    since: Release,
}

/// All views. The first release had the others, too, but only superusers could read them.
const VIEWS: [View; 15] = [
    View {
        name: c"pg_stat_replication_leases",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_leases AS
            SELECT * FROM pg_catalog.pg_stat_get_replication_leases()",
        since: Release::V0_6,
    },
    View {
        name: c"pg_stat_replication_log",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_log AS
            SELECT * FROM pg_catalog.pg_stat_get_replication_log()",
        since: Release::V0_6,
    },
    View {
        name: c"pg_stat_replication_comparisons",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_comparisons AS
            SELECT c.oid AS relid, n.nspname AS schemaname, c.relname, s.last_compared, s.was_equal
            FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
            LEFT JOIN pg_catalog.pg_stat_get_replication_comparisons() s ON s.relid = c.oid
            WHERE (c.oid >= 16384 OR c.oid = 2613) AND c.relkind IN ('r', 'm') AND c.relpersistence = 'p' AND c.relispopulated",
        since: Release::V0_6,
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
        since: Release::V0_5,
    },
    View {
        name: c"pg_stat_replication_round_trips",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_round_trips AS
            SELECT * FROM pg_catalog.pg_stat_get_replication_round_trips()",
        since: Release::V0_4,
    },
    View {
        name: c"pg_stat_replication_blockers",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_blockers AS
            SELECT * FROM pg_catalog.pg_stat_get_replication_blockers()",
        since: Release::V0_4,
    },
    View {
        name: c"pg_stat_replication_failover_slots",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_failover_slots AS SELECT * FROM pg_catalog.pg_stat_get_replication_failover_slots()",
        since: Release::V0_3,
    },
    View {
        name: c"pg_stat_replication_databases",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_databases AS SELECT d.oid AS datid, d.datname, d.datname = g.database AS is_first FROM pg_catalog.pg_database d, pg_catalog.pg_stat_get_replication_group() g WHERE d.datname = g.database OR g.database IS NOT NULL AND EXISTS (SELECT FROM pg_catalog.pg_shdepend m WHERE (m.classid, m.objid, m.deptype) = (d.tableoid, d.oid, 'g'))",
        since: Release::V0_3,
    },
    View {
        name: c"pg_stat_replication_lock_waits",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_lock_waits AS SELECT * FROM pg_catalog.pg_stat_get_replication_lock_waits()",
        since: Release::V0_3,
    },
    View {
        name: c"pg_stat_replication_health",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_health AS SELECT * FROM pg_catalog.pg_stat_get_replication_health()",
        since: Release::V0_3,
    },
    View {
        name: c"pg_stat_replication_group",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_group AS SELECT * FROM pg_catalog.pg_stat_get_replication_group()",
        since: Release::V0_1,
    },
    View {
        name: c"pg_stat_replication_members",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_members AS SELECT * FROM pg_catalog.pg_stat_get_replication_members()",
        since: Release::V0_1,
    },
    View {
        name: c"pg_stat_replication_open_transactions",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_open_transactions AS SELECT * FROM pg_catalog.pg_stat_get_replication_open_transactions()",
        since: Release::V0_1,
    },
    View {
        name: c"pg_stat_replication_conflicts",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_conflicts AS SELECT s.relid, n.nspname AS schemaname, c.relname, s.local_victims, s.certification_failures, s.below_floor, s.replays, s.retries, s.stats_reset FROM pg_catalog.pg_stat_get_replication_conflicts() s LEFT JOIN pg_catalog.pg_class c ON c.oid = s.relid LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace",
        since: Release::V0_1,
    },
    View {
        name: c"pg_stat_replication_indexes_aside",
        create: c"CREATE OR REPLACE VIEW pg_catalog.pg_stat_replication_indexes_aside AS SELECT i.indrelid AS relid, i.indexrelid, n.nspname AS schemaname, t.relname, c.relname AS indexrelname FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid JOIN pg_catalog.pg_class t ON t.oid = i.indrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE i.indislive AND NOT i.indisready AND NOT i.indisvalid AND c.relname !~ '_cc(new|old)[0-9]*$'",
        since: Release::V0_1,
    },
];

/// A function of this library, as `pg_proc.dat` has it. Data of stock PostgreSQL and of earlier
/// releases lacks some.
struct Function {
    name: &'static str,
    arguments: &'static str,
    /// What follows the arguments.
    rest: &'static str,
    /// It is created only when all members run this release, and so have the code behind it.
    /// Until then it holds up no schema change.
    since: Release,
}

/// All but `postgres_r_test_guard`, which only tests call.
const FUNCTIONS: [Function; 21] = [
    Function {
        name: "pg_stat_get_replication_versions",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, postgresql_version text)
            VOLATILE PARALLEL RESTRICTED ROWS 5",
        since: Release::V0_7,
    },
    // Every release has its code. Groups that began on stock data have lived without it, and an
    // earlier `since` would hold up their schema changes during an upgrade.
    Function {
        name: "postgres_r_version",
        arguments: "",
        rest: "RETURNS text STRICT STABLE PARALLEL SAFE",
        since: Release::V0_6,
    },
    Function {
        name: "pg_replication_now",
        arguments: "",
        rest: "RETURNS timestamptz STRICT VOLATILE PARALLEL RESTRICTED",
        since: Release::V0_6,
    },
    Function {
        name: "pg_replication_end_sessions",
        arguments: "",
        rest: "RETURNS void STRICT VOLATILE",
        since: Release::V0_6,
    },
    Function {
        name: "pg_stat_get_replication_clock",
        arguments: "",
        rest: "RETURNS TABLE (group_time timestamptz, majority_time timestamptz,
            last_commit_time timestamptz) VOLATILE PARALLEL RESTRICTED ROWS 1",
        since: Release::V0_6,
    },
    Function {
        name: "pg_stat_get_replication_secrets",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, configured text, in_use text, is_accepted bool)
            VOLATILE PARALLEL RESTRICTED ROWS 3",
        since: Release::V0_6,
    },
    Function {
        name: "pg_stat_get_replication_leases",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, has_lease bool, reason text, promise_seconds float8,
            delay_seconds float8, late_fraction float8) VOLATILE PARALLEL RESTRICTED ROWS 3",
        since: Release::V0_6,
    },
    Function {
        name: "pg_stat_get_replication_log",
        arguments: "",
        rest: "RETURNS TABLE (log_bytes int8, keep_bytes int8, bytes_per_second int8,
            max_absence_seconds float8, copy_gid int8) VOLATILE PARALLEL RESTRICTED ROWS 1",
        since: Release::V0_6,
    },
    Function {
        name: "pg_stat_get_replication_comparisons",
        arguments: "",
        rest: "RETURNS TABLE (relid oid, last_compared timestamptz, was_equal bool)
            VOLATILE PARALLEL RESTRICTED ROWS 100",
        since: Release::V0_6,
    },
    Function {
        name: "pg_replication_check_ssl",
        arguments: "",
        rest: "RETURNS bool STRICT VOLATILE PARALLEL RESTRICTED",
        since: Release::V0_5,
    },
    Function {
        name: "pg_stat_get_replication_loan_uses",
        arguments: "",
        rest: "RETURNS int8 STRICT VOLATILE PARALLEL RESTRICTED",
        since: Release::V0_5,
    },
    Function {
        name: "pg_stat_get_replication_round_trips",
        arguments: "",
        rest: "RETURNS TABLE (purpose text, round_trips int8, total_time float8,
            session_round_trips int8, session_time float8) VOLATILE PARALLEL RESTRICTED ROWS 5",
        since: Release::V0_4,
    },
    Function {
        name: "pg_stat_get_replication_blockers",
        arguments: "",
        rest: "RETURNS TABLE (blocker text, waits int8, aborts int8, last_gid int8)
            STABLE PARALLEL RESTRICTED ROWS 5",
        since: Release::V0_4,
    },
    Function {
        name: "pg_stat_get_replication_failover_slots",
        arguments: "",
        rest: "RETURNS TABLE (slot_name name, database name, plugin name, state text, active_member_id int4, confirmed_position pg_lsn, current_position pg_lsn, lag_transactions int8) VOLATILE PARALLEL RESTRICTED ROWS 10",
        since: Release::V0_3,
    },
    Function {
        name: "pg_stat_get_replication_lock_waits",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, pid int4, group_pid int4, locktype text, relation oid, mode text, blocking_member_id int4, blocking_pid int4, blocking_group_pid int4) VOLATILE PARALLEL RESTRICTED ROWS 10",
        since: Release::V0_3,
    },
    Function {
        name: "pg_stat_get_replication_health",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, state text, is_leader bool, leader_priority int4, term int8, elections int8, lag_seconds float8, round_trip_seconds float8, flush_seconds float8) STABLE PARALLEL RESTRICTED ROWS 3",
        since: Release::V0_3,
    },
    Function {
        name: "pg_stat_get_replication_group",
        arguments: "",
        rest: "RETURNS TABLE (group_name name, database name, state text, member_id int4, incarnation int4, last_committed_gid int8, last_ordered_gid int8, flushed_gid int8, apply_queue int4, in_flight int4, members int4, voters int4, commits int8, applied int8, certification_failures int8, local_victims int8, replays int8, helper_errors int8, trigger_errors int8, changeset_bytes int8, failure text) STABLE PARALLEL RESTRICTED ROWS 1",
        since: Release::V0_1,
    },
    Function {
        name: "pg_stat_get_replication_members",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, address text, role text, is_self bool, connected bool, last_committed_gid int8, flushed_gid int8) STABLE PARALLEL RESTRICTED ROWS 3",
        since: Release::V0_1,
    },
    Function {
        name: "pg_stat_get_replication_conflicts",
        arguments: "",
        rest: "RETURNS TABLE (relid oid, local_victims int8, certification_failures int8, below_floor int8, replays int8, retries int8, stats_reset timestamptz) STABLE PARALLEL RESTRICTED ROWS 10",
        since: Release::V0_1,
    },
    Function {
        name: "pg_stat_get_replication_open_transactions",
        arguments: "",
        rest: "RETURNS TABLE (member_id int4, fragments int8, bytes int8) STABLE PARALLEL RESTRICTED ROWS 10",
        since: Release::V0_1,
    },
    Function {
        name: "pg_replication_copy_start",
        arguments: "",
        rest: "RETURNS TABLE (group_name text, group_id int8, features int4, gid int8, snapshot text, sequences text, invitation text) STRICT ROWS 1",
        since: Release::V0_1,
    },
];

/// The functions that the database of this session lacks.
fn missing_functions(release: Release) -> Result<Vec<&'static Function>> {
    let mut missing = Vec::new();
    for function in FUNCTIONS.iter().filter(|f| f.since <= release) {
        let found = format!("SELECT to_regproc('pg_catalog.{}')::text", function.name);
        if query::first(&found)?.is_none() {
            missing.push(function);
        }
    }
    Ok(missing)
}

fn add_functions(release: Release) -> Result<()> {
    for Function {
        name,
        arguments,
        rest,
        ..
    } in missing_functions(release)?
    {
        let create = format!(
            "CREATE FUNCTION pg_catalog.{name}({arguments}) {rest} LANGUAGE internal AS '{name}'"
        );
        query::system(&CString::new(create).unwrap_or_default())?;
    }
    Ok(())
}

/// Lists all permanent indexes of the database, a line each: its OID, that of its table, and its
/// name in hexadecimal.
const INDEXES: &str = "
SELECT string_agg(concat_ws(' ', i.indexrelid, i.indrelid, encode(convert_to(c.relname::text, getdatabaseencoding()), 'hex')), E'\\n')
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
WHERE i.indrelid >= 16384 AND c.relpersistence <> 't' AND c.relname !~ '_cc(new|old)[0-9]*$'";

/// The tables of these indexes.
const INDEXED: &str = "
SELECT string_agg(DISTINCT i.indrelid::text, ' ') FROM pg_index i JOIN pg_class c ON c.oid = i.indrelid
WHERE i.indrelid >= 16384 AND c.relpersistence <> 't'";

/// Tells the other members which OIDs indexes have here. Releases that lack a view could give an
/// index another OID on each member (`apply/changeset/index_oids.rs`).
fn tell_index_oids() -> Result<()> {
    // With these locks, the transaction fails if another member drops an index before it.
    let tables = query::first(INDEXED)?.unwrap_or_default();
    scope::begin(Scope::Schema);
    for oid in tables.split_whitespace() {
        let object = Object {
            class: sys::RelationRelationId,
            oid: oid.parse().expect("an OID"),
        };
        lock(object, sys::AccessShareLock as c_int)?;
    }
    scope::end();
    match query::first(INDEXES)? {
        Some(list) => message::index_oids(list.as_bytes()),
        None => Ok(()),
    }
}

/// Gives the database of this process all functions and views.
pub fn create_all() -> Result<()> {
    add_functions(Release::CURRENT)?;
    for view in &VIEWS {
        query::system(view.create)?;
        query::system(&view.grant())?;
    }
    query::system(&record_privileges())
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

/// Must be called outside of transactions.
fn lacks_privileges() -> Result<bool> {
    transaction::begin()?;
    let first = query::first(&unrecorded_privileges())?;
    transaction::commit()?;
    Ok(first.is_some())
}

impl View {
    /// Whether the database of this process has the view, and pg_monitor may read it. Must be
    /// called outside of transactions.
    fn found(&self) -> Result<(bool, bool)> {
        let (mut exists, mut is_readable) = (false, false);
        // SAFETY: a C string, and live locals.
        guard::call0(|e| unsafe {
            sys::pgr_shim_find_system_view(
                self.name.as_ptr(),
                &raw mut exists,
                &raw mut is_readable,
                e,
            )
        })?;
        Ok((exists, is_readable))
    }

    /// Lets everybody read the view, like PostgreSQL's own.
    fn grant(&self) -> CString {
        let name = self.name.to_string_lossy();
        CString::new(format!("GRANT SELECT ON pg_catalog.{name} TO PUBLIC")).unwrap_or_default()
    }
}

/// Creates missing functions and views, and lets everybody read all of these views, in one
/// transaction. In data of the first release, other members get the OIDs of indexes before that,
/// because an index there may have the OID of a new view.
fn create(missing: &[(&View, bool)], release: Release) -> Result<()> {
    transaction::begin()?;
    let is_of_first_release = shmem::server().lacks_views.load(Ordering::SeqCst) == 1
        || missing.iter().any(|(view, _)| view.since == Release::V0_1);
    if is_of_first_release && further_database().is_none() {
        tell_index_oids()?;
    }
    add_functions(release)?;
    for (view, exists) in missing {
        if !exists {
            query::system(view.create)?;
        }
        query::system(&view.grant())?;
    }
    query::system(&record_privileges())?;
    transaction::commit()
}

/// The views that the database of this process lacks, or that not everybody can read, each with
/// whether it exists. Must be called outside of transactions.
fn missing(release: Release) -> Result<Vec<(&'static View, bool)>> {
    let mut missing = Vec::new();
    for view in VIEWS.iter().filter(|view| view.since <= release) {
        let (exists, is_readable) = view.found()?;
        if !is_readable {
            missing.push((view, exists));
        }
    }
    Ok(missing)
}

/// Must be called outside of transactions.
fn lacks_functions(release: Release) -> Result<bool> {
    transaction::begin()?;
    let missing = missing_functions(release)?;
    transaction::commit()?;
    Ok(!missing.is_empty())
}

/// Called when all members have the views and OIDs of the one that leads.
pub fn settled() {
    shmem::server().lacks_views.store(0, Ordering::SeqCst);
}

/// Looks for missing views. Called by the first helper when it begins.
pub fn look() -> Result<()> {
    let lacks =
        |release| Ok::<_, PgError>(!missing(release)?.is_empty() || lacks_functions(release)?);
    let flag = &shmem::server().lacks_views;
    flag.store(lacks(Release::V0_1)?.into(), Ordering::SeqCst);
    let flag = &shmem::server().lacks_newer_views;
    flag.store(lacks(Release::CURRENT)?.into(), Ordering::SeqCst);
    let flag = &shmem::server().lacks_initial_privileges;
    flag.store(lacks_privileges()?.into(), Ordering::SeqCst);
    Ok(())
}

/// Decides when the coordinator starts the process.
#[derive(Debug, Default)]
pub(super) struct Maker {
    pause: u32,
    /// Ticks until the process can be started again.
    wait: u32,
}

impl Maker {
    /// Counts a tick, and starts the process if it can create a missing view.
    pub(super) fn tick(&mut self) {
        self.wait = self.wait.saturating_sub(1);
        if self.wait > 0 || !is_due() {
            return;
        }
        match Background::ViewMaker.start(0) {
            Ok(true) => {
                self.pause = (self.pause * 2).clamp(PAUSE_TICKS, PAUSE_TICKS_MAX);
                self.wait = self.pause;
            }
            // No slot is free. Try again at the next tick.
            Ok(false) => {}
            Err(error) => {
                self.wait = PAUSE_TICKS_MAX;
                let message = format!("could not start the process that creates views: {error}");
                elog::log(sys::WARNING, &message);
            }
        }
    }
}

/// Gives database `postgres` the functions, in the background. Administrators ask there while the
/// replicated one is closed. A server that initdb of this release has made has them.
/// Called in a transaction.
pub fn serve_postgres() -> Result<()> {
    let postgres = names::plain(sys::DatabaseRelationId, c"postgres")?;
    if let Some(oid) = postgres.filter(|oid| !databases::is_replicated(*oid)) {
        Background::ViewMakerForOne.start(oid)?;
    }
    Ok(())
}

/// Main function of the process that does so, or gives the views to a new copy of `template0`.
pub fn main_for_one() -> Result<()> {
    let database = pg::databases::of_worker();
    rebuild::connect(database)?;
    transaction::begin()?;
    match databases::is_replicated(database) {
        true => create_all()?,
        false => add_functions(Release::CURRENT)?,
    }
    transaction::commit()
}

fn is_due() -> bool {
    let server = shmem::server();
    (server.lacks_views.load(Ordering::SeqCst) == 1
        || server.lacks_initial_privileges.load(Ordering::SeqCst) == 1
        || server.lacks_newer_views.load(Ordering::SeqCst) == 1
            && oldest_release() == Release::CURRENT)
        && server.makes_views.load(Ordering::SeqCst) == 0
        && shmem::reports().runs_subscriptions.load(Ordering::SeqCst) == 1
        && shmem::group().all_run(Release::V0_2)
}

fn oldest_release() -> Release {
    Release::of(shmem::group().features())
}

/// Creates what the database of this process lacks.
fn complete(release: Release) -> Result<()> {
    loop {
        // Another member can have created them, even while this one tries.
        let missing = missing(release)?;
        if missing.is_empty() && !lacks_functions(release)? {
            return Ok(());
        }
        let Err(error) = create(&missing, release) else {
            return Ok(());
        };
        // Any other error is reported, and the coordinator starts this process again.
        if !error.sqlstate().starts_with("40") {
            return Err(error);
        }
        transaction::abort()?;
    }
}

extern "C" fn ended(_code: c_int, _argument: sys::Datum) {
    guard::boundary_nofail(|| shmem::server().makes_views.store(0, Ordering::SeqCst));
}

/// Has a process complete each database but `first`. They go before that one, because only its
/// views tell a new leader whether the work is done.
fn complete_others(first: u32) -> Result<()> {
    let is_due = |oid: &u32| *oid != first && databases::is_usable(databases::number(*oid));
    for database in databases::all().into_iter().filter(is_due) {
        if !Background::ViewMaker.run(database)? {
            let message = format!(
                "no background worker is free to create the views of the database with OID {database}"
            );
            elog::log(sys::WARNING, &message);
        }
    }
    Ok(())
}

/// The database for which [`complete_others`] has started this process.
fn further_database() -> Option<u32> {
    Some(pg::databases::of_worker()).filter(|oid| *oid != 0)
}

/// Main function of the process.
pub fn main() -> Result<()> {
    let further = further_database();
    let Some(database) = further.or_else(databases::any) else {
        return Ok(());
    };
    rebuild::connect(database)?;
    scope::complete_upgrade();
    let (release, server) = (oldest_release(), shmem::server());
    if further.is_some() {
        return complete(release);
    }
    if server.makes_views.swap(1, Ordering::SeqCst) == 1 {
        return Ok(());
    }
    transaction::before_exit(ended)?;
    // A group that still lacks the first views has only one database.
    if release == Release::CURRENT && server.lacks_views.load(Ordering::SeqCst) == 0 {
        complete_others(database)?;
    }
    complete(release)?;
    settled();
    if release == Release::CURRENT {
        shmem::server().lacks_newer_views.store(0, Ordering::SeqCst);
    }
    if lacks_privileges()? {
        transaction::begin()?;
        query::system(&record_privileges())?;
        transaction::commit()?;
    }
    shmem::server()
        .lacks_initial_privileges
        .store(0, Ordering::SeqCst);
    Ok(())
}
