//! Members choose different OIDs, and an object of one member gives way to an OID of the group.

use crate::support::{TestGroup, group_with, options};
use postgres_r::local_group::server::StopMode;
use std::collections::BTreeSet;

fn quiet_group(name: &str, init: &str) -> TestGroup {
    let mut options = options(2);
    options
        .configuration
        .push_str("fsync = off\nautovacuum = off\n");
    group_with(name, options, init)
}

/// SQL after which `next` is the server's next OID.
fn skip_to(next: u32) -> String {
    format!(
        "DO $$ BEGIN WHILE pg_nextoid('pg_largeobject_metadata', 'oid', 'pg_largeobject_metadata_oid_index') < {next} - 1
         LOOP END LOOP; END $$"
    )
}

#[test]
fn members_1_and_17_choose_different_oids() {
    let group = quiet_group("oid-shares", "");
    let second = group.member(2).expect("member");
    // Without its identity and its log, a server is a copy, and joins under the next number.
    let state = second.data.join("pg_group.state");
    let copied = std::fs::read(&state).expect("read");
    while group.state(2).member < 17 {
        group.execute(2, "ALTER DATABASE app STOP REPLICATION");
        second.stop(StopMode::Fast).expect("stop");
        std::fs::rename(second.data.join("pg_group.left"), &state).expect("rename");
        std::fs::write(&state, &copied).expect("write");
        let _ = std::fs::remove_dir_all(second.data.join("pg_group"));
        group.start(2);
    }
    let sql = "SELECT array_agg(pg_nextoid('pg_class', 'oid', 'pg_class_oid_index')), array_agg(lo_create(0)) FROM generate_series(1, 50)";
    let [first, last] = [1, 2].map(|number| {
        let mut client = group.client(number);
        client
            .batch_execute(&format!("BEGIN; {}", skip_to(40_000)))
            .expect("skip");
        let row = client.query_one(sql, &[]).expect(sql);
        [0, 1].map(|i| BTreeSet::from_iter(row.get::<_, Vec<u32>>(i)))
    });
    assert!(first[0].is_disjoint(&last[0]), "relations");
    assert!(first[1].is_disjoint(&last[1]), "large objects");
}
