//! The steps of a move. Each can be repeated after an interruption.

use super::checks::Errors;
use super::end::{MoveSide, THIS_DATABASE};
use super::{checks, contents};
use crate::arguments::MoveStep;
use crate::connect::parse;
use crate::wait::{POLL_INTERVAL, pause_after};
use local_group::Result;
use postgres_protocol::escape::escape_literal;
use std::time::{Duration, Instant};

/// The first table has one row, which travels like any other. So a new mark at the subscriber says
/// that all earlier transactions are there, whatever positions the publisher uses.
///
/// A schema change can change rows, which logical replication does not carry. So the trigger notes
/// each, until a comparison has found the rows equal.
const OWN_OBJECTS: &str = "DROP SCHEMA IF EXISTS pgr_move CASCADE; CREATE SCHEMA pgr_move;
    CREATE TABLE pgr_move.state (mark uuid PRIMARY KEY, connection_limit int4 NOT NULL);
    CREATE TABLE pgr_move.altered (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), name text NOT NULL);
    CREATE FUNCTION pgr_move.note() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
        SET search_path = pg_catalog, pg_temp AS $$ BEGIN
        INSERT INTO pgr_move.altered (name) SELECT DISTINCT objid::regclass::text FROM pg_event_trigger_ddl_commands()
        WHERE classid = 'pg_class'::regclass AND object_type IN ('table', 'table column') AND schema_name <> 'pg_temp'; END $$;
    CREATE EVENT TRIGGER pgr_move ON ddl_command_end
        WHEN TAG IN ('ALTER TABLE', 'CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO') EXECUTE FUNCTION pgr_move.note();
    ALTER EVENT TRIGGER pgr_move ENABLE ALWAYS;
    DROP PUBLICATION IF EXISTS pgr_move; CREATE PUBLICATION pgr_move FOR ALL TABLES";
const MARK: &str = "SELECT mark FROM pgr_move.state";
/// Whether the move has begun with `--run-as-owner`, which also holds for the way back. Other roles
/// can make such a schema, too.
const RUNS_AS_OWNER: &str = "EXISTS (SELECT FROM pg_namespace n JOIN pg_roles r ON r.oid = nspowner
    WHERE nspname = 'pgr_move' AND rolsuper AND obj_description(n.oid, 'pg_namespace') = 'run_as_owner')";
/// The database's own value would be lost when it is opened.
const IS_READ_ONLY: &str = "EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase,
    unnest(setconfig) s WHERE (datname, setrole) = (current_database(), 0) AND s = 'default_transaction_read_only=on')";
const NO_MOVE: &str = "it gets no rows from --from; `pgr move start` begins a move";

struct Move {
    from: MoveSide,
    to: MoveSide,
    timeout: Duration,
    runs_as_owner: bool,
}

pub fn run(
    step: MoveStep,
    from: &str,
    to: &str,
    timeout: Duration,
    runs_as_owner: bool,
) -> Result<()> {
    let mut this = Move {
        from: MoveSide::connect("--from", from)?,
        to: MoveSide::connect("--to", to)?,
        timeout,
        runs_as_owner,
    };
    this.runs_as_owner |= this.from.holds(RUNS_AS_OWNER)? || this.to.holds(RUNS_AS_OWNER)?;
    match step {
        MoveStep::Start => this.start(from),
        MoveStep::Status => this.status(),
        MoveStep::Compare => this.compare(),
        MoveStep::Switch => this.switch(to),
        MoveStep::Finish => this.finish(),
    }
}

impl Move {
    fn start(&mut self, source: &str) -> Result<()> {
        let Move {
            from,
            to,
            timeout,
            runs_as_owner,
        } = self;
        if !to.subscribes()? {
            if from.subscribes()? || from.is_closed()? || from.holds(IS_READ_ONLY)? {
                return Err(from.error(
                    "the database is closed to clients, read-only, or the target of a move",
                ));
            }
            checks::fit(from, to, *runs_as_owner)?;
            checks::is_empty(to)?;
            to.close(*timeout)?;
            // The first look keeps a database in use from being closed; only this one is final.
            checks::is_empty(to)?;
            to.execute(OWN_OBJECTS)?;
            if *runs_as_owner {
                to.execute("COMMENT ON SCHEMA pgr_move IS 'run_as_owner'")?;
            }
            from.execute(&format!(
                "{OWN_OBJECTS}; INSERT INTO pgr_move.state
                 SELECT gen_random_uuid(), datconnlimit
                 FROM pg_database WHERE oid = {THIS_DATABASE}"
            ))?;
            subscribe(to, from, source, true, *runs_as_owner)?;
        }
        let (begun, mut said, mut errors) = (Instant::now(), 0, Errors::watch(to)?);
        while let tables @ [first, ..] = &checks::being_copied(from, to)?[..] {
            if std::mem::replace(&mut said, tables.len()) != tables.len() {
                outln!("tables left to copy: {said}, such as {first}");
                errors.forget()?;
            }
            if let Err(error) = errors.check(&format!("to copy {}", tables.join(", "))) {
                return checks::fit(from, to, *runs_as_owner).and(Err(error));
            }
            std::thread::sleep(pause_after(begun));
        }
        for mut server in to.servers()? {
            server.execute("ANALYZE")?;
        }
        outln!("all tables are copied, and changes follow");
        Ok(())
    }

