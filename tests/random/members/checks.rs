//! What must hold on all members at the end of a run.

use super::Checked;
use super::session::Session;
use local_group::{LocalGroup, Server, status, verify};
use std::collections::BTreeSet;
use support::{TIMEOUT, await_state, incidents};

/// No member's log may have a line with one of these.
const ALARMS: [&str; 9] = [
    "TRAP: ",
    "PANIC: ",
    "held at commit",
    "was terminated by signal",
    "panicked at",
    "could not apply",
    "new copy",
    "changed other rows",
    "resource was not closed",
];

/// Makes what the checks need in the database.
pub const SETUP: &str = "CREATE SCHEMA harness; CREATE EXTENSION amcheck SCHEMA harness;";

const HEAPS: &str = "SELECT format(E'%s\\nin %s', msg, c.oid::regclass)
    FROM (SELECT oid FROM pg_class WHERE relkind IN ('r', 'm', 't') AND relpersistence <> 't' AND relam = 2
          AND pg_relation_size(oid) > 0 OFFSET 0) c, harness.verify_heapam(c.oid, check_toast => true)";

/// Each check of a B-tree clears a Bloom filter of 1 MB or more, so those of empty tables get none.
const INDEXES: &str = "SELECT CASE amname WHEN 'gin' THEN harness.gin_index_check(c.oid)
        ELSE harness.bt_index_check(c.oid, heapallindexed => pg_relation_size(indrelid) > 0, checkunique => true) END
    FROM pg_class c JOIN pg_index ON indexrelid = c.oid JOIN pg_am a ON a.oid = relam
    WHERE relkind = 'i' AND relpersistence <> 't' AND indisvalid AND indisready AND amname IN ('btree', 'gin')";

/// What pg_dump leaves out, or would print in the order of OIDs.
const BESIDE_THE_DUMP: &str = "
    SELECT 'role', rolname, rolsuper, rolinherit, rolcreaterole, rolcreatedb, rolcanlogin, rolreplication, rolbypassrls,
        rolconnlimit, rolpassword IS NULL, rolvaliduntil, shobj_description(oid, 'pg_authid') FROM pg_authid WHERE rolname !~ '^past_';
    SELECT 'membership', roleid::regrole, member::regrole, grantor::regrole, admin_option, inherit_option, set_option FROM pg_auth_members;
    SELECT 'setting', setrole::regrole, setconfig FROM pg_db_role_setting WHERE setdatabase = 0;
    SELECT 'parameter', parname, paracl FROM pg_parameter_acl;
    SELECT 'large object', oid, lomowner::regrole, lomacl, obj_description(oid, 'pg_largeobject') FROM pg_largeobject_metadata;
    SELECT 'tablespace', c.oid::regclass FROM pg_class c JOIN pg_tablespace t ON t.oid = reltablespace
        WHERE spcname = 'cold' AND relkind IN ('r', 'p', 'm') AND relpersistence <> 't'";

/// A check with its name.
pub type Check = (&'static str, fn(&LocalGroup) -> Checked);

/// VACUUM comes late, because it removes what other checks would find.
pub const ALL: [Check; 6] = [
    ("orphans", |group| {
        on_each(group, include_str!("orphans.sql"))
    }),
    ("amcheck", amcheck),
    ("verify", identical),
    ("dumps", same_dumps),
    ("VACUUM FREEZE", |group| on_each(group, "VACUUM FREEZE")),
    ("health", healthy),
];

/// The first alarming line of a log, from the alarm on.
pub fn alarm(log: &str) -> Option<&str> {
    let from_alarm = |line| {
        ALARMS
            .iter()
            .find_map(|a| str::find(line, a))
            .map(|at| &line[at..])
    };
    log.lines().find_map(from_alarm)
}

/// Runs SQL that returns no rows if all is well.
fn on_each(group: &LocalGroup, sql: &str) -> Checked {
    for server in &group.servers {
        let rows = Session::unobserved(server, &group.database).rows(sql)?;
        if let Some(complaint) = rows.iter().find(|row| !row.is_empty()) {
            return Err(format!("{complaint}\non member {}", server.number));
        }
    }
    Ok(())
}

fn amcheck(group: &LocalGroup) -> Checked {
    on_each(group, &format!("{HEAPS}; {INDEXES}"))
}

/// `pgr verify` finds no difference.
pub fn identical(group: &LocalGroup) -> Checked {
    let report = verify::verify(group, TIMEOUT).map_err(|e| e.to_string())?;
    let complaints = [report.unreached, report.differences].concat();
    if complaints.is_empty() {
        return Ok(());
    }
    Err(format!("members differ\n{:.1500}", complaints.join("\n")))
}

fn same_dumps(group: &LocalGroup) -> Checked {
    let first = dump(&group.servers[0], &group.database)?;
    group.servers[1..].iter().try_for_each(|server| {
        let own = dump(server, &group.database)?;
        same("schema", ("member 1", &first), (server.number, &own))
    })
}

/// No log has an alarm or an incident, and all members are online. Some suites empty their logs
/// after each run, so the judge at the end of the test would see only the last one.
pub fn healthy(group: &LocalGroup) -> Checked {
    incidents::judge(group)?;
    for server in &group.servers {
        if let Some(line) = alarm(&incidents::read(&server.log)) {
            return Err(format!("{line}\nin the log of member {}", server.number));
        }
        let mut now = status::group_state(server).map_err(|e| e.to_string())?;
        // A busy machine can hold a member up. That shows for a second after it has caught up.
        if now.state == "lagging" {
            now = await_state(server, "online");
        }
        // A member that has taken a new copy has another number.
        if now.state != "online" || now.helper_errors > 0 || now.member as usize != server.number {
            return Err(format!("member {} is not well\n{now:?}", server.number));
        }
    }
    Ok(())
}

/// The paragraphs of a dump of the schema, and the roles. Tablespaces belong to each server.
pub fn dump(server: &Server, database: &str) -> Checked<Vec<String>> {
    let url = server.url(database) + " options='-c timezone=UTC -c event_triggers=off'";
    let options = [
        "--schema-only",
        "--create",
        "--no-tablespaces",
        "--restrict-key=test",
        &url,
    ];
    let text = server
        .run("dumping", "pg_dump", &options)
        .map_err(|e| e.cause)?;
    let mut dump = Session::unobserved(server, database).rows(BESIDE_THE_DUMP)?;
    let paragraphs = text.split("\n\n").map(str::trim);
    dump.extend(
        paragraphs
            .filter(|p| !p.starts_with("--"))
            .map(str::to_owned),
    );
    Ok(dump)
}

/// Compares what a member has with what is expected, as sets.
pub fn same(what: &str, expected: (&str, &[String]), member: (usize, &[String])) -> Checked {
    let [left, right] = [expected.1, member.1].map(BTreeSet::from_iter);
    let Some(first) = left.symmetric_difference(&right).next() else {
        return Ok(());
    };
    // Two words tell kinds of faults apart.
    let words = first
        .split([' ', '|'])
        .take(2)
        .collect::<Vec<_>>()
        .join(" ");
    let only = |a: &BTreeSet<&String>, b| {
        let first = a.difference(b).take(3);
        first
            .map(|item| format!("\n  {item:.600}"))
            .collect::<String>()
    };
    let (name, number) = (expected.0, member.0);
    Err(format!(
        "difference in {what}: {words}\nonly on {name}:{}\nonly on member {number}:{}",
        only(&left, &right),
        only(&right, &left)
    ))
}
