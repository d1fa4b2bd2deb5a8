//! What would break a move, or the application during it.

use super::contents::TABLES;
use super::end::MoveSide;
use local_group::Result;
use std::collections::BTreeSet;

/// Both ends publish at some time, so both must be fit for that.
pub fn fit(from: &mut MoveSide, to: &mut MoveSide) -> Result<()> {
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
    }
    let relations = "SELECT oid::regclass FROM pg_class WHERE relkind IN ('r', 'S', 'm')
        AND relpersistence <> 't' AND oid >= 16384
        AND relnamespace::regnamespace::text <> 'pgr_move'";
    let [here, there] = [from.list(relations)?, to.list(relations)?].map(BTreeSet::from_iter);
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

/// Names what logical replication leaves out.
pub fn print_unmoved(from: &mut MoveSide) -> Result<()> {
    let unmoved = "SELECT 'the rows of unlogged table ' || oid::regclass FROM pg_class
        WHERE relkind = 'r' AND relpersistence = 'u' UNION ALL
        SELECT count(*) || ' large objects' FROM pg_largeobject_metadata HAVING count(*) > 0";
    for what in from.list(unmoved)? {
        println!("not moved: {what}");
    }
    Ok(())
}