    /// Fails if a switch could not begin.
    fn status(&mut self) -> Result<()> {
        if self.from.subscribes()? {
            std::mem::swap(&mut self.from, &mut self.to);
        }
        for end in [&mut self.from, &mut self.to] {
            let state = if end.is_closed()? { "closed" } else { "open" };
            outln!("{} is {state}", end.flag);
        }
        self.check_fit()?;
        self.check_unaltered()?;
        let begun = Instant::now();
        self.catch_up()?;
        let (from, to, seconds) = (self.from.flag, self.to.flag, begun.elapsed().as_secs_f64());
        outln!("{to} follows {from}, and is {seconds:.1} s behind");
        Ok(())
    }

    fn compare(&mut self) -> Result<()> {
        self.check_following()?;
        let mut reader = self.from.servers()?.swap_remove(0);
        let begun = Instant::now();
        self.with_source_closed(|this| {
            let snapshot = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT";
            reader
                .execute(snapshot)
                .and_then(|()| this.to.execute(snapshot))
        })?;
        self.from.open()?;
        outln!(
            "clients were kept out for {:.1} s",
            begun.elapsed().as_secs_f64()
        );
        contents::compare(&mut reader, &mut self.to)?;
        // Those of the snapshots.
        let notes = "SELECT coalesce(array_agg(id), '{}') FROM pgr_move.altered";
        let (here, there) = (reader.value(notes)?, self.to.value(notes)?);
        self.to.execute("COMMIT")?;
        for (end, ids) in [(&mut self.from, here), (&mut self.to, there)] {
            let ids = escape_literal(&ids);
            end.execute(&format!(
                "DELETE FROM pgr_move.altered WHERE id = ANY ({ids})"
            ))?;
        }
        Ok(())
    }

    fn check_unaltered(&mut self) -> Result<()> {
        let what = "run `pgr move compare` first, because a schema change may have changed rows of";
        let tables = "SELECT DISTINCT name FROM pgr_move.altered ORDER BY 1";
        self.from.refuse(what, tables)?;
        self.to.refuse(what, tables)
    }

    fn switch(&mut self, target: &str) -> Result<()> {
        let mut begun = Instant::now();
        if self.to.subscribes()? {
            self.check_following()?;
            self.check_unaltered()?;
            self.check_way_back(target)?;
            contents::refresh_views(&mut self.from, &mut self.to)?;
            self.catch_up()?;
            begun = Instant::now();
            self.with_source_closed(|this| {
                checks::fit(&mut this.from, &mut this.to, this.runs_as_owner)?;
                this.check_unaltered()?;
                contents::carry_sequences(&mut this.from, &mut this.to)
            })?;
            self.to
                .execute("DROP SUBSCRIPTION pgr_move")
                .inspect_err(say_closed)?;
        }
        let Move {
            from,
            to,
            runs_as_owner,
            ..
        } = self;
        if !from.subscribes()? {
            if !(from.is_closed()? && to.is_closed()? && from.value(MARK)? == to.value(MARK)?) {
                return Err(to.error(NO_MOVE));
            }
            subscribe(from, to, target, false, *runs_as_owner).inspect_err(say_closed)?;
        } else if !to.is_closed()? {
            outln!("--to is open already");
            return Ok(());
        }
        to.open().inspect_err(say_closed)?;
        outln!(
            "--to is open; clients were kept out for {:.1} s",
            begun.elapsed().as_secs_f64()
        );
        Ok(())
    }

    fn finish(&mut self) -> Result<()> {
        if self.from.is_closed()? && self.to.is_closed()? {
            return Err(self
                .to
                .error("both ends are closed; repeat the step that was interrupted"));
        }
        for sql in [
            "DROP SUBSCRIPTION IF EXISTS pgr_move",
            "DROP PUBLICATION IF EXISTS pgr_move; DROP SCHEMA IF EXISTS pgr_move CASCADE",
        ] {
            self.from.execute(sql)?;
            self.to.execute(sql)?;
        }
        Ok(())
    }

