//! ALTER SYSTEM ... FOR GROUP, and `pgr config`.

use crate::copies::empty_server;
use crate::held::{Held, await_waiting};
use crate::manual::{psql, recipe, recipes};
use crate::pgr_command::pgr;
use local_group::Server;
use local_group::group::query_one;
use local_group::server::{StopMode, wait_for};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use postgres::{Client, NoTls};
use std::fs;
use std::process::{Child, Command};
use support::archive::{Restored, base_backup};
use support::{Incident, TIMEOUT, TestGroup, await_state, group, incidents};

const INIT: &str = "CREATE EXTENSION injection_points;
    CREATE ROLE intern LOGIN; CREATE ROLE tuner LOGIN;
    GRANT ALTER SYSTEM ON PARAMETER work_mem TO tuner";
const LISTED: &str =
    "SELECT coalesce(string_agg(concat_ws(' ', name, setting, status), ', ' ORDER BY name), '')
    FROM pg_replication_settings";

/// The statement that keeps one role out.
fn reject(role: &str) -> String {
    let rules = format!("host all {role} all reject\nhost all,replication all all trust");
    format!("ALTER SYSTEM SET pg_hba = '{rules}' FOR GROUP")
}

fn login(server: &Server, role: &str) -> Result<Client, postgres::Error> {
    let url = format!("host=127.0.0.1 port={} dbname=app user={role}", server.port);
    Client::connect(&url, NoTls)
}

/// The SQLSTATE and the message of an error. It is empty if there is none.
fn outcome<T>(result: Result<T, postgres::Error>) -> String {
    let text = |error: postgres::Error| match error.as_db_error() {
        Some(error) => format!("{} {}", error.code().code(), error.message()),
        None => error.to_string(),
    };
    result.err().map(text).unwrap_or_default()
}

#[track_caller]
fn assert_rejected(server: &Server, role: &str) {
    let outcome = outcome(login(server, role));
    assert!(
        outcome.starts_with("28000 pg_hba.conf rejects"),
        "member {}: {outcome:?}",
        server.number
    );
}

fn ask(server: &Server, sql: &str) -> String {
    query_one(server, "app", sql).unwrap_or_else(|e| panic!("{e}"))
}

/// A reload takes a moment.
#[track_caller]
fn await_answer(server: &Server, sql: &str, wanted: &str) {
    let is_wanted = || (query_one::<String>(server, "app", sql).ok()).filter(|it| it == wanted);
    if wait_for(TIMEOUT, is_wanted).is_none() {
        assert_eq!(ask(server, sql), wanted, "member {}", server.number);
    }
}

