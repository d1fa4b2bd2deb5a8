//! Compares all members: the schema; the rows of each table, whatever their physical order; the
//! values of sequences; and what indexes find. Then checks the storage of each.

use super::libpq::{self, Connection, Row};
use super::owner::{NEEDS_SUPERUSER, RIGHTS, Rights};
use super::report::Report;
use super::row_merge::Merge;
use super::server::{Server, pause_briefly};
use super::{LocalGroup, LocalGroupError, Result, catalogs, indexes, scope, storage};
use pgr_core::row::text;
use postgres_protocol::escape::escape_identifier;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Settings for long reads, whatever a member has configured. Functions of indexes may read the
/// last ones.
const SETTINGS: [(&str, &str); 13] = [
    // Members are compared at one GID, also if they have no majority.
    ("replication_consistency", "eventual"),
    // Policies, constraints and views have users' code. A view may have taken the name of a table.
    ("row_security", "off"),
    ("constraint_exclusion", "off"),
    ("restrict_nonsystem_relation_kind", "view, foreign-table"),
    ("statement_timeout", "0"),
    ("transaction_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
    ("idle_session_timeout", "0"),
    ("work_mem", "64MB"),
    ("default_text_search_config", "pg_catalog.english"),
    ("lc_numeric", "C"),
    ("lc_time", "C"),
    ("xmlbinary", "base64"),
];

struct Table {
    name: String,
    /// Text after FROM in a query.
    source: String,
    /// What is printed of a row of `source`, which is called `t`.
    columns: String,
    key: Option<String>,
    rights: Rights,
}

impl Table {
    /// Returns a query for the key and the text of each row, which works until [`Table::close`].
    fn open(&self, snapshot: &mut Connection) -> libpq::Result<String> {
        let key = self
            .key
            .as_ref()
            .map_or("''".to_owned(), |k| format!("ROW({k})::text"));
        let query =
            |source: &str| format!("SELECT {key}, ROW({})::text FROM {source} t", self.columns);
        let (first, query) = self.rights.lend(&self.source, query);
        if self.rights != Rights::Own {
            snapshot.execute(&format!("SAVEPOINT reading; {first}"))?;
        }
        Ok(query)
    }

    fn close(&self, snapshot: &mut Connection) -> libpq::Result<()> {
        if self.rights == Rights::Own {
            return Ok(());
        }
        snapshot.execute("ROLLBACK TO reading; RELEASE reading")
    }
}

/// Catalogs with user data: name, text after FROM, and key. Roles are compared by name.
const LARGE_OBJECTS: [(&str, &str, &str); 2] = [
    ("pg_largeobject", "pg_largeobject", "t.loid, t.pageno"),
    (
        "pg_largeobject_metadata",
        "(SELECT oid, lomowner::regrole, lomacl FROM pg_largeobject_metadata)",
        "t.oid",
    ),
];

/// Members to compare.
#[derive(Default)]
pub struct Members {
    /// Their numbers.
    pub numbers: Vec<usize>,
    /// A connection to the replicated database of each.
    pub clients: Vec<Connection>,
    /// Members that can't be compared, with the reason.
    pub unreached: Vec<String>,
}

impl Members {
    /// Adds a member, or says why it is not compared.
    pub fn add(&mut self, number: usize, client: std::result::Result<Connection, String>) {
        match client {
            Ok(client) => {
                self.numbers.push(number);
                self.clients.push(client);
            }
            Err(why) => self.unreached.push(format!("member {number}: {why}")),
        }
    }
}

/// Compares the members of a local group.
pub fn verify(group: &LocalGroup, timeout: Duration) -> Result<Report> {
    verify_except(group, &[], timeout)
}

/// Compares the members of a local group, except for the databases named in `skipped`.
pub fn verify_except(group: &LocalGroup, skipped: &[&str], timeout: Duration) -> Result<Report> {
    let members = |database: Option<&str>| {
        let mut members = Members::default();
        for server in &group.servers {
            if !server.is_witness() {
                members.add(server.number, reach(database, &group.database, server));
            }
        }
        Ok(members)
    };
    compare_databases(members, skipped, timeout).map_err(|mut error| {
        let server = (group.servers.iter()).find(|s| Some(s.number) == error.member);
        error.log = server.map_or_else(String::new, |s| s.log_tail(30));
        error
    })
}

/// Waits until all members show the same GID. Then compares every table and sequence of the
/// replicated database on the first member with each other member.
pub fn compare_members(members: Members, timeout: Duration) -> Result<Report> {
    let Members {
        numbers,
        mut clients,
        unreached,
    } = members;
    if numbers.is_empty() {
        let why = unreached.join("; ");
        return Err(LocalGroupError::new(
            "verifying",
            format!("no member can be reached: {why}"),
        ));
    }
    let settings = text::SETTINGS.iter().chain(&SETTINGS);
    let settings: Vec<String> = settings
        .map(|(name, value)| format!("SET {name} = '{value}'"))
        .collect();
    for (client, member) in clients.iter_mut().zip(&numbers) {
        (client.execute(&settings.join("; ")))
            .map_err(|e| LocalGroupError::of(*member, "fixing settings", e))?;
    }
    let deadline = Instant::now() + timeout;
    loop {
        let mut gids = Vec::new();
        for (client, member) in clients.iter_mut().zip(&numbers) {
            let gid = snapshot(client)
                .map_err(|e| LocalGroupError::of(*member, "taking a snapshot", e))?;
            gids.push(gid);
        }
        let late = Instant::now() > deadline;
        if let [Some(first), rest @ ..] = gids.as_slice()
            && rest.iter().all(|g| *g == Some(*first))
        {
            let (sequences, mut differences) = compare_sequences(&numbers, &mut clients)?;
            for (client, member) in clients.iter_mut().zip(&numbers) {
                let invalid = indexes::invalid(member, client);
                differences.extend(
                    invalid.map_err(|e| LocalGroupError::of(*member, "listing indexes", e))?,
                );
            }
            // Sequences are read without a snapshot, so one may be ahead for a moment. A member may
            // be about to finish an index.
            if differences.is_empty() || late {
                let (indexes, found) = indexes::compare(&numbers, &mut clients)?;
                differences.extend(found);
                let before = types(&numbers, &mut clients)?;
                let mut report = compare(&numbers, &mut clients, *first)?;
                end_snapshots(&numbers, &mut clients)?;
                let differs = !(report.differences.is_empty() && differences.is_empty());
                if differs && types(&numbers, &mut clients)? != before {
                    if late {
                        let why = "types are altered meanwhile, so equal rows can look different";
                        return Err(LocalGroupError::new("comparing", why));
                    }
                    continue;
                }
                report.local = scope::local_tables(&mut clients[0])
                    .map_err(|e| LocalGroupError::of(numbers[0], "listing tables", e))?;
                report.sequences = sequences;
                report.indexes = indexes;
                report.unreached = unreached;
                report.differences.extend(differences);
                for (client, member) in clients.iter_mut().zip(&numbers) {
                    storage::check(*member, client, &mut report);
                }
                return Ok(report);
            }
        } else if late {
            let seen = numbers.iter().zip(&gids).map(|(member, gid)| {
                let gid = gid.map_or("a moving GID".into(), |g| g.to_string());
                format!("member {member} at {gid}")
            });
            let seen: Vec<String> = seen.collect();
            return Err(LocalGroupError::new(
                format!(
                    "waiting {} s for all members to be at one GID",
                    timeout.as_secs()
                ),
                format!("{}; is something still writing?", seen.join(", ")),
            ));
        }
        end_snapshots(&numbers, &mut clients)?;
        pause_briefly();
    }
}

/// Compares the replicated databases that are not `skipped`, one after the other. `reach` connects
/// to one of them on all members; without a name, to any.
pub fn compare_databases(
    reach: impl Fn(Option<&str>) -> Result<Members>,
    skipped: &[&str],
    timeout: Duration,
) -> Result<Report> {
    let mut any = reach(None)?;
    let (mut others, mut local) = (BTreeMap::new(), Vec::new());
    for (client, member) in any.clients.iter_mut().zip(&any.numbers) {
        let databases = scope::databases(client)
            .map_err(|e| LocalGroupError::of(*member, "listing databases", e))?;
        for database in databases {
            if database.is_local() {
                local.push(format!(
                    "database {} of member {member}",
                    escape_identifier(&database.name)
                ));
            } else if database.is_replicated
                && !database.is_current
                && !skipped.contains(&&*database.name)
            {
                others.insert(database.name, database.takes_connections);
            }
        }
    }
    let mut all = compare_members(any, timeout)?;
    all.local.extend(local);
    for (name, takes_connections) in others {
        if !takes_connections {
            all.unchecked.push(format!(
                "database {} takes no connections",
                escape_identifier(&name)
            ));
            continue;
        }
        let report = compare_members(reach(Some(&name))?, timeout)?;
        let named = |line: &String| format!("database {}: {line}", escape_identifier(&name));
        let is_new = |line: &&String| !all.unreached.contains(line);
        let unreached = report.unreached.iter().filter(is_new);
        all.differences
            .extend(report.differences.iter().chain(unreached).map(named));
        all.unchecked.extend(report.unchecked.iter().map(named));
        all.local.extend(report.local);
        all.tables += report.tables;
        all.rows += report.rows;
        all.sequences += report.sequences;
        all.indexes += report.indexes;
    }
    Ok(all)
}

/// Connects to a database of a member; without a name, to the `usual` one if that is still there.
/// The error says why the member can't be compared.
fn reach(
    database: Option<&str>,
    usual: &str,
    server: &Server,
) -> std::result::Result<Connection, String> {
    if server.pid().is_none() {
        return Err("the server is not running".into());
    }
    let mut opened = server.open(database.unwrap_or(usual));
    if opened.is_err() && database.is_none() {
        let all = server
            .open("postgres")
            .and_then(|mut c| scope::databases(&mut c))
            .unwrap_or_default();
        let other = all.iter().find(|d| d.is_replicated && d.takes_connections);
        if let Some(other) = other.filter(|_| all.iter().all(|d| d.name != usual)) {
            opened = server.open(&other.name);
        }
    }
    let mut client = opened.map_err(|e| e.to_string())?;
    let member = "SELECT FROM pg_stat_get_replication_group() WHERE database IS NOT NULL";
    match client.query_opt(member) {
        Ok(Some(_)) => Ok(client),
        Ok(None) => Err("it belongs to no group".into()),
        Err(e) => Err(e.to_string()),
    }
}

/// Returns the number of sequences, and the differences between members.
fn compare_sequences(
    members: &[usize],
    snapshots: &mut [Connection],
) -> Result<(usize, Vec<String>)> {
    let sql = "SELECT n.nspname, c.relname, d.last_value, d.is_called \
               FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace, pg_get_sequence_data(c.oid) d \
               WHERE c.relkind = 'S' AND c.relpersistence = 'p' ORDER BY 1, 2";
    let mut lists = Vec::new();
    for (snapshot, member) in snapshots.iter_mut().zip(members) {
        // Otherwise all members would give the answer of the sequence's home.
        let rows = (snapshot.execute("SET LOCAL replication_consistency = eventual"))
            .and_then(|()| snapshot.query(sql))
            .map_err(|e| LocalGroupError::of(*member, "reading sequences", e))?;
        let states = rows
            .iter()
            .map(|row| (name_of(row), (row.text(2).to_owned(), row.is_true(3))));
        lists.push(states.collect::<BTreeMap<_, _>>());
    }
    let mut differences = Vec::new();
    for (list, member) in lists.iter().zip(members).skip(1) {
        let names: BTreeSet<&String> = lists[0].keys().chain(list.keys()).collect();
        for name in names {
            let sides = [(members[0], lists[0].get(name)), (*member, list.get(name))];
            if sides[0].1 != sides[1].1 {
                let says = sides.map(|(member, state)| match state {
                    Some((last, called)) => format!("({last}, {called}) on member {member}"),
                    None => format!("not on member {member}"),
                });
                differences.push(format!("sequence {name}: {}", says.join(", ")));
            }
        }
    }
    Ok((lists[0].len(), differences))
}

/// Begins a transaction, and returns the GID of its snapshot. `None` if commits happened meanwhile.
fn snapshot(client: &mut Connection) -> libpq::Result<Option<i64>> {
    let gid = "SELECT last_committed_gid, last_ordered_gid FROM pg_stat_get_replication_group()";
    let before = client.query_one(gid)?.number(0);
    client.execute("BEGIN ISOLATION LEVEL REPEATABLE READ, READ WRITE")?;
    // This statement takes the snapshot.
    let after = client.query_one(gid)?;
    Ok(before.filter(|_| before == after.number(0) && before == after.number(1)))
}

/// The versions of the labels and attributes of types, on each member. Values are printed by the
/// newest ones, whatever the snapshot is, and ALTER TYPE locks no table.
fn types(members: &[usize], clients: &mut [Connection]) -> Result<Vec<String>> {
    let sql = "SELECT md5(string_agg(version, ' ' ORDER BY version)) FROM (
        SELECT format('%s %s', oid, xmin) FROM pg_enum UNION ALL
        SELECT format('%s %s %s', attrelid, attnum, a.xmin) FROM pg_attribute a
        JOIN pg_class c ON c.oid = attrelid WHERE relkind = 'c') t(version)";
    let ask = |(client, member): (&mut Connection, &usize)| match client.query_one(sql) {
        Ok(row) => Ok(row.text(0).to_owned()),
        Err(e) => Err(LocalGroupError::of(*member, "listing types", e)),
    };
    clients.iter_mut().zip(members).map(ask).collect()
}

