//! `pgr` with connection strings, and `pgr log`.

use crate::health::Health;
use local_group::server::{StopMode, wait_for};
use std::fs;
use std::process::{Command, Stdio};
use support::{TIMEOUT, TestGroup, bin_dir, group};

/// Runs `pgr` in the group's folder. Returns whether it succeeded, and all output.
pub fn pgr(group: &TestGroup, arguments: &[&str], environment: &[(&str, &str)]) -> (bool, String) {
    let mut command = Command::new(bin_dir().join("pgr"));
    command.args(arguments).envs(environment.iter().copied());
    let output = command.current_dir(&group.dir).output().expect("pgr");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), text)
}

/// A connection string with all servers, because `pgr` can't guess their ports.
pub fn all_servers(group: &TestGroup, database: &str) -> String {
    let ports = Vec::from_iter(group.servers.iter().map(|server| server.port.to_string()));
    let hosts = vec!["127.0.0.1"; ports.len()].join(",");
    let ports = ports.join(",");
    format!("host={hosts} port={ports} user=postgres dbname={database}")
}

/// Whether a JSON document contains another one, as the server's `@>` has it.
pub fn contains(group: &TestGroup, document: &str, part: &str) -> bool {
    let sql = "SELECT $1::text::jsonb @> $2::text::jsonb";
    let mut client = group.servers[0].connect("postgres").expect("connect");
    client
        .query_one(sql, &[&document, &part])
        .expect(document)
        .get(0)
}

#[test]
fn output_that_is_not_taken_ends_a_command_without_a_panic() {
    let group = group("pgr-output", 1, "");
    let servers = all_servers(&group, "app");
    for arguments in [&["status", &servers][..], &["--help"], &["--version"]] {
        let says = |output: Stdio| {
            let mut pgr = Command::new(bin_dir().join("pgr"));
            let ended = pgr.args(arguments).stdout(output).output().expect("pgr");
            assert_eq!(ended.status.code(), Some(1), "{arguments:?}");
            String::from_utf8_lossy(&ended.stderr).into_owned()
        };
        let (_, unread) = std::io::pipe().expect("a pipe");
        assert_eq!(says(unread.into()), "");
        let said = says(fs::File::create("/dev/full").expect("a device").into());
        assert!(
            said.starts_with("pgr: ") && said.contains("No space"),
            "{said}"
        );
    }
}

#[test]
fn connection_strings_mean_what_they_mean_to_psql() {
    let group = group(
        "pgr-strings",
        1,
        "CREATE ROLE ann SUPERUSER LOGIN PASSWORD 'it''s a:secret'",
    );
    let (server, port) = (&group.servers[0], group.port);
    let certificate =
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let service = format!(
        "[app]\nhost=localhost\nport={port}\nuser=ann\nsslmode=verify-full\nsslrootcert=m1/server.crt\npassfile=passwords\n"
    );
    for (name, content) in [
        ("m1/server.crt", &*certificate.cert.pem()),
        ("m1/server.key", &certificate.signing_key.serialize_pem()),
        (
            "m1/pg_hba.conf",
            "host all postgres all trust\nhostssl all,replication ann all scram-sha-256\n",
        ),
        ("passwords", "*:*:*:ann:it's a\\:secret\n"),
        ("services", &service),
    ] {
        let path = group.dir.join(name);
        fs::write(&path, content).expect("write");
        fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o600))
            .expect("chmod");
        server.account.own(&path).expect("chown");
    }
    server.configure("ssl = on\n").expect("configure");
    server.stop(StopMode::Fast).expect("stop");
    group.start(1);

    let environment = [("PGSERVICEFILE", "services"), ("PGUSER", "ann")];
    let nobody = port + 5;
    let run = |command, connection: &str| pgr(&group, &[command, connection], &environment);
    for command in ["status", "verify"] {
        for connection in [
            "service=app dbname=app",
            &format!("postgresql://:it's%20a%3Asecret@localhost:{port}/app?sslmode=require"),
            &format!("host=127.0.0.1,127.0.0.1 port={nobody},{port} passfile=passwords"),
        ] {
            let (succeeded, text) = run(command, connection);
            assert!(succeeded, "{command} {connection}: {text}");
        }
        for (connection, cause) in [
            ("service=app host=127.0.0.1", "does not match host name"),
            (
                "service=app password=wrong",
                "password authentication failed",
            ),
            ("hots=localhost", "invalid connection option"),
        ] {
            let (succeeded, text) = run(command, connection);
            assert!(!succeeded && text.contains(cause), "{connection}: {text}");
        }
    }

    let (listen, port) = (format!("127.0.0.2:{}", port + 2), (port + 1).to_string());
    let from = "service=app dbname=app sslpassword=unused";
    let join = [
        "join", "--from", from, "-D", "m2", "--listen", &listen, "--port", &port,
    ];
    let (succeeded, text) = pgr(&group, &join, &environment);
    let stopped = server.run(
        "stopping",
        "pg_ctl",
        &["stop", "-D", "m2", "-m", "immediate"],
    );
    assert!(succeeded && stopped.is_ok(), "{text}");
}

