//! What the clients do, and what each of them checks at once.

use local_group::server::wait_for;
use postgres::{Client, Config, Error, NoTls};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use support::rng::Rng;
use support::{TIMEOUT, TestGroup};

/// Between two steps of a client, so that the load leaves the machine to the members.
const THINK_TIME: Duration = Duration::from_millis(100);
/// Errors that leave nothing of a transaction.
const REFUSALS: [&str; 4] = ["40001", "40P01", "25006", "55P03"];
/// The other ones that a fault may cause, by the beginning of their SQLSTATEs.
const OF_FAULTS: [&str; 5] = ["57", "08", "PR", "55000", "55006"];

/// What a client has heard of a transaction with a row in `ledger`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Told {
    Committed,
    Failed,
    Unknown,
}

/// What the clients of a database know.
#[derive(Default)]
pub struct Ledger {
    pub database: &'static str,
    told: Mutex<BTreeMap<i64, Told>>,
    /// The highest id that was given out, and the highest whose commit was acknowledged.
    given: AtomicI64,
    acknowledged: AtomicI64,
    commits: [AtomicI64; 3],
    /// How often each kind of step has succeeded.
    steps: Mutex<BTreeMap<&'static str, u32>>,
}

impl Ledger {
    pub fn new(database: &'static str) -> Ledger {
        Ledger {
            database,
            ..Ledger::default()
        }
    }

    pub fn told(&self) -> BTreeMap<i64, Told> {
        self.told.lock().expect("no panic").clone()
    }

    fn tell(&self, deed: i64, told: Told) {
        self.told.lock().expect("no panic").insert(deed, told);
    }

    pub fn await_commits(&self, members: &[usize]) {
        let count = |member: &usize| self.commits[member - 1].load(SeqCst);
        let before: Vec<i64> = members.iter().map(count).collect();
        let have_more = || {
            members
                .iter()
                .zip(&before)
                .all(|(m, before)| count(m) > before + 2)
        };
        let went_on = wait_for(TIMEOUT, || have_more().then_some(()));
        went_on.unwrap_or_else(|| {
            panic!(
                "{}: one of members {members:?} commits nothing",
                self.database
            )
        });
    }

    /// Asserts that every kind of step has succeeded.
    pub fn summary(&self) -> String {
        let steps = self.steps.lock().expect("no panic");
        assert_eq!(steps.len(), STEPS.len(), "{steps:?}");
        format!("{steps:?}")
    }
}

type Step = fn(&mut Session<'_>) -> Result<(), Error>;

/// Name, weight and work.
const STEPS: [(&str, u64, Step); 12] = [
    ("transfer", 24, |s| {
        s.transfer("READ COMMITTED").and_then(|deed| s.commit(deed))
    }),
    ("serializable", 8, |s| {
        s.transfer("SERIALIZABLE").and_then(|deed| s.commit(deed))
    }),
    ("prepared", 8, |s| s.two_phase()),
    ("advisory", 10, |s| s.count()),
    ("read", 16, |s| s.read()),
    ("job", 8, |s| {
        s.run("INSERT INTO job DEFAULT VALUES; NOTIFY jobs")?;
        s.run("WITH j AS (DELETE FROM job WHERE id = (SELECT id FROM job FOR UPDATE SKIP LOCKED LIMIT 1) RETURNING id) INSERT INTO done TABLE j")
    }),
    ("foreign key", 8, |s| {
        let [new, old] = [(); 2].map(|()| s.rng.below(4));
        s.run(&format!("INSERT INTO parent VALUES ({new}) ON CONFLICT (id) DO UPDATE SET id = {new}; INSERT INTO child VALUES ({new})"))?;
        s.run(&format!("DELETE FROM parent WHERE id = {old}"))
    }),
    ("large", 2, |s| {
        s.run("SET LOCAL replication_changeset_memory = 64; LOCK bulk IN EXCLUSIVE MODE; UPDATE bulk SET version = version + 1, filler = repeat(md5(version::text), 16)")
    }),
    ("large object", 2, |s| {
        s.run("SELECT lo_unlink(lo_from_bytea(0, 'gone')), lo_from_bytea(0, 'kept')")
    }),
    ("schema", 2, |s| {
        let own = s.own_name();
        s.run(&format!("DROP TABLE IF EXISTS {own}; DROP ROLE IF EXISTS {own}; CREATE ROLE {own}; CREATE TABLE {own} AS TABLE account; GRANT SELECT ON {own} TO {own}"))?;
        s.run("ALTER TABLE account DROP CONSTRAINT IF EXISTS sane, ADD CONSTRAINT sane CHECK (id >= 0)")?;
        s.run(&format!("CREATE INDEX ON {own} (id); TRUNCATE {own}"))
    }),
    ("maintenance", 2, |s| {
        s.run("VACUUM ANALYZE account, bulk")
            .and_then(|()| s.run("REINDEX TABLE parent"))
    }),
    ("database", 1, |s| {
        let own = s.own_name();
        s.run(&format!("DROP DATABASE IF EXISTS {own}"))?;
        s.run(&format!("CREATE DATABASE {own}"))
    }),
];

fn is_refusal(error: &Error) -> bool {
    error
        .code()
        .is_some_and(|code| REFUSALS.contains(&code.code()))
}

/// A client of one member. It connects again after any error.
pub struct Session<'a> {
    group: &'a TestGroup,
    member: usize,
    ledger: &'a Ledger,
    rng: Rng,
    client: Option<Client>,
    /// Whether the member has said that it, or another one, may show old data.
    is_warned: Arc<AtomicBool>,
    steps: usize,
}

