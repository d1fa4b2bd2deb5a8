//! Compares the group's record with that of the reference.

use super::client::Reply;
use super::script::Role;
use super::stage::{Record, Status, Turn};
use crate::members::{Fault, checks};

/// So many replies are shown, from the first one that differs.
const REPLIES_SHOWN: usize = 4;

/// The first turn that differs, and the first member whose rows differ.
pub fn find(expected: &Record, found: &Record) -> Option<Fault> {
    let mut pairs = expected.turns.iter().zip(&found.turns);
    let turn = pairs.find_map(|(expected, found)| of_turn(expected, found));
    let rows = (1..).zip(&found.tables).find_map(|(member, rows)| {
        checks::same("rows", ("one server", &expected.tables[0]), (member, rows)).err()
    });
    turn.into_iter().chain(rows).reduce(|a, b| a + "\n" + &b)
}

/// Up to the first difference, both have taken the same steps, and the same sessions are busy.
fn of_turn(expected: &Turn, found: &Turn) -> Option<Fault> {
    let mut pairs = expected.statuses.iter().zip(found.statuses.values());
    let ((role, one), group) = pairs.find(|((_, one), group)| one != group)?;
    let equal = match (one, group) {
        (Status::Answered(a), Status::Answered(b)) => {
            a.iter().zip(b).take_while(|(a, b)| a == b).count()
        }
        _ => 0,
    };
    Some(format!(
        "the {} {} on one server, and {} in the group\nafter {}\none server:{}\nthe group:{}",
        role.name(),
        summary(one, equal),
        summary(group, equal),
        expected.step,
        details(one, equal),
        details(group, equal),
    ))
}

/// Has no values, so that it stays the same while a script shrinks.
fn summary(status: &Status, skipped: usize) -> String {
    match status {
        Status::Answered(replies) => match replies.get(skipped) {
            Some(Reply::Row(_)) => "gets a row".to_owned(),
            Some(Reply::Notice(..)) => "gets a notice".to_owned(),
            Some(Reply::Error(code, _)) => format!("fails with {code}"),
            Some(Reply::Complete(_)) | None => "completes".to_owned(),
        },
        Status::Waits => "waits".to_owned(),
        Status::AtGate => "comes to the gate".to_owned(),
        Status::Hangs => "hangs".to_owned(),
    }
}

fn details(status: &Status, skipped: usize) -> String {
    let Status::Answered(replies) = status else {
        return format!(" {}", summary(status, 0));
    };
    let shown = (1..).zip(replies).skip(skipped).take(REPLIES_SHOWN);
    String::from_iter(shown.map(|(number, reply)| format!("\n  {number}. {reply}")))
}

/// A turn, for `SHOW`.
pub fn describe(turn: &Turn) -> String {
    let line = |(role, status): (&Role, _)| format!("\n {}:{}", role.name(), details(status, 0));
    let statuses = String::from_iter(turn.statuses.iter().map(line));
    format!("{}{statuses}", turn.step)
}
