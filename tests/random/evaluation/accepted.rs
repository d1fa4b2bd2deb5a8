//! Keeps out the scripts that have more than one right outcome.
//!
//! The grammar avoids most of them. Which rows a statement has reached at some moment shows only
//! when it runs, so the rest is decided from the reference's record, before the group sees the
//! script. Nothing that the group does is ever excused.

use super::client::Reply;
use super::script::{AWAY, Role, Script, Stop};
use super::stage::{Status, Turn};

/// The key of the rival's `unrelated_insert`.
const UNRELATED: &str = "(90000,";
/// Whatever in the grammar updates a row has one of these.
const UPDATES: [&str; 5] = ["SET id", "SET v", "SET parent", "SET NULL", "change_row"];

pub fn has_one_outcome(script: &Script, turns: &[Turn]) -> bool {
    let meets_row_ahead = script.stop == Stop::Within && turns.iter().any(passes_at_gate);
    // Either session may be the victim of a deadlock.
    let has_deadlock = turns.iter().any(|turn| reports(turn, "40P01"));
    !(meets_row_ahead
        || has_deadlock
        || may_duplicate_updated_row(script, turns)
        || waits_unasked(script, turns)
        || meets_waiting_neighbour(script, turns))
}

/// A session that waits behind one of its own member has the group's lock already, so NOWAIT and
/// SKIP LOCKED find that taken (`docs/rare-differences.md`).
fn meets_waiting_neighbour(script: &Script, turns: &[Turn]) -> bool {
    let never_waits = |text: &str| text.contains("SKIP LOCKED") || text.contains("NOWAIT");
    let in_routine = script.setup.iter().any(|object| never_waits(object));
    let passes = |pair: &[Turn], (role, other): (Role, Role)| {
        let may_pass = |text| never_waits(text) || role == Role::Subject && in_routine;
        pair[0].shows(other, &Status::Waits) && pair[1].step.text_of(role).is_some_and(may_pass)
    };
    let roles = [(Role::Subject, Role::Rival), (Role::Rival, Role::Subject)];
    script.rival_member == Some(AWAY)
        && (turns.windows(2)).any(|pair| roles.iter().any(|roles| passes(pair, *roles)))
}

/// On one server, FOR KEY SHARE waits in spite of SKIP LOCKED or NOWAIT if an open transaction has
/// updated the row and then locked or deleted the new version (`heap_lock_updated_tuple`).
fn waits_unasked(script: &Script, turns: &[Turn]) -> bool {
    let never_waits = |text: &str| {
        ["KEY SHARE SKIP LOCKED", "KEY SHARE NOWAIT"]
            .iter()
            .any(|clause| text.contains(clause))
    };
    [Role::Subject, Role::Rival].into_iter().any(|role| {
        let mut texts = turns.iter().filter_map(|turn| turn.step.text_of(role));
        let in_routine = role == Role::Subject && script.setup.iter().any(|s| never_waits(s));
        (in_routine || texts.any(never_waits))
            && turns.iter().any(|turn| turn.shows(role, &Status::Waits))
    })
}

/// Whether the rival has got a row that a running statement may have locked ahead of its use.
fn passes_at_gate(turn: &Turn) -> bool {
    let claims_row = |text: &str| {
        let is_control = ["BEGIN", "COMMIT", "ROLLBACK"].map(|word| text.starts_with(word));
        !is_control.contains(&true) && !text.contains(UNRELATED)
    };
    turn.shows(Role::Subject, &Status::AtGate)
        && turn.step.text_of(Role::Rival).is_some_and(claims_row)
        && !turn.shows(Role::Rival, &Status::Waits)
}

/// A duplicate of a row that another member is updating may fail or do nothing at once, where one
/// server waits first (`docs/rare-differences.md`).
fn may_duplicate_updated_row(script: &Script, turns: &[Turn]) -> bool {
    let texts = |role| turns.iter().filter_map(move |turn| turn.step.text_of(role));
    let updates = |text: &str| UPDATES.iter().any(|part| text.contains(part));
    let setup = script.setup.iter().map(String::as_str);
    let subject: Vec<&str> = texts(Role::Subject).chain(setup).collect();
    let subject_updates = subject.iter().copied().any(updates);
    let may_do_nothing = subject.iter().any(|text| text.contains("DO NOTHING"));
    let insert_of_rival_waits = |turn: &Turn| {
        let text = turn.step.text_of(Role::Rival);
        text.is_some_and(|text| text.starts_with("INSERT"))
            && turn.shows(Role::Rival, &Status::Waits)
    };
    let mut from_wait = turns
        .iter()
        .skip_while(|turn| !turn.shows(Role::Subject, &Status::Waits));
    subject_updates && turns.iter().any(insert_of_rival_waits)
        || texts(Role::Rival).any(updates)
            && from_wait.any(|turn| may_do_nothing || reports(turn, "23505"))
}

/// Whether a session has got this error, or a handler tells of it.
fn reports(turn: &Turn, sqlstate: &str) -> bool {
    let tells = |reply: &Reply| match reply {
        Reply::Error(code, _) => code == sqlstate,
        Reply::Notice(_, text) => text.starts_with(&format!("caught {sqlstate}")),
        _ => false,
    };
    let mut statuses = turn.statuses.values();
    statuses.any(|status| matches!(status, Status::Answered(all) if all.iter().any(tells)))
}
