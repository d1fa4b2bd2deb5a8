//! A server with databases of its own takes the database of a group.

use local_group::Server;
use local_group::server::StopMode;
use postgres::error::SqlState;
use std::sync::atomic::{AtomicBool, Ordering};
use support::{Stop, TIMEOUT, TestGroup, filled_first, group_with};

const SCHEMA: &str = "
    CREATE ROLE shop LOGIN PASSWORD 'secret'; CREATE ROLE reader; GRANT reader TO shop WITH ADMIN OPTION;
    ALTER DATABASE app OWNER TO shop; ALTER DATABASE app SET work_mem = '5MB'; ALTER ROLE shop IN DATABASE app SET search_path = sales, public;
    COMMENT ON DATABASE app IS 'the shop';
    CREATE SCHEMA sales AUTHORIZATION shop; CREATE TYPE mood AS ENUM ('sad', 'fine');
    CREATE TABLE customers (id int8 GENERATED ALWAYS AS IDENTITY PRIMARY KEY, gone int4, name text NOT NULL, m mood DEFAULT 'fine',
        letters int4 GENERATED ALWAYS AS (length(name)) STORED);
    ALTER TABLE customers OWNER TO shop; GRANT SELECT ON customers TO reader;
    INSERT INTO customers (gone, name) SELECT i, 'customer ' || i FROM generate_series(1, 3000) i;
    ALTER TABLE customers DROP COLUMN gone; ALTER TABLE customers ADD COLUMN note text DEFAULT 'none';
    CREATE INDEX ON customers (lower(name)) WHERE id > 10;
    CREATE TABLE orders (id int8, customer int8 REFERENCES customers, at date, PRIMARY KEY (id, at)) PARTITION BY RANGE (at);
    CREATE TABLE orders_old PARTITION OF orders FOR VALUES FROM ('2020-01-01') TO ('2021-01-01');
    CREATE TABLE orders_new PARTITION OF orders DEFAULT;
    INSERT INTO orders SELECT i, i, DATE '2020-12-01' + i FROM generate_series(1, 100) i;
    CREATE TABLE pictures (id int4 PRIMARY KEY, data text); ALTER TABLE pictures ALTER data SET STORAGE EXTERNAL;
    INSERT INTO pictures SELECT i, repeat(i::text, 30000) FROM generate_series(1, 300) i;
    CREATE MATERIALIZED VIEW letters AS SELECT letters, count(*) FROM customers GROUP BY 1; CREATE UNIQUE INDEX ON letters (letters);
    CREATE UNLOGGED TABLE cache (id int4 PRIMARY KEY); INSERT INTO cache VALUES (1);
    CREATE SEQUENCE numbers; CREATE TABLE log (id int8 DEFAULT nextval('numbers') PRIMARY KEY, who text); CREATE TABLE bare (v int4);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO log (who) VALUES (NEW.name); RETURN NEW; END $$;
    CREATE TRIGGER note AFTER INSERT ON customers FOR EACH ROW EXECUTE FUNCTION note();
    SELECT lo_from_bytea(0, repeat('x', 10000)::bytea); REVOKE ALL ON FUNCTION pg_catalog.pg_sleep FROM PUBLIC;";

/// A running server beside a group, with databases and roles whose OIDs the group uses for others.
pub fn other_server(group: &TestGroup) -> Server {
    let like = group.member(1).expect("member");
    let server = Server {
        number: 3,
        data: group.dir.join("m3"),
        log: group.dir.join("m3.log"),
        port: like.port + 2,
        ..like.clone()
    };
    let (seed, own) = (group.group_address(like), group.group_address(&server));
    server.initdb().expect("initdb");
    let configuration = format!(
        "port = {}\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = ''\nreplication_gcs = 'egcs:listen={own};seeds={seed}'
        replication_provider = 'host=127.0.0.1 port={} user=postgres'\n",
        server.port, like.port
    );
    server.configure(&configuration).expect("configure");
    server.start(TIMEOUT).expect("start");
    for (database, sql) in [
        (
            "postgres",
            "CREATE ROLE crm; CREATE ROLE clerk; GRANT crm TO clerk",
        ),
        ("postgres", "CREATE DATABASE crm OWNER crm"),
        ("postgres", "CREATE ROLE shop"),
        (
            "crm",
            "CREATE TABLE leads (id int4 PRIMARY KEY); INSERT INTO leads VALUES (7); ALTER TABLE leads OWNER TO shop",
        ),
        (
            "postgres",
            "CREATE DATABASE app TEMPLATE template0 OWNER clerk",
        ),
    ] {
        server
            .execute(database, sql, sql)
            .unwrap_or_else(|e| panic!("{e}"));
    }
    server
}

fn value(server: &Server, database: &str, sql: &str) -> String {
    let mut client = server.connect(database).unwrap_or_else(|e| panic!("{e}"));
    let row = client
        .query_one(sql, &[])
        .unwrap_or_else(|e| panic!("{sql}: {e:?}"));
    row.get::<_, Option<String>>(0).unwrap_or_default()
}

