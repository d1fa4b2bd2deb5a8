//! What Prometheus and a browser make of `pgr health`. These tests need other programs; `.ci/run`
//! installs them.

use crate::health::Health;
use crate::pgr_command::{contains, pgr};
use local_group::group::query_one;
use local_group::server::wait_for;
use std::fs::{self, File};
use std::process::{Child, Command};
use support::{TIMEOUT, TestGroup, checkout, group_with, options};

const NAME: &str = "<img src=x onerror=document.write(1)>&amp;\"</title><b>";

fn group_with_markup(name: &str) -> TestGroup {
    let mut options = options(2);
    (options.group, options.database) = (NAME.into(), "<i>app".into());
    options.configuration += "pgr.backups = on\n";
    group_with(name, options, "")
}

fn is_installed(program: &str) -> bool {
    Command::new(program).arg("--version").output().is_ok()
}

fn output(command: &mut Command) -> String {
    let output = command.output().expect("the program is installed");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into()
}

/// A server of Prometheus.
struct Prometheus {
    process: Child,
    url: String,
}

impl Prometheus {
    fn scrape(group: &TestGroup, members: &[Health]) -> Prometheus {
        let targets = Vec::from_iter(members.iter().map(|member| &member.address));
        let configuration = format!(
            "scrape_configs: [{{job_name: postgres-r, scrape_interval: 2s, static_configs: [{{targets: {targets:?}}}]}}]"
        );
        fs::write(group.dir.join("prometheus.yml"), configuration).expect("write");
        // No server of this group has that port.
        let address = format!("127.0.0.1:{}", group.server(members.len() + 1).port);
        let process = Command::new("prometheus")
            .args([
                "--config.file=prometheus.yml",
                "--storage.tsdb.path=samples",
            ])
            .args(["--log.level=error", "--web.listen-address", &address])
            .current_dir(&group.dir)
            .spawn();
        Prometheus {
            process: process.expect("prometheus"),
            url: format!("http://{address}"),
        }
    }

