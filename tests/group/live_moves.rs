//! `pgr move` succeeds only with all the data, and names what stops it.

use crate::pgr_command::pgr;
use support::stock::stock;
use support::{group_with, options};

const LOGICAL: &str = "wal_level = logical\n";
const SCHEMA: &str = "CREATE ROLE shop; CREATE TABLE t (id int4 PRIMARY KEY, tenant int4);
    ALTER TABLE t OWNER TO shop, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY";

#[test]
fn a_move_refuses_what_it_would_lose_and_closes_its_source_to_all() {
    let mut options = options(1);
    options.configuration += LOGICAL;
    let group = group_with("live-move", options, SCHEMA);
    let old = stock(&group, LOGICAL, SCHEMA);
    let on_old = |sql: &str| old.connect().batch_execute(sql);
    let (from, to) = (old.0.url("postgres"), group.servers[0].url("app"));
    let step = |words: &str, (from, to): (&str, &str)| {
        let mut arguments = vec!["move", "--from", from, "--to", to];
        arguments.extend(words.split(' '));
        pgr(&group, &arguments, &[])
    };
    let shows = |words: &str, succeeds: bool, part: &str| {
        let (succeeded, text) = step(words, (&from, &to));
        assert!(
            succeeded == succeeds && text.contains(part),
            "{words}: {text}"
        );
    };
    let with = |make: &str, undo: &str, check: &dyn Fn()| {
        on_old(make).expect(make);
        check();
        on_old(undo).expect(undo);
    };
    let start = "start --run-as-owner";
    shows("start", false, "need --run-as-owner");
    with(
        "CREATE SCHEMA pgr_move AUTHORIZATION shop; COMMENT ON SCHEMA pgr_move IS 'run_as_owner'",
        "DROP SCHEMA pgr_move",
        &|| shows("start", false, "need --run-as-owner"),
    );
    with("CREATE UNLOGGED TABLE cart ()", "DROP TABLE cart", &|| {
        shows(start, false, "SET LOGGED on these: public.cart");
    });
    on_old("INSERT INTO t VALUES (1, 1), (2, 2)").expect("rows");
    group.execute(1, "ALTER TABLE t ADD CONSTRAINT one CHECK (tenant = 1)");
    shows(
        start,
        false,
        "to copy public.t: new row for relation \"t\" violates check constraint",
    );
    group.execute(
        1,
        "BEGIN READ WRITE; ALTER TABLE t DROP CONSTRAINT one; COMMIT",
    );
    shows("start", true, "all tables are copied");
    shows("status", false, "may have changed rows of: public.t");
    shows("compare", true, "1 tables, 2 rows");
    shows("status", true, "--to follows --from");
    with("SELECT lo_create(4711)", "SELECT lo_unlink(4711)", &|| {
        shows("switch", false, "large objects");
    });
    with(
        "ALTER TABLE t ADD late int4",
        "ALTER TABLE t DROP late",
        &|| {
            shows("status", false, "only one end has: public.t.late");
        },
    );

    with(
        "ALTER TABLE t ALTER tenant TYPE numeric",
        "ALTER TABLE t ALTER tenant TYPE int4",
        &|| shows("switch", false, "public.t.tenant numeric"),
    );

    let rewrite = |sign| format!("ALTER TABLE t ALTER tenant TYPE int4 USING tenant {sign} 100");
    with(&rewrite('+'), &rewrite('-'), &|| {
        shows("switch", false, "run `pgr move compare` first");
        shows("compare", false, "DIFFERENT: public.t");
        shows("switch", false, "run `pgr move compare` first");
    });
    shows("compare", true, "1 tables, 2 rows");
    on_old("CREATE TEMP TABLE own (); ALTER TABLE own ADD v int4").expect("no note");

    shows("switch", true, "--to is open");
    let refusal = on_old("INSERT INTO t VALUES (3, 3)").expect_err("it is closed");
    assert_eq!(refusal.code().map(|code| code.code()), Some("25006"));
    group.execute(1, "INSERT INTO t VALUES (4, 4)");
    shows("status", true, "--from follows --to");
    let (succeeded, text) = step("switch", (&to, &from));
    assert!(succeeded, "{text}");
    on_old("INSERT INTO t VALUES (5, 5)").expect("it is open");
    shows("compare", true, "1 tables, 4 rows");
    shows("finish", true, "");
}
