//! Says which transactions may commit. It knows rows and GIDs, but no lock, claim, key or window.
//!
//! A transaction relies on a row from its use until its commit. No conflicting use of that row may
//! commit in between, and none while the transaction is prepared.

use super::changeset::{Changeset, RowUse};
use pgr_core::certifier::pins::PinStep;
use pgr_core::ids::Gid;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Reference {
    /// By row, in the order of GIDs.
    committed: BTreeMap<(u32, u64), Vec<(Gid, RowUse)>>,
    /// The transactions that were promised their commit, by their ids.
    promised: BTreeMap<u64, Vec<RowUse>>,
}

impl Reference {
    fn rivals(&self, used: RowUse) -> impl Iterator<Item = &(Gid, RowUse)> {
        let all = self.committed.get(&used.row).into_iter().flatten().rev();
        all.take_while(move |(gid, _)| *gid > used.since)
            .filter(move |(_, other)| other.mode.conflicts(used.mode))
    }

    /// Whether a member that shows this GID has written one of the rows since their use. Its helper
    /// has aborted the transaction for that.
    pub fn is_overwritten(&self, rows: &[RowUse], visible: Gid) -> bool {
        let mut rivals = rows.iter().flat_map(|used| self.rivals(*used));
        rivals.any(|(gid, other)| other.writes && *gid <= visible)
    }

    /// Takes a changeset that has passed. Returns why it should not have.
    pub fn passed(&mut self, gid: Gid, changeset: &Changeset) -> Option<String> {
        let promised = self.promised.remove(&changeset.xid);
        let (rows, what) = match changeset.step {
            Some(PinStep::Decide { commits: false, .. } | PinStep::Release { .. }) => return None,
            Some(PinStep::Decide { .. }) => (promised.expect("it is prepared"), "decision"),
            _ => (changeset.rows.clone(), "changeset"),
        };
        let wrong = rows.iter().find_map(|used| {
            let (other, _) = self.rivals(*used).next()?;
            Some(format!(
                "wrong verdict: {what} {gid} relies on {used:?}, and {other} has used that"
            ))
        });
        if matches!(
            changeset.step,
            Some(PinStep::Prepare { .. } | PinStep::Hold { .. })
        ) {
            self.promised.insert(changeset.xid, rows);
        } else {
            for used in rows {
                self.committed
                    .entry(used.row)
                    .or_default()
                    .push((gid, used));
            }
        }
        wrong
    }
}
