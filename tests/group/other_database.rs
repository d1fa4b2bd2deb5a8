//! A replicated database is changed by sessions of a local one.

use local_group::group::query_one;
use support::{TIMEOUT, assert_refused, group};

const FACTS: &str =
    "SELECT concat_ws(' ', datdba::regrole, datacl, datconnlimit, datallowconn, datistemplate,
    shobj_description(oid, 'pg_database')) FROM pg_database WHERE datname = 'app'";

#[test]
fn changes_of_the_database_hold_on_all_members_or_are_refused() {
    let group = group(
        "other-database",
        2,
        "CREATE ROLE keeper; CREATE ROLE guest; CREATE ROLE tuner;",
    );
    let connect = |number| group.local_database(number);
    let facts = || {
        group.wait_in_step(TIMEOUT).expect("in step");
        let all: Vec<String> = group
            .running()
            .map(|s| query_one(s, "postgres", FACTS).expect(FACTS))
            .collect();
        assert_eq!(all[0], all[1]);
        all[0].clone()
    };
    let changes = [
        "REVOKE CONNECT ON DATABASE app FROM PUBLIC",
        "GRANT CREATE ON DATABASE own, app TO guest",
        "ALTER DATABASE app OWNER TO keeper",
        "ALTER DATABASE app CONNECTION LIMIT 30",
        "ALTER DATABASE app ALLOW_CONNECTIONS false",
        "ALTER DATABASE app IS_TEMPLATE true ALLOW_CONNECTIONS true",
        "COMMENT ON DATABASE app IS 'ours'",
    ];
    for (i, sql) in changes.into_iter().enumerate() {
        let before = facts();
        assert_refused(&mut connect(1), &format!("BEGIN; {sql}"));
        connect(i % 2 + 1).batch_execute(sql).expect(sql);
        assert_ne!(facts(), before, "{sql}");
    }
    group.execute(1, "GRANT SET ON PARAMETER log_statement TO tuner");
    let before = facts();
    for sql in [
        "REASSIGN OWNED BY keeper TO guest",
        "DROP OWNED BY guest",
        "DROP OWNED BY tuner",
        "DO $$ BEGIN ALTER DATABASE app CONNECTION LIMIT 5; END $$",
        "UPDATE pg_database SET datconnlimit = 1",
    ] {
        assert_refused(&mut connect(2), sql);
    }
    assert_eq!(facts(), before);
    // The hint works, and other databases stay this server's business.
    let owned = "REASSIGN OWNED BY keeper TO postgres; DROP OWNED BY guest, tuner";
    group.execute(2, owned);
    let own = "GRANT CREATE ON DATABASE own TO guest; ALTER DATABASE own CONNECTION LIMIT 40";
    connect(2)
        .batch_execute(&format!("{owned}; {own}"))
        .expect(own);
    group.assert_identical();
}
