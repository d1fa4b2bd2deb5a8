//! Failover slots that decode prepared transactions.

use super::failover_slots::LOGICAL;
use super::{prepare, run, session, text, whole};
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

const IDS: &str = "SELECT array_agg(id ORDER BY id) FROM e";
const CREATE: &str = "CREATE_REPLICATION_SLOT s LOGICAL test_decoding (FAILOVER, TWO_PHASE);\n";
const CHANGES: &str = "SELECT string_agg(data, '; ')
    FROM pg_logical_slot_peek_changes('s', NULL, NULL, 'include-xids', '0')
    WHERE data ~ 'INSERT|PREPARE'";

#[test]
fn a_two_phase_slot_streams_what_its_snapshot_lacks_on_another_member() {
    let configuration = format!("{LOGICAL}max_prepared_transactions = 20\n");
    let group = whole(
        "two-phase-slot",
        3,
        &configuration,
        "CREATE TABLE e (id int8)",
    );
    let mut writer = group.client(2);
    prepare(&mut writer, "before", "INSERT INTO e VALUES (1)");
    run(&mut writer, "COMMIT PREPARED 'before'");

    // The snapshot lasts while this connection stays idle.
    let server = group.member(1).expect("member");
    let url = format!("{} replication=database", server.url("app"));
    let mut psql = server.program("psql");
    psql.args(["-XAt", "-v", "ON_ERROR_STOP=1", &url]);
    let piped = psql.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut psql = piped.spawn().expect("psql");
    let input = psql.stdin.as_mut().expect("a pipe");
    input.write_all(CREATE.as_bytes()).expect("a command");
    let output = BufReader::new(psql.stdout.as_mut().expect("a pipe"));
    let row = output.lines().next().expect("a row").expect("text");
    let name = row.split('|').nth(2).expect("a snapshot");

    prepare(&mut writer, "after", "INSERT INTO e VALUES (2)");
    run(&mut writer, "COMMIT PREPARED 'after'");
    let import =
        format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{name}'");
    for member in 1..=3 {
        assert_eq!(text(&mut session(&group, member, &import), IDS), "{1}");
    }
    assert!(psql.wait().expect("its end").success());

    let mut consumer = group.client(3);
    assert_eq!(text(&mut consumer, IDS), "{1,2}");
    // A slot returns only what is flushed.
    run(&mut consumer, "CHECKPOINT");
    assert_eq!(
        text(&mut consumer, CHANGES),
        "table public.e: INSERT: id[bigint]:2; PREPARE TRANSACTION 'after'; COMMIT PREPARED 'after'"
    );
}
