//! Large and busy databases. Here: applying needs no more than the origin needed, and leaves a
//! member knowing as much.

mod age;
mod keyless;
mod log;
mod pieces;
mod sessions;

use local_group::group::query_one;
use local_group::server::wait_for;
use nix::sys::signal::Signal;
use support::{COUNTS_GIDS, TIMEOUT, TestGroup, group_with, options};

const TABLES: i64 = 150;

fn value(group: &TestGroup, number: usize, sql: &str) -> i64 {
    let member = group.member(number).expect("member");
    query_one(member, &group.database, sql).unwrap_or_else(|e| panic!("{e}"))
}

/// A group whose lock table has no room for all indexes of the partitions of `t`.
fn group_with_many_tables(name: &str) -> TestGroup {
    let mut options = options(2);
    options.configuration +=
        "max_locks_per_transaction = 10\nmax_connections = 20\nmax_prepared_transactions = 2\n";
    let indexes = "CREATE INDEX ON t (a); CREATE INDEX ON t (b);".repeat(6);
    let init = format!(
        "CREATE TABLE t (id int4 PRIMARY KEY, a int4, b int4) PARTITION BY RANGE (id); {indexes}"
    );
    let group = group_with(name, options, &init);
    let mut client = group.client(1);
    for i in 0..TABLES {
        let (from, to) = (i * 1000, (i + 1) * 1000);
        let sql = format!("CREATE TABLE t{i} PARTITION OF t FOR VALUES FROM ({from}) TO ({to})");
        client.batch_execute(&sql).expect(&sql);
    }
    group
}

/// Runs a statement for each partition. `$1` is the lowest key of that.
fn for_each_table(sql: &str) -> String {
    format!(
        "DO $$ BEGIN FOR i IN 0..{TABLES} - 1 LOOP EXECUTE format('{sql}', 't' || i) USING i * 1000; END LOOP; END $$;"
    )
}

#[test]
fn later_helpers_give_way_if_the_lock_table_has_room_for_one_transaction_only() {
    let mut options = options(3);
    options.configuration += "max_locks_per_transaction = 10\nmax_connections = 20\n";
    let each = |sql: &str| {
        format!("DO $$ BEGIN FOR i IN 1..1800 LOOP EXECUTE format('{sql}', i); END LOOP; END $$")
    };
    let create = each("CREATE TABLE t%s (v int4)").replace("END LOOP", "COMMIT; END LOOP");
    let group = group_with("size-rivals", options, &create);
    group.servers[2].kill().expect("kill");
    for _ in 0..12 {
        group.execute(1, &each("INSERT INTO t%s SELECT generate_series(1, 10)"));
    }
    group.start(3);
    assert_eq!(value(&group, 3, "SELECT count(*) FROM t1800"), 120);
}

#[test]
fn a_transaction_over_many_tables_needs_no_more_locks_where_it_is_applied() {
    let group = group_with_many_tables("size-tables");
    let insert = |from: u32, to: u32| {
        for_each_table(&format!(
            "INSERT INTO %I SELECT $1 + g, g, g FROM generate_series({from}, {to}) g"
        ))
    };
    let transactions = [
        // It comes back to tables whose indexes it has left.
        insert(0, 1) + &insert(2, 2) + &for_each_table("UPDATE %I SET a = -a"),
        format!("BEGIN; {} PREPARE TRANSACTION 'p'", insert(3, 3)),
        "COMMIT PREPARED 'p'".into(),
        format!("CREATE TABLE late (); {}", insert(4, 4)),
        // This one travels in fragments.
        insert(5, 499),
    ];
    for sql in transactions {
        group.execute(1, &sql);
        group.wait_in_step(TIMEOUT).expect(&sql);
        assert_eq!(group.state(2).helper_errors, 0, "{sql}");
    }
    let all = for_each_table("SELECT 1 / (count(*) = 500)::int4 FROM %I WHERE a IS NOT NULL");
    // A search keeps its locks of indexes, so each is a transaction.
    let all = all.replace("END LOOP", "COMMIT; END LOOP");
    let mut searcher = group.client_with(2, "enable_seqscan", "off");
    searcher.batch_execute(&all).expect("indexes have all rows");
}

