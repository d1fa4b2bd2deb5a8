//! Sequences.

use super::{number, run, three};
use postgres_r::local_group::server::StopMode;

const NEXT: &str = "SELECT nextval('s')";

#[test]
fn values_rise_in_real_time_also_when_members_stop_or_crash() {
    let group = three("rising", "CREATE SEQUENCE s");
    let mut clients = [1, 2, 3].map(|n| group.client(n));
    for n in 0..90 {
        assert_eq!(number(&mut clients[n % 3], NEXT), n as i64 + 1);
    }
    let mut last = 90;
    let mut take = |member: usize, count: usize| {
        let mut client = group.client(member);
        for _ in 0..count {
            let value = number(&mut client, NEXT);
            assert!(value > last, "{value} after {last} on member {member}");
            last = value;
        }
    };
    for (victim, crashes) in [(2, false), (3, true), (1, true)] {
        // So many make it the home.
        take(victim, 200);
        let server = group.member(victim).expect("member");
        let ended = if crashes {
            server.kill()
        } else {
            server.stop(StopMode::Fast)
        };
        ended.expect("the end of a member");
        take(victim % 3 + 1, 3);
        group.start(victim);
        (1..=3).for_each(|member| take(member, 2));
    }
}

#[test]
fn setval_and_restart_hold_for_all_members_at_once() {
    let group = three(
        "setval",
        "CREATE SEQUENCE s; CREATE SEQUENCE cached CACHE 20",
    );
    let mut clients = [1, 2, 3].map(|n| group.client(n));
    for n in 0..3 {
        run(&mut clients[n], "SELECT setval('s', 500)");
        assert_eq!(number(&mut clients[(n + 1) % 3], NEXT), 501);
        assert_eq!(number(&mut clients[(n + 2) % 3], NEXT), 502);
        run(&mut clients[n], "ALTER SEQUENCE s RESTART WITH 7");
        assert_eq!(number(&mut clients[(n + 2) % 3], NEXT), 7);
        assert_eq!(number(&mut clients[n], NEXT), 8);
    }
    let cached = [0, 1, 0].map(|n| number(&mut clients[n], "SELECT nextval('cached')"));
    assert!(
        cached[1] > cached[2] && cached[2] == cached[0] + 1,
        "{cached:?}"
    );
}
