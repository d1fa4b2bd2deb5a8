//! What a SERIALIZABLE search has read, if it goes by a range of text, UUID or numeric, by GIN, or
//! stops early.

use support::{TestGroup, group, is_serialization_failure};

const TABLES: &str = r#"
    CREATE TABLE doc (id int4 PRIMARY KEY, path text COLLATE "C", title text COLLATE "und-x-icu",
        name varchar COLLATE "und-x-icu", u uuid, price numeric, at int8, j jsonb, p jsonb, tags text[], body text);
    INSERT INTO doc (id, path, at, price) SELECT i, 'm' || i, 100 * i, 5000 + i FROM generate_series(100, 199) i;
    CREATE UNIQUE INDEX ON doc (path); CREATE INDEX ON doc (title); CREATE INDEX ON doc (name varchar_pattern_ops);
    CREATE INDEX ON doc (u); CREATE INDEX ON doc (price DESC NULLS LAST); CREATE INDEX ON doc (at);
    CREATE INDEX ON doc USING gin (j); CREATE INDEX ON doc USING gin (p jsonb_path_ops, tags);
    CREATE INDEX ON doc USING gin (to_tsvector('simple', body));
    CREATE TABLE pair (id int4 PRIMARY KEY, q int4, at int4, x int4[], y int4[], z int8[], w text);
    INSERT INTO pair (id, q, at) SELECT i, i % 2, 1000 * i FROM generate_series(10, 99) i;
    CREATE INDEX ON pair (q, at NULLS FIRST); CREATE INDEX ON pair USING gin (x, y, (ARRAY[w::bpchar]));
    CREATE TABLE other (id int4 PRIMARY KEY, v int8 NOT NULL); INSERT INTO other VALUES (1, 0);"#;

const LOW: &str = "'10000000-0000-0000-0000-000000000000'";

/// A search, a column, values that it must conflict with, and values that it need not.
type Case = (
    &'static str,
    &'static str,
    &'static [&'static str],
    &'static [&'static str],
);

