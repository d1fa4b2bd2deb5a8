//! The faults, one at a time. None ends the coordinator of member 1, so that a leak would show.

use local_group::server::{StopMode, wait_for};
use local_group::{Server, network};
use nix::sys::signal::Signal;
use support::rng::Rng;
use support::{Incident, TIMEOUT, TestGroup, await_state, incidents};

/// Waits until the clients of these members have committed more.
type GoesOn<'a> = &'a dyn Fn(&[usize]);
type Fault = fn(&TestGroup, &mut Rng, GoesOn<'_>);

pub const ALL: [(&str, Fault); 8] = [
    ("new leader", lead),
    ("kill", |group, rng, goes_on| {
        restart(group, rng, goes_on, |server| server.kill().expect("kill"))
    }),
    ("failed apply", heal),
    ("pause", pause),
    ("killed witness", lose_witness),
    ("cut", cut),
    ("empty disk", wipe),
    ("stop", |group, rng, goes_on| {
        restart(group, rng, goes_on, |server| {
            server.stop(StopMode::Fast).expect("stop")
        })
    }),
];

/// One of the members with data from `first` on, and the numbers of the others.
fn choose<'a>(group: &'a TestGroup, rng: &mut Rng, first: u64) -> (&'a Server, Vec<usize>) {
    let number = rng.between(first, 3) as usize;
    (
        &group.servers[number - 1],
        (1..=3).filter(|n| *n != number).collect(),
    )
}

fn lead(group: &TestGroup, rng: &mut Rng, _: GoesOn<'_>) {
    let member = group.state(choose(group, rng, 1).0.number).member;
    let sql = format!("ALTER DATABASE app SET LEADER NUMBER {member}");
    wait_for(TIMEOUT, || group.client(1).batch_execute(&sql).ok()).expect(&sql);
}

fn restart(group: &TestGroup, rng: &mut Rng, goes_on: GoesOn<'_>, end: fn(&Server)) {
    let (server, others) = choose(group, rng, 2);
    end(server);
    goes_on(&others);
    group.start(server.number);
}

fn heal(group: &TestGroup, rng: &mut Rng, goes_on: GoesOn<'_>) {
    let (server, others) = choose(group, rng, 2);
    incidents::declare(server, &[Incident::Failure, Incident::Resync]);
    let before = crate::copies::taken(server);
    group.execute(
        server.number,
        "SELECT injection_points_attach('replication-apply', 'error')",
    );
    wait_for(TIMEOUT, || {
        (crate::copies::taken(server) > before).then_some(())
    })
    .expect("a new copy");
    goes_on(&others);
    await_state(server, "online");
}

fn pause(group: &TestGroup, rng: &mut Rng, goes_on: GoesOn<'_>) {
    group.allow_lost_locks();
    let (server, others) = choose(group, rng, 1);
    server.signal_all(Signal::SIGSTOP).expect("pause");
    // Its clients must come back, or the test could not end with its failure.
    let waited = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| goes_on(&others)));
    server.signal_all(Signal::SIGCONT).expect("resume");
    waited.expect("the others go on");
}

fn lose_witness(group: &TestGroup, _: &mut Rng, goes_on: GoesOn<'_>) {
    group.servers[3].kill().expect("kill");
    goes_on(&[1, 2, 3]);
    group.start_quietly(4);
    await_state(&group.servers[3], "witness");
}

fn cut(group: &TestGroup, rng: &mut Rng, goes_on: GoesOn<'_>) {
    let (server, others) = choose(group, rng, 1);
    group.allow_lost_locks();
    network::cut(group, server).expect("a cut");
    goes_on(&others);
    network::heal(server).expect("its end");
}

fn wipe(group: &TestGroup, rng: &mut Rng, goes_on: GoesOn<'_>) {
    let (server, others) = choose(group, rng, 2);
    incidents::declare(server, &[Incident::Resync]);
    server.kill().expect("kill");
    let file = server.data.join("postgresql.conf");
    let configuration = std::fs::read(&file).expect("read");
    std::fs::remove_dir_all(&server.data).expect("remove");
    server.initdb_once(group.initdb_template()).expect("initdb");
    std::fs::write(file, configuration).expect("write");
    goes_on(&others);
    group.start(server.number);
}
