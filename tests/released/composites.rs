//! Clients write composite values on all members, and another one changes the schema.
//!
//! They connect as `docs/restarts.md` advises: with a list of hosts, and for a limited time. So
//! they repeat nothing, and any error fails the test. Each round of writes has a number, and the
//! count of rounds determines all rows.

use local_group::server::wait_for;
use postgres::error::SqlState;
use postgres::{Client, NoTls};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{OnceLock, RwLock};
use std::thread::Scope;
use support::{TIMEOUT, TestGroup};

const MEMBERS: usize = 3;
const ROUNDS_OF_SESSION: usize = 8;

/// `pair_of` works however many attributes `pair` has.
const SCHEMA: &str = "
    CREATE TYPE pair AS (a int4, b text);
    CREATE TYPE nest AS (one pair, many pair[]);
    CREATE FUNCTION pair_of(n int4) RETURNS pair STABLE LANGUAGE plpgsql
        AS $$ DECLARE p pair; BEGIN p.a := n; p.b := 'b' || n; RETURN p; END $$;
    CREATE FUNCTION nest_of(n int4) RETURNS nest STABLE LANGUAGE sql
        AS 'SELECT pair_of(n), ARRAY[pair_of(n)]';
    CREATE FUNCTION copy_of(p pair) RETURNS pair LANGUAGE plpgsql
        AS 'DECLARE copied pair := p; BEGIN RETURN copied; END';
    CREATE TABLE kept (
        id int4 PRIMARY KEY, one pair, many pair[], nested nest, given pair DEFAULT '(7,b7)');
    CREATE TABLE keyed (k pair PRIMARY KEY, count int4 DEFAULT 1);
    CREATE TABLE claimed (id int4 PRIMARY KEY, k nest UNIQUE);
    CREATE TABLE keyless (k pair, count pair);
    INSERT INTO keyless SELECT pair_of(n), pair_of(0) FROM generate_series(0, 1) n";

const IS_WHOLE: &str = "one = pair_of(id) AND many = ARRAY[pair_of(id)] AND nested = nest_of(id)
    AND given = pair_of(7) AND (one).b = 'b' || id";

/// Their number has no factor in common with that of the members, so each comes to each member.
///
/// A member of 0.6.0 takes its rows for wrong if their type changes while it compares them. The
/// locks on the tables keep the two apart, as `CHANGELOG.md` advises.
const CHANGES: [&str; 7] = [
    "CREATE TABLE made AS SELECT id, one, nested FROM kept ORDER BY id DESC LIMIT 20",
    "ALTER TABLE kept ADD extra int4 DEFAULT 5, ADD missing pair DEFAULT pair_of(5)",
    "BEGIN; LOCK kept, keyed, claimed, keyless, made; ALTER TYPE pair ADD ATTRIBUTE c int8; COMMIT",
    "ALTER TABLE kept ALTER extra TYPE int8 USING extra + (missing).a",
    "BEGIN; LOCK kept, keyed, claimed, keyless, made; ALTER TYPE pair DROP ATTRIBUTE c; COMMIT",
    "ALTER TABLE made ADD PRIMARY KEY (one), ALTER nested TYPE pair USING (nested).one",
    "ALTER TABLE kept DROP extra, DROP missing; DROP TABLE made",
];

/// Rounds with neighbouring numbers run on different members at once, and have the same keys.
fn writes(round: usize) -> [String; 5] {
    let key = round / MEMBERS;
    [
        format!(
            "INSERT INTO kept (id, one, many, nested)
             VALUES ({round}, pair_of({round}), ARRAY[pair_of({round})], nest_of({round}))"
        ),
        format!(
            "INSERT INTO keyed VALUES (pair_of({key}))
             ON CONFLICT (k) DO UPDATE SET k = copy_of(keyed.k), count = keyed.count + 1"
        ),
        format!("INSERT INTO claimed VALUES ({round}, nest_of({key})) ON CONFLICT (k) DO NOTHING"),
        format!(
            "UPDATE keyless SET k = copy_of(k), count.a = (count).a + 1 WHERE (k).a = {round} % 2"
        ),
        format!(
            "UPDATE kept SET one = copy_of(one), many[1] = copy_of(many[1]),
             nested.one = copy_of((nested).one), given = copy_of(given) WHERE id = {round} - 2"
        ),
    ]
}

/// The clients of a group of three.
#[derive(Default)]
pub struct Load {
    ports: Vec<u16>,
    /// The rounds that have begun.
    rounds: AtomicUsize,
    /// Those that have ended, by member.
    rounds_on: [AtomicUsize; MEMBERS],
    changes: AtomicUsize,
    /// Clients hold it shared during a round or a change.
    turn: RwLock<()>,
    failure: OnceLock<String>,
}

impl Load {
    pub fn create(group: &TestGroup) -> Load {
        group.execute(1, SCHEMA);
        Load {
            ports: group.servers.iter().map(|server| server.port).collect(),
            ..Load::default()
        }
    }

