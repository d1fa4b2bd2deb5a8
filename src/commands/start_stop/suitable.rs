//! Checks whether a database can be replicated.

use crate::capture::obstacles;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::sys;
use crate::pg::text::optional;
use std::ffi::CStr;
use std::ptr;

/// A property of a database that prevents replication.
struct Obstacle {
    /// Returns the name of an offending object. Runs with only `pg_catalog` in the search path.
    query: &'static CStr,
    code: &'static str,
    message: &'static str,
    reason: &'static str,
    hint: &'static str,
}

/// The changes of prepared transactions are unknown. When START waits for transactions that are not
/// captured, it also waits for prepared ones. Captured transactions can be prepared under the
/// conditions of `capture::prepare`.
const PREPARED: Obstacle = Obstacle {
    query: c"SELECT string_agg(quote_literal(gid), ', ' ORDER BY gid) FROM pg_prepared_xacts WHERE database = current_database() HAVING count(*) > 0",
    code: "55000",
    message: "there are prepared transactions in this database",
    reason: "What they have changed would be on no other member.",
    hint: "End them with COMMIT PREPARED or ROLLBACK PREPARED first.",
};

/// START makes unlogged relations logged. These are left if that was impossible, or they are new.
const UNLOGGED: Obstacle = Obstacle {
    query: c"SELECT 'unlogged relation ' || oid::regclass FROM pg_class WHERE relpersistence = 'u' AND relkind IN ('r', 'S') \
        AND current_setting('replication_unlogged_tables') <> 'local' ORDER BY relkind DESC",
    code: "55000",
    message: "this database has unlogged tables or sequences that could not be made logged",
    reason: "They refer to each other in a circle, or were created meanwhile.",
    hint: "Drop one foreign key of a circle until replication has started, and try again.",
};

const OBSTACLES: &[Obstacle] = &[
    Obstacle {
        query: c"SELECT 'relation ' || attrelid::regclass FROM pg_attribute, unnest(attoptions) o \
            WHERE current_setting('server_version_num')::int4 < 180007 AND o LIKE 'pg_attver=%'",
        code: "55000",
        message: "this database has columns that PostgreSQL 18.7 or later has made",
        reason: "This server has an earlier release. A later one could not read the values that it writes.",
        hint: "Start the server with programs that are based on PostgreSQL 18.7.",
    },
    Obstacle {
        query: c"SELECT 'table ' || c.oid::regclass FROM pg_class c JOIN pg_am a ON a.oid = c.relam \
            WHERE a.amtype = 't' AND a.amhandler <> 'heap_tableam_handler'::regproc AND c.relpersistence = 'p'",
        code: "0A000",
        message: "this database has tables under an access method that is not replicated",
        reason: obstacles::ACCESS_METHOD,
        hint: "ALTER TABLE ... SET ACCESS METHOD heap, before replication starts.",
    },
    Obstacle {
        query: c"SELECT 'subscription ' || quote_ident(s.subname) FROM pg_subscription s JOIN pg_database d ON d.oid = s.subdbid \
            WHERE d.datname = current_database() AND s.subtwophasestate = 'e'",
        code: "0A000",
        message: "this database has subscriptions with two-phase commit",
        reason: "Two-phase commit is not replicated.",
        hint: "ALTER SUBSCRIPTION ... DISABLE, then SET (two_phase = false), before replication starts.",
    },
    Obstacle {
        query: c"SELECT 'table ' || c.oid::regclass FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid JOIN pg_class p ON p.oid = k.confrelid \
            WHERE k.contype = 'f' AND c.relpersistence = 'u' AND p.relpersistence = 'p' \
            AND current_setting('replication_unlogged_tables') = 'local'",
        code: "0A000",
        message: "this database has unlogged tables that refer to replicated ones",
        reason: obstacles::FOREIGN_KEY,
        hint: "ALTER TABLE ... SET LOGGED, or drop the foreign key, before replication starts.",
    },
    Obstacle {
        query: c"SELECT 'table ' || c.oid::regclass FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid JOIN pg_class p ON p.oid = i.inhparent \
            WHERE c.relpersistence = 'u' AND p.relpersistence = 'p' AND current_setting('replication_unlogged_tables') = 'local'",
        code: "0A000",
        message: "this database has unlogged partitions or children of replicated tables",
        reason: obstacles::CHILD,
        hint: "ALTER TABLE ... SET LOGGED, or detach them, before replication starts.",
    },
    Obstacle {
        query: c"SELECT 'trigger ' || quote_ident(t.tgname) || ' of table ' || c.oid::regclass FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid \
            WHERE t.tgenabled IN ('A', 'R') AND NOT t.tgisinternal AND c.relkind IN ('r', 'p') AND c.relpersistence = 'p' \
            AND t.tgtype & 1 = 1 AND (t.tgoldtable IS NOT NULL OR t.tgnewtable IS NOT NULL)",
        code: "0A000",
        message: "this database has row triggers with transition tables that fire where changes are applied",
        reason: obstacles::TRANSITION_TABLE,
        hint: "ALTER TABLE ... ENABLE TRIGGER, without ALWAYS or REPLICA, before replication starts.",
    },
    // Some statements use several transactions, and replication must not miss one of them.
    Obstacle {
        query: c"SELECT 'index ' || c.oid::regclass FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid \
            WHERE NOT i.indisvalid AND c.relkind = 'i' AND c.relpersistence <> 't' \
            UNION ALL SELECT 'partition ' || inhrelid::regclass FROM pg_inherits WHERE inhdetachpending",
        code: "55000",
        message: "this database has indexes or partitions that are not valid",
        reason: "A statement with CONCURRENTLY is at work on them, or did not finish.",
        hint: "Wait for it, or REINDEX or drop the index, or ALTER TABLE ... DETACH PARTITION ... FINALIZE.",
    },
];

/// Refuses a database that has objects which can't be replicated, or which would differ between
/// members.
pub fn check() -> Result<()> {
    OBSTACLES.iter().try_for_each(|o| o.check("There is"))
}

/// Refuses a database with transactions that were prepared without being captured.
pub fn check_prepared() -> Result<()> {
    PREPARED.check("There are")
}

/// Refuses a database with unlogged relations that nobody has declared local.
pub fn check_logged() -> Result<()> {
    UNLOGGED.check("There is")
}

impl Obstacle {
    fn check(&self, there: &str) -> Result<()> {
        let Some(name) = first(self.query)? else {
            return Ok(());
        };
        Err(PgError::new(self.code, self.message)
            .detail(format!("{} {there} {name}.", self.reason))
            .hint(self.hint))
    }
}

/// Returns the first row of a query as text.
fn first(sql: &CStr) -> Result<Option<String>> {
    // SAFETY: a C string and a place for the answer.
    let text = guard::call(ptr::null(), |out, e| unsafe {
        sys::pgr_shim_sql_first(sql.as_ptr(), out, e)
    })?;
    // SAFETY: null, or a C string in the memory of the statement.
    let text = unsafe { optional(text) };
    Ok(text.map(|t| t.to_string_lossy().into_owned()))
}
