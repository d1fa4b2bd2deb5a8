//! Temporary objects and schemas.

use super::{assert_refused, assert_sound, group, run, values};

const OBJECTS: &str = "DROP SCHEMA IF EXISTS public CASCADE; DROP ROLE IF EXISTS r; CREATE SCHEMA public; CREATE ROLE r;
    CREATE TYPE pair AS (a int4, b int4); CREATE DOMAIN pairs AS pair[]; CREATE DOMAIN d AS int4; CREATE TYPE e AS ENUM ('x');
    CREATE TABLE t (id serial PRIMARY KEY, v int4); CREATE FUNCTION f(int4) RETURNS int4 IMMUTABLE RETURN $1;";
const TRIGGER: &str =
    "CREATE FUNCTION pg_temp.g() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE OR REPLACE TRIGGER g BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION pg_temp.g()";
const CHILD: &str = "CREATE TEMP TABLE w () INHERITS (t)";
const VIEW: &str = "CREATE TEMP VIEW w AS SELECT v FROM t";

#[test]
fn a_session_ends_only_if_its_temporary_objects_are_in_the_way() {
    support::share_group();
    let group = group("temporary", 2, "");
    let retype = "ALTER TYPE pair ALTER ATTRIBUTE b TYPE text";
    let statistics =
        "CREATE TEMP TABLE w (a int4, b int4); CREATE STATISTICS public.s ON a, b FROM w";
    for (temporary, change, survives) in [
        (
            "CREATE TEMP TABLE w AS SELECT '(1,2000000000)'::pair",
            retype,
            false,
        ),
        ("CREATE TEMP TABLE w (p pairs)", retype, false),
        (
            "CREATE TEMP TABLE w (p pair)",
            "ALTER TYPE pair ADD ATTRIBUTE c text, DROP ATTRIBUTE a",
            true,
        ),
        (
            "CREATE TEMP TABLE w OF pair",
            "ALTER TYPE pair ADD ATTRIBUTE c text",
            false,
        ),
        (
            "CREATE TEMP TABLE w (p t)",
            "ALTER TABLE t ALTER v TYPE text",
            false,
        ),
        (
            "CREATE TEMP TABLE w (p e PRIMARY KEY)",
            "DROP TYPE e",
            false,
        ),
        (
            "CREATE TEMP TABLE w (p e)",
            "ALTER TYPE e ADD VALUE 'y'",
            true,
        ),
        (
            "CREATE TEMP TABLE w AS SELECT 0::d",
            "ALTER DOMAIN d ADD CHECK (VALUE > 0)",
            false,
        ),
        (
            "CREATE TEMP TABLE w AS SELECT NULL::d",
            "ALTER DOMAIN d SET NOT NULL",
            false,
        ),
        (
            "CREATE TEMP TABLE w (a int4); CREATE INDEX ON w (f(a))",
            "DROP FUNCTION f",
            false,
        ),
        (
            "CREATE TEMP TABLE w (LIKE t INCLUDING ALL)",
            "DROP TABLE t",
            false,
        ),
        ("CREATE TEMP TABLE w (LIKE t)", "DROP TABLE t", true),
        (
            "CREATE TEMP TABLE w (); ALTER TABLE w OWNER TO r",
            "DROP ROLE r",
            false,
        ),
        (VIEW, "ALTER TABLE t ALTER v TYPE text", false),
        (VIEW, "ALTER TABLE t DROP v", false),
        (
            VIEW,
            "ALTER TABLE t ALTER id TYPE int8, ADD c int4; ALTER TABLE t RENAME v TO x",
            true,
        ),
        (CHILD, "ALTER TABLE t ADD c int4", false),
        (CHILD, "ALTER TABLE t RENAME v TO x", false),
        (CHILD, "ALTER TABLE t ADD CHECK (v > 0)", false),
        (CHILD, "CREATE INDEX ON t (v); TRUNCATE t", true),
        (TRIGGER, "DROP TABLE t", false),
        (statistics, "CREATE STATISTICS s ON id, v FROM t", false),
        (
            statistics,
            "CREATE STATISTICS x ON id, v FROM t; ALTER STATISTICS x RENAME TO s",
            false,
        ),
    ] {
        group.execute(1, OBJECTS);
        let mut session = group.client(2);
        run(&mut session, temporary);
        group.execute(1, change);
        group.execute(2, "SELECT");
        let answer = session.batch_execute(if survives { "TABLE w" } else { "SELECT" });
        assert_eq!(
            answer.is_ok(),
            survives,
            "{temporary}; {change}: {answer:?}"
        );
    }
    assert_sound(&group);
}

#[test]
fn nothing_of_a_session_is_sent() {
    let init =
        format!("{OBJECTS} CREATE MATERIALIZED VIEW m AS TABLE t; CREATE UNIQUE INDEX ON m (id);");
    let group = group("unsent", 2, &init);
    group.execute(1, "REFRESH MATERIALIZED VIEW CONCURRENTLY m");
    let schemas = "SELECT count(*) FROM pg_namespace WHERE nspname ~ '^pg_(toast_)?temp_'";
    assert_eq!(values(&group, schemas), ["2", "0"]);

    let mut session = group.client(1);
    let before = group.state(1).last_committed_gid;
    for sql in [
        CHILD,
        "CREATE TEMP TABLE x (a serial PRIMARY KEY, b text DEFAULT 'b' CHECK (b > '')) ON COMMIT DELETE ROWS",
        "CREATE TRIGGER s BEFORE UPDATE ON x FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()",
        "COMMENT ON TRIGGER s ON x IS 'c'; GRANT ALL ON x TO r",
        "ALTER TABLE x ALTER a TYPE int8; ANALYZE x; TRUNCATE x RESTART IDENTITY",
        "CREATE TEMP TABLE y ON COMMIT DROP AS TABLE t",
        "DISCARD TEMP",
    ] {
        run(&mut session, sql);
        assert_eq!(group.state(1).last_committed_gid, before, "{sql}");
    }
    group.execute(1, "CREATE TRIGGER g BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()");
    assert_refused(&group, 1, TRIGGER, "temporary object");
    assert_sound(&group);
}
