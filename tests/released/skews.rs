//! Write skews between a search of the present release and a writer of 0.5.0.
//!
//! That release has no keys for the entries of these searches, and does not say so. A search must
//! count in full as long as such a writer can be hidden from its snapshot.

use postgres::error::SqlState;
use postgres::{Client, Error};
use support::TestGroup;

const BEGIN: &str = "BEGIN ISOLATION LEVEL SERIALIZABLE";

/// A search that the present release can narrow. Each has tables of its own.
struct Search {
    name: &'static str,
    /// The type of the column `v`.
    column: &'static str,
    /// `UNIQUE` or nothing, and what follows the table in CREATE INDEX.
    index: (&'static str, &'static str),
    clause: &'static str,
    /// Values of `v` by `id`: one that changes the result, and one that is far from it.
    inside: &'static str,
    outside: &'static str,
}

const PREFIX: Search = Search {
    name: "prefix",
    column: "text",
    index: ("", "(v text_pattern_ops)"),
    clause: "WHERE v LIKE 'abc%'",
    inside: "'abc' || id",
    outside: "'x' || id",
};

const LEAST: Search = Search {
    name: "least",
    column: "int4",
    index: ("", "(v)"),
    clause: "ORDER BY v LIMIT 1",
    inside: "-id",
    outside: "id * 1000",
};

const ARRAY: Search = Search {
    name: "array",
    column: "int4[]",
    index: ("", "USING gin (v)"),
    clause: "WHERE v @> '{7}'",
    inside: "ARRAY[7, id]",
    outside: "ARRAY[id]",
};

const SEARCHES: [Search; 9] = [
    PREFIX,
    Search {
        name: "unique_prefix",
        index: ("UNIQUE", PREFIX.index.1),
        ..PREFIX
    },
    Search {
        name: "numeric",
        column: "numeric",
        clause: "WHERE v BETWEEN 1 AND 2",
        inside: "1 + id / 1000.0",
        ..LEAST
    },
    Search {
        name: "uuid",
        column: "uuid",
        clause: "WHERE v < '20000000-0000-0000-0000-000000000000'",
        inside: "rpad('1' || id, 32, '0')::uuid",
        outside: "rpad('f' || id, 32, '0')::uuid",
        ..LEAST
    },
    ARRAY,
    Search {
        name: "jsonb",
        column: "jsonb",
        clause: r#"WHERE v @> '{"a": 7}'"#,
        inside: "jsonb_build_object('a', 7)",
        outside: "jsonb_build_object('b', id)",
        ..ARRAY
    },
    LEAST,
    Search {
        name: "least_text",
        column: r#"text COLLATE "C""#,
        index: LEAST.index,
        clause: LEAST.clause,
        ..PREFIX
    },
    Search {
        name: "nulls_first",
        clause: "ORDER BY v DESC LIMIT 1",
        inside: "NULL::int4",
        outside: "id * -1000",
        ..LEAST
    },
];

/// What a set of tables is for. A conflict in one set says nothing of the others.
#[derive(Clone, Copy, Debug)]
enum Set {
    /// Both transactions begin and end between two restarts.
    Brief,
    /// The old writer commits before the last restart.
    Committed,
    /// The old writer stays prepared over the last restart.
    Prepared,
    /// No old writer comes.
    Quiet,
}

/// The ids of the rows that the two sides insert. They are above those that a table has at first.
#[derive(Clone, Copy)]
enum Side {
    Searcher = 901,
    Rival = 902,
}

struct Table {
    name: String,
    search: &'static Search,
}

impl Set {
    fn tables(self) -> impl Iterator<Item = Table> {
        SEARCHES.iter().map(move |search| Table {
            name: format!("{self:?}_{}", search.name),
            search,
        })
    }
}

impl Table {
    fn create(&self) -> String {
        let (name, Search { column, index, .. }) = (&self.name, self.search);
        format!(
            "CREATE TABLE {name} (id int4 PRIMARY KEY, v {column}) WITH (autovacuum_enabled = off);
            CREATE {} INDEX ON {name} {};
            INSERT INTO {name} SELECT id, {} FROM generate_series(101, 120) id;",
            index.0, index.1, self.search.outside
        )
    }

    fn select(&self) -> String {
        format!("SELECT id FROM {} {}", self.name, self.search.clause)
    }

    fn insert(&self, side: Side, value: &str) -> String {
        let (name, id) = (&self.name, side as i32);
        format!("INSERT INTO {name} SELECT id, {value} FROM (VALUES ({id})) new (id)")
    }

    /// Searches, and adds a row that the search of the other side would have found.
    fn skew(&self, side: Side) -> String {
        let insert = self.insert(side, self.search.inside);
        format!("{}; {insert}", self.select())
    }

    /// A writer of 0.5.0 that knows of no search marks its entries as unnamed, which conflicts with
    /// any search. After a search of a range on its member, it names what it can instead.
    fn hint(&self) -> String {
        format!("SELECT FROM {} WHERE id > 1000000", self.name)
    }

    /// Asserts that the search finds the row of this side only, and removes that.
    fn take_row_of(&self, group: &TestGroup, side: Side) {
        let found = session(group, 1, "").query(&self.select(), &[]);
        let found = Vec::from_iter(found.expect("rows").iter().map(|row| row.get::<_, i32>(0)));
        assert_eq!(found, [side as i32], "{}", self.name);
        self.clear(group);
    }

