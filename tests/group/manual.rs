//! The recipes of the manual, from the pages' own text, on servers with three databases. Only
//! addresses, folders and numbers of the examples are replaced.

use local_group::Server;
use local_group::group::query_one;
use local_group::server::wait_for;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use support::stock::stock;
use support::{TIMEOUT, TestGroup, await_state, group, group_with, options};

/// Ends an init file that has created table `t`.
pub const MORE_DATABASES: &str = "\n\\c postgres
    CREATE DATABASE shop TEMPLATE app; CREATE DATABASE crm TEMPLATE app";

/// Pages that scripts in `tests/build` and `tests/deploy` follow from top to bottom.
const FOLLOWED: [&str; 4] = ["backups", "moving", "moving-live", "setup"];

/// Sections that need machines or containers, so they are left to such scripts.
const DEPLOYED: [&str; 11] = [
    // The commands come from the page.
    "one-command: Start a group",
    "one-command: Restart one after the other",
    "containers: Three members with compose",
    "kubernetes: Install",
    "kubernetes: Enlarge the volumes",
    "kubernetes: Backups",
    "kubernetes: Restore",
    "security: Change the secret",
    // The scripts have their own form of the command.
    "containers: One container",
    "kubernetes: Scale",
    // No test has systemd. One runs the command of the unit.
    "one-command: Run as a service",
];

fn docs() -> PathBuf {
    support::checkout().join("docs")
}

/// The blocks of SQL and shell commands of a page, each with its heading.
fn blocks(page: &str) -> Vec<(String, String)> {
    let text = fs::read_to_string(docs().join(format!("{page}.md"))).expect(page);
    let (mut heading, mut found) = ("", Vec::new());
    let mut parts = text.split("```");
    while let (Some(prose), Some(code)) = (parts.next(), parts.next()) {
        let last = prose.lines().rfind(|line| line.starts_with('#'));
        heading = last.map_or(heading, |line| line.trim_start_matches(['#', ' ']));
        if let Some(("sql" | "sh", code)) = code.split_once('\n') {
            found.push((heading.to_owned(), code.to_owned()));
        }
    }
    found
}

/// The blocks of a section, which is named as `page: heading`.
pub fn recipes(section: &str) -> Vec<String> {
    let (page, heading) = section.split_once(": ").expect(section);
    let own = blocks(page).into_iter().filter(|block| block.0 == heading);
    own.map(|block| block.1).collect()
}

/// The first block of a section.
pub fn recipe(section: &str) -> String {
    recipes(section).into_iter().next().expect(section)
}

/// Runs a script, and returns what it has printed.
pub fn psql(server: &Server, database: &str, script: &str) -> String {
    let file = server.data.with_extension("sql").display().to_string();
    fs::write(&file, script).expect("write");
    let arguments = [
        "-XAtq",
        "-vON_ERROR_STOP=1",
        "-f",
        &file,
        &server.url(database),
    ];
    let output = server.run(script, "psql", &arguments);
    output.unwrap_or_else(|e| panic!("{e}")).trim().to_owned()
}

/// A shell of the servers' account in the group's folder. The example's first machine is member 1.
fn shell(group: &TestGroup, script: &str) -> Command {
    let first = &group.servers[0];
    let mut command = first.account.command("/bin/bash", &group.dir);
    command.env("PATH", format!("{}:/usr/bin:/bin", first.bin.display()));
    command.envs([
        ("PGHOST", "127.0.0.1"),
        ("PGUSER", "postgres"),
        ("PGPORT", &first.port.to_string()),
    ]);
    let script = script
        .replace("host=10.0.0.1 ", "")
        .replace("host=/tmp ", "");
    command.args(["-ec", &script]);
    command
}

fn sh(group: &TestGroup, script: &str) -> String {
    let output = shell(group, script).output().expect("bash");
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into()
}

fn init() -> String {
    format!("CREATE TABLE t (id int8 PRIMARY KEY); {MORE_DATABASES}")
}

