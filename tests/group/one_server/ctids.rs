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
    group.execute(1, "CREATE FUNCTION rows_after(tid) RETURNS SETOF t STABLE LANGUAGE sql AS 'SELECT * FROM t WHERE ctid > $1'");
    group.execute(
        1,
        "CREATE FUNCTION count_after(tid) RETURNS int8 STABLE PARALLEL SAFE LANGUAGE plpgsql AS
        'BEGIN RETURN count(*) FROM t WHERE ctid > $1; END'",
    );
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
        "SELECT FROM t WHERE left(ctid::text, length(ctid::text) - 3) = '(0'",
        "SELECT FROM t JOIN (VALUES ('(0,1)'::tid), ('(0,2)')) v (c) ON t.ctid = v.c",
        "SELECT FROM t, unnest('{\"(0,1)\"}'::tid[]) c WHERE t.ctid = c",
        "SELECT FROM t WHERE ctid IN (VALUES ('(0,1)'::tid), ('(0,2)'))",
        "SELECT FROM t WHERE ctid = (SELECT '(0,1)'::tid)",
        "SELECT FROM (SELECT ctid AS c FROM t OFFSET 0) s WHERE c > '(0,5)'",
        "WITH s AS MATERIALIZED (SELECT ctid AS c FROM t) SELECT FROM (TABLE s) s WHERE c > '(0,5)'",
        "WITH b (c) AS (VALUES ('(0,5)'::tid)) SELECT FROM t, b WHERE t.ctid > b.c",
        "WITH b (c) AS (VALUES ('(0,5)'::tid)) SELECT FROM t WHERE ctid IN (TABLE b)",
        "SELECT FROM rows_after('(0,2)')",
        "WITH s AS MATERIALIZED (SELECT (ctid::text::point)[0] b FROM t) SELECT FROM s WHERE b < 5",
        "SELECT FROM t WHERE tidlt(ctid, '(5,0)')",
        "SELECT FROM t WHERE CASE (ctid::text::point)[0]::int / 5 WHEN 0 THEN true END",
        "SELECT FROM t WHERE (ctid::text::point)[0] < (SELECT relpages / 2 FROM pg_class WHERE relname = 't')",
        "SELECT FROM t WHERE (ctid::text::point)[0] < (SELECT max(relpages) FROM pg_class)",
        "SET LOCAL debug_parallel_query = on; SELECT count_after('(0,2)')",
        "SELECT FROM t WHERE (ctid, id) > ('(0,2)', 0)",
        "SELECT FROM t WHERE ctid IS NOT DISTINCT FROM '(0,2)'",
        "SELECT FROM t WHERE (ctid, id) IN (SELECT '(0,2)'::tid, 2)",
        "SELECT FROM t, JSON_TABLE('[\"(0,1)\"]', '$[*]' COLUMNS (c tid PATH '$')) x WHERE t.ctid = c",
        "SELECT FROM (SELECT NULL::tid UNION ALL SELECT ctid FROM t OFFSET 0) s (c) WHERE c = '(0,1)'",
    ] {
        import(&mut far, &snapshot);
        let outcome = far.batch_execute(sql);
        assert_eq!(code(&outcome), "0A000", "{sql}");
        assert!(format!("{outcome:?}").contains("Port 5433"), "{outcome:?}");
    }
    import(&mut far, &snapshot);
    for closed in [
        "SELECT count(ctid) FROM t WHERE ctid IN (SELECT min(ctid) FROM t)",
        "WITH m (c) AS (SELECT min(ctid) FROM t) SELECT count(*) FROM t, m WHERE t.ctid = m.c",
        "SELECT count(*) FROM t, unnest(ARRAY(SELECT max(ctid) FROM t)) c WHERE t.ctid = c",
        "SELECT count(*) FROM t, (SELECT NULL::tid UNION ALL SELECT min(ctid) FROM t) s (c) WHERE t.ctid = c",
        "SELECT 1 FROM t, (SELECT count(*) FROM t) s (n) WHERE t.ctid <= format('(0,%s)', n)::tid LIMIT 1",
        "SELECT count(*) FROM t a WHERE id = 1 AND EXISTS (SELECT FROM t b WHERE b.ctid = a.ctid OFFSET 0)",
        "SELECT 1 FROM t WHERE length(ctid::text) > 3 LIMIT 1",
        "SELECT 1 FROM t HAVING count(ctid) > 1",
        "SELECT count(*) FROM t a WHERE (SELECT count(*) FROM t b WHERE b.ctid < a.ctid) < 1",
        "SELECT count(*) FROM (SELECT (ctid = min(ctid) OVER ())::int4 FROM t) s (first) WHERE first = 1",
        "SELECT count(*) FROM t WHERE id = 1 AND pg_try_advisory_xact_lock(hashtext(ctid::text))",
        "SELECT n FROM (SELECT row_number() OVER (ORDER BY ctid) FROM t) s (n) WHERE n = 1",
        "SELECT count(*) FROM (SELECT ctid = min(ctid) OVER () FROM t) s (is_first) WHERE is_first = true",
        "WITH RECURSIVE r (c) AS (SELECT min(ctid) FROM t UNION SELECT c FROM r) SELECT count(*) FROM t, r WHERE t.ctid = c",
    ] {
        assert_eq!(text(&mut far, closed), "1", "{closed}");
    }
    // Each column has two ways to the one before it, and there are 2^60 to the first.
    let link = |n| {
        format!(
            ", c{} AS MATERIALIZED (SELECT greatest(c, c) AS c FROM c{n})",
            n + 1
        )
    };
    let chain = String::from_iter((0..60).map(link));
    let chained = format!(
        "WITH c0 (c) AS (VALUES ('(0,1)'::tid)){chain} SELECT FROM t, c60 WHERE c = t.ctid"
    );
    assert_eq!(code(&far.batch_execute(&chained)), "0A000");
    // The search follows a thousand columns of one subquery, and the last of them is the ctid.
    let list = |item: &dyn Fn(u32) -> String| Vec::from_iter((0..1000).map(item)).join(", ");
    let wide = format!(
        "SELECT FROM (SELECT {}, ctid AS c FROM t OFFSET 0) s WHERE coalesce({}, c) = '(0,1)'",
        list(&|n| format!("NULL::tid AS c{n}")),
        list(&|n| format!("c{n}"))
    );
    import(&mut far, &snapshot);
    assert_eq!(code(&far.batch_execute(&wide)), "0A000");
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
    run(&mut client, "SELECT FROM t WHERE length(ctid::text) > 3");
    run(&mut client, "SELECT FROM t WHERE ctid::text = '(0,1)'");
    assert_eq!(warnings.try_iter().count(), 0);
    for part in ["abs(hashtext(ctid::text))", "(ctid::text::point)[0]::int"] {
        let mut client = config.connect(NoTls).expect("a session");
        run(&mut client, &format!("SELECT FROM t WHERE {part} % 4 = 0"));
        assert_eq!(warnings.try_iter().count(), 1, "{part}");
    }
    run(&mut client, &format!("{RANGE}; {RANGE}"));
    assert_eq!(warnings.try_iter().count(), 1);

    let sample = "SELECT FROM t TABLESAMPLE BERNOULLI (50)";
    run(&mut client, sample);
    run(
        &mut client,
        "SELECT FROM pg_class TABLESAMPLE SYSTEM (50) REPEATABLE (1)",
    );
    assert_eq!(warnings.try_iter().count(), 0);
    run(
        &mut client,
        &format!("{sample} REPEATABLE (1); {sample} REPEATABLE (2)"),
    );
    assert_eq!(warnings.try_iter().count(), 1);
}
