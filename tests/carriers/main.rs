//! The carriers against fake daemons, and against the real ones that the environment names (see
//! `tests/support/daemons`). Those need a network namespace:
//! `unshare -n sh -c 'ip link set lo up && cargo test --offline --test carriers'`.

mod conformance;
mod refusals;
mod server;

use server::{Server, run_until};
use support::daemons::Daemons;

macro_rules! engines {
    ($($engine:ident),*) => {$(
        mod $engine {
            use super::*;

            #[test]
            fn fake() {
                conformance::run(Daemons::fake(stringify!($engine), 3));
            }

            #[test]
            fn real() {
                match Daemons::real(stringify!($engine), 3) {
                    Some(daemons) => conformance::run(daemons),
                    None => println!("skipped: the environment names no such program"),
                }
            }
        }
    )*};
}

engines!(spread, ensemble, appia);

#[test]
fn groups_of_corosync_move_to_threads_of_their_own() {
    if std::env::var_os("COROSYNC_RUNS").is_none() {
        return println!("skipped: COROSYNC_RUNS is not set");
    }
    let groups = ["corosync:group=test-a", "corosync:group=test-b"];
    let servers = groups.map(Server::join);
    let error = server::refusal(groups[0], server::TIMEOUT);
    assert!(error.contains("is in it already"), "{error}");
    std::thread::scope(|scope| {
        for (mut server, group) in servers.into_iter().zip(groups) {
            scope.spawn(move || {
                server.unsent.extend(vec![group.into(); 1000]);
                let mut servers = [server];
                run_until(&mut servers, |s| s[0].messages.len() >= 1000);
                assert!(servers[0].messages.iter().all(|(_, m)| m == group));
            });
        }
    });
}
