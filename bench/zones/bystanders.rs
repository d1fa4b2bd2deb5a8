//! What heavy work on one table costs the clients of another one.

use crate::hosts::{Hosts, catch_up, done, number, set, sql};
use crate::probe::{Probes, READ, WRITE};
use crate::settings::setting;
use local_group::server::{Server, wait_closely};
use postgres::error::SqlState;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(300);

/// Work on one server. The second is another member, or the primary again.
type Work<'a> = &'a dyn Fn(&Server, &Server);

/// Measures each kind of work on the primary and in the group, and returns the table.
pub fn run(hosts: &Hosts) -> String {
    let rows: u32 = setting("BENCH_ROWS", 1_000_000);
    for first in [&hosts.stock[0], &hosts.members[0]] {
        sql(
            first,
            "CREATE TABLE big (id int4 PRIMARY KEY, n int4, v text); CREATE INDEX ON big (n)",
        );
        sql(first, "CREATE DATABASE model");
        let fill = format!(
            "CREATE TABLE t AS SELECT i, repeat('x', 200) FROM generate_series(1, {rows}) i"
        );
        done(first.execute("model", "filling", &fill));
    }
    let mut table = format!(
        "{rows} rows. Seconds of the work, and of the longest read and write of another table\n"
    );
    let mut compare = |title: &str, work: Work<'_>| {
        let (primary, group) = (
            measure(&hosts.stock, 1, work),
            measure(&hosts.members, 3, work),
        );
        let line = format!("{title:<42.42} primary {primary} | group {group}\n");
        print!("{line}");
        table += &line;
    };
    for statement in [
        &format!(
            "INSERT INTO big SELECT i, hashint4(i), md5(i::text) FROM generate_series(1, {rows}) i"
        ),
        &format!("UPDATE big SET n = n / 2 WHERE id <= {rows} / 10"),
        "UPDATE big SET n = n / 2",
        "CREATE INDEX ON big (v)",
        "ALTER TABLE big ALTER n TYPE int8",
        "DELETE FROM big WHERE id % 2 = 0",
        "CREATE DATABASE copy TEMPLATE model",
    ] {
        compare(statement, &|first, _| sql(first, statement));
    }
    for statement in ["VACUUM FULL big", "REINDEX TABLE big"] {
        compare(
            &format!("{statement}, and a write elsewhere"),
            &|first, other| beside_write(first, other, statement),
        );
    }
    compare("CREATE INDEX CONCURRENTLY times out", &index_times_out);
    compare("wraparound, and ALTER TABLE elsewhere", &against_wraparound);
    table
}

/// So many of the servers have clients.
fn measure(servers: &[Server], writable: usize, work: Work<'_>) -> String {
    let probes = [READ, WRITE].map(|statement| Probes::start(&servers[..writable], statement));
    let begun = Instant::now();
    work(&servers[0], &servers[writable - 1]);
    let took = begun.elapsed();
    catch_up(servers, &servers[0]);
    let [read, write] = probes.map(Probes::end);
    assert_eq!(read.errors + write.errors, 0, "a bystander has failed");
    String::from_iter([took, read.gap, write.gap].map(|time| format!("{:7.2}", time.as_secs_f64())))
}

fn await_any(server: &Server, rows: &str, is_over: impl Fn() -> bool) {
    let (mut client, count) = (
        done(server.connect("app")),
        format!("SELECT count(*) FROM {rows}"),
    );
    wait_closely(TIMEOUT, || {
        (is_over() || number(&mut client, &count) > 0).then_some(())
    })
    .expect(rows);
}

fn times_out(server: &Server, statement: &str) {
    let mut client = done(server.connect("app"));
    client
        .batch_execute("SET lock_timeout = '1s'")
        .expect("a setting");
    assert_eq!(
        client.batch_execute(statement).expect_err(statement).code(),
        Some(&SqlState::LOCK_NOT_AVAILABLE)
    );
}

fn beside_write(first: &Server, other: &Server, statement: &str) {
    std::thread::scope(|scope| {
        let work = scope.spawn(|| sql(first, statement));
        await_any(
            first,
            "pg_stat_progress_cluster FULL JOIN pg_stat_progress_create_index USING (pid)",
            || work.is_finished(),
        );
        sql(other, "UPDATE big SET n = 0 WHERE id = 1");
    });
}

fn index_times_out(first: &Server, other: &Server) {
    let mut writer = done(other.connect("app"));
    writer
        .batch_execute("BEGIN; UPDATE big SET n = 1 WHERE id = 1")
        .expect("a writer");
    times_out(first, "CREATE INDEX CONCURRENTLY late ON big (n)");
    times_out(first, "DROP INDEX CONCURRENTLY late");
    writer.batch_execute("COMMIT").expect("its commit");
    sql(first, "DROP INDEX CONCURRENTLY late");
}

/// The slow autovacuum goes on afterwards, so this comes last.
fn against_wraparound(first: &Server, other: &Server) {
    sql(first, "CREATE TABLE aged WITH (fillfactor = 10, autovacuum_enabled = off, autovacuum_freeze_max_age = 100000,
            autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1) AS SELECT generate_series(1, 30000) i");
    sql(first, &support::burn_xids(101_000));
    set(first, "autovacuum_naptime", "1s");
    await_any(
        first,
        "pg_stat_progress_vacuum WHERE relid = 'aged'::regclass",
        || false,
    );
    times_out(other, "ALTER TABLE aged ADD c int4");
}