    fn clear(&self, group: &TestGroup) {
        group.execute(1, &format!("DELETE FROM {} WHERE id > 900", self.name));
    }
}

/// Each transaction has a new session, because one that keeps failing locks its tables.
fn session(group: &TestGroup, number: usize, sql: &str) -> Client {
    let mut client = group.client_with(number, "enable_seqscan", "off");
    run(&mut client, sql);
    client
}

fn run(client: &mut Client, sql: &str) {
    (client.batch_execute(sql)).unwrap_or_else(|e| panic!("{sql}: {e:?}"));
}

fn assert_conflict(outcome: Result<(), Error>, table: &Table, when: &str) {
    let code = outcome.as_ref().err().and_then(Error::code);
    let wanted = Some(&SqlState::T_R_SERIALIZATION_FAILURE);
    assert_eq!(code, wanted, "{}, {when}: {outcome:?}", table.name);
}

/// Creates the tables.
pub fn create(group: &TestGroup) {
    for set in [Set::Brief, Set::Committed, Set::Prepared, Set::Quiet] {
        group.execute(1, &String::from_iter(set.tables().map(|t| t.create())));
    }
}

/// In both orders of commit, the second transaction of a write skew fails.
pub fn second_fails(group: &TestGroup, searcher: usize, rival: usize) {
    for table in Set::Brief.tables() {
        let mut sides = [(Side::Searcher, searcher), (Side::Rival, rival)];
        for _ in 0..sides.len() {
            session(group, rival, &format!("{BEGIN}; {}; COMMIT", table.hint()));
            let begin = |(side, at)| session(group, at, &format!("{BEGIN}; {}", table.skew(side)));
            let [mut first, mut second] = sides.map(begin);
            run(&mut first, "COMMIT");
            let when = format!("member {} after member {}", sides[1].1, sides[0].1);
            assert_conflict(second.batch_execute("COMMIT"), &table, &when);
            table.take_row_of(group, sides[0].0);
            sides.reverse();
        }
    }
}

/// Rows far from a search are in nobody's way. If the searches counted in full, for example by
/// another plan, the conflicts here would prove nothing.
fn searches_are_narrow(group: &TestGroup) {
    for table in Set::Brief.tables() {
        let both = [(Side::Searcher, 1), (Side::Rival, 3)].map(|(side, at)| {
            let insert = table.insert(side, table.search.outside);
            session(group, at, &format!("{BEGIN}; {}; {insert}", table.select()))
        });
        for mut client in both {
            let outcome = client.batch_execute("COMMIT");
            outcome.unwrap_or_else(|e| panic!("{} is not read in parts: {e:?}", table.name));
        }
        table.clear(group);
    }
}

/// Transactions that are open while the last member is upgraded, and the group takes the new
/// defaults. They have their snapshots, and have read nothing yet.
pub struct Straddlers {
    overtaken: Vec<(Table, Client)>,
    quiet: Vec<(Table, Client)>,
}

impl Straddlers {
    /// Begins them on member 1. Then the `old` member commits one writer, and prepares another.
    pub fn begin(group: &TestGroup, old: usize) -> Straddlers {
        let open = |table| (table, session(group, 1, &format!("{BEGIN}; SELECT 1")));
        let straddlers = Straddlers {
            overtaken: Set::Committed.tables().map(open).collect(),
            quiet: Set::Quiet.tables().map(open).collect(),
        };
        for (set, end) in [
            (Set::Committed, "COMMIT"),
            (Set::Prepared, "PREPARE TRANSACTION 'skew'"),
        ] {
            let skew = |table: Table| format!("{}; {};", table.hint(), table.skew(Side::Rival));
            let skews = String::from_iter(set.tables().map(skew));
            session(group, old, &format!("{BEGIN}; {skews} {end}"));
        }
        straddlers
    }

    /// Called after ALTER SYSTEM UPDATE REPLICATION, when no other transaction is prepared.
    pub fn finish(self, group: &TestGroup) {
        let begin = |at, sql: &str| session(group, at, &format!("{BEGIN}; {sql}"));
        let beside = |table: Table| (begin(2, &table.select()), begin(3, "SELECT 1"), table);
        let beside = Vec::from_iter(Set::Prepared.tables().map(beside));
        group.execute(1, "COMMIT PREPARED 'skew'");
        // From here on, only the age of its snapshot keeps a search from being narrowed.
        searches_are_narrow(group);
        second_fails(group, 1, 3);

        let end = |table: &Table| format!("{}; COMMIT", table.skew(Side::Searcher));
        for (table, mut client) in self.overtaken {
            let outcome = client.batch_execute(&end(&table));
            assert_conflict(outcome, &table, "a snapshot from before the upgrade");
            table.take_row_of(group, Side::Rival);
        }
        for (mut early, mut late, table) in beside {
            let insert = table.insert(Side::Searcher, table.search.inside);
            let outcome = early.batch_execute(&format!("{insert}; COMMIT"));
            assert_conflict(outcome, &table, "a search before COMMIT PREPARED");
            let outcome = late.batch_execute(&end(&table));
            assert_conflict(outcome, &table, "a search after COMMIT PREPARED");
            table.take_row_of(group, Side::Rival);
        }
        // The upgrade alone fails nobody.
        for (table, mut client) in self.quiet {
            run(&mut client, &end(&table));
            table.take_row_of(group, Side::Searcher);
        }
    }
}
