//! Schema changes meet what each member has for itself. `docs/own-state.md` has the rules.

mod extensions;
mod files;
mod functions;
mod leftovers;
mod obstacles;
mod roles;
mod statistics;
mod storm;
mod temporary;
mod unlogged;

use postgres::error::SqlState;
use postgres::{Client, SimpleQueryMessage};
use support::{TestGroup, group_with, options};

/// A group in which unlogged tables and maintenance stay local. Only statements give members a
/// past.
fn group(name: &str, members: usize, init: &str) -> TestGroup {
    let mut options = options(members);
    options.configuration +=
        "replication_unlogged_tables = local\nautovacuum = off\nallow_in_place_tablespaces = on\n";
    options.configuration += "replication_maintenance = member\n";
    let init = format!("CREATE EXTENSION injection_points; {init}");
    group_with(&format!("own-{name}"), options, &init)
}

fn run(client: &mut Client, sql: &str) {
    client
        .batch_execute(sql)
        .unwrap_or_else(|e| panic!("{sql}: {e:?}"));
}

/// The first column of all rows, with spaces between them.
fn value(group: &TestGroup, member: usize, sql: &str) -> String {
    let answer = group.client(member).simple_query(sql);
    let answer = answer.unwrap_or_else(|e| panic!("member {member}: {sql}: {e:?}"));
    let values = answer.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row.get(0).unwrap_or("null")),
        _ => None,
    });
    values.collect::<Vec<_>>().join(" ")
}

/// The same on each member.
fn values(group: &TestGroup, sql: &str) -> Vec<String> {
    group
        .running()
        .map(|server| value(group, server.number, sql))
        .collect()
}

/// Asserts that a member refuses a statement, with a hint and with these words in its message.
fn assert_refused(group: &TestGroup, member: usize, sql: &str, words: &str) {
    let error = group.client(member).batch_execute(sql).expect_err(sql);
    let is_refusal = error.as_db_error().is_some_and(|e| {
        *e.code() == SqlState::FEATURE_NOT_SUPPORTED
            && e.hint().is_some()
            && e.message().contains(words)
    });
    assert!(is_refusal, "{sql}: {error:?}");
}

/// Asserts that members are equal, that their tables and indexes are intact, and that catalogs have
/// no orphans.
fn assert_sound(group: &TestGroup) {
    group.assert_identical();
    let faults = "
        SELECT 'statistics ' || starelid FROM pg_statistic LEFT JOIN pg_attribute ON (attrelid, attnum) = (starelid, staattnum) WHERE attisdropped IS NOT FALSE;
        SELECT 'data ' || stxoid FROM pg_statistic_ext_data WHERE stxoid NOT IN (SELECT oid FROM pg_statistic_ext);
        SELECT 'dependency ' || d::text FROM pg_depend d WHERE objid >= 16384
            AND (pg_describe_object(classid, objid, objsubid) IS NULL OR pg_describe_object(refclassid, refobjid, refobjsubid) IS NULL)";
    for server in group.running() {
        assert_eq!(
            value(group, server.number, faults),
            "",
            "member {}",
            server.number
        );
    }
}
