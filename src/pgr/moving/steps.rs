//! The steps of a move. Each can be repeated after an interruption.

use super::end::{MoveSide, THIS_DATABASE};
use super::{checks, contents};
use crate::arguments::MoveStep;
use crate::connect::literal;
use crate::connect::parse;
use crate::wait::{POLL_INTERVAL, pause_after};
use local_group::Result;
use std::time::{Duration, Instant};

/// The table has one row, which travels like any other. So a new mark at the subscriber says that
/// all earlier transactions are there, whatever positions the publisher uses.
const OWN_OBJECTS: &str = "DROP SCHEMA IF EXISTS pgr_move CASCADE; CREATE SCHEMA pgr_move;
    CREATE TABLE pgr_move.state (mark uuid PRIMARY KEY, connection_limit int4 NOT NULL);
    DROP PUBLICATION IF EXISTS pgr_move; CREATE PUBLICATION pgr_move FOR ALL TABLES";
const MARK: &str = "SELECT mark FROM pgr_move.state";
const NO_MOVE: &str = "it gets no rows from --from; `pgr move start` begins a move";

struct Move {
    from: MoveSide,
    to: MoveSide,
    timeout: Duration,
}

pub fn run(step: MoveStep, from: &str, to: &str, timeout: Duration) -> Result<()> {
    let mut this = Move {
        from: MoveSide::connect("--from", from)?,
        to: MoveSide::connect("--to", to)?,
        timeout,
    };
    match step {
        MoveStep::Start => this.start(from),
        MoveStep::Compare => this.compare(),
        MoveStep::Switch => this.switch(to),
        MoveStep::Finish => this.finish(),
    }
}

impl Move {
    fn start(&mut self, source: &str) -> Result<()> {
        let Move { from, to, timeout } = self;
        if !to.subscribes()? {
            if from.subscribes()? || from.is_closed()? {
                return Err(
                    from.error("the database is closed to clients, or the target of a move")
                );
            }
            checks::fit(from, to)?;
            checks::is_empty(to)?;
            to.close(*timeout)?;
            // The first look keeps a database in use from being closed; only this one is final.
            checks::is_empty(to)?;
            to.execute(OWN_OBJECTS)?;
            from.execute(&format!(
                "{OWN_OBJECTS}; INSERT INTO pgr_move.state
                 SELECT gen_random_uuid(), datconnlimit
                 FROM pg_database WHERE oid = {THIS_DATABASE}"
            ))?;
            subscribe(to, from, source, true)?;
        }
        checks::print_unmoved(from)?;
        let (begun, mut said) = (Instant::now(), 0);
        while let tables @ [first, ..] = &checks::being_copied(from, to)?[..] {
            if std::mem::replace(&mut said, tables.len()) != tables.len() {
                println!("tables left to copy: {said}, such as {first}");
            }
            std::thread::sleep(pause_after(begun));
        }
        for mut server in to.servers()? {
            server.execute("ANALYZE")?;
        }
        println!("all tables are copied, and changes follow");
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
        println!(
            "clients were kept out for {:.1} s",
            begun.elapsed().as_secs_f64()
        );
        contents::compare(&mut reader, &mut self.to)
    }

    fn switch(&mut self, target: &str) -> Result<()> {
        let mut begun = Instant::now();
        if self.to.subscribes()? {
            self.check_following()?;
            checks::print_unmoved(&mut self.from)?;
            self.check_way_back(target)?;
            contents::refresh_views(&mut self.from, &mut self.to)?;
            self.catch_up()?;
            begun = Instant::now();
            self.with_source_closed(|this| {
                contents::carry_sequences(&mut this.from, &mut this.to)
            })?;
            self.to
                .execute("DROP SUBSCRIPTION pgr_move")
                .inspect_err(say_closed)?;
        }
        let Move { from, to, .. } = self;
        if !from.subscribes()? {
            if !(from.is_closed()? && to.is_closed()? && from.value(MARK)? == to.value(MARK)?) {
                return Err(to.error(NO_MOVE));
            }
            subscribe(from, to, target, false).inspect_err(say_closed)?;
        } else if !to.is_closed()? {
            println!("--to is open already");
            return Ok(());
        }
        to.open().inspect_err(say_closed)?;
        println!(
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

    fn check_following(&mut self) -> Result<()> {
        if !self.to.subscribes()? {
            return Err(self.to.error(NO_MOVE));
        }
        checks::fit(&mut self.from, &mut self.to)?;
        if let Some(table) = checks::being_copied(&mut self.from, &mut self.to)?.first() {
            return Err(self
                .to
                .error(format!("table {table} is still being copied")));
        }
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
            literal(&connection)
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
        while mark.is_empty() || self.to.value(MARK)? != mark {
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
    subscriber.execute(&format!(
        "CREATE SUBSCRIPTION pgr_move CONNECTION {} PUBLICATION pgr_move
         WITH (slot_name = '{slot}', copy_data = {copies}{})",
        literal(&connection),
        if fails_over { ", failover = true" } else { "" }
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
            .with("load_balance_hosts", "random");
    }
    Ok((way.to_text(), fails_over))
}
