//! Neither `pgr` nor a member's own checks run a user's code with their rights.

use super::shop;
use crate::pgr_command::pgr;
use local_group::server::wait_for;
use local_group::verify::verify;
use support::{TIMEOUT, TestGroup};

/// `f` tries to become the session's user. Another function hides one of the system.
const OBJECTS: &str = r"CREATE ROLE dev; CREATE ROLE auditor LOGIN IN ROLE pg_read_all_data, pg_monitor;
    ALTER DATABASE shop OWNER TO dev; CREATE EXTENSION citext; SET ROLE dev; SET application_name = test;
    CREATE FUNCTION f(i int4) RETURNS int4 IMMUTABLE LANGUAGE plpgsql AS $$BEGIN
        BEGIN PERFORM set_config('role', 'none', true) WHERE current_setting('application_name') = 'pgr';
        EXCEPTION WHEN OTHERS THEN END;
        RAISE LOG 'runs as % for %', current_user, coalesce(nullif(current_setting('application_name'), ''), 'a member');
        RETURN i; END$$;
    CREATE FUNCTION pg_stat_get_replication_group() RETURNS int4 RETURN f(1);
    CREATE TABLE t (id int4 PRIMARY KEY, name citext); INSERT INTO t VALUES (1, 'it''s');
    CREATE INDEX ON t (f(id)); CREATE INDEX ON t (name) WHERE id > f(0) AND name <> '\''';
    CREATE STATISTICS ON (id + f(1)) FROM t;
    ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; REVOKE ALL ON t FROM dev;
    ALTER DATABASE shop SET search_path = public, pg_catalog;
    ALTER DATABASE shop SET standard_conforming_strings = off";

/// Who has run `f`, and for whom.
fn calls(group: &TestGroup) -> Vec<String> {
    let log = std::fs::read_to_string(&group.servers[0].log).expect("a log");
    let calls = log
        .lines()
        .filter_map(|line| line.split_once("LOG:  runs as "));
    calls.map(|(_, who)| who.to_owned()).collect()
}

#[test]
fn code_of_a_table_runs_only_as_its_owner() {
    let (group, _) = shop("rights", "", OBJECTS);
    let report = verify(&group, TIMEOUT).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(
        (report.rows, report.indexes, report.differences),
        (1, 2, Vec::new())
    );
    let (_, said) = pgr(&group, &["status", &group.servers[0].url("shop")], &[]);
    assert!(said.contains("online"), "{said}");

    for number in 1..=3 {
        group.execute(number, "ALTER SYSTEM SET replication_check_interval = '1s'");
        group.execute(number, "SELECT pg_reload_conf()");
    }
    let is_checked = || {
        calls(&group)
            .iter()
            .any(|who| who.ends_with("a member"))
            .then_some(())
    };
    wait_for(TIMEOUT, is_checked).expect("the members compare their rows");

    let ports = Vec::from_iter(group.servers.iter().map(|s| s.port.to_string())).join(",");
    let auditor = format!("host=127.0.0.1,127.0.0.1,127.0.0.1 port={ports} user=auditor");
    let (is_fine, said) = pgr(&group, &["verify", &auditor], &[]);
    let is_partial = said.contains("it has expressions") && said.contains("as far as checked");
    assert!(!is_fine && is_partial, "{said}");
    let calls = calls(&group);
    assert!(calls.contains(&"dev for pgr".into()), "{calls:?}");
    assert!(calls.iter().all(|who| who.starts_with("dev ")), "{calls:?}");
}
