//! Finds cycles among the waits of all members.
//!
//! Members answer at different times, so one survey may show a cycle that never existed. A cycle
//! counts if the next survey has the same waits: each of them lasted from before the second survey
//! began until after the first had ended.

use super::key::{Owner, Space};
use super::survey::{Edge, Findings};
use std::collections::{BTreeMap, VecDeque};

/// What ends a cycle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Remedy {
    /// The session that has asked gives up. It waits for this one.
    Abort(Owner),
    /// This question goes to the end of its queue.
    Requeue(Owner, u64),
}

/// The question of the blocker, if it does not have the lock yet and could ask for it later.
fn movable(edge: &Edge, findings: &Findings) -> Option<u64> {
    let wait = findings.wait(edge.blocker).filter(|_| !edge.is_local())?;
    // A strong lock is not had before all members keep out the weak ones.
    let is_incomplete = wait.lock.key.space.is(Space::REMOTE_LOCKS)
        && wait.lock.as_object() == edge.held.as_object();
    ((edge.is_queued || is_incomplete) && !wait.weak.conflicts(edge.wanted.mode))
        .then_some(wait.number)
}

/// Drops the edges that lead to no cycle, or come from none. Otherwise each session in a long queue
/// would search all of it.
pub(super) fn trim(edges: &mut Vec<Edge>) {
    trim_from(edges, |edge| (edge.blocker, edge.waiter));
    trim_from(edges, |edge| (edge.waiter, edge.blocker));
}

/// Kahn's algorithm: drops the edges from sessions that no edge leads to, until there are none.
fn trim_from(edges: &mut Vec<Edge>, ends: fn(&Edge) -> (Owner, Owner)) {
    // For each session, the number of edges that lead to it, and where its own lead.
    let mut nodes: BTreeMap<Owner, (usize, Vec<Owner>)> = BTreeMap::new();
    for (from, to) in edges.iter().map(ends) {
        nodes.entry(from).or_default().1.push(to);
        nodes.entry(to).or_default().0 += 1;
    }
    let sources = nodes.iter().filter(|(_, (count, _))| *count == 0);
    let mut sources: Vec<Owner> = sources.map(|(owner, _)| *owner).collect();
    while let Some((_, targets)) = sources.pop().and_then(|source| nodes.remove(&source)) {
        for target in targets {
            let (count, _) = nodes.get_mut(&target).expect("an edge leads to it");
            *count -= 1;
            sources.extend((*count == 0).then_some(target));
        }
    }
    edges.retain(|edge| nodes.contains_key(&ends(edge).0));
}

/// The shortest cycle through a session, from that session on. Edges are sorted.
fn cycle(edges: &[Edge], start: Owner, counts: impl Fn(&Edge) -> bool) -> Option<Vec<&Edge>> {
    let mut reached_by: BTreeMap<Owner, &Edge> = BTreeMap::new();
    let mut next = VecDeque::from([start]);
    while let Some(owner) = next.pop_front() {
        let own = &edges[edges.partition_point(|e| e.waiter < owner)..];
        for edge in own
            .iter()
            .take_while(|e| e.waiter == owner)
            .filter(|e| counts(e))
        {
            if edge.blocker == start {
                let back =
                    std::iter::successors(Some(edge), |e| reached_by.get(&e.waiter).copied());
                let mut path: Vec<&Edge> = back.collect();
                path.reverse();
                return Some(path);
            }
            reached_by.entry(edge.blocker).or_insert_with(|| {
                next.push_back(edge.blocker);
                edge
            });
        }
    }
    None
}

/// What ends a cycle through this question, if there is one.
pub(super) fn remedy(findings: &Findings, owner: Owner, number: u64) -> Option<Remedy> {
    findings.is_in_wait(owner, number).then_some(())?;
    let edges = &findings.edges;
    if let Some(path) = cycle(edges, owner, |edge| movable(edge, findings).is_none()) {
        debug_assert!(
            (path.iter().zip(path.iter().cycle().skip(1))).all(|(a, b)| a.blocker == b.waiter),
            "{owner:?} is the victim of no cycle: {path:?}"
        );
        return Some(Remedy::Abort(path[0].blocker));
    }
    // Those ahead in a queue go to its end first, so they keep their order.
    let path =
        cycle(edges, owner, |edge| !edge.is_queued).or_else(|| cycle(edges, owner, |_| true))?;
    (path.iter()).find_map(|edge| Some(Remedy::Requeue(edge.blocker, movable(edge, findings)?)))
}
