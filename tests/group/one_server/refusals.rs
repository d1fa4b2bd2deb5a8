//! A statement about a database that one member can't carry out fails alone, and changes nothing.

use super::{TABLE, await_any, code, connect, fails, log_in, number, run, shop, watcher};
use local_group::Server;
use local_group::server::{StopMode, wait_for};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use support::{TIMEOUT, TestGroup};

/// A file system of member 3 with the tablespace `small`. Other members have much room there.
struct Small<'a> {
    folder: PathBuf,
    server: &'a Server,
}

impl Small<'_> {
    fn new(group: &TestGroup) -> Option<Small<'_>> {
        let small = Small {
            folder: group.dir.join("small3"),
            server: &group.servers[2],
        };
        for server in &group.servers {
            let folder = group.dir.join(format!("small{}", server.number));
            std::fs::create_dir(&folder).expect("a folder");
            if folder == small.folder && !small.mount("size=4m") {
                eprintln!("skipped: only root can mount a file system");
                return None;
            }
            server.account.own(&folder).expect("an owner");
            group.execute(
                server.number,
                &format!("CREATE TABLESPACE small LOCATION '{}'", folder.display()),
            );
        }
        Some(small)
    }

    fn mount(&self, options: &str) -> bool {
        let mut mount = Command::new("mount");
        mount
            .args(["-t", "tmpfs", "-o", options, "small"])
            .arg(&self.folder);
        mount.status().is_ok_and(|status| status.success())
    }
}

impl Drop for Small<'_> {
    fn drop(&mut self) {
        // A server that runs would find the folders of its databases gone.
        let _ = self.server.stop(StopMode::Fast);
        let _ = Command::new("umount").arg("-l").arg(&self.folder).status();
    }
}

const CREATE: &str = "CREATE DATABASE copy TABLESPACE small";
const FOLDERS: &str = "SELECT count(*) FROM pg_ls_dir('pg_tblspc') a, pg_ls_dir('pg_tblspc/' || a) b, pg_ls_dir(concat_ws('/', 'pg_tblspc', a, b))";

#[test]
fn a_copy_that_does_not_fit_on_one_member_leaves_nothing() {
    let (group, mut clients) = shop("room-check", "", TABLE);
    let Some(small) = Small::new(&group) else {
        return;
    };
    for (options, wanted) in [
        ("size=4m", "53100"),
        ("size=12m,nr_inodes=99", "53100"),
        ("nr_inodes=9999,ro", "42501"),
    ] {
        assert!(small.mount(&format!("remount,{options}")));
        for client in &mut clients {
            fails(client, CREATE, wanted);
            run(client, "UPDATE t SET v = v + 1");
            assert_eq!(number(client, FOLDERS), 0);
        }
    }
    // There is room for one copy.
    assert!(small.mount("remount,rw"));
    let [first, second, _] = &mut clients;
    let outcomes = std::thread::scope(|scope| {
        let other = scope.spawn(|| {
            second.batch_execute("CREATE DATABASE other TEMPLATE template0 TABLESPACE small")
        });
        [
            first.batch_execute(CREATE),
            other.join().expect("a session"),
        ]
    });
    let mut codes = outcomes.each_ref().map(code);
    codes.sort_unstable();
    assert_eq!(codes, ["00000", "53100"]);
    run(first, "DROP DATABASE IF EXISTS other");
    group.assert_identical();
}

#[test]
fn a_member_that_was_not_asked_waits_for_room() {
    let (group, [mut first, ..]) = shop("room-away", "", TABLE);
    let Some(small) = Small::new(&group) else {
        return;
    };
    let third = &group.servers[2];
    third.stop(StopMode::Fast).expect("stop");
    run(&mut first, CREATE);
    run(&mut connect(&group, 1, "copy"), TABLE);
    group.start_quietly(3);
    let has_failed = || third.log_tail(60).contains("(53100)").then_some(());
    wait_for(TIMEOUT, has_failed).expect("the true cause");
    assert!(small.mount("remount,size=30m"));
    group.await_online(3);
    assert_eq!(
        number(&mut connect(&group, 3, "copy"), "SELECT count(*) FROM t"),
        10
    );
}

#[test]
fn force_ends_no_session_unless_the_database_goes() {
    let init = "CREATE ROLE dev LOGIN; ALTER DATABASE shop OWNER TO dev";
    let (group, [_, _, mut superuser]) = shop("force", "wal_level = logical\n", init);
    let mut own = [1, 2].map(|number| log_in(&group, number, "user=dev").expect("a role"));
    let mut owner = log_in(&group, 1, "user=dev dbname=app").expect("a role");
    let drop = "DROP DATABASE shop WITH (FORCE)";
    fails(&mut owner, drop, "42501");

    run(
        &mut superuser,
        "SELECT pg_create_logical_replication_slot('s', 'test_decoding')",
    );
    let mut consumer = group.servers[2].program("pg_recvlogical");
    consumer.args([
        "-S",
        "s",
        "--start",
        "-n",
        "-f",
        "-",
        "-d",
        &group.servers[2].url("shop"),
    ]);
    let mut consumer = consumer.stdout(Stdio::null()).spawn().expect("a consumer");
    await_any(
        &mut watcher(&group, 3),
        "SELECT count(*) FROM pg_replication_slots WHERE active",
    );
    fails(&mut group.client(1), drop, "55006");
    own.iter_mut().for_each(|client| run(client, "SELECT"));

    consumer
        .kill()
        .and_then(|()| consumer.wait())
        .expect("its end");
    group.execute(1, drop);
    assert!(
        own.iter_mut()
            .all(|client| client.batch_execute("SELECT").is_err())
    );
    group.assert_identical();
}
