//! Scans of B-trees that may stop early, as under LIMIT. Such a scan has read its range only up to
//! the last row that it has returned, so it is recorded when it ends.
//!
//! An error may end a scan without a call. Whoever has caught it has learnt nothing beyond that row
//! either, so the next scan in the same place, or the end of the transaction, records it alike.

use super::relation::Relation;
use super::search::{Sought, Window};
use super::state;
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
}

/// Takes a scan out of the open ones.
pub(super) fn take(scan: IndexScan) -> Option<OpenScan> {
    state::with(|t| {
        let at = t.scans.iter().rposition(|open| open.scan == scan)?;
        Some(t.scans.swap_remove(at))
    })
}

/// Adds one.
pub(super) fn put(open: OpenScan) {
    state::with(|t| t.scans.push(open));
}

/// Notes that a scan has looked for its next entry. Returns true if it must be recorded now.
pub(super) fn step(scan: IndexScan, is_forward: bool, has_found: bool) -> bool {
    state::with(|t| {
        let open = t.scans.iter_mut().rfind(|open| open.scan == scan);
        open.is_some_and(|OpenScan { progress, .. }| {
            let has_turned = progress.is_forward.replace(is_forward) == Some(!is_forward);
            progress.is_complete |= has_turned || !has_found;
            progress.is_complete
        })
    })
}

/// Notes that a scan has returned this row.
pub(super) fn reached(scan: IndexScan, row: (&[Span], &[u8])) -> Result<()> {
    let Some(mut open) = take(scan) else {
        return Ok(());
    };
    let rises = open.progress.is_forward != Some(open.layout.is_descending);
    let reached = open.window.up_to(&open.relation, row, rises);
    let progress = &mut open.progress;
    match &reached {
        Ok(Some(reached))
            if progress
                .passed
                .as_ref()
                .is_none_or(|old| reached.exceeds(old, rises)) =>
        {
            progress.passed = Some(reached.clone());
        }
        // A merge join goes back to a row that it has marked.
        Ok(Some(_)) => {}
        Ok(None) | Err(_) => progress.is_complete = true,
    }
    put(open);
    reached.map(drop)
}
