//! A new member gets all the data and sound pages, and is as closed as its provider.

use crate::copies::{add_tablespace, await_log, empty_server, hold_copies, log, taken};
use local_group::group::query_one;
use local_group::server::StopMode;
use std::fs;
use std::os::unix::fs::FileExt;
use support::group;

const TABLE: &str = "CREATE EXTENSION injection_points;
    CREATE TABLE t AS SELECT generate_series(1, 1000) AS id";

#[test]
fn a_damaged_page_is_named_and_not_passed_on() {
    let mut group = group("sound-damaged", 1, TABLE);
    let first = group.servers[0].clone();
    let path: String = query_one(&first, "app", "SELECT pg_relation_filepath('t')").expect("path");
    first.stop(StopMode::Fast).expect("stop");
    let file = fs::File::options().write(true).open(first.data.join(&path));
    let (file, sound) = (
        file.expect("open"),
        fs::read(first.data.join(&path)).expect("read"),
    );
    group.start(1);
    // The second damage makes the page look newer than the copy.
    let server = empty_server(&mut group, "");
    for (page, offset) in [(2, 5000), (1, 0)] {
        file.write_all_at(b"junk", page * 8192 + offset)
            .expect("damage");
        group.start_quietly(2);
        await_log(
            &server,
            &format!("block {page} in file \"{path}\" of the provider is damaged"),
        );
        server.stop(StopMode::Fast).expect("stop");
    }
    assert_eq!(taken(&server), 0);
    file.write_all_at(&sound, 0).expect("mend");
    group.start_quietly(2);
    group.await_online(2);
    assert_eq!(group.assert_identical(), 1000);
}

#[test]
fn a_database_that_moves_during_a_copy_comes_with_the_next_one() {
    let mut group = group("sound-moved", 1, TABLE);
    add_tablespace(&group);
    group.execute(1, "CREATE DATABASE moving");
    let server = empty_server(&mut group, "");
    hold_copies(
        &group,
        1,
        || group.start_quietly(2),
        || group.execute(1, "ALTER DATABASE moving SET TABLESPACE disk"),
    );
    await_log(
        &server,
        "a database was moved to another tablespace meanwhile",
    );
    group.await_online(2);
    (server.execute("moving", "writing", "CREATE TABLE there ()")).expect("a write");
    group.assert_identical();
}

#[test]
fn an_empty_server_takes_the_rules_and_the_parameters_of_its_provider() {
    let mut group = group("sound-closed", 1, "CREATE ROLE intern LOGIN");
    let first = group.servers[0].clone();
    let rules = first.data.join("pg_hba.conf");
    let old = fs::read_to_string(&rules).expect("rules");
    fs::write(&rules, format!("host all intern all reject\n{old}")).expect("write");
    first
        .configure("timezone = 'Asia/Tokyo'\nwork_mem = 7MB\n")
        .expect("configure");
    group.execute(1, "ALTER SYSTEM SET row_security = off");
    group.execute(1, "SELECT pg_reload_conf()");
    let server = empty_server(&mut group, "work_mem = 5MB\n");
    group.start_quietly(2);
    group.await_online(2);
    let intern = server
        .url("app")
        .replace("user=postgres", "user=intern")
        .replace("postgres@", "intern@");
    let refusal = postgres::Client::connect(&intern, postgres::NoTls).err();
    assert!(
        format!("{refusal:?}").contains("rejects"),
        "{refusal:?}: {}",
        log(&server)
    );
    let shown =
        "SELECT concat_ws(' ', current_setting('timezone'), current_setting('row_security'),
        current_setting('work_mem'))";
    let shown: String = query_one(&server, "app", shown).expect("settings");
    assert_eq!(shown, "Asia/Tokyo off 5MB");
}

#[test]
fn an_empty_server_takes_the_rules_for_the_socket_while_the_group_has_rules() {
    let mut group = group("sound-socket", 1, "CREATE ROLE intern LOGIN");
    let rules = group.servers[0].data.join("pg_hba.conf");
    let old = fs::read_to_string(&rules).expect("rules");
    fs::write(&rules, format!("local all intern reject\n{old}")).expect("write");
    group.execute(
        1,
        "ALTER SYSTEM SET pg_hba = 'host all,replication all all trust' FOR GROUP",
    );
    let server = empty_server(&mut group, "");
    group.start_quietly(2);
    group.await_online(2);
    let folder: String = query_one(&server, "app", "SHOW unix_socket_directories").expect("SHOW");
    let url = format!("host={folder} port={} dbname=app user=intern", server.port);
    let refusal = postgres::Client::connect(&url, postgres::NoTls).err();
    assert!(format!("{refusal:?}").contains("rejects"), "{refusal:?}");
}