#[test]
fn a_batch_does_not_lock_the_tables_of_all_its_changesets() {
    let mut options = options(3);
    options.configuration += "max_locks_per_transaction = 10\n";
    let init = "DO $$ BEGIN FOR i IN 0..59 LOOP EXECUTE format('CREATE TABLE t%s (id int4 PRIMARY KEY)', i); END LOOP; END $$";
    let group = group_with("size-batch", options, init);
    group.allow_lost_locks();
    let (behind, mut client) = (group.member(3).expect("member"), group.client(1));
    behind.signal_all(Signal::SIGSTOP).expect("stop");
    for i in 0..60 {
        let sql = format!("INSERT INTO t{i} VALUES (1)");
        client.batch_execute(&sql).expect(&sql);
    }
    behind.signal_all(Signal::SIGCONT).expect("go on");
    group.assert_identical();
    // Rows of one batch have the same XID in storage.
    group.execute(1, "CREATE EXTENSION pageinspect");
    let most = "SELECT max(n) FROM (SELECT count(*) AS n FROM generate_series(0, 59) i,
        heap_page_items(get_raw_page('t' || i, 0)) GROUP BY t_xmin::text) batches";
    let most = value(&group, 3, most);
    assert!(most <= 10, "{most} tables in one transaction");
}

/// A group in which helpers get no work but the test's.
fn quiet_group(name: &str, init: &str) -> TestGroup {
    let mut options = options(2);
    options.configuration += COUNTS_GIDS;
    group_with(name, options, init)
}

#[test]
fn an_idle_helper_reports_the_rows_that_it_has_applied() {
    let group = quiet_group("size-counts", "CREATE TABLE t (id int4 PRIMARY KEY)");
    let mut client = group.client(1);
    for i in 0..20 {
        let sql = format!("INSERT INTO t VALUES ({i})");
        client.batch_execute(&sql).expect(&sql);
    }
    let counted = "SELECT n_tup_ins FROM pg_stat_user_tables WHERE relname = 't'";
    group.await_own(group.member(2).expect("member"), counted, 20);
}

#[test]
fn a_table_that_a_member_has_not_read_is_asked_for_again_and_is_not_equal() {
    let group = quiet_group("size-unknown", "CREATE TABLE a (); CREATE TABLE b ()");
    let mut locker = group.client(2);
    locker.batch_execute("BEGIN; LOCK a").expect("lock");
    for member in group.running() {
        let setting = "replication_check_interval = 1s\n";
        member.configure(setting).expect("configure");
        let reload = "SELECT pg_reload_conf()";
        member.execute("postgres", "reload", reload).expect(reload);
    }
    let logs_with = |wanted: &str| {
        let read =
            |member: &local_group::Server| std::fs::read_to_string(&member.log).expect("a log");
        let logs = || Some(group.running().map(read).collect::<String>());
        wait_for(TIMEOUT, || logs().filter(|logs| logs.contains(wanted))).expect(wanted)
    };
    // Each database has a pass of its own, which also reads `pg_largeobject`.
    let logs = logs_with("tables: 2 are equal, 1 differ");
    assert!(!logs.contains("tables: 3 are equal"), "{logs}");
    assert!(logs.contains("of their tables, and try again"), "{logs}");
    locker.batch_execute("COMMIT").expect("commit");
    logs_with("tables: 3 are equal, 0 differ");
}

#[test]
fn analyze_counts_the_rows_of_a_table_that_its_transaction_has_defined() {
    let group = quiet_group(
        "size-analyze",
        "CREATE TABLE altered (id int4); CREATE TABLE granted (id int4)",
    );
    for (table, definition) in [
        ("keyed", "CREATE TABLE keyed (id int4 PRIMARY KEY)"),
        ("altered", "ALTER TABLE altered ADD n int4"),
        ("granted", "GRANT SELECT ON granted TO PUBLIC"),
        (
            "parent",
            "CREATE TABLE parent (id int4) PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF parent DEFAULT",
        ),
    ] {
        let fill = format!("INSERT INTO {table} SELECT generate_series(1, 20)");
        group.execute(
            1,
            &format!("BEGIN; {definition}; {fill}; ANALYZE {table}; COMMIT"),
        );
    }
    group.assert_identical();
    let counted = "SELECT count(*) FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind <> 'i' AND reltuples = 20";
    assert_eq!(value(&group, 2, counted), 5);
}