fn wrong_changes_reach_nobody(group: &TestGroup) {
    let mut admin = group.client(2);
    for (change, error) in [
        ("SET work_mem = 'much'", "22023 invalid value"),
        ("SET wal_level = 'Minimal'", "22023 replication needs"),
        ("SET max_connections = 3", "22023 \"superuser_reserved"),
        (
            "SET reserved_connections = 5000",
            "22023 \"superuser_reserved",
        ),
        (
            "SET shared_buffers = '7TB'",
            "22023 \"shared_buffers\" is larger",
        ),
        ("SET ssl_ciphers = 'HIHG'", "22023 OpenSSL"),
        ("SET ssl_tls13_ciphers = 'none'", "22023 OpenSSL"),
        ("SET ssl_groups = 'X2551'", "22023 OpenSSL"),
        (
            "SET ssl_max_protocol_version = 'TLSv1.1'",
            "22023 \"ssl_min",
        ),
        ("SET ssl = on", "22023 \"ssl\" needs"),
        ("SET max_connections = 262143", "22023 too many"),
        (
            "SET max_locks_per_transaction = 2000000000",
            "22023 \"max_locks",
        ),
        ("SET pg_hba.conf = 'host all all all reject'", "42704 "),
        ("SET no_such = 1", "42704 "),
        ("SET a.b.c = 1", "42602 "),
        ("SET a.b = E'x\\ny'", "22023 "),
        ("SET \"Port\" = 1", "0A000 parameter \"port\""),
        ("SET hba_file = 'x'", "0A000 "),
        ("SET primary_conninfo = ''", "0A000 "),
        ("RESET replication_gcs", "0A000 "),
        ("SET data_directory = 'x'", "55P02 "),
        (
            "SET shared_preload_libraries = auto_explain, nil",
            "58P01 there is no library \"nil\"",
        ),
        ("SET session_preload_libraries = ''", "58P01 "),
        (
            "SET pg_hba = E'# a\\nhost all all all trusty'",
            "22023 invalid line 2 of pg_hba.conf",
        ),
        ("SET pg_hba = 'host all all 10.0.0.0/33 trust'", "22023 "),
        ("SET pg_hba = 'host all /( all trust'", "22023 "),
        (
            "SET pg_hba = '# nothing'",
            "22023 the new pg_hba.conf has no rules",
        ),
        ("SET pg_hba = ''", "22023 "),
        ("SET pg_hba = 'include_if_exists more.conf'", "0A000 line 1"),
        (
            "SET pg_hba = 'host all @PG_VERSION all trust'",
            "0A000 line 1",
        ),
        (
            "SET pg_ident = 'map alice'",
            "22023 invalid line 1 of pg_ident.conf",
        ),
        (
            &format!("SET a.b = '{}'", "x".repeat((1 << 20) + 1)),
            "54000 ",
        ),
        (
            "SET work_mem = 999 FOR GROUP; ALTER SYSTEM RESET ALL",
            "25001 ",
        ),
    ] {
        let found = outcome(admin.batch_execute(&format!("ALTER SYSTEM {change} FOR GROUP")));
        assert!(found.starts_with(error), "{change:.80}: {found:?}");
    }
    group.wait_in_step(TIMEOUT).expect("in step");
    for server in &group.servers {
        assert!(!server.data.join("pg_group.config").exists());
    }
    // Values are judged together with those that wait for a restart.
    for (change, error) in [
        ("SET ssl_ciphers = 'HIGH'", ""),
        ("SET ssl_groups = 'X25519'", ""),
        ("SET ssl_max_protocol_version = 'TLSv1.2'", ""),
        ("SET max_connections = 900", ""),
        ("SET reserved_connections = 800", ""),
        ("RESET max_connections", "22023"),
        ("RESET ALL", ""),
        ("SET max_locks_per_transaction = 100000", ""),
        ("SET max_connections = 200000", "22023"),
        ("SET max_prepared_transactions = 200000", "22023"),
        ("RESET ALL", ""),
    ] {
        let said = outcome(admin.batch_execute(&format!("ALTER SYSTEM {change} FOR GROUP")));
        assert_eq!(said.split(' ').next(), Some(error), "{change}: {said}");
    }
}

fn rights_are_those_of_alter_system(group: &TestGroup) {
    let first = &group.servers[0];
    let mut tuner = login(first, "tuner").expect("login");
    for sql in [
        "ALTER SYSTEM SET temp_buffers = 999 FOR GROUP",
        "ALTER SYSTEM RESET ALL FOR GROUP",
        "ALTER SYSTEM RESET pg_hba FOR GROUP",
        &reject("postgres"),
        LISTED,
    ] {
        assert!(
            outcome(tuner.batch_execute(sql)).starts_with("42501"),
            "{sql}"
        );
    }
    let forged = "SELECT pg_logical_emit_message(true, 'postgres_r configuration', '')";
    assert!(outcome(tuner.batch_execute(forged)).starts_with("42939"));
    let sql = "ALTER SYSTEM SET work_mem = '5MB' FOR GROUP";
    tuner.batch_execute(sql).expect(sql);
    let own: String = tuner.query_one("SHOW work_mem", &[]).expect("SHOW").get(0);
    assert_eq!(own, "5MB");
    for allows in ["off", "on"] {
        let line = format!("allow_alter_system = {allows}\n");
        first.configure(&line).expect("configure");
        group.execute(1, "SELECT pg_reload_conf()");
        await_answer(first, "SHOW allow_alter_system", allows);
        let found = outcome(group.client(1).batch_execute(sql));
        assert_eq!(found.starts_with("0A000"), allows == "off", "{found}");
    }
}