fn end_snapshots(members: &[usize], snapshots: &mut [Connection]) -> Result<()> {
    (snapshots.iter_mut().zip(members)).try_for_each(|(snapshot, member)| {
        (snapshot.execute("ROLLBACK"))
            .map_err(|e| LocalGroupError::of(*member, "ending a snapshot", e))
    })
}

fn compare(members: &[usize], snapshots: &mut [Connection], gid: i64) -> Result<Report> {
    let mut report = Report {
        gid,
        members: members.len(),
        ..Report::default()
    };
    let mut lists = Vec::new();
    for (snapshot, member) in snapshots.iter_mut().zip(members) {
        let list = list_tables(snapshot);
        lists.push(list.map_err(|e| LocalGroupError::of(*member, "listing tables", e))?);
    }
    for (list, member) in lists.iter().zip(members).skip(1) {
        if !list.iter().map(name_of).eq(lists[0].iter().map(name_of)) {
            report.differences.push(format!(
                "member {member} has other tables than member {}",
                members[0]
            ));
        }
    }
    let tables = describe(&mut snapshots[0], &lists[0])
        .map_err(|e| LocalGroupError::of(members[0], "listing tables", e))?;
    for catalog in catalogs::differing(members, snapshots)? {
        let table = Table {
            source: catalog.source(),
            name: catalog.name,
            columns: "t.*".into(),
            key: None,
            rights: Rights::Own,
        };
        compare_table(members, snapshots, &table, &mut report.differences)?;
    }
    for table in &tables {
        if table.rights == Rights::None {
            report
                .unchecked
                .push(format!("table {}: {NEEDS_SUPERUSER}", table.name));
            continue;
        }
        report.tables += 1;
        report.rows += match snapshots {
            [only] => {
                count(only, table).map_err(|e| LocalGroupError::of(members[0], "counting", e))?
            }
            _ => compare_table(members, snapshots, table, &mut report.differences)?,
        };
    }
    Ok(report)
}

