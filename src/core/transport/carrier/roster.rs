//! Which client of a system stands for which server.
//!
//! Ensemble has no place for a server's number, and in any system two parts can merge that have
//! given out the same one. So each client multicasts a claim in each view. The oldest claim to a
//! number holds.

use super::Arrival;
use super::protocol::{ClientId, ClientView};
use crate::gcs::streams::Node;
use std::collections::BTreeMap;

/// `since` of a client that has not sent its claim yet.
const UNCLAIMED: u64 = u64::MAX;

#[derive(Clone, Copy)]
pub struct Announcement {
    pub node: Node,
    /// When the client began to join, in microseconds since 1970.
    pub since: u64,
}

pub struct Roster {
    pub own: Announcement,
    me: ClientId,
    clients: BTreeMap<ClientId, Option<Announcement>>,
    holders: BTreeMap<Node, ClientId>,
}

impl Roster {
    pub fn new(own: Announcement) -> Roster {
        Roster {
            own,
            me: ClientId::new(),
            clients: BTreeMap::new(),
            holders: BTreeMap::new(),
        }
    }

    pub fn install(&mut self, view: ClientView) -> Option<Arrival> {
        let mut before = std::mem::take(&mut self.clients);
        for (id, node) in view.clients {
            let named = node.map(|node| Announcement {
                node,
                since: UNCLAIMED,
            });
            let claim = before.remove(&id).flatten().or(named);
            self.clients.insert(id, claim);
        }
        self.clients.insert(view.me.clone(), Some(self.own));
        self.me = view.me;
        self.settle()
    }

    pub fn claim(&mut self, id: &ClientId, claim: Announcement) -> Option<Arrival> {
        *self.clients.get_mut(id)? = Some(claim);
        self.settle()
    }

    /// The number that a client holds.
    pub fn node(&self, id: &ClientId) -> Option<Node> {
        let node = self.clients.get(id)?.as_ref()?.node;
        (self.holders.get(&node) == Some(id)).then_some(node)
    }

    pub fn holds_own(&self) -> bool {
        self.node(&self.me).is_some()
    }

    /// Whether another client has this server's number, or wants it.
    pub fn has_rival(&self) -> bool {
        self.claims()
            .any(|(id, claim)| claim.node == self.own.node && *id != self.me)
    }

    fn claims(&self) -> impl Iterator<Item = (&ClientId, Announcement)> {
        self.clients
            .iter()
            .filter_map(|(id, claim)| Some((id, (*claim)?)))
    }

    /// Gives out the numbers. Returns the change, if there is one.
    fn settle(&mut self) -> Option<Arrival> {
        let mut claims: Vec<_> = self.claims().collect();
        claims.sort_by_key(|(id, claim)| (claim.since, *id));
        let mut holders = BTreeMap::new();
        for (id, claim) in claims {
            holders.entry(claim.node).or_insert_with(|| id.clone());
        }
        let mut gone = std::mem::replace(&mut self.holders, holders);
        if gone == self.holders {
            return None;
        }
        gone.retain(|node, id| self.holders.get(node) != Some(id));
        let present = self.holders.keys().copied().collect();
        Some(Arrival::Servers(present, gone.into_keys().collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A view of client 0, in which all others want number 2.
    fn view(others: &[u8]) -> ClientView {
        ClientView {
            me: vec![0],
            clients: others.iter().map(|id| (vec![*id], Some(2))).collect(),
        }
    }

    #[test]
    fn a_number_passes_to_a_younger_client_only_when_the_older_one_goes() {
        let mut roster = Roster::new(Announcement { node: 1, since: 5 });
        roster.install(view(&[9]));
        roster.claim(&vec![9], Announcement { node: 2, since: 6 });
        assert!(roster.install(view(&[8, 9])).is_none());
        assert!(
            roster
                .claim(&vec![8], Announcement { node: 2, since: 7 })
                .is_none()
        );
        assert_eq!(
            (roster.node(&vec![8]), roster.node(&vec![9])),
            (None, Some(2))
        );
        let Some(Arrival::Servers(present, gone)) = roster.install(view(&[8])) else {
            panic!("no change")
        };
        assert_eq!((present, gone), ([1, 2].into(), vec![2]));
    }
}
