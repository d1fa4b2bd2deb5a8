//! Another version of a collation library keeps a member out only while the database uses that
//! library.

use crate::libraries::{compile, restart_with};
use local_group::server::{StopMode, wait_for};
use support::{TIMEOUT, TestGroup, assert_refused, await_state, group};

/// Stands in for the libraries of a later operating system.
const NEWER: &str = r#"#include <string.h>
#include <unicode/ucol.h>
const char *gnu_get_libc_version(void) { return "9.99"; }
void ucol_getVersion(const UCollator *collator, UVersionInfo version) { memset(version, 99, sizeof(UVersionInfo)); }
"#;

fn restart_with_newer_libraries(group: &TestGroup, number: usize) {
    let server = group.member(number).expect("member");
    restart_with(
        server,
        &compile(group, "newer", NEWER),
        "-c replication_leader_priority=1",
    );
}

fn await_survey(group: &TestGroup, numbers: &[usize], providers: &str) {
    for number in numbers {
        let file = group.servers[number - 1].data.join("pg_group.collations");
        let is_done = || {
            std::fs::read_to_string(&file)
                .ok()
                .filter(|text| text == providers)
        };
        wait_for(TIMEOUT, is_done).expect("a survey");
    }
}

#[test]
fn only_a_library_in_use_must_have_the_same_version() {
    let group = group(
        "collations",
        3,
        "CREATE TABLE t (id int4 PRIMARY KEY, v text)",
    );
    await_survey(&group, &[1, 2, 3], "");
    restart_with_newer_libraries(&group, 3);
    group.await_online(3);
    group.execute(3, "INSERT INTO t VALUES (1, 'a')");
    // The priority tells this from what member 3 has said before its restart.
    let heard = "SELECT count(*) FROM pg_stat_replication_health WHERE leader_priority = 1";
    group.await_value(&group.servers[0], heard, 1);
    for sql in [
        r#"CREATE INDEX ON t (v COLLATE "en-x-icu")"#,
        "ALTER TABLE t ADD w text COLLATE unicode",
        r#"ALTER TABLE t ADD CHECK (v COLLATE "de-x-icu" < 'z')"#,
    ] {
        assert_refused(&mut group.client(1), sql);
    }
    group.execute(1, "CREATE INDEX ON t (v COLLATE pg_c_utf8)");

    group.servers[2].stop(StopMode::Fast).expect("stop");
    group.start(3);
    let sql = r#"CREATE INDEX sorted ON t (v COLLATE "en-x-icu")"#;
    wait_for(TIMEOUT, || group.client(1).batch_execute(sql).ok()).expect("equal versions");
    await_survey(&group, &[1, 2, 3], "i");
    restart_with_newer_libraries(&group, 3);
    await_state(&group.servers[2], "no_quorum");
    assert!(
        group.servers[2].log_tail(50).contains("collation"),
        "{}",
        group.servers[2].log_tail(50)
    );
}

/// Otherwise DROP DATABASE and the survey would wait for each other.
#[test]
fn the_survey_answers_signals_while_it_waits_for_a_lock() {
    let group = group("survey-signals", 1, "");
    let member = group.member(1).expect("member");
    let (mut holder, mut other) = (group.client(1), group.client(1));
    let lock = "BEGIN; LOCK TABLE pg_collation";
    other.batch_execute("CREATE SCHEMA a").expect("created");
    holder.batch_execute(lock).expect("locked");
    other.batch_execute("CREATE SCHEMA b").expect("created");
    let end = "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity
        WHERE backend_type = 'replication collation survey' AND wait_event_type = 'Lock'";
    let mut observer = member.connect("postgres").expect("a session");
    let ended = wait_for(TIMEOUT, || observer.query_opt(end, &[]).expect("asked"));
    assert!(ended.expect("a survey waits").get::<_, bool>(0));
}
