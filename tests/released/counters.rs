//! A client on each member adds to counters, without BEGIN and without any retry.
//!
//! A row has one count for each client, in one array. So a statement that works on an outdated row
//! takes away from the others, and one that commits twice adds to its own. Each statement returns
//! the client's counts, and the client knows what they must be.

use local_group::Server;
use local_group::server::wait_for;
use postgres::{Client, Error};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};
use support::{TIMEOUT, TestGroup};

/// All clients use rows 1 to 3, and each has one of its own. The releases hash `wide` differently.
const SCHEMA: &str = "
    CREATE TABLE counters (id int4 UNIQUE, counts int4[] DEFAULT '{0,0,0}', mark text,
        wide int8 PRIMARY KEY GENERATED ALWAYS AS (id::int8 << 40) STORED);
    INSERT INTO counters SELECT unnest('{1,2,3,11,12,13}'::int4[]);
    CREATE FUNCTION add_one(ids int4[], member int4, new_mark text) RETURNS SETOF counters
    LANGUAGE plpgsql AS $$
    DECLARE found_row counters;
    BEGIN
        FOR i IN 1..cardinality(ids) LOOP
            SELECT * INTO STRICT found_row FROM counters WHERE id = ids[i] FOR UPDATE;
            found_row.counts[member] := found_row.counts[member] + 1;
            UPDATE counters SET counts = found_row.counts, mark = new_mark WHERE id = ids[i];
            RETURN NEXT found_row;
        END LOOP;
    END $$";

/// All statements lock rows in the order of their ids, so there are no deadlocks.
const BY_INDEX: &str = "SET enable_seqscan = off; SET enable_bitmapscan = off";

/// Clients begin new sessions after so many writes. This has no factor in common with the number of
/// kinds, so each kind gets to be a session's first.
const WRITES_OF_SESSION: u32 = 11;

/// Prefixes of the SQLSTATEs of a member that stops, starts, or misses its majority.
const UNAVAILABLE: [&str; 4] = ["08", "57P0", "25006", "PR003"];

const MARK: &str = "write of member ";

/// A kind of statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    UpdateOfOwnRow,
    UpdateOfSharedRow,
    UpdateOfSeveralRows,
    Upsert,
    FunctionCall,
}

pub const KINDS: [Kind; 5] = [
    Kind::UpdateOfOwnRow,
    Kind::UpdateOfSharedRow,
    Kind::UpdateOfSeveralRows,
    Kind::Upsert,
    Kind::FunctionCall,
];

/// A statement that a client sends once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Write {
    member: usize,
    number: u32,
}

impl Write {
    pub fn kind(self) -> Kind {
        KINDS[self.number as usize % KINDS.len()]
    }

    fn rows(self) -> Vec<i32> {
        let own = 10 + self.member as i32;
        match self.kind() {
            Kind::UpdateOfOwnRow => vec![own],
            Kind::UpdateOfSharedRow => vec![1],
            Kind::UpdateOfSeveralRows => vec![1, 2, own],
            Kind::Upsert => vec![3, own],
            Kind::FunctionCall => vec![2, 3],
        }
    }

    fn sql(self) -> String {
        let Write { member, number } = self;
        let ids = format!("ARRAY{:?}", self.rows());
        let mark = format!("'{MARK}{member} {number}.'");
        let result = format!("id, counts[{member}]");
        let change = format!("counts[{member}] = c.counts[{member}] + 1, mark = {mark}");
        match self.kind() {
            Kind::UpdateOfOwnRow | Kind::UpdateOfSharedRow | Kind::UpdateOfSeveralRows => {
                format!("UPDATE counters c SET {change} WHERE id = ANY ({ids}) RETURNING {result}")
            }
            Kind::Upsert => format!(
                "INSERT INTO counters AS c SELECT unnest({ids})
                 ON CONFLICT (id) DO UPDATE SET {change} RETURNING {result}"
            ),
            Kind::FunctionCall => format!("SELECT {result} FROM add_one({ids}, {member}, {mark})"),
        }
    }
}

/// What the client of a member knows.
#[derive(Default)]
struct Writer {
    sent: u32,
    acknowledged: Vec<Write>,
    /// What its count may be, by row. That is one value, unless an answer was lost since the last
    /// acknowledged write of the row. Certification keeps a lost write from committing after that.
    counts: BTreeMap<i32, RangeInclusive<i32>>,
}

