//! Scans of B-trees that may stop early, as under LIMIT. Such a scan has read its range only up to
//! the last row that it has returned, so it is recorded when it ends.
//!
//! An error may end a scan without a call. Whoever has caught it has learnt nothing beyond that row
//! either, so the next scan in the same place, or the end of the transaction, records it alike.

use super::relation::Relation;
use super::search::{Sought, Window};
use crate::pg::guard::Result;
use crate::pg::search::{IndexScan, Layout};
use pgr_core::row::layout::Span;
use std::rc::Rc;

/// A scan that is not recorded yet.
pub(super) struct OpenScan {
    pub scan: IndexScan,
    pub relation: Rc<Relation>,
    /// What it has read if it comes to its end.
    pub all: Sought,
    pub window: Window,
    pub layout: Layout,
    pub progress: Progress,
}

/// How far a scan has come.
#[derive(Default)]
pub(super) struct Progress {
    is_forward: Option<bool>,
    /// The part of the window up to its last row.
    passed: Option<Window>,
    /// It has come to its end, or has done something else than to move on through values.
    is_complete: bool,
}

impl OpenScan {
    /// What it has read by now.
    pub fn sought(self) -> Sought {
        let Progress {
            is_forward,
            passed,
            is_complete,
        } = self.progress;
        let has_nulls = !self.window.is_bounded && is_forward == Some(self.layout.are_nulls_first);
        match passed {
            _ if is_complete => self.all,
            Some(passed) => passed.sought(has_nulls).unwrap_or(self.all),
            None => Sought::Nothing,
        }
    }

    /// Notes that it has looked for its next entry. Returns true if it must be recorded now.
    pub fn step(&mut self, is_forward: bool, has_found: bool) -> bool {
        let progress = &mut self.progress;
        let has_turned = progress.is_forward.replace(is_forward) == Some(!is_forward);
        progress.is_complete |= has_turned || !has_found;
        progress.is_complete
    }

    /// Notes that it has returned this row.
    pub fn reach(&mut self, row: (&[Span], &[u8])) -> Result<()> {
        let rises = self.progress.is_forward != Some(self.layout.is_descending);
        let reached = self.window.up_to(&self.relation, row, rises);
        let progress = &mut self.progress;
        match &reached {
            Ok(Some(reached))
                if (progress.passed.as_ref()).is_none_or(|old| reached.exceeds(old, rises)) =>
            {
                progress.passed = Some(reached.clone());
            }
            // A merge join goes back to a row that it has marked.
            Ok(Some(_)) => {}
            Ok(None) | Err(_) => progress.is_complete = true,
        }
        reached.map(drop)
    }
}
