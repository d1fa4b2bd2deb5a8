//! All members lose power under load, with torn writes.

use local_group::server::{StopMode, wait_for};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use support::disk::{self, Disk};
use support::{Incident, Stop, TIMEOUT, TestGroup, check_trees, group, scale};

const TABLES: &str = "CREATE EXTENSION amcheck; CREATE TABLE t (id int8 PRIMARY KEY, v text);
    ALTER TABLE t ALTER v SET STORAGE EXTERNAL";
const ROWS_A_ROUND: usize = 300;

/// Inserts rows of one to many sectors until the member is gone, with a schema change or a
/// checkpoint now and then.
fn write(group: &TestGroup, member: usize, stop: &AtomicBool, acknowledged: &Mutex<Vec<i64>>) {
    static NEXT: AtomicI64 = AtomicI64::new(1);
    let mut client = group.client(member);
    while !stop.load(Relaxed) && !client.is_closed() {
        let id = NEXT.fetch_add(1, Relaxed);
        let words = [1, 30, 300][id as usize % 3];
        let mut sql = format!("INSERT INTO t VALUES ({id}, repeat(md5('{id}'), {words}));");
        match id % 100 {
            0 => sql += &format!("CREATE TABLE t{id} AS SELECT generate_series(1, 50)"),
            50 => sql += "CHECKPOINT",
            _ => {}
        }
        if client.batch_execute(&sql).is_ok() {
            acknowledged.lock().expect("rows").push(id);
        }
    }
}

/// Ends the servers before their disks go.
struct Machines<'a>(&'a TestGroup, Vec<Disk>);

impl Drop for Machines<'_> {
    fn drop(&mut self) {
        for server in self.0.running() {
            let _ = server.kill();
        }
    }
}

#[test]
fn no_acknowledged_row_is_lost_when_all_members_lose_power() {
    if let Err(why) = disk::is_possible() {
        eprintln!("skipped: {why}");
        return;
    }
    let group = group("power", 3, TABLES);
    // Until it is killed, a server gets errors from a disk without power.
    group.declare_for_all(&[Incident::Failure, Incident::Crash]);
    group.stop_all(StopMode::Fast).expect("stop");
    let disks = group.servers.iter().map(|s| Disk::under(&s.data));
    let mut machines = Machines(&group, disks.collect());
    let start = || {
        (1..=3).for_each(|number| group.start_quietly(number));
        (1..=3).for_each(|number| group.await_online(number));
    };
    start();
    let acknowledged = Mutex::new(Vec::new());
    let count = || acknowledged.lock().expect("rows").len();
    for round in 1..=3 * scale() {
        let (stop, wanted) = (AtomicBool::new(false), count() + ROWS_A_ROUND);
        std::thread::scope(|scope| {
            let _stop = Stop(&stop);
            let (group, stop, acknowledged) = (&group, &stop, &acknowledged);
            for member in [1, 1, 2, 2, 3, 3] {
                scope.spawn(move || write(group, member, stop, acknowledged));
            }
            let written = wait_for(TIMEOUT, || (count() >= wanted).then_some(()));
            machines.1.iter().for_each(Disk::cut_power);
            for server in &group.servers {
                // It may have ended at an error of its disk.
                let _ = server.kill();
            }
            written.expect("clients write");
        });
        machines.1.iter_mut().for_each(Disk::restart);
        start();
        let acknowledged = acknowledged.lock().expect("rows");
        for member in 1..=3 {
            let mut client = group.client_with(member, "replication_consistency", "before");
            let sql = "SELECT FROM t WHERE id = ANY ($1) AND replace(v, md5(id::text), '') = ''";
            let found = client.execute(sql, &[&*acknowledged]).expect(sql);
            let wanted = acknowledged.len() as u64;
            assert_eq!(found, wanted, "round {round}, member {member}");
        }
    }
    group.assert_identical();
    for server in &group.servers {
        assert_eq!(check_trees(server), 1);
    }
}
