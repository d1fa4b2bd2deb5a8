//! What would break a move, or the application during it.

use super::contents::TABLES;
use super::end::{MoveSide, THIS_DATABASE};
use local_group::Result;
use pgr_core::datadir::group_file::SUBSCRIPTION_ERROR;
use std::collections::BTreeSet;

/// From version 16 on, a subscription writes as the owner of a table, and refuses policies.
const FORCES_SECURITY: &str = "relrowsecurity AND relforcerowsecurity
    AND current_setting('server_version_num')::int4 >= 160000
    AND relowner NOT IN (SELECT oid FROM pg_roles WHERE rolsuper OR rolbypassrls)";
const FORCED_SECURITY: &str = "tables with FORCE ROW LEVEL SECURITY need --run-as-owner, \
    with which the triggers and index functions of all tables run as a superuser";

/// Both ends publish at some time, so both must be fit for that.
pub fn fit(from: &mut MoveSide, to: &mut MoveSide, runs_as_owner: bool) -> Result<()> {
    let keyless =
        format!("{TABLES} AND relreplident <> 'f' AND pg_get_replica_identity_index(oid) IS NULL");
    for end in [&mut *from, &mut *to] {
        for mut server in end.servers()? {
            if !server.holds("current_setting('wal_level') = 'logical'")? {
                return Err(end.error("every server needs wal_level = logical"));
            }
        }
        let what = "UPDATE and DELETE would fail without a primary key or REPLICA IDENTITY FULL";
        end.refuse(what, &keyless)?;
        if !runs_as_owner {
            end.refuse(FORCED_SECURITY, &format!("{TABLES} AND {FORCES_SECURITY}"))?;
        }
    }
    all_can_move(from)?;
    let relations = "SELECT oid::regclass FROM pg_class WHERE relkind IN ('r', 'S', 'm')
        AND relpersistence <> 't' AND oid >= 16384
        AND relnamespace::regnamespace::text <> 'pgr_move'";
    let columns = format!(
        "SELECT format('%s.%I %s', attrelid::regclass, attname, format_type(atttypid, atttypmod))
         FROM pg_attribute WHERE attrelid IN ({relations} AND relkind = 'r') AND attnum > 0 AND NOT attisdropped"
    );
    (([relations, &columns]).iter()).try_for_each(|names| have_equal(from, to, names))
}

fn have_equal(from: &mut MoveSide, to: &mut MoveSide, names: &str) -> Result<()> {
    let [here, there] = [from.list(names)?, to.list(names)?].map(BTreeSet::from_iter);
    match Vec::from_iter(here.symmetric_difference(&there).cloned()).join(", ") {
        names if names.is_empty() => Ok(()),
        names => Err(to.error(format!("the schemas differ, only one end has: {names}"))),
    }
}

/// The first copy would double rows that are there.
pub fn is_empty(to: &mut MoveSide) -> Result<()> {
    for table in to.list(TABLES)? {
        if to.holds(&format!("EXISTS (SELECT FROM ONLY {table})"))? {
            return Err(to.error(format!("table {table} has rows, but must be empty")));
        }
    }
    Ok(())
}

/// The tables whose first copy has not ended. Fails if one will never get its rows.
pub fn being_copied(from: &mut MoveSide, to: &mut MoveSide) -> Result<Vec<String>> {
    let subscribed = "SELECT srrelid::regclass FROM pg_subscription_rel
        JOIN pg_subscription s ON s.oid = srsubid WHERE subname = 'pgr_move'";
    let known = BTreeSet::from_iter(to.list(subscribed)?);
    if let Some(new) = from
        .list(TABLES)?
        .iter()
        .find(|table| !known.contains(*table))
    {
        let cure = "ALTER SUBSCRIPTION pgr_move REFRESH PUBLICATION";
        return Err(to.error(format!("table {new} is new; run {cure}")));
    }
    to.list(&format!("{subscribed} AND srsubstate <> 'r' ORDER BY 1"))
}

/// Refuses what logical replication leaves out.
pub fn all_can_move(from: &mut MoveSide) -> Result<()> {
    from.refuse(
        "the rows of unlogged tables can't be moved; run ALTER TABLE ... SET LOGGED on these",
        "SELECT oid::regclass FROM pg_class WHERE relkind = 'r' AND relpersistence = 'u'",
    )?;
    from.refuse(
        "large objects can't be moved while clients write; use a dump, because there are",
        "SELECT count(*) FROM pg_largeobject_metadata HAVING count(*) > 0",
    )
}

/// Watches whether a subscription's workers fail again and again.
pub struct Errors {
    servers: Vec<MoveSide>,
    before: u64,
}

impl Errors {
    /// Workers begin again after five seconds. Fewer errors than this may pass by themselves.
    const PASSING: u64 = 3;

    pub fn watch(subscriber: &mut MoveSide) -> Result<Errors> {
        let mut errors = Errors {
            servers: subscriber.servers()?,
            before: 0,
        };
        errors.forget().map(|()| errors)
    }

    /// Called when there is progress.
    pub fn forget(&mut self) -> Result<()> {
        self.count().map(|count| self.before = count)
    }

    /// Fails if the subscription does not get on with `work`.
    pub fn check(&mut self, work: &str) -> Result<()> {
        if self.count()? < self.before + Self::PASSING {
            return Ok(());
        }
        let cause = self
            .last()
            .unwrap_or_else(|| "the server's log has the error".into());
        Err(self.servers[0].error(format!(
            "the subscription fails again and again {work}: {cause}"
        )))
    }

    /// The newest error that a member has kept. Stock servers keep none.
    fn last(&mut self) -> Option<String> {
        let sql = format!(
            "SELECT extract(epoch FROM modification), substr(note, length(s.oid::text) + 2)
             FROM pg_subscription s, pg_stat_file('{SUBSCRIPTION_ERROR}'), pg_read_file('{SUBSCRIPTION_ERROR}') note
             WHERE (subname, subdbid) = ('pgr_move', {THIS_DATABASE}) AND note LIKE s.oid || ' %'"
        );
        let servers = self.servers.iter_mut().filter(|server| server.is_group);
        let notes = servers.filter_map(|server| server.query(&sql).ok()?.pop());
        let newest = notes.max_by_key(|note| note.text(0).to_owned())?;
        Some(newest.text(1).into())
    }

    fn count(&mut self) -> Result<u64> {
        let sql = format!(
            "SELECT apply_error_count + sync_error_count FROM pg_stat_subscription_stats
             JOIN pg_subscription s ON s.oid = subid
             WHERE (s.subname, subdbid) = ('pgr_move', {THIS_DATABASE})"
        );
        let counts = self.servers.iter_mut().map(|server| server.value(&sql));
        counts.map(|count| Ok(count?.parse().unwrap_or(0))).sum()
    }
}