/// What one server writes in each database, the other one reads.
pub fn assert_replicates(writer: &Server, reader: &Server) {
    for database in ["app", "shop", "crm"] {
        let id = psql(
            writer,
            database,
            "INSERT INTO t SELECT coalesce(max(id), 0) + 1 FROM t RETURNING id",
        );
        assert_eq!(
            psql(reader, database, "SELECT max(id) FROM t"),
            id,
            "{database}"
        );
    }
}

/// Follows a recipe that makes the group's next server.
fn add(group: &mut TestGroup, section: &str) -> Server {
    let server = group.server(group.servers.len() + 1);
    let mut words = Vec::from_iter(recipe(section).split_whitespace().map(str::to_owned));
    for (option, value) in [
        ("-D", format!("m{}", server.number)),
        ("--listen", group.group_address(&server)),
    ] {
        let at = words.iter().position(|word| word == option).expect(option);
        words[at + 1] = value;
    }
    group.servers.push(server.clone());
    let (command, port, sockets) = (words.join(" "), server.port, group.own_sockets());
    sh(group, &format!("{command} --port {port} -c \"{sockets}\""));
    let lock_file = group.dir.join(format!(".s.PGSQL.{port}.lock"));
    assert!(lock_file.exists(), "{section} has its socket elsewhere");
    server
}

#[test]
fn every_section_with_a_recipe_has_a_test() {
    let tests = [
        include_str!("configuration.rs"),
        include_str!("fit.rs"),
        include_str!("manual.rs"),
        include_str!("resync.rs"),
        include_str!("trust.rs"),
    ]
    .concat();
    for file in fs::read_dir(docs()).expect("the manual") {
        let name = file.expect("a file").file_name().display().to_string();
        let Some(page) = name
            .strip_suffix(".md")
            .filter(|page| !FOLLOWED.contains(page))
        else {
            continue;
        };
        for (heading, _) in blocks(page) {
            let section = format!("\"{page}: {heading}\"");
            let is_deployed = DEPLOYED.contains(&section.trim_matches('"'));
            assert!(
                is_deployed || tests.contains(&section),
                "no test follows {section}"
            );
        }
    }
}

#[test]
fn the_reader_of_an_outbox_waits_for_an_open_writer() {
    let group = group(
        "manual-outbox",
        3,
        "CREATE TABLE outbox (id serial PRIMARY KEY)",
    );
    let statements = recipes("transaction-ids: Readers of snapshots");
    let reader = &group.servers[2];
    let read = || psql(reader, "app", &statements[0].replace(":last", "0"));
    assert_eq!(read(), "");
    let (mut writer, insert) = (group.client(2), "INSERT INTO outbox DEFAULT VALUES");
    writer
        .batch_execute(&format!("BEGIN; {insert}"))
        .expect(insert);
    group.execute(1, insert);
    assert_eq!(read(), "");
    writer.batch_execute("COMMIT").expect("COMMIT");
    assert_eq!(read(), "1\n2");

    psql(reader, "app", &statements[1]);
    let early = "SELECT count(*) FROM pg_database WHERE pg_stat_get_replication_early_xids(oid)";
    assert_eq!(psql(reader, "app", early), "0");
}

#[test]
fn only_a_plain_search_asks_for_its_rows_at_once() {
    let init = "CREATE TABLE orders (id int4 PRIMARY KEY, created date DEFAULT '2020-01-01', note text);
        INSERT INTO orders SELECT generate_series(1, 5);
        CREATE FUNCTION my_stable_function(int4) RETURNS text STABLE LANGUAGE plpgsql AS 'BEGIN RETURN ''late''; END'";
    let group = group("manual-trips", 3, init);
    group.keep_locks_on(1);
    let trips = |sql: &str| {
        let before = group.row_trips(2);
        group.execute(2, sql);
        group.row_trips(2) - before
    };
    let statements = recipe("round-trips: One request for many rows");
    assert_eq!(Vec::from_iter(statements.lines().map(trips)), [1, 3]);
    let accounts = "CREATE TABLE accounts (id int4 PRIMARY KEY, balance int4);
        INSERT INTO accounts SELECT generate_series(1, 1000), 0";
    group.execute(1, accounts);
    // On a slow machine, a loan may end by its age.
    let job = recipe("round-trips: Batches, functions and triggers");
    let of_loop = trips(&job);
    assert!((3..=20).contains(&of_loop), "{of_loop}");
}

