//! What pg_repack and pg_ivm rely on. The objects here have the names and the roles of theirs.

use super::{assert_sound, group, run, value, values};

#[test]
fn the_log_of_a_repack_has_every_later_change_once_and_in_order() {
    let group = group("repack", 2, "CREATE EXTENSION tcn; UPDATE pg_extension SET extname = 'pg_repack' WHERE extname = 'tcn';
        CREATE TABLE t (id int4 PRIMARY KEY, v int4); INSERT INTO t VALUES (1, 0);
        CREATE SCHEMA repack; CREATE TABLE repack.log_1 (id bigserial PRIMARY KEY, v int4);
        CREATE FUNCTION repack.log() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO repack.log_1 (v) VALUES (NEW.v); RETURN NULL; END';
        CREATE TRIGGER repack_trigger AFTER UPDATE ON t FOR EACH ROW EXECUTE FUNCTION repack.log();
        ALTER TABLE t ENABLE ALWAYS TRIGGER repack_trigger;");
    let add = |member| group.execute(member, "UPDATE t SET v = v + 1");
    add(2);
    let mut repack = group.client(1);
    run(
        &mut repack,
        "BEGIN ISOLATION LEVEL SERIALIZABLE; DELETE FROM repack.log_1; CREATE TABLE repack.table_1 AS TABLE t",
    );
    for member in [1, 2, 1, 2] {
        add(member);
    }
    run(&mut repack, "COMMIT");
    let rows = "SELECT v FROM repack.table_1; SELECT v FROM repack.log_1 ORDER BY id";
    assert_eq!(values(&group, rows), ["1 2 3 4 5"; 2]);
    let errors = "SELECT trigger_errors FROM pg_stat_replication_group";
    assert_eq!(values(&group, errors), ["0"; 2]);
    assert_sound(&group);
}

#[test]
fn each_member_stores_its_own_xid_for_an_incremental_view() {
    let group = group(
        "ivm",
        2,
        "CREATE TABLE pg_ivm_immv (id int4 PRIMARY KEY, lastivmupdate xid8); INSERT INTO pg_ivm_immv VALUES (1);",
    );
    group.execute(1, "CREATE EXTENSION pageinspect");
    group.execute(1, &support::burn_xids(1000));
    // The code of pg_ivm compares the value with the XIDs of its member.
    let is_own = "SELECT lastivmupdate::xid = t_xmin FROM pg_ivm_immv i, heap_page_items(get_raw_page('pg_ivm_immv', 0)) WHERE lp = (i.ctid::text::point)[1]";
    for (n, (member, other)) in [(1, 2), (2, 1), (1, 2)].into_iter().enumerate() {
        group.execute(
            member,
            &format!("UPDATE pg_ivm_immv SET lastivmupdate = '{n}'"),
        );
        assert_eq!(value(&group, other, is_own), "t");
    }
    assert_sound(&group);
}