fn a_members_own_value_wins(group: &TestGroup) {
    let (second, third) = (&group.servers[1], &group.servers[2]);
    let notices = |sql| second.notices_of("app", sql, sql).expect(sql).concat();
    assert!(notices("ALTER SYSTEM SET work_mem = '6MB'").contains("only this member"));
    assert_eq!(notices("ALTER SYSTEM SET cluster_name = 'b'"), "");
    third.configure("work_mem = 9MB\n").expect("configure");
    assert_eq!(notices("ALTER SYSTEM SET sort_mem = '7MB' FOR GROUP"), "");
    for (server, value, status) in [(second, "6MB", "overridden"), (third, "7MB", "applied")] {
        await_answer(server, "SHOW work_mem", value);
        assert_eq!(ask(server, LISTED), format!("work_mem 7MB {status}"));
    }
    let ports = Vec::from_iter(group.servers.iter().map(|server| server.port.to_string()));
    let all = format!(
        "host=127.0.0.1,127.0.0.1,127.0.0.1 port={} user=postgres",
        ports.join(",")
    );
    let (_, status) = pgr(group, &["status", &all], &[]);
    assert!(status.contains("differ in work_mem"), "{status}");
    group.execute(2, "ALTER SYSTEM RESET ALL");
    group.execute(1, "ALTER SYSTEM RESET ALL FOR GROUP");
    await_answer(third, "SHOW work_mem", "9MB");
    assert_eq!(ask(second, LISTED), "");
}

fn texts_stay_as_they_are(group: &TestGroup) {
    let config = |arguments: &[&str]| {
        pgr(
            group,
            &[&["config"], arguments, &["-D", "m1"]].concat(),
            &[],
        )
    };
    let text = "it's a \\ \"tëxt\" # \r";
    for (name, value, shown) in [
        ("My.Text", text, text),
        (
            "search_path",
            "\"$user\", Public,\"a,B\"",
            "\"$user\", public, \"a,B\"",
        ),
        ("temp_file_limit", "-1", "-1"),
    ] {
        assert_eq!(config(&["set", name, value]), (true, String::new()));
        await_answer(&group.servers[2], &format!("SHOW {name}"), shown);
        assert_eq!(config(&["get", name]), (true, format!("{shown}\n")));
        assert!(config(&["reset", name]).0 && !config(&["get", name]).0);
    }
    let saved = "\u{feff}host all intern \\\r\n all reject\r\nlocal all all reject\r\nhost all all all trust\r\n";
    fs::write(group.dir.join("rules"), saved).expect("write");
    let (is_done, said) = config(&["hba", "rules"]);
    assert!(
        is_done && said.contains("line 3 of pg_hba.conf counts only if"),
        "{said}"
    );
    group
        .servers
        .iter()
        .for_each(|s| assert_rejected(s, "intern"));

    // The socket is the way back in.
    group.execute(3, &reject("all"));
    group
        .servers
        .iter()
        .for_each(|s| assert_rejected(s, "postgres"));
    assert_eq!(config(&["reset", "pg_hba"]), (true, String::new()));
    for server in &group.servers {
        login(server, "intern").expect("the member's own rules");
    }
}

fn a_member_that_cannot_load_the_rules_takes_nobody(group: &TestGroup) {
    let third = &group.servers[2];
    let file = third.data.join("pg_hba.conf");
    let own = fs::read_to_string(&file).expect("read");
    fs::write(&file, format!("{own}local wrong\n")).expect("write");
    group.execute(1, &reject("intern"));
    assert!(outcome(login(third, "intern")).starts_with("57P03 this member can't load"));
    let (_, shown) = pgr(group, &["config", "show", "-D", "m3"], &[]);
    assert!(shown.contains("pg_hba.conf, not applied"), "{shown}");
    // Nothing makes the postmaster reload. The client's process reads the rules itself.
    fs::write(&file, own).expect("write");
    assert_rejected(third, "intern");
}

