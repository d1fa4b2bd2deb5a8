//! The group ids of one copy of the data, counted by the production log (`src/core/xact_log`).

use crate::model::GROUP;
use pgr_core::ids::{Gid, GroupId};
use pgr_core::xact_log::id::Number;
use pgr_core::xact_log::in_memory::Words;
use pgr_core::xact_log::log::Log;
use support::rng::mix;

/// Whether the changeset with this GID gets a group id. Messages of a real group get none.
pub fn is_counted(gid: Gid) -> bool {
    !mix(&[66, gid.0]).is_multiple_of(8)
}

#[derive(Default)]
pub struct GroupXids {
    log: Log<Words>,
    last_xid: u64,
}

impl Clone for GroupXids {
    fn clone(&self) -> GroupXids {
        GroupXids {
            log: Log(self.log.0.clone()),
            last_xid: self.last_xid,
        }
    }
}

impl GroupXids {
    /// Counts GIDs that commit together. Returns what the `xmin` of their rows then shows.
    pub fn count(&mut self, first: Gid, last: Gid) -> Vec<(Gid, Option<Number>)> {
        self.count_in(GROUP, first, last)
    }

    /// Likewise for a group of choice. The log knows a GID again only if that is the same.
    pub fn count_in(
        &mut self,
        group: GroupId,
        first: Gid,
        last: Gid,
    ) -> Vec<(Gid, Option<Number>)> {
        let top = self.last_xid + 1;
        let mut all = Vec::from_iter((first.0..=last.0).map(Gid).zip(top..));
        self.last_xid += all.len() as u64;
        all.retain(|(gid, _)| is_counted(*gid));
        if !all.is_empty() {
            let Ok(()) = self.log.count_together(group, top as u32, &all);
        }
        let shown = |(gid, xid)| {
            let Ok(number) = self.log.number_of(xid);
            (gid, number)
        };
        all.into_iter().map(shown).collect()
    }
}
