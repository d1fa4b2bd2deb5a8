//! The messages about loans, as they pass between members.

use super::check::Checker;
use crate::scenario::Plant;
use pgr_core::ids::Gid;
use pgr_core::locks::frame::{Frame, Message};

fn name(message: &Message) -> Option<&'static str> {
    Some(match message {
        Message::Borrow { .. } => "borrow",
        Message::Loan { loan } if !loan.listed.is_empty() => "loan with a list",
        Message::Loan { .. } => "loan",
        Message::Fetch { .. } => "fetch",
        Message::Recall {} => "recall",
        Message::Extend {} => "extension",
        Message::Return { loan } if !loan.held.is_empty() => "return with locks",
        Message::Return { .. } => "plain return",
        _ => return None,
    })
}

/// Counts those of a frame that is sent, and plants a bug in them.
pub fn sent(frame: &mut Frame, plant: Plant, check: &mut Checker) {
    for (_, message) in &mut frame.messages {
        name(message).inspect(|name| check.count(name));
        match (plant, message) {
            (Plant::LoanWithoutList, Message::Loan { loan }) => loan.listed.clear(),
            (Plant::LoanWithoutGid, Message::Loan { loan }) => loan.gid = Gid::ZERO,
            (Plant::ReturnWithoutLocks, Message::Return { loan }) => loan.held.clear(),
            (Plant::ReturnWithoutGid, Message::Return { loan }) => loan.gid = Gid::ZERO,
            (Plant::ReturnsUsedValue, Message::Return { loan }) => {
                for values in &mut loan.values {
                    (values.first, values.count) = (values.first - values.step, values.count + 1);
                }
            }
            _ => {}
        }
    }
}
