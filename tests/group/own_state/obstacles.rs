//! What START REPLICATION refuses.

use super::{assert_refused, assert_sound, group};

#[test]
fn what_start_refuses_is_refused_afterwards() {
    support::share_group();
    let group = group("obstacles", 2, "
        CREATE TABLE p (id int4 PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1);
        CREATE TABLE t (id int4 PRIMARY KEY); CREATE TABLE refers (id int4 REFERENCES t);
        CREATE UNLOGGED TABLE u (id int4 PRIMARY KEY); CREATE UNLOGGED TABLE base (); CREATE UNLOGGED TABLE heir () INHERITS (base);
        CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE TRIGGER g AFTER INSERT ON t REFERENCING NEW TABLE n FOR EACH ROW EXECUTE FUNCTION f();
        CREATE FUNCTION handler(internal) RETURNS table_am_handler LANGUAGE internal AS 'heap_tableam_handler';
        CREATE ACCESS METHOD other TYPE TABLE HANDLER handler;
        CREATE ACCESS METHOD alias TYPE TABLE HANDLER heap_tableam_handler; CREATE TABLE early () USING alias;");
    for (sql, words) in [
        (
            "CREATE UNLOGGED TABLE x PARTITION OF p DEFAULT",
            "partition or child",
        ),
        (
            "ALTER TABLE p ATTACH PARTITION u DEFAULT",
            "partition or child",
        ),
        ("ALTER TABLE p1 SET UNLOGGED", "partition or child"),
        ("ALTER TABLE u INHERIT t", "partition or child"),
        ("ALTER TABLE base SET LOGGED", "partition or child"),
        ("CREATE UNLOGGED TABLE x (id int4 REFERENCES t)", "refer to"),
        (
            "ALTER TABLE u ADD FOREIGN KEY (id) REFERENCES p NOT VALID",
            "refer to",
        ),
        ("ALTER TABLE refers SET UNLOGGED", "refer to"),
        ("ALTER TABLE t ENABLE ALWAYS TRIGGER g", "transition tables"),
        (
            "ALTER TABLE t ENABLE REPLICA TRIGGER g",
            "transition tables",
        ),
        ("CREATE TABLE x () USING other", "access method"),
        ("ALTER TABLE t SET ACCESS METHOD other", "access method"),
        ("ALTER TABLE p SET ACCESS METHOD other", "access method"),
    ] {
        assert_refused(&group, 1, sql, words);
    }
    group.execute(1, "ALTER TABLE refers SET UNLOGGED; ALTER TABLE t SET UNLOGGED; CREATE TABLE late () USING alias");
    assert_refused(&group, 2, "ALTER TABLE t SET LOGGED", "refer to");
    group.execute(2, "ALTER TABLE t SET LOGGED; ALTER TABLE refers SET LOGGED");
    assert_sound(&group);
}