    fn check_fit(&mut self) -> Result<()> {
        if !self.to.subscribes()? {
            return Err(self.to.error(NO_MOVE));
        }
        checks::fit(&mut self.from, &mut self.to, self.runs_as_owner)?;
        if let Some(table) = checks::being_copied(&mut self.from, &mut self.to)?.first() {
            return Err(self
                .to
                .error(format!("table {table} is still being copied")));
        }
        Ok(())
    }

    fn check_following(&mut self) -> Result<()> {
        self.check_fit()?;
        // An interrupted DROP SUBSCRIPTION leaves that of a group disabled.
        self.to.execute("ALTER SUBSCRIPTION pgr_move ENABLE")?;
        self.catch_up()
    }

    /// Finds out, while clients still write, whether the source can log in at the target.
    fn check_way_back(&mut self, target: &str) -> Result<()> {
        let (connection, _) = way_to(&self.to, target, &mut self.from)?;
        self.from.execute(&format!(
            "BEGIN; CREATE SUBSCRIPTION pgr_move CONNECTION {} PUBLICATION pgr_move
             WITH (create_slot = false, enabled = false, slot_name = NONE); ROLLBACK",
            escape_literal(&connection)
        ))
    }

    /// Works while both ends have the same rows. A failure opens the source again.
    fn with_source_closed(&mut self, work: impl FnOnce(&mut Move) -> Result<()>) -> Result<()> {
        let closed = self.from.close(self.timeout);
        let done = closed
            .and_then(|()| self.catch_up())
            .and_then(|()| work(self));
        if done.is_err() {
            self.from.open().inspect_err(say_closed)?;
        }
        done
    }

    fn catch_up(&mut self) -> Result<()> {
        let renew = "UPDATE pgr_move.state SET mark = gen_random_uuid() RETURNING mark";
        let (mark, begun) = (self.from.value(renew)?, Instant::now());
        let mut errors = None;
        while mark.is_empty() || self.to.value(MARK)? != mark {
            match &mut errors {
                None if begun.elapsed() < Duration::from_secs(1) => {}
                None => errors = Some(Errors::watch(&mut self.to)?),
                Some(errors) => errors.check("to apply a change")?,
            }
            if begun.elapsed() > self.timeout {
                return Err(self
                    .to
                    .error("it has not caught up in time; its log may say why"));
            }
            std::thread::sleep(POLL_INTERVAL / 10);
        }
        Ok(())
    }
}

fn say_closed<E>(_: &E) {
    eprintln!(
        "pgr: both ends may be closed; repeat the command, or switch with --from and --to swapped"
    );
}

fn subscribe(
    subscriber: &mut MoveSide,
    publisher: &mut MoveSide,
    connection: &str,
    copies: bool,
    runs_as_owner: bool,
) -> Result<()> {
    let slot = format!(
        "pgr_move_{}",
        publisher.value(&format!("SELECT {THIS_DATABASE}"))?
    );
    // An interrupted attempt may have left it.
    publisher.execute(&format!(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
         WHERE slot_name = '{slot}'"
    ))?;
    let (connection, fails_over) = way_to(publisher, connection, subscriber)?;
    // Earlier versions always do that.
    let has_choice = subscriber.holds("current_setting('server_version_num')::int4 >= 160000")?;
    subscriber.execute(&format!(
        "CREATE SUBSCRIPTION pgr_move CONNECTION {} PUBLICATION pgr_move
         WITH (slot_name = '{slot}', copy_data = {copies}{}{})",
        escape_literal(&connection),
        if fails_over { ", failover = true" } else { "" },
        if runs_as_owner && has_choice {
            ", run_as_owner = true"
        } else {
            ""
        }
    ))
}

/// The connection string for a subscriber, and whether it may change members. The subscriber has
/// neither our environment nor our password file, and an older libpq refuses our defaults.
fn way_to(
    publisher: &MoveSide,
    connection: &str,
    subscriber: &mut MoveSide,
) -> Result<(String, bool)> {
    let fails_over = publisher.is_group
        && subscriber.holds("current_setting('server_version_num')::int4 >= 170000")?;
    let (all, same) = (
        publisher.session.conninfo(),
        publisher.session.same_server(),
    );
    let (mut way, hosts) = (parse(connection)?, if fails_over { &all } else { &same });
    for (source, keywords) in [
        (hosts, &["host", "port"][..]),
        (&same, &["user", "password", "dbname", "sslmode"]),
    ] {
        for keyword in keywords {
            way = way.with(keyword, source.get(keyword).unwrap_or_default());
        }
    }
    if fails_over {
        way = way
            .with("target_session_attrs", "read-write")
            // The publisher may be closed.
            .with("options", "-c default_transaction_read_only=off")
            .with("load_balance_hosts", "random");
    }
    Ok((way.to_text(), fails_over))
}
