//! Keeps out the scripts that have more than one right outcome.
//!
//! The grammar avoids most of them. Which rows a statement has reached at some moment shows only
//! when it runs, so the rest is decided from the reference's record, before the group sees the
//! script. Nothing that the group does is ever excused.

use super::client::Reply;
use super::script::{Role, Script, Stop};
use super::stage::{Status, Turn};

/// The key of the rival's `unrelated_insert`.
const UNRELATED: &str = "(90000,";
/// Whatever in the grammar updates a row has one of these.
const UPDATES: [&str; 5] = ["SET id", "SET v", "SET parent", "SET NULL", "change_row"];

pub fn has_one_outcome(script: &Script, turns: &[Turn]) -> bool {
    let meets_row_ahead = script.stop == Stop::Within && turns.iter().any(passes_at_gate);
    // Either session may be the victim of a deadlock.
    let has_deadlock = turns.iter().any(|turn| reports(turn, "40P01"));
    !(meets_row_ahead || has_deadlock || may_duplicate_updated_row(script, turns))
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

/// A duplicate of a row that another member is updating may fail at once, where one server waits
/// first (`docs/differences.md`).
fn may_duplicate_updated_row(script: &Script, turns: &[Turn]) -> bool {
    let texts = |role| turns.iter().filter_map(move |turn| turn.step.text_of(role));
    let updates = |text: &str| UPDATES.iter().any(|part| text.contains(part));
    let setup = script.setup.iter().map(String::as_str);
    let subject_updates = texts(Role::Subject).chain(setup).any(updates);
    let insert_of_rival_waits = |turn: &Turn| {
        let text = turn.step.text_of(Role::Rival);
        text.is_some_and(|text| text.starts_with("INSERT"))
            && turn.shows(Role::Rival, &Status::Waits)
    };
    let mut from_wait = turns
        .iter()
        .skip_while(|turn| !turn.shows(Role::Subject, &Status::Waits));
    subject_updates && turns.iter().any(insert_of_rival_waits)
        || texts(Role::Rival).any(updates) && from_wait.any(|turn| reports(turn, "23505"))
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