#[test]
fn status_fails_while_a_member_is_away() {
    let group = group("pgr-status", 2, "");
    let url = all_servers(&group, "postgres");
    let status = |arguments: &[&str]| pgr(&group, &[&["status"], arguments].concat(), &[]);
    wait_for(TIMEOUT, || status(&[&url]).0.then_some(())).expect("all are sound");
    let json = status(&["--json", &url]).1;
    let part = r#"{"group": "app", "state": "online", "members": [{"member_id": 2, "connected": true, "role": "voter"}]}"#;
    assert!(contains(&group, &json, part), "{json}");
    let json = status(&["--json", "-D", "."]).1;
    assert!(
        contains(
            &group,
            &json,
            r#"[{"member": 2, "state": "online", "voters": 2}]"#
        ),
        "{json}"
    );

    group.servers[1].kill().expect("kill");
    let is_told = |(succeeded, text): (bool, String)| {
        !succeeded
            && text.contains("member 2 is not connected")
            && text.contains("member 1 is no_quorum")
    };
    wait_for(TIMEOUT, || is_told(status(&[&url])).then_some(())).expect("it notices");
    assert!(is_told(status(&["--json", &url])) && is_told(status(&["-D", "."])));
}

#[test]
fn a_named_member_that_refuses_the_login_is_reported_with_its_own_error() {
    let group = group("pgr-refused", 3, "CREATE ROLE ann SUPERUSER LOGIN");
    let (second, all) = (&group.servers[1], all_servers(&group, "app") + " user=ann");
    let rules = second.data.join("pg_hba.conf");
    let usual = fs::read_to_string(&rules).expect("the rules");
    fs::write(&rules, format!("host all ann all reject\n{usual}")).expect("write");
    group.execute(2, "SELECT pg_reload_conf()");
    let is_refused =
        || postgres::Client::connect(&(second.url("app") + " user=ann"), postgres::NoTls).err();
    wait_for(TIMEOUT, is_refused).expect("the rules are loaded");
    for (command, finding) in [("verify", ""), ("status", "\"rejected\" on member 2")] {
        let (succeeded, text) = pgr(&group, &[command, &all], &[]);
        let tells = text.contains("pg_hba.conf rejects connection") && text.contains(finding);
        assert!(!succeeded && tells && !text.contains("LOCATION"), "{text}");
    }
}

#[test]
fn a_member_is_found_by_its_data_directory_and_starts_drained() {
    let group = group("pgr-data", 1, "");
    for (command, wanted) in [("status", "as member 1 knows it"), ("verify", "identical")] {
        for (succeeded, text) in [
            pgr(&group, &[command, "-D", "m1"], &[]),
            pgr(&group, &[command], &[("PGDATA", "m1")]),
        ] {
            assert!(succeeded && text.contains(wanted), "{command}: {text}");
        }
    }
    for (flags, why) in [
        (&[][..], "fewer than three voters"),
        (&["--force"], "under a `pgr run`"),
    ] {
        let (succeeded, text) = pgr(&group, &[&["restart", "-D", "m1"], flags].concat(), &[]);
        assert!(!succeeded && text.contains(why), "{text}");
    }
    group.execute(1, "ALTER SYSTEM SET replication_drain = on");
    group.servers[0].stop(StopMode::Fast).expect("stop");
    let (succeeded, text) = pgr(&group, &["status", "-D", "m1"], &[]);
    assert!(
        !succeeded && text.contains("no server runs in m1"),
        "{text}"
    );
    let (succeeded, text) = pgr(&group, &["start", "-D", ".", "1"], &[]);
    assert!(succeeded && text.contains("pgr drain --undo"), "{text}");
}

#[test]
fn a_drain_waits_for_no_transaction_of_another_member() {
    let group = group("pgr-drain", 3, "");
    let mut open = group.client(1);
    open.batch_execute("BEGIN; SELECT").expect("a transaction");
    let (succeeded, text) = pgr(&group, &["drain", "-D", "m2", "--grace", "0"], &[]);
    assert!(succeeded && !text.contains("end transactions"), "{text}");
}

