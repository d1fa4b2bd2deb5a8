//! Gives the members on which no script runs a past, with the objects that the scripts have made so
//! far.

use crate::members::Checked;
use crate::members::past::{self, Past};
use crate::members::session::Session;
use crate::members::template::{self, Deck, Filler};
use support::{TIMEOUT, TestGroup};

/// How many templates each member draws between two groups of scripts.
const EVENTS: usize = 6;

pub struct Others<'a> {
    group: &'a TestGroup,
    /// The member on which the scripts run.
    origin: usize,
    /// By the numbers of their members.
    pasts: Vec<(usize, Past)>,
    deck: Deck,
    filler: Filler,
}

impl<'a> Others<'a> {
    pub fn new(group: &'a TestGroup, origin: usize, seed: u64) -> Others<'a> {
        let others = group.servers.iter().filter(|s| s.number != origin);
        let pasts = others.map(|server| {
            // An earlier suite on this group has made it, if there was one.
            let sql = "SELECT 1 FROM pg_tablespace WHERE spcname = 'past_space'";
            if Session::new(server, "postgres").rows(sql) == Ok(Vec::new()) {
                past::create_tablespace(server, "past_space").unwrap_or_else(|e| panic!("{e}"));
            }
            (server.number, Past::new(server, &group.database))
        });
        Others {
            group,
            origin,
            pasts: pasts.collect(),
            deck: Deck::new(template::parse(past::TEMPLATES)),
            filler: Filler::new(seed),
        }
    }

    /// No script may run meanwhile: it would notice a member that is down.
    pub fn add_past(&mut self) -> Checked {
        self.group
            .wait_in_step(TIMEOUT)
            .map_err(|e| e.to_string())?;
        let mut catalogs =
            Session::unobserved(&self.group.servers[self.origin - 1], &self.group.database);
        for (member, past) in &mut self.pasts {
            for _ in 0..EVENTS {
                self.filler.forget();
                let template = self.deck.draw(&mut self.filler.rng);
                if let Some(line) = self.filler.fill(&template, &mut catalogs) {
                    println!("# past {member}: {line}");
                    past.run(&line)?;
                }
            }
        }
        self.group.await_online(self.origin);
        Ok(())
    }
}