#[test]
fn a_running_group_is_watched_and_changed() {
    let group = group("manual", 3, &init());
    let [first, second, third] = [0, 1, 2].map(|i| &group.servers[i]);
    for (section, shown) in [
        ("databases: All databases", ""),
        ("databases: Local databases", ""),
        ("locks: Who waits for whom", ""),
        ("../CHANGELOG: Find damage from 0.4.0", ""),
        ("../CHANGELOG: Find damage from 0.3.0", ""),
        ("operations: The leader", ""),
    ] {
        assert_eq!(psql(first, "shop", &recipe(section)), shown, "{section}");
    }
    assert!(psql(third, "crm", &recipe("monitoring: Monitoring")).starts_with("online|3|3|"));
    let xid = psql(
        first,
        "crm",
        "INSERT INTO t VALUES (1) RETURNING pg_current_xact_id()",
    );
    let outcome = recipe("conflicts: The outcome is not known (PR003)");
    assert_eq!(
        psql(first, "crm", &outcome.replace("98039", &xid)),
        "committed"
    );

    let own_writes = recipe("isolation: Read your own writes on another member");
    let (show, set) = own_writes.split_once('\n').expect("two statements");
    let gid = psql(first, "shop", &format!("INSERT INTO t VALUES (7); {show}"));
    let read = format!(
        "SET replication_consistency = eventual; {} TABLE t",
        set.replace("4711", &gid)
    );
    assert_eq!(psql(third, "shop", &read), "7");

    let all = crate::pgr_command::all_servers(&group, "postgres");
    let status = sh(
        &group,
        &recipe("pgr: Status").replace("host=10.0.0.1", &all),
    );
    assert!(
        status.contains("the leader is member 2") && status.contains("scratch"),
        "{status}"
    );
    let verified = sh(
        &group,
        &recipe("verify: Verify a group").replace("/tmp/group", "."),
    );
    assert!(
        verified.contains("3 members") && verified.contains("scratch"),
        "{verified}"
    );
    sh(&group, &recipe("pgr: Check a log").replace("data", "m1"));
    for section in ["pgr: Health", "operations: Connect clients"] {
        let script = format!(
            "exec {}",
            recipe(section).replace("10.0.0.1:8008", "127.0.0.1:0")
        );
        let mut process = shell(&group, &script)
            .stdout(Stdio::piped())
            .spawn()
            .expect("bash");
        let line = BufReader::new(process.stdout.take().expect("a pipe"))
            .lines()
            .next();
        process
            .kill()
            .and_then(|()| process.wait())
            .expect("it ends");
        assert!(
            line.expect(section)
                .expect("text")
                .starts_with("listening on")
        );
    }

    // `tests/build/corosync.sh` has the daemons for the first statement.
    let engines = recipe("engines: Change the engine of a running group");
    let (_, to_tcp) = engines.split_once("\n\n").expect("two statements");
    let one_member = recipe("engines: Move one member");
    let one_member = one_member.replace(
        "7501",
        &format!("7501;secret={}/secret", group.dir.display()),
    );
    for (script, port, moved) in [
        (to_tcp, group.port + 5, 3),
        (&one_member, group.port + 6, 1),
    ] {
        psql(
            second,
            "shop",
            &script
                .replace("=10.", "=127.")
                .replace("7501", &port.to_string()),
        );
        let there = format!(
            "SELECT count(*) FROM pg_stat_replication_members WHERE connected AND address LIKE '%:{port}'"
        );
        group.await_value(first, &there, moved);
    }
    assert_replicates(second, third);
}