#[test]
fn a_server_with_other_databases_takes_that_of_a_group() {
    let mut options = filled_first(2);
    options.configuration += "replication_unlogged_tables = local\n";
    let mut group = group_with("accepting", options, SCHEMA);
    let server = other_server(&group);
    let accept = "ALTER DATABASE app ACCEPT REPLICATION FROM GROUP app";
    let stop = AtomicBool::new(false);
    // Its objects are in the catalogs of the provider.
    let mut temporary = group.client(1);
    temporary
        .batch_execute("CREATE TEMP TABLE mine (id int4 PRIMARY KEY, t text); CREATE TYPE pg_temp.pair AS (a int4)")
        .expect("temporary objects");
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        for number in 1..=2 {
            let (mut client, stop) = (group.client(number), &stop);
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let sql = format!("INSERT INTO customers (name) VALUES ('from {number}')");
                    client
                        .batch_execute(&sql)
                        .unwrap_or_else(|e| panic!("{sql}: {e:?}"));
                    // The copy needs commits beside it, but not all that the machine can do.
                    if support::scale() == 1 {
                        std::thread::sleep(std::time::Duration::from_millis(10));
                    }
                }
            });
        }
        server
            .execute("app", "accepting", accept)
            .unwrap_or_else(|e| panic!("{e}\n{}", server.log_tail(60)));
    });
    group.servers.push(server.clone());
    group.assert_identical();

    // Its snapshot would not show the rows of a table that is truncated later.
    let mut copying = group.client(1);
    copying
        .batch_execute("BEGIN; SELECT * FROM pg_replication_copy_start()")
        .expect("a copy begins");
    let waited = group
        .client_with(2, "lock_timeout", "100")
        .batch_execute("TRUNCATE bare");
    assert_eq!(
        waited.expect_err("it waits").code(),
        Some(&SqlState::LOCK_NOT_AVAILABLE)
    );
    group.use_local_locks();
    group.execute(2, "TRUNCATE bare");
    group.wait_in_step(TIMEOUT).expect("in step");
    copying
        .batch_execute("SELECT 1")
        .expect_err("the copy has ended");

    // All members write, and change the schema and roles, whatever OIDs these have.
    for number in 1..=3 {
        for sql in [
            format!("INSERT INTO customers (name) VALUES ('again from {number}')"),
            format!(
                "CREATE TABLE t{number} (id int4 PRIMARY KEY, v text); ALTER TABLE t{number} OWNER TO shop; GRANT SELECT ON t{number} TO reader"
            ),
            format!(
                "CREATE ROLE r{number} IN ROLE reader; GRANT INSERT ON t{number} TO r{number}; ALTER ROLE r{number} SET work_mem = '7MB'"
            ),
            format!(
                "ALTER DATABASE app SET lock_timeout = '{number}s'; GRANT TEMPORARY ON DATABASE app TO r{number}"
            ),
        ] {
            group.execute(number, &sql);
        }
        group.assert_identical();
    }
    group.execute(3, "INSERT INTO cache VALUES (1); REFRESH MATERIALIZED VIEW CONCURRENTLY letters; DROP OWNED BY r1; DROP ROLE r1");
    group.assert_identical();
    let facts = "SELECT concat_ws('; ',
        (SELECT string_agg(concat_ws(' ', s.setrole::regrole, s.setconfig), ', ' ORDER BY s.setrole::regrole::text)
            FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase WHERE datname = 'app'),
        (SELECT concat_ws(' ', datdba::regrole, datacl, shobj_description(oid, 'pg_database')) FROM pg_database WHERE datname = 'app'),
        (SELECT string_agg(concat_ws(' ', rolname, rolpassword, rolcanlogin), ', ' ORDER BY rolname) FROM pg_authid WHERE rolname IN ('shop', 'reader', 'r2', 'r3')),
        (SELECT string_agg(concat_ws(' ', roleid::regrole, member::regrole, grantor::regrole, admin_option), ', ' ORDER BY roleid::regrole::text, member::regrole::text)
            FROM pg_auth_members WHERE roleid = 'reader'::regrole),
        (SELECT string_agg(concat_ws(' ', classid::regclass, objid, refobjid::regrole, deptype), ', ' ORDER BY classid, objid, refobjid::regrole::text, deptype)
            FROM pg_shdepend JOIN pg_database d ON d.oid = dbid WHERE datname = 'app'))";
    let first = value(group.member(1).expect("member"), "app", facts);
    assert_eq!(value(&server, "app", facts), first);

    // The other databases are as they were, and the server comes back as any member.
    let crm = "SELECT concat_ws(' ', (SELECT id FROM leads), (SELECT relowner::regrole FROM pg_class WHERE relname = 'leads'),
        (SELECT datdba::regrole FROM pg_database WHERE datname = 'crm'), pg_has_role('clerk', 'crm', 'MEMBER'))";
    assert_eq!(value(&server, "crm", crm), "7 shop crm t");
    server.stop(StopMode::Immediate).expect("stop");
    group.execute(1, "INSERT INTO bare VALUES (1)");
    group.start(3);
    group.assert_identical();
    assert_eq!(value(&server, "crm", crm), "7 shop crm t");
}