fn statements_at_once_have_one_result(group: &TestGroup) {
    std::thread::scope(|scope| {
        for number in 1..=3 {
            let mut client = group.client(number);
            scope.spawn(move || {
                for name in ["a.shared".into(), format!("a.of_{number}")]
                    .iter()
                    .cycle()
                    .take(6)
                {
                    let sql = format!("ALTER SYSTEM SET {name} = {number} FOR GROUP");
                    client.batch_execute(&sql).expect(&sql);
                }
            });
        }
    });
    let all = Vec::from_iter(group.servers.iter().map(|server| ask(server, LISTED)));
    assert!(all[0].starts_with("a.of_1 1 applied, a.of_2 2 applied, a.of_3 3 applied, a.shared"));
    assert!(all.iter().all(|one| *one == all[0]), "{all:?}");
}

#[test]
fn changes_are_checked_and_reach_all_members() {
    let group = group("configuration", 3, INIT);
    wrong_changes_reach_nobody(&group);
    rights_are_those_of_alter_system(&group);
    a_members_own_value_wins(&group);
    let example = recipe("configuration: Configuration for the group");
    assert_eq!(
        psql(&group.servers[0], "postgres", &example),
        "work_mem|64MB|applied"
    );
    texts_stay_as_they_are(&group);
    a_member_that_cannot_load_the_rules_takes_nobody(&group);
    statements_at_once_have_one_result(&group);
    group.assert_identical();
}

#[test]
fn members_that_lag_crash_or_come_later_have_the_rules_before_clients() {
    let mut group = group("configuration-later", 3, INIT);
    let [first, second, third] = [0, 1, 2].map(|i| group.servers[i].clone());
    base_backup(&first, "backup", &[]).expect("a base backup");

    // This login begins while its member has the old rules.
    std::thread::scope(|scope| {
        let held = Held::at(&group, 3, "replication-configuration-file");
        scope.spawn(|| group.execute(1, &reject("intern")));
        await_waiting(&group, 3, "replication-configuration-file");
        let has_rules = "SELECT count(*) FROM pg_replication_settings";
        group.await_value(&second, has_rules, 1);
        scope.spawn(|| assert_rejected(&third, "intern"));
        drop(held);
    });

    // The member crashes between a file and its WAL record, and misses further changes.
    let attach = "SELECT injection_points_attach('replication-configuration-file', 'wait')";
    group.execute(3, attach);
    std::thread::scope(|scope| {
        scope.spawn(|| group.execute(1, "ALTER SYSTEM SET work_mem = '5MB' FOR GROUP"));
        await_waiting(&group, 3, "replication-configuration-file");
        third.kill().expect("kill");
    });
    group.execute(
        2,
        "ALTER SYSTEM SET max_prepared_transactions = 7 FOR GROUP",
    );
    group.execute(2, &reject("tuner"));
    let has_all = |server: &Server, prepared: &str| {
        // Its very first answer counts.
        let is_closed = |it: &String| it.starts_with("57P03") || it.starts_with("error connecting");
        let first = wait_for(TIMEOUT, || {
            Some(outcome(login(server, "tuner"))).filter(|it| !is_closed(it))
        });
        assert!(
            first.as_ref().is_some_and(|it| it.contains("rejects")),
            "{first:?}"
        );
        await_answer(server, "SHOW work_mem", "5MB");
        let sql = "SELECT status FROM pg_replication_settings WHERE name ~ 'prepared'";
        assert_eq!(ask(server, sql), prepared);
    };
    group.start_quietly(3);
    has_all(&third, "pending restart");
    login(&third, "intern").expect("the earlier rules are replaced");

    // A standby has these only from the WAL.
    let source = format!("primary_conninfo = '{}'", first.url("postgres"));
    let standby = Restored::start(&first, "backup", "standby.signal", &source);
    await_answer(&standby.0, "SHOW work_mem", "5MB");
    let is_rejected = || {
        outcome(login(&standby.0, "tuner"))
            .contains("rejects")
            .then_some(())
    };
    wait_for(TIMEOUT, is_rejected).expect("the standby has the rules");
    drop(standby);

    let empty = empty_server(&mut group, "");
    group.start_quietly(empty.number);
    group.await_online(empty.number);
    has_all(&empty, "pending restart");
    let copy = group.join(&mut |_| {}).unwrap_or_else(|e| panic!("{e}"));
    has_all(&copy, "applied");
    group.assert_identical();

    for server in [&second, &empty, &copy] {
        server.stop(StopMode::Immediate).expect("stop");
    }
    await_state(&first, "no_quorum");
    let reset = group
        .watcher(1)
        .batch_execute("ALTER SYSTEM RESET pg_hba FOR GROUP");
    assert!(outcome(reset).starts_with("25006"));
    assert_rejected(&first, "tuner");
}