#[rustfmt::skip]
const CASES: &[Case] = &[
    ("WHERE path LIKE 'a/b/%'", "path", &["'a/b/'", "'a/b/c'"], &["'a/b'", "'a/b0'", "'a/c/'", "NULL"]),
    ("WHERE path BETWEEN 'cat' AND 'cow'", "path", &["'cat'", "'cod'", "'cow'"], &["'bz'", "'cz'"]),
    ("WHERE path > 'x'", "path", &["'xa'", "'z'"], &["'w'", "''"]),
    ("WHERE path < 'b'", "path", &["''", "'az'"], &["'b'"]),
    ("WHERE name LIKE 'Ab%'", "name", &["'Abc'"], &["'ab'", "'Ac'"]),
    // Bytes don't tell the order of this collation.
    ("WHERE title BETWEEN 'a' AND 'b'", "title", &["'A'", "'z'"], &[]),
    ("WHERE u < '20000000-0000-0000-0000-000000000000'", "u", &[LOW], &["'30000000-0000-0000-0000-000000000000'"]),
    ("WHERE price BETWEEN -1.5 AND 10", "price", &["-1.5", "0", "1e-400", "10.00"], &["-3", "20", "'NaN'"]),
    ("WHERE price > 1e30", "price", &["1e400", "'Infinity'", "'NaN'"], &["1e20"]),
    ("ORDER BY at LIMIT 2", "at", &["-5", "10050"], &["10500", "NULL"]),
    ("ORDER BY at DESC LIMIT 1", "at", &["NULL", "99999"], &["19000"]),
    ("WHERE at > 15000 ORDER BY at LIMIT 1", "at", &["15050"], &["14000", "16000"]),
    ("WHERE at > 19800 ORDER BY at LIMIT 5", "at", &["99999"], &["16000"]),
    ("ORDER BY path LIMIT 1", "path", &["'a'", "'m10'"], &["'n'", "NULL"]),
    ("ORDER BY price DESC NULLS LAST LIMIT 1", "price", &["6000"], &["10", "NULL"]),
    ("ORDER BY price NULLS FIRST LIMIT 1", "price", &["NULL", "10"], &["20000"]),
    (r#"WHERE j @> '{"k": 1}'"#, "j", &[r#"'{"k": 1.0, "l": 2}'"#], &[r#"'{"k": 2}'"#, "NULL"]),
    ("WHERE j ?| '{a,b}'", "j", &[r#"'{"a": 1}'"#, r#"'["b"]'"#], &[r#"'{"c": 1}'"#]),
    ("WHERE j @> '{}'", "j", &["'{}'", r#"'{"c": 1}'"#], &[]),
    (r#"WHERE p @> '{"k": 1}'"#, "p", &[r#"'{"k": 1}'"#], &[r#"'{"l": 1}'"#]),
    ("WHERE tags && '{a,b}'", "tags", &["'{b,c}'"], &["'{c,NULL}'", "'{}'"]),
    ("WHERE tags <@ '{a}'", "tags", &["'{}'"], &[]),
    ("WHERE to_tsvector('simple', body) @@ 'cat & !dog'", "body", &["'a cat'"], &["'a cow'", "NULL"]),
    ("WHERE to_tsvector('simple', body) @@ 'ca:*'", "body", &["'a cat'"], &[]),
];

/// Whether member 1 fails after these statements, when member 2 has made a change and has read what
/// member 1 then writes.
fn fails_after(group: &TestGroup, search: &str, change: &str) -> bool {
    let begin =
        "SET enable_seqscan = off; SET enable_sort = off; BEGIN ISOLATION LEVEL SERIALIZABLE";
    let mut client = group.client(1);
    (client.batch_execute(&format!("{begin}; {search}"))).expect(search);
    group.execute(2, &format!("{begin}; SELECT FROM other; {change}; COMMIT"));
    let outcome = client.batch_execute("UPDATE other SET v = v + 1; COMMIT");
    outcome.is_err_and(|error| {
        assert!(is_serialization_failure(&error), "{error:?}");
        true
    })
}

#[test]
fn a_search_conflicts_with_what_it_could_have_found_and_little_else() {
    let group = group("narrow-searches", 2, TABLES);
    // No other column has a null or an extreme that the searches could find.
    let template = "INSERT INTO doc (id, at, price, path) VALUES (1, 17000, 5150.5, 'm150x')";
    let reset = format!("DELETE FROM doc WHERE id < 100; {template}");
    let by_prefix = "SELECT FROM doc WHERE path LIKE 'a%'";
    let far = "INSERT INTO doc (id, path) VALUES (2, 'z')";
    assert!(fails_after(&group, by_prefix, far), "it names no entry yet");
    let mut wrong = Vec::new();
    for (search, column, inside, outside) in CASES {
        for value in inside.iter().chain(*outside) {
            group.execute(2, &reset);
            let search = format!("SELECT id FROM doc {search}");
            let change = format!("UPDATE doc SET {column} = {value} WHERE id = 1");
            if fails_after(&group, &search, &change) != inside.contains(value) {
                wrong.push(format!("{search}; {change}"));
            }
        }
    }
    assert_eq!(wrong, [""; 0]);

    group.execute(2, &reset);
    let cursor = "DECLARE c SCROLL CURSOR FOR SELECT id FROM doc ORDER BY at; FETCH 3 c";
    let insert = |at| format!("INSERT INTO doc (id, at) VALUES ({at} / 10 - 1000, {at})");
    assert!(!fails_after(&group, cursor, &insert(10_900)));
    assert!(fails_after(&group, cursor, &insert(10_150)));
    let caught = format!("SAVEPOINT s; {cursor}; ROLLBACK TO s");
    assert!(fails_after(&group, &caught, &insert(10_050)));
    let turned = format!("{cursor}; FETCH BACKWARD 1 c");
    assert!(fails_after(&group, &turned, &insert(10_020)));
    group.assert_identical();
}

#[test]
fn a_search_by_a_value_of_another_type_conflicts_with_an_equal_one() {
    let tables = "CREATE COLLATION nocase (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
        CREATE TABLE mixed (id int4 PRIMARY KEY, loose text COLLATE nocase, exact text COLLATE \"C\",
            called name, small int2, f float4, day date);
        CREATE INDEX ON mixed (loose); CREATE INDEX ON mixed (exact); CREATE INDEX ON mixed (called);
        CREATE INDEX ON mixed (small); CREATE INDEX ON mixed (f); CREATE INDEX ON mixed (day);";
    let group = group("narrow-types", 2, &format!("{TABLES} {tables}"));
    let reset = "DELETE FROM mixed; INSERT INTO mixed VALUES (1)";
    // Member 2 learns how the table is searched.
    fails_after(&group, "SELECT FROM mixed WHERE exact > 'a'", reset);
    for (search, change, fails) in [
        ("loose = 'Ann'::name COLLATE nocase", "loose = 'ANN'", true),
        (
            "loose = ANY ('{Ann}'::name[] COLLATE nocase)",
            "loose = 'ann'",
            true,
        ),
        ("loose = 'Ann'", "loose = 'ANN'", true),
        ("loose = 'Ann'", "loose = 'Bob'", false),
        ("exact = 'Ann'::name", "exact = 'Ann'", true),
        ("exact = 'Ann'::name", "exact = 'ANN'", false),
        ("called = 'Ann'::text", "called = 'Ann'", true),
        ("called = 'Ann'::text", "called = 'Bob'", false),
        ("small = -7::int8", "small = -7", true),
        ("small = -7::int8", "small = 7", false),
        ("small < 9999999999", "small = 32767", true),
        ("f = 1.5::float8", "f = 1.5", true),
        ("f = 1.5::float8", "f = 2.5", false),
        ("day = timestamp '2027-01-31'", "day = '2027-01-31'", true),
        ("day > timestamp '2027-01-30'", "day = '2027-01-31'", true),
    ] {
        group.execute(2, reset);
        let search = format!("SELECT id FROM mixed WHERE {search}");
        let change = format!("UPDATE mixed SET {change}");
        assert_eq!(
            fails_after(&group, &search, &change),
            fails,
            "{search}; {change}"
        );
    }
    group.assert_identical();
}

#[test]
fn reads_count_although_the_snapshot_was_taken_in_a_read_only_savepoint() {
    let group = group("read-only-savepoint", 2, TABLES);
    let (read_only, look) = (
        "SAVEPOINT s; SET TRANSACTION READ ONLY",
        "SELECT FROM doc WHERE id = 100",
    );
    let change = "UPDATE doc SET body = 'new' WHERE id = 100";
    for search in [
        format!("{read_only}; {look}; ROLLBACK TO s"),
        format!("{read_only}; {look}; RELEASE s"),
        format!("{read_only}; SELECT; RELEASE s; {look}"),
        format!("SET TRANSACTION DEFERRABLE; {read_only}; {look}; RELEASE s"),
    ] {
        assert!(fails_after(&group, &search, change), "{search}");
    }
    let harmless = format!("{read_only}; SELECT FROM doc WHERE id = 101; RELEASE s");
    assert!(!fails_after(&group, &harmless, change));
    group.assert_identical();
}

#[test]
fn a_search_by_two_columns_conflicts_with_a_change_of_either() {
    let group = group("narrow-pairs", 2, TABLES);
    let reset = "DELETE FROM pair WHERE id = 1;
        INSERT INTO pair VALUES (1, 1, 50500, '{1}', '{1}', NULL, 'a')";
    let queue = "q = 1 ORDER BY at NULLS FIRST LIMIT 1";
    // Member 2 learns how the table is searched.
    fails_after(&group, "SELECT FROM pair WHERE x @> '{7}'", reset);
    for (search, change, fails) in [
        ("x @> '{1}' AND y @> '{99}'", "y = '{99}'", true),
        ("x @> '{99}' AND y @> '{1}'", "x = '{99}'", true),
        ("x @> '{1}' AND ARRAY[w::bpchar] @> '{b}'", "w = 'b'", true),
        ("x @> '{2}' AND y @> '{99}'", "y = '{98}'", false),
        ("x @> '{1}' AND y @> '{99}'", "z = '{99}'", false),
        (queue, "at = 5", true),
        (queue, "at = NULL", true),
        (queue, "at = 900000", false),
        (queue, "q = 0, at = NULL", false),
        (
            "q = 1 ORDER BY at DESC NULLS LAST LIMIT 1",
            "at = 900000",
            true,
        ),
        (
            "q = 1 ORDER BY at DESC NULLS LAST LIMIT 1",
            "at = NULL",
            false,
        ),
        ("q = 1", "at = NULL", true),
        ("q = 1 AND at IS NULL LIMIT 1", "at = NULL", true),
    ] {
        group.execute(2, reset);
        let search = format!("SELECT id FROM pair WHERE {search}");
        let change = format!("UPDATE pair SET {change} WHERE id = 1");
        let has_failed = fails_after(&group, &search, &change);
        assert_eq!(has_failed, fails, "{search}; {change}");
    }
}
