//! The manual's query for what does not fit, on a server without replication.

use crate::manual::{psql, recipe};
use support::group;
use support::stock::stock;

/// Objects that resemble those of [`FINDINGS`], and are no trouble.
const HARMLESS: &str = "
    CREATE TABLE parent (id int4 PRIMARY KEY, name text UNIQUE);
    CREATE TABLE events (what text); INSERT INTO events VALUES ('only inserted');
    CREATE TABLE identified (id int4 NOT NULL UNIQUE);
    ALTER TABLE identified REPLICA IDENTITY USING INDEX identified_id_key;
    INSERT INTO identified VALUES (1); DELETE FROM identified;
    CREATE TABLE tagged (thing int4 NOT NULL, tag int4 NOT NULL, UNIQUE (thing, tag));
    INSERT INTO tagged VALUES (1, 1); DELETE FROM tagged;
    CREATE TABLE covering (id int4 NOT NULL, v int4, UNIQUE (id) INCLUDE (v));
    INSERT INTO covering VALUES (1); DELETE FROM covering;
    CREATE TABLE one_null (id int4 UNIQUE NULLS NOT DISTINCT);
    INSERT INTO one_null VALUES (NULL); DELETE FROM one_null;
    CREATE TYPE mood AS ENUM ('good');
    CREATE TABLE hashed (id serial, m mood, name varchar, u uuid, n numeric, list int4[], net cidr,
        during tstzrange, at timestamptz, UNIQUE (id, m, name, u, n, list, net, during, at));
    CREATE TABLE parts (id int4) PARTITION BY LIST (id);
    CREATE TABLE part PARTITION OF parts DEFAULT; CREATE INDEX ON ONLY parts (id);
    CREATE ACCESS METHOD other_name TYPE TABLE HANDLER heap_tableam_handler;
    CREATE TABLE renamed (id int4) USING other_name;
    CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE TRIGGER t AFTER INSERT ON parent REFERENCING NEW TABLE AS n
        FOR EACH ROW EXECUTE FUNCTION nothing();
    SELECT pg_stat_force_next_flush()";

/// What the query must say, and the statements that give it the reason.
const FINDINGS: [(&str, &str); 13] = [
    (
        "refused|columnar|access method",
        "CREATE FUNCTION handler(internal) RETURNS table_am_handler
            LANGUAGE internal AS 'heap_tableam_handler';
        CREATE ACCESS METHOD columns TYPE TABLE HANDLER handler;
        CREATE TABLE columnar (id int4) USING columns",
    ),
    (
        "differs|parent|trigger that fires on replicas\nrefused|parent|trigger with transition tables",
        "ALTER TABLE parent ENABLE ALWAYS TRIGGER t",
    ),
    (
        "refused|feed|two-phase subscription",
        "CREATE SUBSCRIPTION feed CONNECTION 'dbname=none' PUBLICATION p
            WITH (connect = false, two_phase)",
    ),
    (
        "finish first|parent_name_key|invalid index",
        "UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'parent_name_key'::regclass",
    ),
    (
        "finish first|cache_pkey|invalid index",
        "CREATE UNLOGGED TABLE cache (id int4 PRIMARY KEY);
        UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'cache_pkey'::regclass",
    ),
    (
        "finish first|part|half detached",
        "UPDATE pg_inherits SET inhdetachpending = true WHERE inhrelid = 'part'::regclass",
    ),
    (
        "finish first|open|prepared transaction",
        "BEGIN; PREPARE TRANSACTION 'open'",
    ),
    (
        "slow|events|no key",
        "DELETE FROM events; SELECT pg_stat_force_next_flush()",
    ),
    (
        "slow|optional|no key",
        "CREATE TABLE optional (a int4 NOT NULL, b int4, UNIQUE (a, b));
        INSERT INTO optional VALUES (1); DELETE FROM optional; SELECT pg_stat_force_next_flush()",
    ),
    (
        "slow|booking|exclusion constraint",
        "CREATE TABLE booking (during tsrange, EXCLUDE USING gist (during WITH &&))",
    ),
    (
        "slow|flags|unique key without a hash",
        "CREATE TABLE flags (bits bit(8) UNIQUE)",
    ),
    // This type has a hash function of 32 bits only.
    (
        "slow|books|unique key without a hash",
        "CREATE EXTENSION isn; CREATE TABLE books (isbn isbn13 PRIMARY KEY)",
    ),
    (
        "slow|few_id_seq|short sequence",
        "CREATE TABLE few (id smallserial)",
    ),
];

#[test]
fn the_query_names_what_does_not_fit_and_nothing_else() {
    let group = group("fit", 1, "");
    let server = stock(&group, "max_prepared_transactions = 1", "CREATE ROLE plain");
    let run = |script: &str| psql(&server.0, "postgres", script);
    let query = format!("SET ROLE plain; {}", recipe("fit: Check the schema"));
    run(HARMLESS);
    let mut known = run(&query);
    assert_eq!(known, "");
    for (finding, reason) in FINDINGS {
        run(reason);
        let all = run(&query);
        let new = all.lines().filter(|line| !known.contains(line));
        assert_eq!(Vec::from_iter(new).join("\n"), finding);
        known = all;
    }
    let toast = "SELECT reltoastrelid FROM pg_class WHERE relname = 'parent'";
    let index = run(&format!(
        "WITH changed AS (UPDATE pg_index SET indisvalid = false WHERE indrelid = ({toast})
            RETURNING indexrelid::regclass) TABLE changed"
    ));
    let finding = format!("finish first|{}|invalid index", index.trim());
    assert!(run(&query).lines().any(|line| line == finding), "{finding}");
}
