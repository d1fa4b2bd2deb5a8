//! A reader that splits a table by `ctid` over connections with one snapshot, as DuckDB does.

use crate::haproxy::HaProxy;
use postgres::error::SqlState;
use postgres::{Client, NoTls};
use support::group;

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";

/// The number of rows in six ranges of pages, each of which has a connection of its own.
fn read_in_parts(balancer: &HaProxy) -> Result<i64, postgres::Error> {
    let url = format!(
        "host=127.0.0.1 port={} user=postgres dbname=app",
        balancer.port
    );
    let mut exporter = Client::connect(&url, NoTls)?;
    exporter.batch_execute(BEGIN)?;
    let name: String = exporter
        .query_one("SELECT pg_export_snapshot()", &[])?
        .get(0);
    let count = |part: i64| {
        let mut reader = Client::connect(&url, NoTls)?;
        reader.batch_execute(&format!("{BEGIN}; SET TRANSACTION SNAPSHOT '{name}'"))?;
        let (first, end) = (part * 10, part * 10 + 10);
        let sql =
            format!("SELECT count(*) FROM t WHERE ctid >= '({first},0)' AND ctid < '({end},0)'");
        Ok(reader.query_one(&sql, &[])?.get::<_, i64>(0))
    };
    (0..6).map(count).sum()
}

#[test]
fn the_second_port_of_the_shipped_balancer_serves_a_reader_that_the_first_refuses() {
    if !HaProxy::is_installed() {
        return eprintln!("skipped: HAProxy is not installed");
    }
    let group = &group(
        "by-host",
        3,
        "CREATE TABLE t AS SELECT generate_series(1, 12000) AS id",
    );
    let refusal = read_in_parts(&HaProxy::before(group)).expect_err("parts of several members");
    assert_eq!(refusal.code(), Some(&SqlState::FEATURE_NOT_SUPPORTED));
    assert_eq!(
        read_in_parts(&HaProxy::by_host(group)).expect("one member"),
        12000
    );
}
