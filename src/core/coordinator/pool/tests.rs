use super::*;
use crate::changeset::outline::Outline;
use crate::coordinator::dispatch::{Payload, Work};
use crate::ids::MemberId;
use crate::shmem::imsg::message::ToHelper;
use bytes::Bytes;

#[derive(PartialEq, Eq, Debug)]
enum Did {
    Moves(u32, u32),
    Gives(u32, u64),
}
use Did::{Gives, Moves};

/// One ordinary helper for the first database, and helpers 2 and 3 for the others.
fn dispatch() -> Dispatch {
    Dispatch::new((1, 2), 1 << 20, 4)
}

fn queue(dispatch: &mut Dispatch, gid: u64, database: u32) {
    let work = Work {
        database,
        depends_on: Gid::ZERO,
        time: 0,
        origin: MemberId(2),
        outline: Outline::default(),
        removes_files: false,
        payload: Payload::Memory(Bytes::from_static(b"rows")),
        fragments: Vec::new(),
        replay_for: None,
        attempts: 0,
        not_before: 0,
        was_blocked: false,
    };
    dispatch.replay(Gid(gid), work);
}

fn did(effects: Vec<Effect>) -> Vec<Did> {
    let did = |effect| match effect {
        Effect::MoveHelper { helper, database } => Moves(helper, database),
        Effect::ToHelper {
            helper,
            message: ToHelper::Apply(request),
        } => Gives(helper, request.gid.0),
        other => panic!("{other:?}"),
    };
    effects.into_iter().map(did).collect()
}

/// Runs until nothing more happens. Helpers start at once.
fn run(dispatch: &mut Dispatch, committed: u64) -> Vec<Did> {
    let mut out = Vec::new();
    dispatch.run(Gid(committed), &mut out);
    let mut all = did(out);
    if let Some(&Moves(helper, _)) = all.last() {
        dispatch.ready(helper);
        all.extend(run(dispatch, committed));
    }
    all
}

#[test]
fn a_helper_gets_only_work_of_its_database_and_the_longest_idle_makes_room() {
    let mut dispatch = dispatch();
    for (gid, database) in [(1, 7), (2, 8), (3, 7)] {
        queue(&mut dispatch, gid, database);
    }
    let expected = [
        Moves(2, 7),
        Gives(2, 1),
        Moves(3, 8),
        Gives(3, 2),
        Gives(2, 3),
    ];
    assert_eq!(run(&mut dispatch, 0), expected);
    dispatch.applied(3, Gid(2));
    dispatch.tick(&mut Vec::new());
    dispatch.applied(2, Gid(3));
    queue(&mut dispatch, 4, 9);
    assert_eq!(run(&mut dispatch, 3), [Moves(3, 9), Gives(3, 4)]);
}

#[test]
fn the_next_gid_finds_a_helper_while_all_others_wait_for_it() {
    let mut dispatch = dispatch();
    queue(&mut dispatch, 3, 7);
    queue(&mut dispatch, 4, 8);
    run(&mut dispatch, 0);
    queue(&mut dispatch, 2, 9);
    assert_eq!(run(&mut dispatch, 0), []);
    assert_eq!(run(&mut dispatch, 1), [Moves(4, 9), Gives(4, 2)]);
}

#[test]
fn no_helper_starts_before_an_earlier_statement_about_databases_is_committed() {
    let mut dispatch = dispatch();
    dispatch.databases_change(Gid(2));
    queue(&mut dispatch, 1, 7);
    queue(&mut dispatch, 3, 7);
    assert_eq!(run(&mut dispatch, 0), [Moves(2, 7), Gives(2, 1)]);
    dispatch.applied(2, Gid(1));
    // The statement has ended the helper.
    assert_eq!(dispatch.gone(2, Gid(1)), Ok(Vec::new()));
    assert_eq!(run(&mut dispatch, 1), []);
    assert_eq!(run(&mut dispatch, 2), [Moves(2, 7), Gives(2, 3)]);
}

#[test]
fn idle_helpers_of_the_pool_end() {
    let mut dispatch = dispatch();
    dispatch.ready(1);
    queue(&mut dispatch, 1, 7);
    run(&mut dispatch, 0);
    let ticks = |dispatch: &mut Dispatch| {
        let mut out = Vec::new();
        (0..HELPER_IDLE_TICKS).for_each(|_| dispatch.tick(&mut out));
        did(out)
    };
    assert_eq!(ticks(&mut dispatch), []);
    dispatch.applied(2, Gid(1));
    assert_eq!(ticks(&mut dispatch), [Moves(2, 0)]);
    assert_eq!(ticks(&mut dispatch), []);
}
