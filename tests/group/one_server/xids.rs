//! A session that relies on transaction ids is told that members don't share them.

use super::{TABLE, run, three};
use std::sync::mpsc;
use support::TestGroup;

const TABLES: &str = "CREATE TABLE outbox (id serial, tx xid8 DEFAULT pg_current_xact_id());
    CREATE VIEW versioned AS SELECT id, xmin AS version FROM t;
    CREATE TABLE audit (id int4, tx int8);
    CREATE TABLE stamped (LIKE audit);
    CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS
        'BEGIN NEW.tx := txid_current(); RETURN NEW; END';
    CREATE TRIGGER stamp BEFORE INSERT ON stamped FOR EACH ROW EXECUTE FUNCTION stamp();";

/// The hints of the warnings that a new session gets for these statements.
fn hints(group: &TestGroup, statements: &[&str]) -> Vec<String> {
    let (sender, hints) = mpsc::channel();
    let url = group.member(2).expect("member").url("app");
    let mut config: postgres::Config = url.parse().expect("a URL");
    config.notice_callback(move |notice| {
        if notice.severity() == "WARNING" && notice.message().contains("transaction IDs") {
            let _ = sender.send(notice.hint().unwrap_or_default().to_owned());
        }
    });
    config.options("-c replication_group_xids=off");
    let mut client = config.connect(postgres::NoTls).expect("a session");
    for sql in statements {
        run(&mut client, sql);
    }
    hints.try_iter().collect()
}

#[test]
fn a_session_that_relies_on_transaction_ids_is_warned_once() {
    let group = three("xids", &format!("{TABLE} {TABLES}"));
    let (version, outbox) = ("version column", "failover slot");
    for (sql, way_round) in [
        ("SELECT xmin, * FROM t", version),
        ("UPDATE t SET v = 1 WHERE id = 1 AND xmin = '7'", version),
        ("UPDATE t SET v = 1 RETURNING xmin", version),
        ("SELECT version FROM versioned", version),
        ("SELECT (SELECT t.xmin FROM pg_am LIMIT 1) FROM t", version),
        ("SELECT FROM t WHERE xmin::text::int8 > 7", version),
        ("INSERT INTO outbox DEFAULT VALUES", outbox),
        (
            "INSERT INTO audit VALUES (1, txid_current()), (2, 0)",
            outbox,
        ),
        ("INSERT INTO stamped VALUES (1)", outbox),
        ("SELECT txid_current_snapshot()", outbox),
        (
            "SELECT FROM outbox WHERE tx < pg_snapshot_xmin(pg_current_snapshot())",
            outbox,
        ),
    ] {
        let hints = hints(&group, &[sql, sql, "SELECT xmin FROM t"]);
        assert!(
            matches!(&hints[..], [hint] if hint.contains(way_round)),
            "{sql}: {hints:?}"
        );
        assert_eq!(self::hints(&group, &[sql]).len(), 1, "{sql}");
    }

    for sql in [
        "SELECT xmin FROM pg_class",
        "SELECT c.xmin FROM pg_class c, t",
        "SELECT pg_current_snapshot() FROM pg_stat_database, pg_database",
        "CREATE TEMP TABLE own (tx xid8 DEFAULT pg_current_xact_id());
         INSERT INTO own DEFAULT VALUES;
         SELECT xmin FROM own WHERE tx < pg_snapshot_xmin(pg_current_snapshot())",
        "SELECT pg_xact_status(pg_current_xact_id())",
        "UPDATE t SET v = 2 RETURNING pg_current_xact_id()",
        "INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET v = 3 RETURNING xmax = 0",
        "SELECT FROM t WHERE xmin = pg_current_xact_id()::xid",
        "SET replication_xid_warning = off; SELECT xmin FROM t",
    ] {
        assert_eq!(hints(&group, &[sql]), [""; 0], "{sql}");
    }
}