#[test]
fn what_can_not_be_accepted_is_refused_and_changes_nothing() {
    let group = group_with(
        "accepting-refused",
        filled_first(1),
        "CREATE TABLE t (id int4 PRIMARY KEY)",
    );
    let server = other_server(&group);
    let refused = |database: &str, sql: &str, wanted: &str| {
        let error = server
            .execute(database, "refused", sql)
            .expect_err(sql)
            .to_string();
        assert!(error.contains(wanted), "{sql}: {error}");
    };
    let accept = "ALTER DATABASE app ACCEPT REPLICATION FROM GROUP";
    refused(
        "app",
        &format!("{accept} other"),
        "names a member of group \"app\"",
    );
    refused("postgres", &format!("{accept} app"), "from a session in it");
    refused(
        "crm",
        "ALTER DATABASE crm ACCEPT REPLICATION FROM GROUP app",
        "is not empty",
    );
    refused(
        "app",
        "ALTER DATABASE app ACCEPT WRITES FROM GROUP app",
        "expected ACCEPT REPLICATION",
    );
    let mut other = server.connect("app").unwrap_or_else(|e| panic!("{e}"));
    other.batch_execute("SELECT 1").expect("another session");
    refused(
        "app",
        &format!("{accept} app"),
        "is being accessed by other users",
    );
    drop(other);
    server
        .execute(
            "app",
            "a table",
            "CREATE TABLE own (id int4); DROP TABLE own",
        )
        .unwrap_or_else(|e| panic!("{e}"));
    for sql in [
        "DROP DATABASE app",
        "CREATE DATABASE app TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'",
    ] {
        server
            .execute("postgres", sql, sql)
            .unwrap_or_else(|e| panic!("{e}"));
    }
    refused(
        "app",
        &format!("{accept} app"),
        "another encoding or locale",
    );
    // Catalogs name the first superuser by its OID, and other roles by their names.
    let boss = "CREATE ROLE boss SUPERUSER LOGIN";
    server
        .execute("postgres", boss, boss)
        .unwrap_or_else(|e| panic!("{e}"));
    let boss = server.url("postgres").replace("user=postgres", "user=boss");
    postgres::Client::connect(&boss, postgres::NoTls)
        .expect("connect")
        .batch_execute("ALTER ROLE postgres RENAME TO chief; CREATE ROLE postgres SUPERUSER LOGIN")
        .expect("another first superuser");
    refused("app", &format!("{accept} app"), "has another name here");
    server.stop(StopMode::Fast).expect("stop");
}

#[test]
fn a_server_that_accepts_a_default_group_has_its_ids_and_its_memberships() {
    let init = "CREATE TABLE t (id int4 PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 600);
        CREATE ROLE team; CREATE ROLE lead; CREATE ROLE temp; GRANT team TO lead WITH ADMIN OPTION; GRANT team TO temp GRANTED BY lead;
        GRANT SET ON PARAMETER log_statement TO lead";
    let group = group_with("accepting-xids", filled_first(2), init);
    group.execute(1, "VACUUM FREEZE t");
    group.execute(
        2,
        "DELETE FROM t WHERE id % 2 = 0 AND id < 9; INSERT INTO t VALUES (2), (4)",
    );
    let mut open = group.client(2);
    open.batch_execute("BEGIN; INSERT INTO t VALUES (6); SELECT pg_current_xact_id()")
        .expect("an id");
    group.execute(1, "INSERT INTO t VALUES (8)");
    let server = other_server(&group);
    let accept = "ALTER DATABASE app ACCEPT REPLICATION FROM GROUP app";
    server
        .execute("app", accept, accept)
        .unwrap_or_else(|e| panic!("{e}"));
    let first = group.member(1).expect("member");
    let is_alike = |sql: &str| {
        server
            .execute("app", "a fresh read", "SELECT")
            .expect("a statement");
        assert_eq!(
            value(&server, "app", sql),
            value(first, "app", sql),
            "{sql}"
        );
    };
    let versions = "SELECT md5(string_agg(id || ' ' || xmin, ' ' ORDER BY id)) FROM t";
    is_alike(versions);
    is_alike("SELECT pg_current_snapshot()::text");
    open.batch_execute("COMMIT").expect("commit");
    server
        .execute("app", "a write", "INSERT INTO t VALUES (0)")
        .expect("a row");
    server.kill().expect("a crash");
    server.start(TIMEOUT).expect("start");
    local_group::status::wait_online(&server, TIMEOUT).expect("online");
    is_alike(versions);
    is_alike("SELECT pg_current_snapshot()::text");

    group.execute(
        1,
        "REVOKE team FROM temp GRANTED BY lead; REVOKE SET ON PARAMETER log_statement FROM lead",
    );
    let dropped = server.execute("app", "dropping a role", "DROP ROLE lead");
    server.stop(StopMode::Fast).expect("stop");
    dropped.unwrap_or_else(|e| panic!("{e}"));
}
