//! Sessions with effects of their own: settings, temporary tables, advisory locks; beside TRUNCATE
//! of a table that all of them read, and sequences that start again. A member on which any of these
//! got in the way of the others would stop.

use super::{Session, Storm};
use postgres::error::SqlState;
use postgres::{Error, Transaction};

const ROWS: i32 = 30;

pub struct Sessions;

impl Storm for Sessions {
    fn name(&self) -> &'static str {
        "sessions"
    }

    fn tables(&self) -> &'static str {
        "CREATE TABLE level (id int4 PRIMARY KEY, n int8 NOT NULL); CREATE TABLE scratch (id int4, n int8); CREATE SEQUENCE number;"
    }

    fn rows(&self) -> String {
        format!("INSERT INTO level SELECT i, 0 FROM generate_series(1, {ROWS}) i")
    }

    fn expected(&self) -> &'static [SqlState] {
        &[SqlState::T_R_DEADLOCK_DETECTED]
    }

    fn transact(&self, session: &mut Session) -> Result<bool, Error> {
        let own = [
            "SET application_name = 'busy'",
            "SET LOCAL work_mem = '1MB'; SELECT count(*) FROM scratch",
            "CREATE TEMP TABLE IF NOT EXISTS mine (n int8); INSERT INTO mine SELECT n FROM scratch",
            "SELECT pg_advisory_xact_lock(7); SELECT count(*) FROM scratch",
            "SELECT pg_advisory_lock(8), pg_advisory_unlock(8); SELECT nextval('number')",
            "INSERT INTO scratch SELECT id, n FROM level",
            "TRUNCATE scratch",
            "ALTER SEQUENCE number RESTART",
            "SELECT count(*) FROM scratch",
            "SELECT nextval('number')",
        ];
        let doing = own[session.below(own.len() as i32) as usize];
        let (from, to) = (1 + session.below(ROWS), 1 + session.below(ROWS));
        let mut t = session.client.transaction()?;
        t.batch_execute(doing)?;
        let sql =
            "UPDATE level SET n = n + CASE id WHEN $1 THEN -1 ELSE 1 END WHERE id IN ($1, $2)";
        let changed = if from == to {
            0
        } else {
            t.execute(sql, &[&from, &to])?
        };
        t.commit()?;
        Ok(changed > 0)
    }

    fn violation(&self, snapshot: &mut Transaction<'_>) -> Result<Option<String>, Error> {
        let sum: i64 = snapshot
            .query_one("SELECT sum(n)::int8 FROM level", &[])?
            .get(0);
        Ok((sum != 0).then(|| format!("the sum is {sum}")))
    }
}