impl<'a> Session<'a> {
    pub fn new(group: &'a TestGroup, member: usize, ledger: &'a Ledger, rng: Rng) -> Self {
        Session {
            group,
            member,
            ledger,
            rng,
            client: None,
            is_warned: Arc::default(),
            steps: 0,
        }
    }

    fn connect(&self) -> Result<Client, Error> {
        let mut config: Config = self.group.servers[self.member - 1]
            .url(self.ledger.database)
            .parse()?;
        let is_warned = self.is_warned.clone();
        config.notice_callback(move |notice| {
            is_warned.fetch_or(notice.severity() == "WARNING", SeqCst);
        });
        // Whoever waits for a prepared transaction must get round to deciding it.
        config.options("-c lock_timeout=3s").connect(NoTls)
    }

    pub fn step(&mut self) {
        std::thread::sleep(THINK_TIME);
        if self.is_warned.swap(false, SeqCst) || self.client.is_none() {
            self.client = self.connect().ok();
        }
        if self.client.is_none() {
            return;
        }
        // Each kind comes once at the beginning.
        let weighted: Vec<usize> = (0..STEPS.len())
            .flat_map(|nth| (0..STEPS[nth].1).map(move |_| nth))
            .collect();
        let (name, _, step) = STEPS
            .get(self.steps)
            .unwrap_or_else(|| &STEPS[self.rng.pick(&weighted)]);
        self.steps += 1;
        match decide(self.client()).and_then(|()| step(self)) {
            Ok(()) => {
                *self
                    .ledger
                    .steps
                    .lock()
                    .expect("no panic")
                    .entry(name)
                    .or_default() += 1
            }
            Err(error) => {
                let is_of_fault = error
                    .code()
                    .is_none_or(|code| OF_FAULTS.iter().any(|c| code.code().starts_with(c)));
                assert!(
                    is_refusal(&error) || is_of_fault,
                    "member {}: {name}: {error:?}",
                    self.member
                );
                self.client = None;
            }
        }
    }

    fn client(&mut self) -> &mut Client {
        self.client.as_mut().expect("a step has a session")
    }

    fn run(&mut self, sql: &str) -> Result<(), Error> {
        self.client().batch_execute(sql)
    }

    fn number(&mut self, sql: &str) -> Result<i64, Error> {
        Ok(self.client().query_one(sql, &[])?.get(0))
    }

    fn own_name(&self) -> String {
        format!("of_{}_{}", self.ledger.database, self.member)
    }

    /// Writes a row into the ledger. Returns its deed and its id.
    fn note(&mut self, accounts: &str) -> Result<(i64, i64), Error> {
        static NEXT: AtomicI64 = AtomicI64::new(1);
        let (deed, before) = (NEXT.fetch_add(1, SeqCst), self.ledger.given.load(SeqCst));
        self.ledger.tell(deed, Told::Failed);
        let id = self.number(&format!(
            "INSERT INTO ledger VALUES (DEFAULT, {deed}, {accounts}) RETURNING id"
        ))?;
        assert!(
            id > before,
            "member {}: id {id} comes after {before}",
            self.member
        );
        self.ledger.given.fetch_max(id, SeqCst);
        Ok((deed, id))
    }

