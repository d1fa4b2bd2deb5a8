//! Makes the script of a seed. It tries each statement on a server without replication, whose
//! catalogs say what the next one can name. So most statements succeed, and a script does not
//! depend on what a group does.

use super::script::{Script, Step, WRITES};
use super::servers::{MEMBERS, Servers};
use crate::HOME;
use crate::away;
use crate::members::past;
use crate::members::session::Session;
use crate::members::template::{self, Deck, Filler, SEPARATOR};

/// Templates about tables and their rows, for transaction blocks.
pub const TABLES: &str = include_str!("templates/tables.sql");
/// Templates about all other objects, for transaction blocks.
pub const OBJECTS: &str = include_str!("templates/objects.sql");
/// Templates that make a step by themselves.
pub const ALONE: &str = include_str!("templates/alone.sql");

/// Ends each step, because the reference has one session where the group has three.
pub const CLEAN_UP: &str =
    "ROLLBACK; CLOSE ALL; RESET ROLE; RESET ALL; DEALLOCATE ALL; UNLISTEN *; DISCARD TEMP";

pub const BEGINS: [&str; 8] = [
    "BEGIN",
    "BEGIN",
    "BEGIN",
    "BEGIN",
    "BEGIN",
    "BEGIN ;; SET LOCAL replication_changeset_memory = '64kB'",
    "START TRANSACTION ISOLATION LEVEL REPEATABLE READ",
    "BEGIN ISOLATION LEVEL SERIALIZABLE",
];

struct Generator {
    session: Session,
    filler: Filler,
    tables: Deck,
    objects: Deck,
    alone: Deck,
    past: Deck,
    /// How many statements in a thousand are about tables.
    table_share: u64,
}

/// Makes a script. Templates with one of the words in `without` are left out.
pub fn generate(reference: &Servers, seed: u64, steps: usize, without: &[&str]) -> Script {
    reference.reset();
    let mut filler = Filler::new(seed);
    // Swarm testing: with a part of the templates, the same ones meet more often, and a frequent
    // fault hides no others.
    let share = filler.rng.pick(&[350, 600, 1000]);
    let [tables, objects, alone, past] = [TABLES, OBJECTS, ALONE, past::TEMPLATES].map(|file| {
        let mut templates = template::parse(file);
        templates.retain(|(_, text)| !without.iter().any(|word| text.contains(word)));
        // The first template of each file is always there, so no deck is empty and tables get rows.
        let mut is_first = true;
        templates.retain(|_| std::mem::take(&mut is_first) || filler.rng.per_mille(share));
        Deck::new(templates)
    });
    let mut generator = Generator {
        session: reference.session(),
        table_share: filler.rng.pick(&[500, 700, 900]),
        filler,
        tables,
        objects,
        alone,
        past,
    };
    Script(
        std::iter::repeat_with(|| generator.step())
            .flatten()
            .take(steps)
            .collect(),
    )
}

impl Generator {
    fn step(&mut self) -> Option<Step> {
        if self.filler.rng.per_mille(200) {
            self.filler.forget();
        }
        let rng = &mut self.filler.rng;
        let (mut member, is_past) = (rng.between(1, MEMBERS as u64) as usize, rng.per_mille(300));
        // The home has only a past.
        while member == HOME && !is_past && away::is_on() {
            member = rng.between(1, MEMBERS as u64) as usize;
        }
        let lines = if is_past {
            let template = self.past.draw(rng);
            vec![self.filler.fill(&template, &mut self.session)?]
        } else if rng.per_mille(200) {
            let template = self.alone.draw(rng);
            let line = self.filler.fill(&template, &mut self.session)?;
            self.run(&line);
            let mut statements = vec![line.clone()];
            for index in self.ambiguous_indexes(&line) {
                if index
                    .rsplit('.')
                    .next()
                    .is_some_and(|name| line.contains(&format!(" {name} ON")))
                {
                    self.add(&mut statements, &format!("DROP INDEX {index}"));
                }
            }
            vec![statements.join(SEPARATOR)]
        } else {
            self.transaction()
        };
        self.run(CLEAN_UP);
        Some(Step {
            member,
            is_past,
            lines,
        })
    }

    fn transaction(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        let begin = self.filler.rng.pick(&BEGINS);
        self.add(&mut lines, begin);
        let mut savepoints = 0;
        for _ in 0..self.filler.rng.between(1, 7) {
            if self.filler.rng.per_mille(150) {
                savepoints += 1;
                self.add(&mut lines, &format!("SAVEPOINT p{savepoints}"));
            }
            let line = (0..10).find_map(|_| self.statement(&lines));
            lines.extend(line);
            if savepoints > 0 && self.filler.rng.per_mille(400) {
                savepoints = self.filler.rng.between(1, savepoints);
                if self.filler.rng.per_mille(650) {
                    self.add(&mut lines, &format!("ROLLBACK TO p{savepoints}"));
                } else {
                    self.add(&mut lines, &format!("RELEASE p{savepoints}"));
                    savepoints -= 1;
                }
            }
        }
        let commits = self.filler.rng.per_mille(920);
        self.add(&mut lines, if commits { "COMMIT" } else { "ROLLBACK" });
        if commits && lines.len() == 3 && !lines[1].contains(SEPARATOR) {
            return vec![lines.swap_remove(1)];
        }
        lines
    }

    /// Tries a template in the open block. A few of those that fail are kept, inside a savepoint.
    fn statement(&mut self, before: &[String]) -> Option<String> {
        let rng = &mut self.filler.rng;
        let is_table = rng.per_mille(self.table_share);
        let deck = if is_table {
            &mut self.tables
        } else {
            &mut self.objects
        };
        let template = deck.draw(rng);
        // PostgreSQL itself damages indexes if it rolls back writes to a table together with a move
        // of that table: their entries then point into the dropped file. `alone.sql` has such
        // transactions that commit.
        let moves = |l: &String| l.contains("SET TABLESPACE") && !l.starts_with("ALTER INDEX");
        if before.iter().any(moves)
            && WRITES
                .iter()
                .chain(&["CONCURRENTLY"])
                .any(|w| template.contains(w))
        {
            return None;
        }
        let line = self.filler.fill(&template, &mut self.session)?;
        let succeeds = self.run(&["SAVEPOINT attempt", &line].join(SEPARATOR));
        if succeeds && self.ambiguous_indexes(&line).is_empty() {
            self.run("RELEASE attempt");
            return Some(line);
        }
        assert!(self.run("ROLLBACK TO attempt; RELEASE attempt"), "{line}");
        let guarded = ["SAVEPOINT attempt", &line, "ROLLBACK TO attempt"].join(SEPARATOR);
        (!succeeds && self.filler.rng.per_mille(100)).then_some(guarded)
    }

    /// The indexes that make results depend on the order of OIDs, now that this line has run.
    fn ambiguous_indexes(&mut self, line: &str) -> Vec<String> {
        if !line.contains("CREATE") && !line.contains("ALTER TABLE") {
            return Vec::new();
        }
        self.session
            .rows("SELECT harness.ambiguous_indexes()")
            .unwrap_or_else(|e| panic!("{e}"))
    }

    fn add(&mut self, lines: &mut Vec<String>, line: &str) {
        self.run(line);
        lines.push(line.to_owned());
    }

    /// Runs all statements of a line, and returns whether all succeeded.
    fn run(&mut self, line: &str) -> bool {
        let errors = line
            .split(SEPARATOR)
            .filter_map(|s| self.session.run(s).err());
        let errors = errors.inspect(|e| assert!(!e.is_fatal, "without replication: {line}: {e}"));
        errors.count() == 0
    }
}
