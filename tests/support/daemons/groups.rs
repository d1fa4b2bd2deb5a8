//! Views and multicast of a fake system, over all its machines.

use super::dialect::{Client, Dialect, Request};
use super::outbox::Outbox;

#[derive(PartialEq, Debug)]
enum State {
    Open,
    AskedToBlock,
    Blocked,
}

struct Member {
    client: Client,
    outbox: Outbox,
    state: State,
    /// `None` while it is in a view of its own.
    rank: Option<usize>,
}

pub struct Groups {
    dialect: &'static dyn Dialect,
    members: Vec<Member>,
}

impl Groups {
    pub fn new(dialect: &'static dyn Dialect) -> Groups {
        Groups {
            dialect,
            members: Vec::new(),
        }
    }

    pub fn has(&self, name: &[u8]) -> bool {
        self.members.iter().any(|m| m.client.name == name)
    }

    pub fn join(&mut self, client: &Client, outbox: Outbox) {
        if self.dialect.block(client).is_some() {
            outbox.push(self.dialect.view(std::slice::from_ref(client), 0));
        }
        let member = Member {
            client: client.clone(),
            outbox,
            state: State::Open,
            rank: None,
        };
        // In front, so that all ranks change.
        self.members.insert(0, member);
        self.change_view(client);
    }

    pub fn leave(&mut self, client: &Client) {
        self.members.retain(|m| m.client.name != client.name);
        self.change_view(client);
    }

    pub fn handle(&mut self, from: &Client, request: Request) {
        let dialect = self.dialect;
        let member = self
            .with(from)
            .find(|m| m.client.name == from.name)
            .expect("a member");
        match request {
            Request::BlockOk => {
                assert_eq!(member.state, State::AskedToBlock);
                member.state = State::Blocked;
                self.change_view(from);
            }
            Request::Multicast(data) => {
                assert_ne!(member.state, State::Blocked);
                let Some(rank) = member.rank else { return };
                for to in self
                    .with(from)
                    .filter(|m| m.rank.is_some_and(|r| r != rank))
                {
                    to.outbox
                        .push(dialect.message(&to.client, from, rank, &data));
                }
            }
        }
    }

    /// The members of a client's group.
    fn with(&mut self, client: &Client) -> impl Iterator<Item = &mut Member> {
        self.members
            .iter_mut()
            .filter(|m| m.client.group == client.group)
    }

    /// Begins the change of a view, or goes on with it.
    fn change_view(&mut self, of: &Client) {
        let dialect = self.dialect;
        for member in self.with(of).filter(|m| m.state == State::Open) {
            if let Some(block) = dialect.block(&member.client) {
                member.outbox.push(block);
                member.state = State::AskedToBlock;
            }
        }
        if self.with(of).any(|m| m.state == State::AskedToBlock) {
            return;
        }
        let clients: Vec<Client> = self.with(of).map(|m| m.client.clone()).collect();
        for (rank, member) in self.with(of).enumerate() {
            member.outbox.push(dialect.view(&clients, rank));
            (member.state, member.rank) = (State::Open, Some(rank));
        }
    }
}