/// Three times `pgr run`, each with a loopback address and a folder of its own. `home` lends them
/// its account, its programs and its ports.
struct Machines<'a> {
    home: &'a TestGroup,
    running: [Option<Child>; 3],
}

impl Machines<'_> {
    fn shell(&self, machine: usize, script: &str) -> Command {
        let like = &self.home.servers[0];
        let mut command = like.account.command("/bin/bash", &self.home.dir);
        command.env("PATH", format!("{}:/usr/bin:/bin", like.bin.display()));
        command.env("PGPORT", (like.port + 1).to_string());
        command.envs([
            ("PGDATA", "data"),
            ("PGUSER", "postgres"),
            ("PGDATABASE", "app"),
        ]);
        command.envs([
            ("POSTGRES_DB", "app"),
            ("POSTGRES_PASSWORD", "pw"),
            ("PGPASSWORD", "pw"),
        ]);
        let enter = format!("mkdir -p {machine}; cd {machine}; export PGHOST=$PWD");
        command.args(["-ec", &format!("{enter}; {script}")]);
        command
    }

    fn attempt(&self, machine: usize, script: &str) -> (bool, String) {
        let output = self.shell(machine, script).output().expect("bash");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.success(), text)
    }

    #[track_caller]
    fn run(&self, machine: usize, script: &str) -> String {
        let (is_done, text) = self.attempt(machine, script);
        assert!(
            is_done,
            "{script}: {text}{}",
            self.attempt(machine, "tail -n 40 log").1
        );
        text
    }

    fn start(&mut self, machine: usize) {
        let port = self.home.port + 2;
        let peers = [1, 2, 3].map(|n| format!("127.0.0.{n}:{port}")).join(",");
        let script = format!(
            "PGR_SECRET={} exec pgr run --peers {peers} --advertise 127.0.0.{machine}:{port} --form \
             --health off -- -h 127.0.0.{machine} -k \"$PWD\" -c shared_buffers=16MB >>log 2>&1",
            "5e".repeat(32)
        );
        self.running[machine - 1] = Some(self.shell(machine, &script).spawn().expect("pgr run"));
    }

    fn stop(&mut self, machine: usize) {
        if let Some(mut child) = self.running[machine - 1].take() {
            let _ = kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGQUIT);
            let _ = child.wait();
        }
    }
}

impl Drop for Machines<'_> {
    fn drop(&mut self) {
        (1..=3).for_each(|machine| self.stop(machine));
    }
}

