//! Groups that release 0.6.0 has left in other modes than its default one. `store-modes` made them.

use super::{started, unpack};
use local_group::group::query_one;
use local_group::server::wait_for;
use postgres::error::SqlState;
use support::{TIMEOUT, TestGroup, bin_dir};

fn open(name: &str, members: &[usize]) -> TestGroup {
    started(unpack(name, 0, &bin_dir()), members)
}

fn number(group: &TestGroup, member: usize, database: &str, sql: &str) -> i64 {
    let sql = format!("SELECT ({sql})::int8");
    query_one(&group.servers[member - 1], database, &sql).unwrap_or_else(|e| panic!("{e}"))
}

/// Each member has all acknowledged commits, and adds one.
fn is_whole_and_takes_writes(group: &TestGroup, members: &[usize]) {
    for member in members {
        assert_eq!(
            number(group, *member, "app", "SELECT count(*) FROM ack"),
            150
        );
        assert_eq!(number(group, *member, "app", "SELECT v FROM hot"), 150);
    }
    for member in members {
        let mut client = group.client_with(*member, "replication_consistency", "before");
        let write = || match client.batch_execute("UPDATE hot SET v = v + 1") {
            Err(e) if e.code() == Some(&SqlState::T_R_SERIALIZATION_FAILURE) => None,
            outcome => Some(outcome),
        };
        wait_for(TIMEOUT, write)
            .expect("no reservation lasts")
            .expect("a write");
    }
    for member in members {
        let (server, wanted) = (&group.servers[member - 1], 150 + members.len() as i64);
        group.await_value(server, "SELECT v::int8 FROM hot", wanted);
    }
}

#[test]
fn a_group_with_local_locks_goes_on_also_without_the_member_that_had_a_reservation() {
    for members in [&[1, 2, 3][..], &[1, 3]] {
        let group = open("0.6.0-local-locks", members);
        is_whole_and_takes_writes(&group, members);
        let uncommitted = "SELECT count(*) FROM pg_attribute WHERE attname = 'never'";
        assert_eq!(number(&group, 1, "app", uncommitted), 0);
    }
}

#[test]
fn an_accepted_member_keeps_its_own_database_and_each_member_its_unlogged_rows() {
    for members in [&[1, 2, 3][..], &[2, 3]] {
        let group = open("0.6.0-accepted", members);
        is_whole_and_takes_writes(&group, members);
        for member in members {
            let own = number(&group, *member, "app", "TABLE scratch");
            assert_eq!(own, *member as i64);
        }
        assert_eq!(number(&group, 3, "own", "TABLE mine"), 42);
        let shop = |member| number(&group, member, "app", "'shop'::regrole::oid");
        assert_ne!(shop(2), shop(3));
        group.execute(2, "CREATE TABLE later (); ALTER TABLE later OWNER TO shop");
        let is_owner =
            "SELECT count(*) FROM pg_tables WHERE (tablename, tableowner) = ('later', 'shop')";
        group.await_value(&group.servers[2], is_owner, 1);
    }
}