    /// `None` while the server does not listen. A wrong query is a panic.
    fn ask(&self, query: &str) -> Option<String> {
        let mut command = Command::new("promtool");
        let output = command
            .args(["query", "instant", &self.url, query])
            .output();
        let output = output.expect("promtool");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!error.contains("bad_data"), "{query}: {error}");
        (output.status.success()).then(|| String::from_utf8_lossy(&output.stdout).into())
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The queries of all panels and variables, with the values that Grafana would put in.
fn queries_of_dashboard(group: &TestGroup) -> Vec<String> {
    let file = checkout().join("scripts/postgres-r.dashboard.json");
    let dashboard = fs::read_to_string(file).expect("read");
    let sql = r#"SELECT q #>> '{}' FROM jsonb_path_query($1::text::jsonb, 'strict $.**.expr') q
        UNION ALL
        SELECT regexp_replace(q #>> '{}', '^label_values\((.*), (\w+)\)$', 'count by (\2) (\1)')
        FROM jsonb_path_query($1::text::jsonb, '$.templating.list[*] ? (@.type == "query").query') q"#;
    let rows = group.client(1).query(sql, &[&dashboard]).expect("JSON");
    assert_eq!(rows.len(), dashboard.matches("\"expr\"").count() + 2);
    let query = |row: &postgres::Row| {
        (row.get::<_, &str>(0).replace("$job", "postgres-r"))
            .replace("$instance", "127.*")
            .replace("$__rate_interval", "1m")
    };
    rows.iter().map(query).collect()
}

/// The table of a database that was made from a template has the OID of its twin.
fn conflicts_name_their_database_and_table(group: &TestGroup, health: &Health) {
    group.execute(
        1,
        r#"CREATE TABLE "a""b" (id int4 PRIMARY KEY, n int4); INSERT INTO "a""b" VALUES (1, 0)"#,
    );
    group.execute(1, r#"CREATE DATABASE twin TEMPLATE "<i>app""#);
    let update = r#"UPDATE "a""b" SET n = n + 1"#;
    let mut loser = group.client_with(1, "replication_row_locks", "commit");
    (loser.batch_execute(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {update}")))
        .expect(update);
    group.execute(2, update);
    loser.batch_execute("COMMIT").expect_err("it has lost");

    let metrics = health.get("/metrics").1;
    let is_counted = |line: &&str| line.starts_with("postgres_r_conflicts") && line.ends_with(" 1");
    let counted = Vec::from_iter(metrics.lines().filter(is_counted));
    let labels = r#"{database="<i>app",relation="public.\"a\"\"b\""}"#;
    assert!(
        counted.len() == 1 && counted[0].contains(labels),
        "{metrics}"
    );
    let count = "SELECT count(*) FROM pg_stat_replication_conflicts";
    for (database, rows) in [("<i>app", 1), ("twin", 0)] {
        let found: i64 = query_one(&group.servers[0], database, count).expect(count);
        assert_eq!(found, rows, "{database}");
    }
    let report = pgr(group, &["report", "-D", "m1"], &[]).1;
    assert!(
        report.contains(r#""current_database": "<i>app""#),
        "{report}"
    );
}

/// Returns a session that plays the scheduler of `pgr run`.
fn the_last_backup_is_shown(group: &TestGroup, health: &Health) -> postgres::Client {
    let mut scheduler = group.client(1);
    for (state, hours, text, metric) in [
        ("ok", 3, "3 h ago", "backup_overdue"),
        (
            "ok",
            72,
            "member 1 has taken its last backup 3 days ago",
            "backup_overdue",
        ),
        (
            "failing",
            3,
            "member 1 fails to take backups",
            "backup_fails",
        ),
    ] {
        let last = format!("extract(epoch FROM now())::int8 - {hours} * 3600 - 60");
        let name = format!("format('pgr backups: {state} last=%s every=86400', {last})");
        let sql = format!("SELECT set_config('application_name', {name}, false)");
        scheduler.batch_execute(&sql).expect(&sql);
        let is_problem = text.starts_with("member");
        let all = crate::pgr_command::all_servers(group, "postgres");
        let (succeeded, status) = pgr(group, &["status", &all], &[]);
        assert!(succeeded != is_problem && status.contains(text), "{status}");
        assert!(health.get("/status").1.contains(text), "{text}");
        let metrics = health.get("/metrics").1;
        let line = (metrics.lines()).find(|line| line.starts_with(&format!("postgres_r_{metric}")));
        assert_eq!(line.expect(metric).ends_with(" 1"), is_problem, "{metrics}");
    }
    let json = pgr(group, &["status", "--json", "-D", "m1"], &[]).1;
    let part = r#"{"members": [{"member_id": 1, "backups": "failing"}]}"#;
    assert!(contains(group, &json, part), "{json}");
    scheduler
}

#[test]
fn prometheus_takes_the_metrics_the_rules_and_the_dashboard() {
    if !is_installed("promtool") || !is_installed("prometheus") {
        return eprintln!("skipped: Prometheus is not installed");
    }
    let rules = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../scripts/postgres-r.rules.yml"
    );
    let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/group/alerts.yml");
    output(Command::new("promtool").args(["check", "rules", rules]));
    output(Command::new("promtool").args(["test", "rules", cases]));

    let group = group_with_markup("prometheus");
    let health = [1, 2].map(|number| Health::of(&group, number));
    let prometheus = Prometheus::scrape(&group, &health);
    conflicts_name_their_database_and_table(&group, &health[0]);
    let _scheduler = the_last_backup_is_shown(&group, &health[0]);
    let (status, metrics) = health[0].get("/metrics");
    assert_eq!(status, 200, "{metrics}");
    let file = group.dir.join("metrics");
    fs::write(&file, &metrics).expect("write");
    output(
        Command::new("promtool")
            .args(["check", "metrics"])
            .stdin(File::open(file).expect("open")),
    );
    let rules = fs::read_to_string(rules).expect("read");
    let words = rules.split(|c: char| !c.is_alphanumeric() && c != '_');
    for name in words.filter(|word| word.starts_with("postgres_r_")) {
        assert!(
            metrics.contains(&format!("\n{name}{{")),
            "{name} is not in\n{metrics}"
        );
    }
    for query in queries_of_dashboard(&group) {
        let has_data = || prometheus.ask(&query).filter(|rows| rows.contains(" => "));
        wait_for(TIMEOUT, has_data).unwrap_or_else(|| panic!("no data: {query}"));
    }
}

#[test]
fn a_browser_shows_names_as_text() {
    if !is_installed("chromium") {
        return eprintln!("skipped: Chromium is not installed");
    }
    let group = group_with_markup("browser");
    let health = Health::of(&group, 1);
    let flags = "--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking \
        --disable-component-update --disable-sync --no-proxy-server --dump-dom";
    let document = output(
        Command::new("chromium")
            .args(flags.split(' '))
            .arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
            .args(nix::unistd::geteuid().is_root().then_some("--no-sandbox"))
            .arg(format!("--user-data-dir={}/browser", group.dir.display()))
            .arg(format!("http://{}/status", health.address)),
    );
    let heading = "<h1>Postgres-R: &lt;img src=x onerror=document.write(1)&gt;&amp;amp;\"&lt;/title&gt;&lt;b&gt;</h1>";
    for part in [
        heading,
        "databases &lt;i&gt;app",
        "<td>online</td>",
        "<td>127.0.0.2:",
    ] {
        assert!(document.contains(part), "{part} is not in\n{document}");
    }
    for element in ["<img", "<b>", "<i>", "<script"] {
        assert!(!document.contains(element), "{element} is in\n{document}");
    }
}