#[test]
fn a_wiped_machine_returns_with_the_rules_and_the_parameters_of_the_manual() {
    let home = group("configuration-run", 1, "");
    let mut machines = Machines {
        home: &home,
        running: [None, None, None],
    };
    let wait = "pgr wait --members 3 --timeout 120";
    (1..=3).for_each(|machine| machines.start(machine));
    (1..=3).for_each(|machine| drop(machines.run(machine, wait)));
    let shown = machines.run(1, &recipe("configuration: With pgr"));
    assert!(shown.contains("applied  250ms"), "{shown}");
    let rules = recipes("configuration: Rules of access");
    machines.run(
        2,
        &format!("psql -vON_ERROR_STOP=1 <<'END'\n{}END", rules[1]),
    );
    assert!(machines.run(2, &rules[0]).contains("intern all reject"));
    let restart = recipe("configuration: Parameters that need a restart");
    let restart = restart.replace("pgr restart", "pgr status; pgr restart --grace 0");
    let said = machines.run(3, &restart);
    assert_eq!(
        said.matches("needs a restart for max_prepared").count(),
        3,
        "{said}"
    );
    assert!(said.contains("members restarted: 3"), "{said}");
    machines.run(
        1,
        "psql -vON_ERROR_STOP=1 -c \"CREATE ROLE intern LOGIN PASSWORD 'pw'; CREATE TABLE t (a int)\" \
         -c BEGIN -c 'INSERT INTO t VALUES (7)' -c \"PREPARE TRANSACTION 'open'\"",
    );

    machines.stop(3);
    machines.run(3, "rm -r data");
    machines.start(3);
    let as_intern = "psql -h 127.0.0.3 -U intern -c ''";
    let is_closed = |said: &str| {
        ["refused", "not open", "starting"]
            .iter()
            .any(|w| said.contains(w))
    };
    let first = wait_for(TIMEOUT, || {
        Some(machines.attempt(3, as_intern).1).filter(|it| !is_closed(it))
    });
    let log = machines.run(3, "tail -n 40 log");
    assert!(
        first.as_ref().is_some_and(|it| it.contains("rejects")),
        "{first:?}{log}"
    );
    machines.run(3, wait);
    let finish = "psql -Atq -c \"COMMIT PREPARED 'open'\" -c 'TABLE t'";
    assert_eq!(machines.run(3, finish), "7\n");
    let status = machines.run(1, "pgr status");
    for word in ["differ", "needs a restart", "not compared"] {
        assert!(!status.contains(word), "{status}");
    }
    machines.run(2, &recipe("configuration: After a lock-out"));
    machines.run(3, as_intern);
}

#[test]
fn an_empty_server_without_room_for_prepared_transactions_has_it_at_its_next_start() {
    let mut options = support::options(1);
    options.configuration += "max_prepared_transactions = 2\n";
    let mut group = support::group_with("configuration-room", options, "CREATE TABLE t ()");
    group.execute(
        1,
        "ALTER SYSTEM SET max_prepared_transactions = 2 FOR GROUP",
    );
    group.execute(
        1,
        "BEGIN; INSERT INTO t DEFAULT VALUES; PREPARE TRANSACTION 'p'",
    );
    let empty = empty_server(&mut group, "max_prepared_transactions = 0\n");
    // Its recovery fails.
    incidents::declare(&empty, &[Incident::Crash]);
    // It may have ended before pg_ctl has seen it.
    drop(empty.start(TIMEOUT));
    wait_for(TIMEOUT, || empty.pid().is_none().then_some(())).expect("it ends");
    assert!(empty.log_tail(20).contains("max_prepared_transactions"));
    group.start(empty.number);
    group.execute(empty.number, "COMMIT PREPARED 'p'");
    assert_eq!(group.assert_identical(), 1);
}

#[test]
fn rules_for_oauth_keep_their_validator() {
    let group = support::group("configuration-oauth", 1, "");
    let rules = "host all postgres all trust\nhost all all all oauth issuer=\"https://a\" scope=s";
    for (change, wanted) in [
        ("SET oauth_validator_libraries = v", None),
        (&format!("SET pg_hba = '{rules}'"), None),
        ("RESET oauth_validator_libraries", Some("22023")),
        ("SET oauth_validator_libraries = v, w", Some("22023")),
        ("SET work_mem = '5MB'", None),
        ("RESET ALL", Some("22023")),
        ("RESET pg_hba", None),
        ("RESET ALL", None),
    ] {
        let sql = format!("ALTER SYSTEM {change} FOR GROUP");
        let error = group.client(1).batch_execute(&sql).err();
        let code = error
            .as_ref()
            .and_then(|e| e.code())
            .map(|code| code.code());
        assert_eq!(code, wanted, "{sql}: {error:?}");
    }
}