    /// Runs the clients until they are told to stop.
    pub fn spawn<'a>(&'a self, scope: &'a Scope<'a, '_>, stop: &'a AtomicBool) {
        let repeat = |session: fn(&Load, usize) -> Result<(), String>, first| {
            scope.spawn(move || {
                while !stop.load(Relaxed) && self.failure.get().is_none() {
                    if let Err(failure) = session(self, first) {
                        self.failure.get_or_init(|| failure);
                    }
                }
            });
        };
        (0..MEMBERS).for_each(|first| repeat(Load::write, first));
        repeat(Load::change_schema, 0);
    }

    /// A session on the first member that takes writers, from the one with this index on, and the
    /// index of that member.
    fn connect(&self, first: usize) -> Result<(Client, usize), String> {
        let port = |nth: usize| self.ports[(first + nth) % MEMBERS].to_string();
        let url = format!(
            "host={} port={} user=postgres dbname=app target_session_attrs=read-write",
            ["127.0.0.1"; MEMBERS].join(","),
            Vec::from_iter((0..MEMBERS).map(port)).join(",")
        );
        let failed = |error| format!("connecting: {error:?}");
        let mut client = Client::connect(&url, NoTls).map_err(failed)?;
        let row = client.query_one("SELECT inet_server_port()", &[]);
        let port: i32 = row.map_err(failed)?.get(0);
        let member = self.ports.iter().position(|one| i32::from(*one) == port);
        Ok((client, member.expect("a listed port")))
    }

    fn write(&self, first: usize) -> Result<(), String> {
        let (mut client, member) = self.connect(first)?;
        for _ in 0..ROUNDS_OF_SESSION {
            let _turn = self.turn.read();
            for sql in writes(self.rounds.fetch_add(1, Relaxed)) {
                request(&mut client, member, &sql)?;
            }
            self.rounds_on[member].fetch_add(1, Relaxed);
        }
        Ok(())
    }

    fn change_schema(&self, first: usize) -> Result<(), String> {
        let nth = self.changes.load(Relaxed);
        let (mut client, member) = self.connect(first + nth)?;
        let _turn = self.turn.read();
        request(&mut client, member, CHANGES[nth % CHANGES.len()])?;
        self.changes.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Waits until each member that runs has had some rounds and each schema change.
    pub fn go_on(&self, group: &TestGroup) {
        let rounds = group.running().map(|server| {
            let what = format!("writes on member {}", server.number);
            (&self.rounds_on[server.number - 1], ROUNDS_OF_SESSION, what)
        });
        let changes = (&self.changes, MEMBERS * CHANGES.len(), "changes".into());
        let wanted = rounds.chain([changes]);
        let wanted = wanted.map(|(done, more, what)| (done, done.load(Relaxed) + more, what));
        for (done, wanted, what) in Vec::from_iter(wanted) {
            let went_on = wait_for(TIMEOUT, || {
                assert_eq!(self.failure.get(), None);
                (done.load(Relaxed) >= wanted).then_some(())
            });
            went_on.unwrap_or_else(|| panic!("the {what} stand still"));
        }
    }

    /// Holds the clients back during `work`. Before it, each member that runs must have the rows
    /// of all rounds.
    pub fn paused(&self, group: &TestGroup, work: impl FnOnce()) {
        let _turn = self.turn.write();
        self.assert_exact(group);
        work();
    }

    /// No request has failed, and no write is lost or doubled. No round may be under way.
    pub fn assert_exact(&self, group: &TestGroup) {
        assert_eq!(self.failure.get(), None);
        let rounds = self.rounds.load(Relaxed);
        let keys = rounds.div_ceil(MEMBERS);
        for server in group.running() {
            let mut client = group.client(server.number);
            for (query, wanted) in [
                (&*format!("count(*) FROM kept WHERE {IS_WHOLE}"), rounds),
                ("count(*) FROM keyed", keys),
                ("sum(count) FROM keyed WHERE k = pair_of((k).a)", rounds),
                ("count(*) FROM claimed WHERE k = nest_of(id / 3)", keys),
                ("count(*) FROM keyless", 2),
                ("sum((count).a) FROM keyless", rounds),
            ] {
                let about = format!("member {}: {query}", server.number);
                let row = client.query_one(&format!("SELECT {query}"), &[]);
                let found: i64 = row.unwrap_or_else(|e| panic!("{about}: {e:?}")).get(0);
                assert_eq!(found, wanted as i64, "{about}");
            }
        }
    }
}

fn request(client: &mut Client, member: usize, sql: &str) -> Result<(), String> {
    let outcome = client.batch_execute(sql);
    outcome.map_err(|error| format!("member {}: {sql}: {error:?}", member + 1))
}

/// A composite key that is open on one member keeps out the same key on another, and no other key.
/// The releases of PostgreSQL give equal values different headers, which must not count.
pub fn keys_conflict(group: &TestGroup, holder: usize, rival: usize) {
    let keyed = |_, key| format!("INSERT INTO keyed VALUES (pair_of(-{key}))");
    let claimed = |id, key| format!("INSERT INTO claimed VALUES (-{id}, nest_of(-{key}))");
    let inserts: [fn(usize, usize) -> String; 2] = [keyed, claimed];
    for insert in inserts {
        let mut sessions = [(holder, 1), (rival, 2)].map(|(member, key)| {
            let (mut client, sql) = (group.client(member), insert(key, key));
            (client.batch_execute(&format!("BEGIN; {sql}"))).expect(&sql);
            client
        });
        let same = format!("SET lock_timeout = '500ms'; {}", insert(3, 1));
        let error = sessions[1].batch_execute(&same).expect_err(&same);
        let wanted = Some(&SqlState::LOCK_NOT_AVAILABLE);
        assert_eq!(error.code(), wanted, "member {rival}: {same}: {error:?}");
        for mut client in sessions {
            client.batch_execute("ROLLBACK").expect("ROLLBACK");
        }
    }
}
