//! Composite values that a new member has written, and that one with PostgreSQL 18.6 has copied.
//!
//! PostgreSQL 18.7 keeps the version of a value's type in two fields of its header. When 18.6
//! copies the value and labels it with a type, it overwrites one of them. The result claims a
//! version that no column has ever had.

use local_group::group::query_one;
use support::TestGroup;

/// `twin` and `heir` have the layout of `label`, so that PostgreSQL converts them by a new label.
const SCHEMA: &str = "
    CREATE TYPE label AS (a int4, b text);
    CREATE TYPE twin AS (a int4, b text);
    CREATE TYPE wrapper AS (inside label);
    CREATE DOMAIN positive AS label CHECK ((VALUE).a > 0);
    CREATE TABLE ancestor (a int4, b text);
    CREATE TABLE heir () INHERITS (ancestor);
    CREATE TABLE originals (id int4 PRIMARY KEY, small label, large label, heir heir);
    CREATE TABLE copies_as_default (id int4);
    INSERT INTO copies_as_default VALUES (1);
    CREATE FUNCTION through_variable(v anyelement) RETURNS anyelement LANGUAGE plpgsql
        AS 'DECLARE copied v%TYPE := v; BEGIN RETURN copied; END';
    CREATE FUNCTION through_record(v label) RETURNS label LANGUAGE plpgsql
        AS 'DECLARE copied record := v; BEGIN RETURN copied; END';
    CREATE FUNCTION variable_as_twin(v label) RETURNS twin LANGUAGE plpgsql
        AS 'DECLARE copied label := v; BEGIN RETURN copied; END';
    CREATE FUNCTION result_as_twin(n int4) RETURNS twin LANGUAGE plpgsql
        AS 'BEGIN RETURN (SELECT small FROM originals WHERE id = n); END';
    CREATE FUNCTION copy_of_original(n int4) RETURNS label STABLE LANGUAGE sql
        AS 'SELECT through_variable(small) FROM originals WHERE id = n'";

/// The large value does not compress, so it lies in the TOAST table.
const ORIGINAL: &str = "
    INSERT INTO originals SELECT n, ROW(n, md5(n::text))::label,
        ROW(n, (SELECT string_agg(md5((n * g)::text), '') FROM generate_series(1, 500) g))::label,
        ROW(n, md5(n::text))::heir
    FROM (SELECT count(*)::int4 + 1 FROM originals) next (n) RETURNING id";

/// A way to copy a value. Each has a table of its own, with the copies in the column `v`.
struct Way {
    name: &'static str,
    /// The type and the constraints of `v`.
    column: &'static str,
    /// The copy of a row of `originals`.
    copy: &'static str,
    /// Where `v` has the copied value.
    value: &'static str,
    /// Whether 18.6 keeps the header and overwrites a part of it. Else it forms a new one.
    damages: bool,
}

const VARIABLE: Way = Way {
    name: "variable",
    column: "label UNIQUE",
    copy: "through_variable(small)",
    value: "v",
    damages: true,
};

const WAYS: [Way; 10] = [
    VARIABLE,
    Way {
        name: "record",
        copy: "through_record(small)",
        ..VARIABLE
    },
    Way {
        name: "returned_variable",
        column: "twin UNIQUE",
        copy: "variable_as_twin(small)",
        ..VARIABLE
    },
    Way {
        name: "returned_result",
        column: "twin UNIQUE",
        copy: "result_as_twin(id)",
        ..VARIABLE
    },
    Way {
        name: "cast",
        column: "ancestor UNIQUE",
        copy: "heir::ancestor",
        ..VARIABLE
    },
    Way {
        name: "domain",
        column: "positive UNIQUE",
        copy: "through_variable(small)::positive",
        ..VARIABLE
    },
    Way {
        name: "toasted",
        column: "label",
        copy: "through_variable(large)",
        ..VARIABLE
    },
    Way {
        name: "element",
        column: "label[] UNIQUE",
        copy: "ARRAY[through_variable(small)]",
        value: "v[1]",
        ..VARIABLE
    },
    Way {
        name: "attribute",
        column: "wrapper UNIQUE",
        copy: "ROW(through_variable(small))::wrapper",
        value: "(v).inside",
        ..VARIABLE
    },
    Way {
        name: "whole_row",
        copy: "(SELECT whole FROM unnest(ARRAY[small]) whole)",
        damages: false,
        ..VARIABLE
    },
];