/// A row for each replicated table: its schema, name, primary key, OID and [`RIGHTS`].
fn list_tables(snapshot: &mut Connection) -> libpq::Result<Vec<Row>> {
    let sql = format!(
        "SELECT n.nspname, t.relname, \
               (SELECT string_agg('t.' || quote_ident(a.attname), ', ' ORDER BY k.ord) \
                  FROM pg_index i, unnest(i.indkey::int2[]) WITH ORDINALITY k(attnum, ord), pg_attribute a \
                 WHERE i.indrelid = t.oid AND i.indisprimary AND a.attrelid = t.oid AND a.attnum = k.attnum), t.oid, {RIGHTS} \
               FROM pg_class t JOIN pg_namespace n ON n.oid = t.relnamespace \
               WHERE t.relkind IN ('r', 'm') AND t.relpersistence = 'p' AND t.relispopulated \
                 AND n.nspname NOT IN ('pg_catalog', 'information_schema') ORDER BY 1, 2"
    );
    snapshot.query(&sql)
}

fn name_of(relation: &Row) -> String {
    format!(
        "{}.{}",
        escape_identifier(relation.text(0)),
        escape_identifier(relation.text(1))
    )
}

/// Finds out how to print the tables of [`list_tables`], and adds those of large objects.
fn describe(snapshot: &mut Connection, rows: &[Row]) -> libpq::Result<Vec<Table>> {
    let large_objects = LARGE_OBJECTS.map(|(name, source, key)| Table {
        name: name.into(),
        source: source.into(),
        columns: "t.*".into(),
        key: Some(key.into()),
        rights: Rights::Own,
    });
    let mut query = |sql: &str| {
        let row = snapshot.query_opt(sql)?;
        Ok(row.map_or_else(String::new, |row| row.text(0).to_owned()))
    };
    let mut tables = Vec::new();
    for row in rows {
        let name = name_of(row);
        let columns = text::columns::<libpq::Error>(row.number(3).unwrap_or_default(), &mut query)?;
        // The key only labels a row in the report. It must not bring names of objects back.
        let key = row.get(2).filter(|_| !columns.has_oids);
        tables.push(Table {
            source: format!("ONLY {name}"),
            name,
            columns: columns.list,
            key: key.map(str::to_owned),
            rights: Rights::parse(row.get(4)),
        });
    }
    tables.extend(large_objects);
    Ok(tables)
}