#[test]
fn status_and_report_tell_how_the_members_differ() {
    let init =
        "CREATE TABLE t (v text); INSERT INTO t VALUES ('private row'); CREATE ROLE guest LOGIN";
    let group = group("pgr-survey", 2, init);
    let second = &group.servers[1];
    let both = format!(
        "host=127.0.0.1,127.0.0.1 port={},{} user=postgres",
        group.port, second.port
    );
    let status = |connection: &str| pgr(&group, &["status", connection], &[]);
    let shows = |succeeds: bool, lines: &[&str]| {
        let has_all = |(succeeded, text): (bool, String)| {
            succeeded == succeeds && lines.iter().all(|line| text.contains(line))
        };
        wait_for(TIMEOUT, || has_all(status(&both)).then_some(()))
            .unwrap_or_else(|| panic!("{lines:?}: {}", status(&both).1));
        assert!(has_all(pgr(&group, &["status", "-D", "."], &[])));
    };
    let sql = "SELECT current_setting('server_version_num')::int4";
    let number: i32 = group.client(1).query_one(sql, &[]).expect(sql).get(0);
    let version = format!("{}.{}", number / 10_000, number % 10_000);
    let announced = format!(
        "SELECT count(*) FROM pg_stat_get_replication_versions() WHERE postgresql_version = '{version}'"
    );
    group.await_value(&group.servers[0], &announced, group.servers.len() as i64);
    let versions = format!("{:7}  {version} ", env!("CARGO_PKG_VERSION"));
    shows(true, &["release  PostgreSQL", &versions, " %)"]);
    assert!(!status(&both).1.contains("note:"), "{}", status(&both).1);
    let (succeeded, text) = status(&group.servers[0].url("postgres"));
    assert!(
        !succeeded && text.contains("member 2 can't be checked"),
        "{text}"
    );
    let (succeeded, text) = status(&format!("{both} user=guest"));
    assert!(
        !succeeded && text.contains("that needs a superuser"),
        "{text}"
    );

    for sql in [
        "ALTER SYSTEM SET work_mem = '7MB'",
        "ALTER SYSTEM SET max_prepared_transactions = 77",
        "ALTER SYSTEM SET archive_mode = on",
        "ALTER SYSTEM SET archive_command = 'false private key'",
        "SELECT pg_reload_conf()",
    ] {
        group.execute(2, sql);
    }
    let pending = "note: member 2 needs a restart for archive_mode, max_prepared_transactions";
    shows(true, &[pending, r#"on member 1; "7168kB" on member 2"#]);

    second.stop(StopMode::Fast).expect("stop");
    group.start(2);
    group.execute(2, "SELECT pg_create_restore_point('p'), pg_switch_wal(), pg_create_physical_replication_slot('standby')");
    let hba = second.data.join("pg_hba.conf");
    let rules = fs::read_to_string(&hba).expect("read");
    let radius = "host all nobody all radius radiusservers=127.0.0.1 radiussecrets=private";
    fs::write(&hba, format!("nonsense\n{rules}{radius}\n")).expect("write");
    shows(
        false,
        &[
            r#"on member 1; "77" on member 2"#,
            "members differ in the rules of pg_hba.conf: one version on member 1; another on member 2",
            "member 2 would not start again: there is an error in line 1 of",
            "member 2 fails to archive its WAL",
        ],
    );
    let json = pgr(&group, &["status", "--json", &both], &[]).1;
    let part = r#"{"members": [{"member_id": 2, "archiving": "failing", "pending_restart": [], "slots": [{"name": "standby"}]}]}"#;
    assert!(contains(&group, &json, part), "{json}");
    let part = format!(r#"{{"members": [{{"member_id": 2, "postgresql_version": "{version}"}}]}}"#);
    assert!(contains(&group, &json, &part), "{json}");

    let health = [1, 2].map(|number| Health::of(&group, number));
    let sample = |member: usize, name: &str| {
        let metrics = health[member - 1].get("/metrics").1;
        let line = metrics
            .lines()
            .find(|line| line.starts_with(&format!("postgres_r_{name}{{")));
        line.and_then(|line| line.rsplit(' ').next())
            .expect(name)
            .to_owned()
    };
    for name in [
        "settings_checksum",
        "rules_checksum",
        "archiving_fails",
        "configuration_errors",
        "slots",
    ] {
        assert_ne!(sample(1, name), sample(2, name), "{name}");
    }
    let page = health[1].get("/status").1;
    assert!(page.contains("<li>member 2 fails to archive"), "{page}");
    assert!(page.contains(&format!("<td>{version}</td>")), "{page}");
    let metrics = health[1].get("/metrics").1;
    let label = format!(",postgresql_version=\"{version}\"}} 1");
    assert!(metrics.contains(&label), "{metrics}");

    let mut client = group.client(2);
    client
        .batch_execute("BEGIN; SELECT 'private text' FROM t")
        .expect("a query");
    let (succeeded, report) = pgr(&group, &["report", &both], &[]);
    for part in [
        "# member 2",
        "max_prepared_transactions = 77",
        "idle in transaction",
        "radiussecrets",
    ] {
        assert!(
            succeeded && report.contains(part),
            "{part} is not in {report}"
        );
    }
    assert!(!report.contains("error: "), "{report}");
    for text in [report, json, page, status(&both).1] {
        assert!(!text.contains("private"), "{text}");
    }
}

#[test]
fn status_calls_no_archive_sound_whose_backlog_it_may_not_see() {
    let init = "CREATE ROLE guest LOGIN; CREATE ROLE watcher LOGIN IN ROLE pg_monitor";
    let group = group("pgr-unseen", 1, init);
    group.execute(1, "ALTER SYSTEM SET archive_mode = on");
    group.execute(1, "ALTER SYSTEM SET archive_command = 'true'");
    group.servers[0].stop(StopMode::Fast).expect("stop");
    group.start(1);
    let problem =
        "member 1 is not checked for an archive that hangs, because that needs pg_monitor";
    for (user, archiving, is_blind) in [("guest", "null", true), ("watcher", r#""on""#, false)] {
        let connection = format!("host=127.0.0.1 port={} user={user} dbname=app", group.port);
        let (succeeded, json) = pgr(&group, &["status", "--json", &connection], &[]);
        let part = format!(r#"{{"members": [{{"archiving": {archiving}}}]}}"#);
        assert!(contains(&group, &json, &part), "{json}");
        assert_eq!(
            [json.contains(problem), !succeeded],
            [is_blind; 2],
            "{json}"
        );
    }
}

#[test]
fn a_log_that_ends_before_its_data_is_noticed() {
    let group = group("pgr-log", 1, "CREATE TABLE t (id int4 PRIMARY KEY)");
    let server = &group.servers[0];
    let (log, earlier) = (server.data.join("pg_group/log"), group.dir.join("earlier"));
    server.stop(StopMode::Fast).expect("stop");
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([&log, &earlier])
            .status()
            .expect("cp")
            .success()
    );
    group.start(1);
    group.execute(1, "INSERT INTO t VALUES (1)");
    server.stop(StopMode::Fast).expect("stop");
    let check = |folder| pgr(&group, &["log", "--check", folder], &[]);
    let folders = ["m1", "m1/pg_group", "m1/pg_group/log/"];
    for (succeeded, text) in folders.map(check) {
        assert!(succeeded && text.contains("records in"), "{text}");
    }
    fs::remove_dir_all(&log).expect("remove");
    assert!(check("m1").1.contains("no group log"));
    fs::rename(&earlier, &log).expect("rename");
    for (succeeded, text) in folders.map(check) {
        assert!(
            !succeeded && text.contains("newest segment is missing"),
            "{text}"
        );
    }
}

#[test]
fn an_init_file_means_what_it_means_to_psql() {
    let part = format!("pgr-test-part-{}.sql", std::process::id());
    let path = std::env::temp_dir().join(&part);
    let latin1 = b"SET client_encoding = LATIN1;\nCOPY t FROM stdin;\n\xe4\n\\.\n";
    std::fs::write(&path, latin1).expect("write");
    let group = group(
        "pgr-init",
        1,
        &format!("\u{feff}CREATE TABLE t (v text);\r\n\\ir ../{part}\r\n"),
    );
    std::fs::remove_file(path).expect("remove");
    group.await_value(&group.servers[0], "SELECT count(*) FROM t WHERE v = 'ä'", 1);
}

#[test]
fn shrink_finds_a_running_member_by_its_own_port() {
    let mut group = group("pgr-shrink", 3, "");
    let ports = Vec::from_iter(group.servers.iter().map(|server| server.port.to_string()));
    let all = format!(
        "host=127.0.0.1,127.0.0.1,127.0.0.1 port={} user=postgres dbname=app",
        ports.join(",")
    );
    let staying = [0, 1].map(|nth| group.group_address(&group.servers[nth]));
    let (succeeded, said) = pgr(
        &group,
        &["shrink", "--peers", &staying.join(","), &all],
        &[],
    );
    assert!(succeeded && said.starts_with("member 3 at"), "{said}");
    let members = "SELECT count(*) FROM pg_stat_replication_members";
    group.await_value(&group.servers[0], members, 2);
    group
        .servers
        .pop()
        .expect("member 3")
        .stop(StopMode::Fast)
        .expect("stop");
}
