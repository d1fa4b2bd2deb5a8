//! What the tunnel needs of every system. Real daemons are slow to start, so all cases share one
//! group of three.

use crate::server::{SHORT, Server, TIMEOUT, refusal, run_until};
use pgr_core::transport::carrier::MESSAGE_BYTES_MAX;
use support::daemons::Daemons;

const GROUP: &str = "app";
/// Messages of each server that are more than the sockets hold.
const HEAVY: usize = 600;
const LIGHT: usize = 8;

pub fn run(mut daemons: Daemons) {
    let mut servers = form(&daemons, GROUP);
    exchange(&mut servers, HEAVY);
    assert!(
        servers[0]
            .carrier
            .multicast(&[0; MESSAGE_BYTES_MAX + 1])
            .is_err()
    );
    groups_are_apart(&daemons, &mut servers);
    the_first_server_keeps_its_number(&daemons, &mut servers);
    a_server_leaves_and_returns(&daemons, &mut servers);
    a_daemon_dies_and_returns(&mut daemons, &mut servers);
}

fn form(daemons: &Daemons, group: &str) -> Vec<Server> {
    let mut servers: Vec<_> = (1..=3)
        .map(|machine| Server::join(&daemons.gcs(machine, group)))
        .collect();
    run_until(&mut servers, all_see_all);
    servers
}

fn nodes(servers: &[Server]) -> Vec<u32> {
    servers.iter().map(|s| s.carrier.me()).collect()
}

fn all_see_all(servers: &mut [Server]) -> bool {
    servers.iter().all(|s| s.present == nodes(servers))
}

fn message(from: u32, number: usize) -> Vec<u8> {
    let bytes = [MESSAGE_BYTES_MAX, number / 4, 20_000 + number % 999, 9000][number % 4];
    let mut message = format!("{from}:{number:06}").repeat(bytes / 8 + 1);
    message.truncate(bytes);
    message.into_bytes()
}

fn queue(servers: &mut [Server], numbers: std::ops::Range<usize>) {
    for server in servers {
        let me = server.carrier.me();
        server
            .unsent
            .extend(numbers.clone().map(|n| message(me, n)));
    }
}

/// Each server gets exactly these messages of each other one, in order.
#[track_caller]
fn expect(servers: &mut [Server], count: usize) {
    let nodes = nodes(servers);
    let others = |server: &Server| {
        let me = server.carrier.me();
        nodes.iter().copied().filter(move |node| *node != me)
    };
    let has_all = |s: &Server| others(s).all(|from| s.messages_of(from).count() >= count);
    run_until(servers, |servers| servers.iter().all(has_all));
    for server in servers {
        for from in others(server) {
            let got: Vec<_> = server.messages_of(from).collect();
            if let Some(n) = (0..got.len()).find(|n| *got[*n] != message(from, *n)) {
                let heads: Vec<_> = got[n..]
                    .iter()
                    .map(|m| m.slice(..m.len().min(8)))
                    .take(20)
                    .collect();
                panic!("{} of {count}, from number {n} on: {heads:?}", got.len());
            }
            assert_eq!(got.len(), count);
        }
        server.messages.clear();
    }
}

#[track_caller]
fn exchange(servers: &mut [Server], count: usize) {
    queue(servers, 0..count);
    expect(servers, count);
}

/// As during a swap: the same numbers at the same daemons, on another thread.
fn groups_are_apart(daemons: &Daemons, servers: &mut [Server]) {
    let mut others = form(daemons, "other");
    std::thread::scope(|scope| {
        scope.spawn(move || exchange(&mut others, 2 * LIGHT));
        exchange(servers, LIGHT);
    });
}

fn the_first_server_keeps_its_number(daemons: &Daemons, servers: &mut Vec<Server>) {
    for machine in [1, 2] {
        let gcs = daemons.gcs(machine, GROUP).replace("node=2", "node=1");
        let mut errors =
            (0..10).map(
                |attempt| match Server::try_join(&gcs, SHORT * (1 << attempt)) {
                    Ok(twin) => {
                        servers.push(twin);
                        run_until(servers, |s| s[3].lost.is_some());
                        servers.remove(3).lost.expect("lost")
                    }
                    Err(e) => e.to_string(),
                },
            );
        let error = errors
            .find(|e| !e.contains("timed out"))
            .expect("an answer");
        assert!(error.starts_with("could not join group \"app\""), "{error}");
        assert!(error.ends_with("another server has number 1"), "{error}");
        exchange(servers, LIGHT);
        assert!(servers.iter().all(|s| s.gone.is_empty()));
    }
}

/// The others lose nothing of what they send while the view changes.
#[track_caller]
fn await_gone(servers: &mut [Server], node: u32) {
    let mut sent = 0;
    run_until(servers, |servers| {
        if sent < HEAVY {
            queue(servers, sent..sent + 1);
            sent += 1;
        }
        all_see_all(servers)
    });
    expect(servers, sent);
    for server in servers {
        assert_eq!(std::mem::take(&mut server.gone), [node]);
    }
}

/// A new server may get messages that were in flight when it joined. They end at a mark.
fn await_return(servers: &mut [Server]) {
    run_until(servers, all_see_all);
    servers
        .iter_mut()
        .for_each(|s| s.unsent.push_back("mark".into()));
    let marks = |s: &Server| s.messages.iter().filter(|(_, m)| m == "mark").count();
    run_until(servers, |all| all.iter().all(|s| marks(s) == all.len() - 1));
    servers.iter_mut().for_each(|s| s.messages.clear());
    exchange(servers, LIGHT);
}

fn a_server_leaves_and_returns(daemons: &Daemons, servers: &mut Vec<Server>) {
    servers.pop();
    await_gone(servers, 3);
    servers.push(Server::join(&daemons.gcs(3, GROUP)));
    await_return(servers);
}

fn a_daemon_dies_and_returns(daemons: &mut Daemons, servers: &mut Vec<Server>) {
    let gcs = daemons.gcs(1, GROUP);
    daemons.kill(1);
    run_until(servers, |s| s[0].lost.is_some());
    let error = servers.remove(0).lost.expect("lost");
    assert!(error.starts_with("could not receive from"), "{error}");
    await_gone(servers, 1);
    let error = refusal(&gcs, TIMEOUT);
    assert!(error.starts_with("could not connect with"), "{error}");
    daemons.start(1);
    servers.insert(0, Server::join(&gcs));
    await_return(servers);
}