#[test]
fn ranges_give_the_ids_of_the_example() {
    let mut options = options(2);
    options.configuration += "replication_sequence_range = 32\n";
    let group = group_with("manual-ranges", options, &init().replace("int8", "serial"));
    for line in recipe("sequences: Ranges").lines().skip(1) {
        let (insert, id) = line.split_once(";  -- id ").expect(line);
        let server = &group.servers[usize::from(line.starts_with(' '))];
        assert_eq!(psql(server, "crm", &format!("{insert} RETURNING id")), id);
    }
}

#[test]
fn members_come_and_go_until_the_majority_is_lost() {
    let mut group = group("manual-members", 1, &init());
    let first = group.servers[0].clone();
    assert_replicates(&add(&mut group, "pgr: Add a member"), &first);
    add(&mut group, "pgr: Add a witness").kill().expect("kill");
    for server in &group.servers[..2] {
        group.await_value(
            server,
            "SELECT count(*) FROM pg_stat_replication_members WHERE connected",
            2,
        );
    }
    psql(
        &first,
        "crm",
        &recipe("operations: Replace or remove a member"),
    );
    add(&mut group, "two-centres: A witness");
    assert_replicates(
        &add(&mut group, "two-centres: A member without a vote"),
        &first,
    );
    assert_eq!(group.state(1).voters, 3);

    group
        .running()
        .skip(1)
        .for_each(|server| server.kill().expect("kill"));
    await_state(&first, "no_quorum");
    psql(&first, "app", &recipe("outage: The majority is lost"));
    assert_replicates(&first, &add(&mut group, "pgr: Add a member"));
}

#[test]
fn a_subscriber_gets_a_failover_slot() {
    let mut options = options(2);
    options.configuration += "wal_level = logical\n";
    let group = group_with("manual-slots", options, &init());
    group.execute(
        1,
        "CREATE PUBLICATION orders FOR TABLE t; INSERT INTO t VALUES (1)",
    );
    let subscriber = stock(
        &group,
        "wal_retrieve_retry_interval = 100ms\n",
        "CREATE TABLE t (id int8)",
    );
    let hosts = format!(
        "host=127.0.0.1,127.0.0.1 port={},{} user=postgres",
        group.port,
        group.port + 1
    );
    let steps = recipes("failover-slots: A subscriber");
    let await_answer = |server: &Server, database, sql: &str| {
        let is_true = || {
            query_one::<bool>(server, database, sql)
                .ok()
                .filter(|is| *is)
        };
        wait_for(TIMEOUT, is_true).expect(sql);
    };
    psql(
        &subscriber.0,
        "postgres",
        &steps[0].replace("host=db1,db2,db3", &hosts),
    );
    await_answer(
        &subscriber.0,
        "postgres",
        "SELECT srsubstate = 'r' FROM pg_subscription_rel",
    );
    let slots = psql(
        &group.servers[1],
        "crm",
        &recipe("failover-slots: Can the consumer move?"),
    );
    assert!(slots.starts_with("orders|"), "{slots}");
    psql(&subscriber.0, "postgres", &steps[1]);
    group.execute(2, "INSERT INTO t VALUES (2)");
    await_answer(&subscriber.0, "postgres", "SELECT count(*) = 2 FROM t");
}

#[test]
fn the_query_for_leases_names_the_member_without_one_and_the_reason() {
    let group = group("manual-leases", 3, "CREATE TABLE t (id int8 PRIMARY KEY)");
    group.execute(3, "ALTER SYSTEM SET replication_read_lease = off");
    group.execute(3, "SELECT pg_reload_conf()");
    let query = recipe("unequal: Find the member that slows the group");
    let rows = || psql(&group.servers[1], "app", &query);
    let is_shown = || {
        let rows = rows();
        let without_delay = rows.lines().filter_map(|row| Some(row.rsplit_once('|')?.0));
        (without_delay.eq(["1|t|", "2|t|", "3|f|setting"])).then_some(())
    };
    assert!(wait_for(TIMEOUT, is_shown).is_some(), "{}", rows());
}
