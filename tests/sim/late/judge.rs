//! Looks for a cycle among committed transactions. It shares nothing with the rule.

use pgr_core::ids::Gid;

/// A table, and a row of it. Without a row, it is the whole table.
pub type Item = (u32, Option<u64>);

/// A transaction that has committed.
#[derive(Clone, Debug)]
pub struct Committed {
    /// The last GID that it could see.
    pub snapshot: Gid,
    /// That of its commit, if it has written.
    pub gid: Option<Gid>,
    pub read: Vec<Item>,
    pub written: Vec<Item>,
}

impl Committed {
    pub fn has_read_what(&self, writer: &Committed) -> bool {
        let is_read = |row: &Item| self.read.contains(row) || self.read.contains(&(row.0, None));
        writer.written.iter().any(is_read)
    }

    /// Whether every serial order must have it before the other.
    fn precedes(&self, other: &Committed) -> bool {
        let is_overwritten = || self.written.iter().any(|row| other.written.contains(row));
        self.gid.is_some_and(|gid| {
            Some(gid) < other.gid && is_overwritten()
                || gid <= other.snapshot && other.has_read_what(self)
        }) || other.gid > Some(self.snapshot) && self.has_read_what(other)
    }
}

/// Whether the transactions have a serial order.
pub fn is_serializable(all: &[Committed]) -> bool {
    let earlier = |of: usize| {
        let others = (0..all.len()).filter(move |other| *other != of);
        Vec::from_iter(others.filter(|other| all[*other].precedes(&all[of])))
    };
    let earlier = Vec::from_iter((0..all.len()).map(earlier));
    let mut is_placed = vec![false; all.len()];
    while let Some(next) =
        (0..all.len()).find(|n| !is_placed[*n] && earlier[*n].iter().all(|e| is_placed[*e]))
    {
        is_placed[next] = true;
    }
    is_placed.into_iter().all(|is_placed| is_placed)
}

#[test]
fn the_read_only_anomaly_needs_its_reader() {
    let (x, y) = ((1, Some(1)), (2, Some(1)));
    let one = |snapshot, gid: Option<u64>, read: &[Item], written: &[Item]| Committed {
        snapshot: Gid(snapshot),
        gid: gid.map(Gid),
        read: read.to_vec(),
        written: written.to_vec(),
    };
    let writers = [one(0, Some(1), &[], &[y]), one(0, Some(2), &[y], &[x])];
    for (snapshot, is_right) in [(0, true), (1, false), (2, true)] {
        let reader = one(snapshot, None, &[(1, None), y], &[]);
        assert_eq!(
            is_serializable(&[&writers[..], &[reader]].concat()),
            is_right
        );
    }
}