    fn commit(&mut self, (deed, id): (i64, i64)) -> Result<(), Error> {
        let unknown = |error: &Error| {
            if is_refusal(error) {
                Told::Failed
            } else {
                Told::Unknown
            }
        };
        self.run("COMMIT")
            .inspect_err(|error| self.ledger.tell(deed, unknown(error)))?;
        self.ledger.tell(deed, Told::Committed);
        self.ledger.commits[self.member - 1].fetch_add(1, SeqCst);
        if !self.is_warned.load(SeqCst) {
            self.ledger.acknowledged.fetch_max(id, SeqCst);
        }
        Ok(())
    }

    fn transfer(&mut self, level: &str) -> Result<(i64, i64), Error> {
        let payer = self.rng.below(9);
        let payee = self.rng.between(payer + 1, 9);
        self.run(&format!("BEGIN ISOLATION LEVEL {level}"))?;
        let balance = self.number(&format!(
            "SELECT balance FROM account WHERE id = {payer} FOR UPDATE"
        ))?;
        self.run(&format!(
            "UPDATE account SET balance = {balance} - 1 WHERE id = {payer};
             SAVEPOINT s; UPDATE account SET balance = 0 WHERE id = {payee}; ROLLBACK TO s;
             UPDATE account SET balance = balance + 1 WHERE id = {payee}"
        ))?;
        self.note(&format!("{payer}, {payee}"))
    }

    /// Only the advisory lock keeps an increment from being lost.
    fn count(&mut self) -> Result<(), Error> {
        self.run("BEGIN; SELECT pg_advisory_xact_lock(1)")?;
        let n = self.number("SELECT n FROM counter")?;
        self.run(&format!("UPDATE counter SET n = {n} + 1"))?;
        self.note("NULL, NULL").and_then(|deed| self.commit(deed))
    }

    fn read(&mut self) -> Result<(), Error> {
        let acknowledged = self.ledger.acknowledged.load(SeqCst);
        let seen = self.number("SELECT coalesce(max(id), 0) FROM ledger")?;
        assert!(
            seen >= acknowledged || self.is_warned.load(SeqCst),
            "member {} lacks id {acknowledged}",
            self.member
        );
        for zero in [
            "SELECT sum(balance)::int8 FROM account",
            "SELECT max(version) - min(version) + abs(count(*) - 300) FROM bulk",
            "SELECT count(*) FROM child WHERE parent NOT IN (TABLE parent)",
        ] {
            assert_eq!(self.number(zero)?, 0, "member {}: {zero}", self.member);
        }
        Ok(())
    }

    /// The decision is made beforehand, so others can carry it out if this member stands still.
    fn two_phase(&mut self) -> Result<(), Error> {
        let (deed, _) = self.transfer("READ COMMITTED")?;
        let commits = self.rng.per_mille(800);
        let prepared = self.run(&format!(
            "PREPARE TRANSACTION '{} {deed}'",
            if commits { "COMMIT" } else { "ROLLBACK" }
        ));
        self.ledger.tell(
            deed,
            match &prepared {
                Ok(()) if commits => Told::Committed,
                Err(error) if commits && !is_refusal(error) => Told::Unknown,
                _ => Told::Failed,
            },
        );
        prepared
    }
}

/// Finishes the prepared transactions of all clients as their names say.
pub fn decide(client: &mut Client) -> Result<(), Error> {
    let decisions = "SELECT format('%s PREPARED %L', split_part(gid, ' ', 1), gid) FROM pg_prepared_xacts WHERE database = current_database()";
    for row in client.query(decisions, &[])? {
        match client.batch_execute(row.get(0)) {
            // Another client was quicker.
            Err(error) if error.code().is_some_and(|code| code.code() == "42704") => {}
            done => done?,
        }
    }
    Ok(())
}

/// Reads the failover slot on a member, if that is possible now, and then confirms what it has got.
pub fn consume(group: &TestGroup, member: usize, deeds: &mut BTreeSet<i64>) -> Option<()> {
    let mut client = group.servers[member - 1].connect("app").ok()?;
    let changes = r"SELECT lsn::text, substring(data, 'ledger: INSERT.* deed\[bigint\]:(\d+)')::int8 FROM pg_logical_slot_peek_changes('changes', NULL, NULL)";
    let rows = client.query(changes, &[]).ok()?;
    deeds.extend(rows.iter().filter_map(|row| row.get::<_, Option<i64>>(1)));
    let last: &str = rows.last()?.get(0);
    client
        .batch_execute(&format!(
            "SELECT pg_replication_slot_advance('changes', '{last}')"
        ))
        .ok()
}