fn count(snapshot: &mut Connection, table: &Table) -> libpq::Result<u64> {
    let rows = table.open(snapshot)?;
    let row = snapshot.query_one(&format!("SELECT count(*) FROM ({rows}) t"))?;
    table.close(snapshot)?;
    Ok(row.number(0).unwrap_or_default())
}

/// Reads a table on all members at once, in the same order. Returns the number of rows on the
/// first member.
fn compare_table(
    members: &[usize],
    snapshots: &mut [Connection],
    table: &Table,
    differences: &mut Vec<String>,
) -> Result<u64> {
    let failed = |member: usize| {
        move |e: libpq::Error| {
            LocalGroupError::of(member, format!("comparing table {}", table.name), e)
        }
    };
    let mut readers = Vec::new();
    for (snapshot, &member) in snapshots.iter_mut().zip(members) {
        let rows = table.open(snapshot).map_err(failed(member))?;
        let sql = format!(
            "COPY (SELECT k COLLATE \"C\", r COLLATE \"C\" FROM ({rows}) t(k, r) ORDER BY 1, 2) TO STDOUT"
        );
        let lines = snapshot.copy_out(&sql).map_err(failed(member))?;
        readers.push(lines.map(move |line| line.map_err(failed(member))));
    }
    let first = readers.remove(0);
    let mut merges: Vec<_> = (readers.into_iter().zip(&members[1..]))
        .map(|(lines, member)| Merge::new(&table.name, (members[0], *member), lines))
        .collect();
    let mut rows = 0;
    for line in first {
        let line = line?;
        rows += 1;
        merges
            .iter_mut()
            .try_for_each(|merge| merge.expect(&line))?;
    }
    for merge in merges {
        differences.extend(merge.finish()?);
    }
    for (snapshot, &member) in snapshots.iter_mut().zip(members) {
        table.close(snapshot).map_err(failed(member))?;
    }
    Ok(rows)
}
