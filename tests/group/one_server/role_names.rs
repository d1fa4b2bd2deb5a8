//! A role keeps what is its own when another one gets its name.

use super::{TABLE, Waiting, connect, fails, log_in, number, run, shop, text};

/// Statements that name the role `clerk`, and queries for the role that they have meant.
const USES: [(&str, &str); 7] = [
    (
        "GRANT SELECT ON t TO clerk",
        "SELECT (aclexplode(relacl[2:])).grantee FROM pg_class WHERE relname = 't'",
    ),
    (
        "ALTER TABLE u OWNER TO clerk",
        "SELECT relowner FROM pg_class WHERE relname = 'u'",
    ),
    (
        "CREATE POLICY p ON t TO clerk",
        "SELECT polroles[1] FROM pg_policy",
    ),
    (
        "GRANT pg_checkpoint TO clerk",
        "SELECT member FROM pg_auth_members WHERE roleid = 'pg_checkpoint'::regrole",
    ),
    (
        "ALTER ROLE clerk IN DATABASE shop SET work_mem = 99",
        "SELECT setrole FROM pg_db_role_setting",
    ),
    (
        "SET LOCAL ROLE clerk; SELECT lo_create(2)",
        "SELECT lomowner FROM pg_largeobject_metadata WHERE oid = 2",
    ),
    (
        "GRANT SELECT ON LARGE OBJECT 1 TO clerk",
        "SELECT (aclexplode(lomacl[2:])).grantee FROM pg_largeobject_metadata WHERE oid = 1",
    ),
];

fn objects() -> String {
    format!("{TABLE} CREATE TABLE u (); SELECT lo_create(1); CREATE ROLE clerk LOGIN")
}

#[test]
fn a_rename_waits_for_transactions_that_name_the_role() {
    support::share_group();
    let (group, mut clients) = shop("role-rename", "", &objects());
    for (n, (sql, meant)) in USES.into_iter().enumerate() {
        run(&mut clients[1], &format!("BEGIN; {sql}"));
        run(&mut clients[0], "ALTER ROLE clerk CONNECTION LIMIT 9");
        let rename = format!("ALTER ROLE clerk RENAME TO former{n}; CREATE ROLE clerk");
        let rename = Waiting::begin(&group, group.client(n % 3 + 1), &rename);
        run(&mut clients[1], "COMMIT");
        rename.ends_with("00000");
        for client in &mut clients {
            assert_eq!(
                text(client, &format!("({meant})::regrole")),
                format!("former{n}"),
                "{sql}"
            );
        }
    }
    // The other way round, the statement has found the role under its old name.
    run(
        &mut clients[0],
        "BEGIN; ALTER ROLE clerk RENAME TO last; CREATE ROLE clerk",
    );
    let (sql, meant) = USES[1];
    let waiting = Waiting::begin(&group, connect(&group, 2, "shop"), sql);
    run(&mut clients[0], "COMMIT");
    waiting.ends_with("00000");
    assert_eq!(
        text(&mut clients[2], &format!("({meant})::regrole")),
        "last"
    );
    group.assert_identical();
}

#[test]
fn certification_finds_a_rename_that_takes_no_lock() {
    support::share_group();
    let (group, mut clients) = shop("role-net", "", &objects());
    for (n, (sql, _)) in USES.into_iter().enumerate() {
        run(&mut clients[1], &format!("BEGIN; {sql}"));
        let rename = format!(
            "UPDATE pg_authid SET rolname = 'former{n}' WHERE rolname = 'clerk'; CREATE ROLE clerk"
        );
        group.execute(n % 3 + 1, &rename);
        fails(&mut clients[1], "SELECT; COMMIT", "40001");
        run(&mut clients[1], "ROLLBACK");
    }
    group.assert_identical();
}

#[test]
fn a_prepared_transaction_and_a_database_keep_their_owner() {
    let init = "CREATE ROLE clerk LOGIN CREATEDB";
    let (group, mut clients) = shop("role-owner", "max_prepared_transactions = 2\n", init);
    let mut clerk = log_in(&group, 2, "user=clerk").expect("a role");
    run(&mut clerk, "BEGIN; SELECT");
    run(
        &mut clients[0],
        "ALTER ROLE clerk RENAME TO former; CREATE ROLE clerk",
    );
    run(&mut clerk, "PREPARE TRANSACTION 'p'");
    run(&mut clerk, "CREATE DATABASE own");
    run(
        &mut clients[2],
        "ALTER ROLE former RENAME TO last; CREATE ROLE former",
    );
    // Nor does the next database of a name get what was meant for the last one.
    run(&mut clerk, "BEGIN; ALTER DATABASE own SET work_mem = 99");
    run(&mut clients[0], "ALTER DATABASE own RENAME TO kept");
    run(&mut clients[0], "CREATE DATABASE own");
    let with_setting = if clerk.batch_execute("COMMIT").is_ok() {
        "kept"
    } else {
        ""
    };
    for client in &mut clients {
        assert_eq!(text(client, "SELECT owner FROM pg_prepared_xacts"), "last");
        assert_eq!(
            text(
                client,
                "SELECT datdba::regrole FROM pg_database WHERE datname = 'kept'"
            ),
            "last"
        );
        assert_eq!(
            text(
                client,
                "SELECT datname FROM pg_database JOIN pg_db_role_setting ON setdatabase = oid"
            ),
            with_setting
        );
    }
    run(&mut clients[2], "COMMIT PREPARED 'p'");
}

const SHOWN: &str =
    "SELECT concat(usename, ': ', query) FROM pg_stat_activity WHERE application_name = 'old'";
const END: &str =
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'old'";

#[test]
fn the_next_role_of_a_name_has_no_rights_on_a_session() {
    support::share_group();
    let (group, [mut first, ..]) = shop("role-sessions", "", "CREATE ROLE clerk LOGIN");
    let mut old = log_in(&group, 2, "user=clerk application_name=old").expect("a role");
    run(&mut old, "SELECT 'private'");
    run(
        &mut first,
        "ALTER ROLE clerk RENAME TO former; CREATE ROLE clerk LOGIN",
    );
    let mut new = log_in(&group, 1, "user=clerk").expect("a role");
    assert_eq!(text(&mut new, SHOWN), "former: <insufficient privilege>");
    fails(&mut new, END, "42501");
    let mut same = log_in(&group, 3, "user=former").expect("a role");
    assert_eq!(text(&mut same, SHOWN), "former: SELECT 'private'");
    run(&mut same, &END.replace("terminate", "cancel"));
    run(&mut first, "DROP ROLE former");
    assert_eq!(text(&mut new, SHOWN), ": <insufficient privilege>");
    fails(&mut new, END, "42501");
    assert_eq!(number(&mut old, "1"), 1);
}
