//! Makes the script of a seed. Each has few objects and topics, so that its sessions meet.

use super::script::{Action, BORROWS, Name, Place, Script, Step};
use super::site::{DATABASES, MEMBERS};
use crate::away;
use crate::members::session::Session;
use crate::members::template::{self, Deck, Filler, SEPARATOR};
use local_group::Server;
use std::collections::VecDeque;
use support::rng::Rng;

type Templates = Vec<(usize, String)>;

/// Statements with one of these can't run in a transaction block.
const ALONE: [&str; 5] = [
    "CONCURRENTLY",
    "VACUUM",
    "CREATE DATABASE",
    "DROP DATABASE",
    "RENAME TO d",
];
/// A transaction of other statements is seldom prepared, because the group refuses most.
const PREPARABLE: [&str; 6] = ["SELECT", "INSERT", "UPDATE", "DELETE", "MERGE", "LOCK"];

/// `server` is never asked: no template here has a placeholder from the catalogs.
pub fn generate(server: &Server, seed: u64, without: &[&str]) -> Script {
    let mut rng = Rng::new(seed);
    let mut templates = section(include_str!("templates/tables.sql"), &mut rng);
    let rows = template::parse(include_str!("templates/rows.sql"));
    templates.extend(rows.into_iter().filter(|_| rng.per_mille(400)));
    let topics = rng.pick(&[0, 1, 1, 1, 2, 2]);
    for _ in 0..topics {
        let topic = section(include_str!("templates/topics.sql"), &mut rng);
        if !templates.ends_with(&topic) {
            templates.extend(topic);
        }
    }
    let (setup, mut templates): (Templates, Templates) = templates
        .into_iter()
        .partition(|(_, text)| text.starts_with("setup: "));
    templates.retain(|(_, text)| !without.iter().any(|word| text.contains(word)));
    templates.push((1, "TABLE t".to_owned()));
    let mut generator = Generator {
        filler: Filler::new(rng.next_u64()),
        rng,
        deck: Deck::new(templates),
        catalogs: Session::new(server, DATABASES[0]),
    };
    let mut setup = Vec::from_iter(
        setup
            .iter()
            .map(|(_, t)| generator.fill(&t["setup: ".len()..])),
    );
    let is_shared = |sql: &String| sql.contains("ROLE") || sql.contains("DATABASE");
    let places = generator.places(!setup.iter().any(is_shared));
    let steps = generator.interleaved(places.len());
    // The inserts that bring a loan would change the order of the waits for table locks.
    let locks_table = |sql: &str| sql.starts_with("ALTER") || sql.starts_with("LOCK");
    if topics == 0 && !steps.iter().filter_map(Step::sql).any(locks_table) {
        setup.push(BORROWS.to_owned());
    }
    Script {
        steps,
        sessions: ('a'..).zip(places).collect(),
        setup,
    }
}

/// One of the paragraphs of a file, after its heading.
fn section(file: &str, rng: &mut Rng) -> Templates {
    template::parse(rng.pick(&Vec::from_iter(file.split("\n\n").skip(1))))
}

/// Such steps are put off, so that others meet the locks.
fn releases(action: &Action) -> bool {
    let words = ["COMMIT", "ROLLBACK", "unlock"];
    matches!(action, Action::Run(sql) if words.iter().any(|word| sql.contains(word)))
}

struct Generator {
    rng: Rng,
    filler: Filler,
    deck: Deck,
    catalogs: Session,
}

impl Generator {
    /// Two sessions on different members. A third one may share a member, or have another database.
    /// Away from the locks, only the third one may be on the home.
    fn places(&mut self, may_part: bool) -> Vec<Place> {
        let first = self.rng.below(MEMBERS as u64) as usize;
        let stride = self.rng.pick(&[1, 2]);
        // Three strides from member 1 lead back to it, which is the home.
        let first = if away::is_on() { stride } else { first };
        let place = |n: usize, is_apart: bool| Place {
            member: (first + n * stride) % MEMBERS + 1,
            database: DATABASES[usize::from(is_apart)].to_owned(),
        };
        let mut places = vec![place(0, false), place(1, false)];
        if self.rng.per_mille(700) {
            places.push(place(
                self.rng.pick(&[0, 2, 2]),
                may_part && self.rng.per_mille(100),
            ));
        }
        places
    }

    fn interleaved(&mut self, sessions: usize) -> Vec<Step> {
        let mut plans: Vec<(Name, VecDeque<Action>)> = ('a'..)
            .take(sessions)
            .map(|name| (name, (0..3).flat_map(|_| self.transaction()).collect()))
            .collect();
        let mut steps = Vec::new();
        while !plans.is_empty() {
            let chosen = self.rng.below(plans.len() as u64) as usize;
            let (session, ref mut plan) = plans[chosen];
            if plan.front().is_some_and(releases) && self.rng.per_mille(700) {
                continue;
            }
            steps.extend(plan.pop_front().map(|action| Step { session, action }));
            plans.retain(|(_, plan)| !plan.is_empty());
        }
        steps
    }

    fn transaction(&mut self) -> Vec<Action> {
        let is_block = self.rng.per_mille(600);
        let count = self.rng.between(1, if is_block { 3 } else { 2 });
        let lines = Vec::from_iter((0..count).map(|_| self.line(is_block)));
        let mut actions = Vec::new();
        for sql in lines
            .iter()
            .flat_map(|line| line.split(SEPARATOR))
            .map(str::to_owned)
        {
            match self.rng.below(10) {
                0 => actions.push(Action::Impatient(sql)),
                1 => actions.extend([Action::Run(sql), Action::Cancel]),
                _ => actions.push(Action::Run(sql)),
            }
        }
        if !is_block {
            return actions;
        }
        if self.rng.per_mille(120) {
            let at = self.rng.below(actions.len() as u64) as usize;
            actions.insert(at, self.run("SAVEPOINT p"));
            actions.push(self.run("ROLLBACK TO p"));
        }
        actions.insert(0, self.run("BEGIN{|||| ISOLATION LEVEL REPEATABLE READ}"));
        let is_preparable = lines
            .iter()
            .all(|l| PREPARABLE.iter().any(|w| l.starts_with(w)));
        if self.rng.per_mille(if is_preparable { 250 } else { 10 }) {
            let name = self.fill("'x{1..3}'");
            actions.push(self.run(&format!("PREPARE TRANSACTION {name}")));
            if self.rng.per_mille(600) {
                actions.push(self.run(&format!("{{COMMIT|ROLLBACK}} PREPARED {name}")));
            }
        } else {
            actions.push(self.run("{COMMIT|COMMIT|COMMIT|ROLLBACK}"));
        }
        actions
    }

    fn line(&mut self, is_in_block: bool) -> String {
        loop {
            let template = self.deck.draw(&mut self.rng);
            let line = self.fill(&template);
            if !is_in_block || !ALONE.iter().any(|word| line.contains(word)) {
                return line;
            }
        }
    }

    fn run(&mut self, template: &str) -> Action {
        Action::Run(self.fill(template))
    }

    fn fill(&mut self, template: &str) -> String {
        self.filler
            .fill(template, &mut self.catalogs)
            .expect("it needs no object")
    }
}
