//! Sessions and logical decoding of all members hear what one transaction invalidates.

use super::{TABLE, fails, number, run, shop, text};
use crate::libraries::compile;

/// Transactions around an invalidation, and whether others hear of it afterwards.
const TRANSACTIONS: [(&str, bool); 9] = [
    ("TELL", true),
    ("BEGIN READ ONLY; TELL; COMMIT", true),
    ("UPDATE t SET v = v + 1; TELL", true),
    ("CREATE TEMP TABLE own () ON COMMIT DROP; TELL", true),
    ("BEGIN; TELL; ROLLBACK", false),
    (
        "BEGIN; UPDATE t SET v = 0; SAVEPOINT s; TELL; ROLLBACK TO s; COMMIT",
        false,
    ),
    (
        "BEGIN; SAVEPOINT s; TELL; ROLLBACK TO s; TELL; COMMIT",
        true,
    ),
    ("BEGIN; TELL; PREPARE TRANSACTION 'p'", false),
    ("COMMIT PREPARED 'p'", true),
];

#[test]
fn every_kind_travels_with_its_commit() {
    let init = format!("{TABLE} CREATE TABLE proxy ()");
    let (group, mut clients) = shop("inval-kinds", "max_prepared_transactions = 2\n", &init);
    let library = compile(&group, "invalidations", include_str!("invalidations.c"));
    for function in [
        "watch(regclass) RETURNS void",
        "tell(int4) RETURNS void",
        "heard(int4) RETURNS bool",
    ] {
        run(
            &mut clients[0],
            &format!(
                "CREATE FUNCTION {function} LANGUAGE c AS '{}'",
                library.display()
            ),
        );
    }
    clients
        .iter_mut()
        .for_each(|client| run(client, "SELECT watch('proxy')"));
    let [origin, others @ ..] = &mut clients;
    for (told, heard) in [(0, 0), (1, 1), (2, 2), (3, 2), (4, 0)] {
        for (sql, travels) in TRANSACTIONS {
            let sql = sql.replace("TELL", &format!("SELECT tell({told})"));
            run(origin, &sql);
            for other in &mut *others {
                assert_eq!(
                    text(other, &format!("heard({heard})")),
                    travels.to_string(),
                    "{sql}"
                );
            }
        }
    }
    let last = "current_setting('replication_last_gid')";
    let before = text(origin, last);
    for sql in [
        "CREATE TEMP TABLE own (id int4 PRIMARY KEY) INHERITS (proxy) ON COMMIT DELETE ROWS",
        "CREATE TEMP TABLE second () INHERITS (proxy)",
        "INSERT INTO own VALUES (1)",
        "SET replication_maintenance = member; ANALYZE t",
        "DISCARD TEMP",
    ] {
        run(origin, sql);
        assert_eq!(text(origin, last), before, "{sql} is sent");
    }
    group.assert_identical();
}

#[test]
fn plans_and_decoders_hear_of_statements_that_change_other_rows() {
    let init = format!(
        "{TABLE} CREATE DOMAIN amount AS int4; CREATE PUBLICATION wanted; CREATE PUBLICATION other FOR TABLE t"
    );
    let (group, [mut first, mut second, _]) = shop("inval-core", "wal_level = logical\n", &init);
    run(
        &mut second,
        "PREPARE negative AS SELECT (-id)::amount FROM t; EXECUTE negative",
    );
    run(&mut first, "ALTER DOMAIN amount ADD CHECK (VALUE > 0)");
    fails(&mut second, "EXECUTE negative", "23514");

    for client in [&mut first, &mut second] {
        run(
            client,
            "SET replication_logical_slots = member; SELECT pg_create_logical_replication_slot('s', 'pgoutput')",
        );
    }
    run(&mut first, "INSERT INTO t VALUES (11)");
    run(
        &mut first,
        "ALTER PUBLICATION wanted RENAME TO former; ALTER PUBLICATION other RENAME TO wanted; INSERT INTO t VALUES (12)",
    );
    run(&mut first, "INSERT INTO t VALUES (13)");
    let inserts = "SELECT count(*) FROM pg_logical_slot_get_binary_changes('s', NULL, NULL, 'proto_version', '1', 'publication_names', 'wanted')
        WHERE get_byte(data, 0) = ascii('I')";
    for client in [&mut first, &mut second] {
        run(client, "SELECT pg_switch_wal()");
        assert_eq!(number(client, inserts), 2);
    }
    group.assert_identical();
}
