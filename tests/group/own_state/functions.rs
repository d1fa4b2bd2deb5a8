//! Functions that write catalogs without a statement.

use super::{assert_refused, assert_sound, group, values};
use crate::libraries::compile;
use support::TestGroup;

/// Compiles `functions.c`, and creates its functions.
fn install(group: &TestGroup) {
    let library = compile(group, "functions", include_str!("functions.c"));
    for function in [
        "define_table(text)",
        "swap_files(regclass, regclass)",
        "replace_heap(regclass)",
        "cluster_heap(regclass)",
        "cut_heap(regclass)",
    ] {
        let library = library.display();
        group.execute(
            1,
            &format!("CREATE FUNCTION {function} RETURNS void LANGUAGE c AS '{library}'"),
        );
    }
}

#[test]
fn what_a_function_does_to_catalogs_is_sent_or_refused() {
    let group = group("functions", 2, "CREATE SCHEMA locales; CREATE UNLOGGED TABLE u (id int4);
        CREATE TABLE a (id int4 PRIMARY KEY); CREATE TABLE b (id int4 PRIMARY KEY); INSERT INTO a VALUES (1); INSERT INTO b VALUES (2);");
    install(&group);
    group.execute(1, "SELECT pg_import_system_collations('locales')");
    let imported =
        "SELECT count(*) > 0 FROM pg_collation WHERE collnamespace = 'locales'::regnamespace";
    assert_eq!(values(&group, imported), ["t", "t"]);
    group.execute(2, "DROP SCHEMA locales CASCADE");

    group.execute(1, "BEGIN; SAVEPOINT s; SELECT define_table('CREATE TABLE undone ()'); ROLLBACK TO s;
        CREATE TEMP TABLE w AS SELECT define_table('CREATE TABLE made (id int4)')::text; INSERT INTO made VALUES (3); COMMIT");
    assert_eq!(values(&group, "TABLE made"), ["3", "3"]);

    group.execute(2, "VACUUM FULL a");
    group.execute(1, "LOCK a, b; SELECT swap_files('a', 'b'), swap_files('a_pkey', 'b_pkey'); UPDATE a SET id = id + 10");
    assert_eq!(values(&group, "TABLE a; TABLE b"), ["12 1", "12 1"]);
    assert_sound(&group);

    group.execute(1, "CREATE FUNCTION clear() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM replace_heap('b'); RETURN NULL; END$$;
        CREATE TRIGGER clear AFTER TRUNCATE ON made EXECUTE FUNCTION clear()");
    group.execute(2, "TRUNCATE made");
    assert_eq!(values(&group, "TABLE b"), ["", ""]);

    for (sql, words) in [
        ("SELECT cluster_heap('a')", "directly"),
        ("SELECT cut_heap('a')", "directly"),
        ("SELECT replace_heap('u')", "unlogged table"),
        (
            "UPDATE pg_class SET relpersistence = 'p' WHERE relname = 'u'",
            "unlogged table",
        ),
        (
            "CREATE TEMP TABLE w (id int4); LOCK made; SELECT swap_files('made', 'w')",
            "use file",
        ),
    ] {
        assert_refused(&group, 1, sql, words);
    }
    let before = group.state(1).last_committed_gid;
    group.execute(
        1,
        "SELECT pg_restore_relation_stats('schemaname', 'public', 'relname', 'a', 'relpages', 9)",
    );
    assert_eq!(group.state(1).last_committed_gid, before);

    // The entry for a large object stands for its rows in other catalogs.
    group.execute(
        1,
        "CREATE ROLE r; SET ROLE r; SELECT lo_create(70001); COMMENT ON LARGE OBJECT 70001 IS 'c'",
    );
    group.execute(2, "DROP OWNED BY r; DROP ROLE r");
    assert_sound(&group);
}