impl Way {
    fn table(&self) -> String {
        format!("copies_by_{}", self.name)
    }
}

pub fn create(group: &TestGroup) {
    group.execute(1, SCHEMA);
    for way in &WAYS {
        let (table, column) = (way.table(), way.column);
        group.execute(1, &format!("CREATE TABLE {table} (id int4, v {column})"));
    }
}

/// The `writer` adds an original, and the `copier` copies it in each way. One more copy becomes
/// the value of a new column in an old row, which is stored in `pg_attribute`.
pub fn copy(group: &TestGroup, writer: usize, copier: usize) {
    let row = group.client(writer).query_one(ORIGINAL, &[]);
    let id: i32 = row.expect(ORIGINAL).get(0);
    let insert = |way: &Way| {
        let (table, copy) = (way.table(), way.copy);
        format!("INSERT INTO {table} SELECT id, {copy} FROM originals WHERE id = {id};")
    };
    group.execute(copier, &String::from_iter(WAYS.iter().map(insert)));
    let add =
        format!("ALTER TABLE copies_as_default ADD v{id} label DEFAULT copy_of_original({id})");
    group.execute(copier, &add);
}

/// Each member that runs reads all copies: by attribute, as a whole, and in PL/pgSQL.
pub fn assert_readable(group: &TestGroup) {
    for server in group.running() {
        let mut client = group.client(server.number);
        let mut count = |rows: &str| -> i64 {
            let row = client.query_one(&format!("SELECT count(*) FROM {rows}"), &[]);
            let row = row.unwrap_or_else(|e| panic!("member {}: {rows}: {e:?}", server.number));
            row.get(0)
        };
        let is_whole = |value: &str| {
            format!(
                "({value}).a = id AND starts_with(({value}).b, md5(id::text))
                 AND (through_variable({value})).a = id AND to_jsonb({value}) -> 'a' = to_jsonb(id)
                 AND starts_with({value}::text, '(' || id || ',')"
            )
        };
        let originals = count("originals");
        for way in &WAYS {
            let rows = format!("{} WHERE {}", way.table(), is_whole(way.value));
            assert_eq!(count(&rows), originals, "member {}: {rows}", server.number);
        }
        for id in 1..=originals {
            let column = format!("SELECT {id} AS id, v{id} AS v FROM copies_as_default");
            let rows = format!("({column}) d WHERE {}", is_whole("v"));
            assert_eq!(count(&rows), 1, "member {}: {rows}", server.number);
        }
    }
}

/// Gives each type one more attribute.
pub fn widen_types(group: &TestGroup) {
    group.execute(1, "ALTER TYPE label ADD ATTRIBUTE c int8");
    group.execute(2, "ALTER TYPE twin ADD ATTRIBUTE c int8");
    group.execute(3, "ALTER TABLE ancestor ADD c int8");
    group.execute(1, "ALTER TYPE wrapper ADD ATTRIBUTE c int8");
}

/// Whether these bytes have a header with the mark of a version, whose low half is the typmod -1
/// of 18.6. The OID of the type lies between the halves.
fn has_damaged_header(bytes: &[u8]) -> bool {
    const VERSIONED: [u8; 2] = 0xfffc_u16.to_ne_bytes();
    let is_damaged =
        |at: &[u8]| at[..4] == [0xff; 4] && at[8..12] == [0; 4] && at[12..] == VERSIONED;
    bytes.windows(14).any(is_damaged)
}

/// The first copies are damaged on the disks of all members, so reading them proves something.
pub fn assert_damaged(group: &TestGroup) {
    group.execute(1, "CREATE EXTENSION pageinspect");
    for server in &group.servers {
        let is_damaged = |table: &str| {
            let sql = format!(
                "SELECT t_attrs[2] FROM heap_page_item_attrs(get_raw_page('{table}', 0), '{table}', true)
                 WHERE lp = 1"
            );
            let bytes: Vec<u8> = query_one(server, "app", &sql).unwrap_or_else(|e| panic!("{e}"));
            has_damaged_header(&bytes)
        };
        assert!(!is_damaged("originals"), "member {}", server.number);
        let found = WAYS
            .each_ref()
            .map(|way| (way.name, is_damaged(&way.table())));
        let wanted = WAYS.each_ref().map(|way| (way.name, way.damages));
        assert_eq!(found, wanted, "member {}", server.number);
    }
}
