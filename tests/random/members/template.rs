//! Templates of statements, whose placeholders are filled from the catalogs. `README.md` has the
//! syntax.

use super::session::Session;
use std::collections::{BTreeMap, VecDeque};
use support::rng::Rng;

/// Separates the statements of a template, and of a line of a script.
pub const SEPARATOR: &str = " ;; ";
/// New names have numbers from here on, so that they differ from those of the fixture.
pub const FIRST_NUMBER: u64 = 100;
/// How many of the last names are preferred to others.
const RECENT: usize = 12;

/// The entries of a file. An indented line continues the one before it.
fn entries(file: &str) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    for line in file
        .lines()
        .filter(|l| !l.is_empty() && !l.starts_with("--"))
    {
        match entries.last_mut() {
            Some(last) if line.starts_with(' ') => *last += &format!(" {}", line.trim()),
            _ => entries.push(line.to_owned()),
        }
    }
    entries
}

/// The templates of a file, each with its weight.
pub fn parse(file: &str) -> Vec<(usize, String)> {
    let weighted = |entry: &str| {
        let (weight, text) = entry.split_once("* ")?;
        Some((weight.parse().ok()?, text.to_owned()))
    };
    let template = |entry: String| weighted(&entry).unwrap_or((1, entry));
    entries(file).into_iter().map(template).collect()
}

/// Draws templates without replacement, so that a short run meets the rare ones too.
pub struct Deck {
    all: Vec<String>,
    left: Vec<String>,
}

impl Deck {
    pub fn new(templates: Vec<(usize, String)>) -> Deck {
        let copies = |(weight, text)| std::iter::repeat_n(text, weight);
        Deck {
            all: templates.into_iter().flat_map(copies).collect(),
            left: Vec::new(),
        }
    }

    pub fn draw(&mut self, rng: &mut Rng) -> String {
        if self.left.is_empty() {
            self.left = self.all.clone();
        }
        let n = rng.below(self.left.len() as u64);
        self.left.swap_remove(n as usize)
    }
}

/// Fills placeholders. It prefers recent names, so that statements meet on the same objects.
pub struct Filler {
    pub rng: Rng,
    queries: BTreeMap<String, String>,
    /// The placeholders of the current template, with their values.
    bound: BTreeMap<String, String>,
    /// The newest first.
    recent: VecDeque<String>,
    next_number: u64,
}

impl Filler {
    pub fn new(seed: u64) -> Filler {
        let query = |entry: &String| {
            let (name, sql) = entry.split_once(" = ").expect("name = query");
            (name.to_owned(), sql.to_owned())
        };
        Filler {
            rng: Rng::new(seed),
            queries: entries(include_str!("placeholders.sql"))
                .iter()
                .map(query)
                .collect(),
            bound: BTreeMap::new(),
            recent: VecDeque::new(),
            next_number: FIRST_NUMBER,
        }
    }

    /// Lets the next templates choose among all objects alike.
    pub fn forget(&mut self) {
        self.recent.clear();
    }

    /// Returns `None` if the session's database has no object for a placeholder.
    pub fn fill(&mut self, template: &str, session: &mut Session) -> Option<String> {
        self.bound.clear();
        let line = self.expand(template, session)?;
        for name in self.bound.values() {
            self.recent.retain(|old| old != name);
            self.recent.push_front(name.clone());
        }
        self.recent.truncate(RECENT);
        Some(line)
    }

    fn expand(&mut self, mut text: &str, session: &mut Session) -> Option<String> {
        let mut line = String::new();
        while let Some((before, inside)) = text.split_once('{') {
            let (alternatives, after) = alternatives(inside);
            line += before;
            line += &match alternatives[..] {
                [name] => self.value(name, session)?,
                _ => {
                    let chosen = self.rng.pick(&alternatives);
                    self.expand(chosen, session)?
                }
            };
            text = after;
        }
        Some(line + text)
    }

    fn value(&mut self, name: &str, session: &mut Session) -> Option<String> {
        if let Some((from, to)) = name.split_once("..") {
            let [from, to] = [from, to].map(|n| n.parse().expect("a range of numbers"));
            return Some(self.rng.between(from, to).to_string());
        }
        if let Some(value) = self.bound.get(name) {
            return Some(value.clone());
        }
        let value = if let Some(prefix) = name.strip_prefix('+') {
            self.next_number += 1;
            let prefix = prefix.trim_end_matches(char::is_numeric);
            format!("{prefix}{}", self.next_number)
        } else {
            let definition = self.queries.get(name).cloned();
            let definition = definition.unwrap_or_else(|| panic!("no placeholder {name}"));
            let text = self.expand(&definition, session)?;
            if !text.starts_with("SELECT") {
                return Some(text);
            }
            self.choose(&session.rows(&text).unwrap_or_else(|e| panic!("{e}")))?
        };
        self.bound.insert(name.to_owned(), value.clone());
        Some(value)
    }

    fn choose(&mut self, names: &[String]) -> Option<String> {
        let mut recent = self.recent.iter().filter(|name| names.contains(name));
        let preferred = recent.find(|_| self.rng.per_mille(850));
        let any = self.rng.below(names.len().max(1) as u64);
        preferred.or(names.get(any as usize)).cloned()
    }
}

/// Splits the text after an opening brace into the alternatives, and the text after the closing
/// brace.
pub fn alternatives(text: &str) -> (Vec<&str>, &str) {
    let (mut found, mut start, mut depth) = (Vec::new(), 0, 0);
    for (at, c) in text.char_indices() {
        match c {
            '|' | '}' if depth == 0 => {
                found.push(&text[start..at]);
                start = at + 1;
                if c == '}' {
                    return (found, &text[start..]);
                }
            }
            '{' => depth += 1,
            '}' => depth -= 1,
            _ => {}
        }
    }
    panic!("a brace is not closed: {text}");
}