impl Writer {
    /// Takes the counts that a write has returned; `None` if its outcome is unknown.
    fn ended(&mut self, write: Write, answer: Option<BTreeMap<i32, i32>>) -> Result<(), String> {
        for row in write.rows() {
            let count = self.counts.entry(row).or_insert(0..=0);
            let Some(answer) = &answer else {
                *count = *count.start()..=count.end() + 1;
                continue;
            };
            match answer.get(&row) {
                Some(&found) if count.contains(&(found - 1)) => *count = found..=found,
                found => return Err(format!("row {row} has {found:?} after {count:?}")),
            }
        }
        self.acknowledged.extend(answer.map(|_| write));
        Ok(())
    }
}

/// The clients of a group of three.
#[derive(Default)]
pub struct Counters {
    writers: [Mutex<Writer>; 3],
    /// The first wrong answer or error.
    failure: OnceLock<String>,
}

impl Counters {
    pub fn create(group: &TestGroup) -> Counters {
        group.execute(1, SCHEMA);
        Counters::default()
    }

    fn writer(&self, member: usize) -> MutexGuard<'_, Writer> {
        self.writers[member - 1].lock().expect("no panic")
    }

    /// Runs the client of a member until it is told to stop. It waits while its member is down.
    pub fn write(&self, server: &Server, stop: &AtomicBool) {
        let is_over = || stop.load(Ordering::Relaxed) || self.failure.get().is_some();
        let connect = || {
            let mut client = server.connect("app").ok()?;
            client.batch_execute(BY_INDEX).ok().map(|()| client)
        };
        while !is_over() {
            let session = wait_for(TIMEOUT, || match is_over() {
                true => Some(None),
                false => connect().map(Some),
            });
            if let Some(mut client) = session.flatten()
                && let Err(failure) = self.session(server.number, &mut client)
            {
                self.failure.get_or_init(|| failure);
            }
        }
    }

    fn session(&self, member: usize, client: &mut Client) -> Result<(), String> {
        for _ in 0..WRITES_OF_SESSION {
            let write = {
                let mut writer = self.writer(member);
                writer.sent += 1;
                let number = writer.sent;
                Write { member, number }
            };
            let sql = write.sql();
            let answer = match client.query(&sql, &[]) {
                Ok(rows) => Some(rows.iter().map(|row| (row.get(0), row.get(1))).collect()),
                Err(error) if is_unavailable(&error) || has_lost_locks(&error) => None,
                Err(error) => return Err(format!("{sql}: {error:?}")),
            };
            let is_lost = answer.is_none();
            let ended = self.writer(member).ended(write, answer);
            ended.map_err(|wrong| format!("{sql}: {wrong}"))?;
            if is_lost {
                break;
            }
        }
        Ok(())
    }

    /// Waits until the client of each member that runs has had some writes of each kind.
    pub fn go_on(&self, group: &TestGroup) {
        let done = |member| self.writer(member).acknowledged.len();
        let wanted = |server: &Server| (server.number, done(server.number) + 2 * KINDS.len());
        for (member, wanted) in Vec::from_iter(group.running().map(wanted)) {
            let went_on = wait_for(TIMEOUT, || {
                assert_eq!(self.failure.get(), None);
                (done(member) >= wanted).then_some(())
            });
            went_on.unwrap_or_else(|| panic!("the client of member {member} stands still"));
        }
    }

    /// Each member has the counts that the clients know. They must have stopped.
    pub fn assert_exact(&self, group: &TestGroup) {
        assert_eq!(self.failure.get(), None);
        for number in 1..=3 {
            let sql = "SELECT id, counts FROM counters";
            for row in group.client(number).query(sql, &[]).expect(sql) {
                let (id, counts): (i32, Vec<i32>) = (row.get(0), row.get(1));
                for (member, found) in (1..).zip(counts) {
                    let known = self.writer(member).counts.get(&id).cloned();
                    assert!(
                        known.clone().unwrap_or(0..=0).contains(&found),
                        "member {number}, row {id}: client {member} has {found}, not {known:?}"
                    );
                }
            }
        }
    }
}

fn is_unavailable(error: &Error) -> bool {
    match error.code() {
        Some(state) => UNAVAILABLE.iter().any(|u| state.code().starts_with(u)),
        None => true,
    }
}

/// The only 40001 that a client may get: its member was silent for so long that it lost its locks.
fn has_lost_locks(error: &Error) -> bool {
    (error.as_db_error()).is_some_and(|error| error.message().ends_with("due to lost locks"))
}
