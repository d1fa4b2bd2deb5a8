//! A member's `ctid` is not taken for that of another.

use super::{TABLE, code, number, run, session, text, three};
use postgres::{Client, Config, NoTls};
use std::sync::mpsc;

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ";
const RANGE: &str = "SELECT count(*) FROM t WHERE ctid BETWEEN '(0,0)'::tid AND '(9,0)'::tid";

fn import(client: &mut Client, snapshot: &str) {
    run(
        client,
        &format!("ROLLBACK; {BEGIN}; SET TRANSACTION SNAPSHOT '{snapshot}'"),
    );
}

#[test]
fn a_search_by_ctid_fails_with_another_members_snapshot_and_warns_otherwise() {
    let group = three("ctids", TABLE);
    let mut exporter = session(&group, 1, BEGIN);
    let row = exporter.query_one("SELECT pg_export_snapshot()", &[]);
    let snapshot: String = row.expect("an export").get(0);
    let mut near = group.client(1);
    import(&mut near, &snapshot);
    assert_eq!(number(&mut near, RANGE), 10);

    let mut far = session(
        &group,
        2,
        &format!("PREPARE planned AS {RANGE}; EXECUTE planned"),
    );
    for sql in [
        RANGE,
        "EXECUTE planned",
        &format!("SET LOCAL enable_tidscan = off; {RANGE}"),
        "COPY (SELECT * FROM t WHERE ctid >= '(0,5)') TO PROGRAM 'cat'",
        "SELECT FROM t WHERE '(0,1)' = ctid",
        "SELECT FROM t WHERE ctid = ANY ('{\"(0,1)\"}')",
        "SELECT FROM t WHERE (ctid::text::point)[0] < 5",
    ] {
        import(&mut far, &snapshot);
        let outcome = far.batch_execute(sql);
        assert_eq!(code(&outcome), "0A000", "{sql}");
        assert!(format!("{outcome:?}").contains("Port 5433"), "{outcome:?}");
    }
    import(&mut far, &snapshot);
    let closed = "SELECT count(ctid) FROM t WHERE ctid IN (SELECT min(ctid) FROM t)";
    assert_eq!(text(&mut far, closed), "1");
    run(&mut far, "COMMIT; EXECUTE planned");

    let (sender, warnings) = mpsc::channel();
    let mut config: Config = group
        .member(3)
        .expect("member")
        .url("app")
        .parse()
        .expect("a URL");
    config.notice_callback(move |notice| drop(sender.send(notice.message().to_owned())));
    let mut client = config.connect(NoTls).expect("a session");
    run(
        &mut client,
        "SELECT FROM t WHERE ctid = '(0,1)'; SELECT FROM pg_class WHERE ctid < '(1,1)'",
    );
    assert_eq!(warnings.try_iter().count(), 0);
    run(&mut client, &format!("{RANGE}; {RANGE}"));
    assert_eq!(warnings.try_iter().count(), 1);
}
