//! Columns get versions when all members run PostgreSQL 18.7, and not before.

use local_group::Server;
use local_group::group::query_one;
use local_group::server::wait_for;
use support::{TIMEOUT, TestGroup};

const VERSION: &str = "(SELECT option_value::int8 FROM pg_options_to_table(attoptions)
    WHERE option_name = 'pg_attver')";

/// Whether the PostgreSQL of this server knows versions of columns.
pub fn are_known_to(server: &Server) -> bool {
    let sql = "SELECT current_setting('server_version_num')::int4 >= 180007";
    query_one(server, "app", sql).unwrap_or_else(|e| panic!("{e}"))
}

/// Each member that runs does in each database what would give a column a version, and none has
/// one then.
pub fn assert_none(group: &TestGroup) {
    let databases = |server| -> Vec<String> {
        let sql = "SELECT array_agg(datname::text) FROM pg_database WHERE datallowconn";
        query_one(server, "app", sql).unwrap_or_else(|e| panic!("{e}"))
    };
    for server in group.running() {
        let table = format!("unversioned_{}", server.number);
        let changes = format!(
            "DROP TABLE IF EXISTS {table}; CREATE TABLE {table} (a int4, b int4);
             ALTER TABLE {table} ADD c int4, ALTER b TYPE int8"
        );
        for database in databases(server) {
            if !group.unused.contains(&&*database) {
                let done = server.execute(&database, &changes, &changes);
                done.unwrap_or_else(|e| panic!("{e}"));
            }
        }
    }
    let sql = format!(
        "SELECT string_agg(attrelid::regclass || '.' || attname, ' ') FROM pg_attribute
         WHERE {VERSION} IS NOT NULL"
    );
    for server in group.running() {
        for database in databases(server) {
            let found: Option<String> =
                query_one(server, &database, &sql).unwrap_or_else(|e| panic!("{e}"));
            assert_eq!(found, None, "member {}, {database}", server.number);
        }
    }
}

/// The version of a column of the table `versioned`, which all members must agree on.
fn version(group: &TestGroup, column: &str) -> Option<i64> {
    let sql = format!(
        "SELECT {VERSION} FROM pg_attribute
         WHERE attrelid = 'versioned'::regclass AND attname = '{column}'"
    );
    let of = |server| query_one(server, "app", &sql).unwrap_or_else(|e| panic!("{e}"));
    let mut versions: Vec<Option<i64>> = group.servers.iter().map(of).collect();
    versions.dedup();
    assert_eq!(versions.len(), 1, "{column}: {versions:?}");
    versions[0]
}

/// New columns get versions without anybody's help. These rise, also on a member with less WAL.
pub fn assert_rising(group: &TestGroup) {
    let first = wait_for(TIMEOUT, || {
        let create = "DROP TABLE IF EXISTS versioned; CREATE TABLE versioned (a int4)";
        group.execute(2, create);
        version(group, "a")
    });
    let mut last = first.expect("a version, once all members have announced their release");
    let position = |server| -> i64 {
        let sql = "SELECT (pg_current_wal_insert_lsn() - '0/0')::int8";
        query_one(server, "app", sql).unwrap_or_else(|e| panic!("{e}"))
    };
    let mut most_wal_first = Vec::from_iter(&group.servers);
    most_wal_first.sort_by_cached_key(|server| -position(server));
    // The others stay behind it, although the load goes on.
    group.execute(most_wal_first[0].number, "SELECT pg_switch_wal()");
    for server in most_wal_first {
        let column = format!("of_{}", server.number);
        for change in [
            format!("ADD {column} int4"),
            format!("ALTER {column} TYPE int8"),
        ] {
            group.execute(server.number, &format!("ALTER TABLE versioned {change}"));
            let next = version(group, &column).expect(&change);
            assert!(next > last, "{change}: {next} after {last}");
            last = next;
        }
    }
}
