//! Settings of earlier releases, which stored configurations and dumps may have.

use postgres::error::SqlState;
use std::sync::mpsc;
use support::{group, incidents};

#[test]
fn a_stored_value_gets_a_warning_and_that_of_a_session_an_error() {
    let group = group("retired", 2, "CREATE TABLE t (id int4 PRIMARY KEY)");
    let lines = "replication_locks = local\nreplication_group_xids = off\nreplication_provider = ''
        replication_insecure_network = on\nreplication_enable_proxy_commit = off\n";
    group.restart_with(2, lines);
    let log = incidents::read(&group.servers[1].log);
    let is_named = |name| log.contains(&format!("setting \"replication_{name}\" has been removed"));
    assert_eq!(
        ["locks", "group_xids", "provider", "insecure_network"].map(is_named),
        [true, true, true, false]
    );

    let mut client = group.client(2);
    let mut text = |sql: &str| client.query_one(sql, &[]).expect(sql).get::<_, String>(0);
    let xmin = text("INSERT INTO t VALUES (1) RETURNING pg_current_xact_id()::xid::text");
    assert_eq!(text("SHOW replication_locks"), "group");
    assert_eq!(text("SHOW replication_resync"), "off");
    assert_eq!(
        text(
            "SELECT count(*)::text FROM pg_settings WHERE name ~ '^replication_(locks|retry|provider)$'"
        ),
        "0"
    );
    let there = group.client(1).query_one("SELECT xmin::text FROM t", &[]);
    assert_eq!(there.expect("the row").get::<_, &str>(0), xmin);

    for sql in [
        "SET replication_retry = 3",
        "SET replication_group_xids = off",
        "ALTER DATABASE app SET replication_locks = local",
    ] {
        let error = client.batch_execute(sql).expect_err(sql);
        assert_eq!(error.code(), Some(&SqlState::INVALID_PARAMETER_VALUE));
        assert!(error.as_db_error().is_some_and(|e| e.hint().is_some()));
    }
    // A dump has the last of these.
    for sql in [
        "SET replication_retry = 0",
        "SET replication_group_xids = true",
        "ALTER DATABASE app SET replication_retry = 3",
    ] {
        client.batch_execute(sql).expect(sql);
    }
    let (sender, warnings) = mpsc::channel();
    let mut config: postgres::Config = group.servers[0].url("app").parse().expect("a URL");
    config.notice_callback(move |notice| drop(sender.send(notice.message().to_owned())));
    let mut later = config.connect(postgres::NoTls).expect("a session");
    later.batch_execute("SELECT").expect("it works");
    let warning = "setting \"replication_retry\" has been removed, and its value is ignored";
    assert_eq!(Vec::from_iter(warnings.try_iter()), [warning]);

    client
        .batch_execute(
            "CREATE FUNCTION f(int4) RETURNS int4 IMMUTABLE LANGUAGE sql
               SET replication_retry = 4 SET replication_group_xids = off AS 'SELECT $1';
             CREATE TABLE checked (v int4 CHECK (f(v) > 0)); CREATE INDEX ON checked (f(v))",
        )
        .expect("a dump restores");
    let fill = "INSERT INTO checked SELECT generate_series(1, 10); ANALYZE checked";
    later.batch_execute(fill).expect(fill);
    assert_eq!(warnings.try_iter().count(), 2, "one for each setting");
    assert_eq!(group.assert_identical(), 11);

    group.restart_with(2, "replication_resync = on\n");
    let shown = group.client(2).query_one("SHOW replication_resync", &[]);
    assert_eq!(shown.expect("a value").get::<_, &str>(0), "on");
}
