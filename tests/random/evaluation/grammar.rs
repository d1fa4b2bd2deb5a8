//! Expands the rules in `grammar/`. `README.md` has their syntax.

use crate::members::template;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use support::rng::Rng;

const FILES: [&str; 5] = [
    include_str!("grammar/expressions.sql"),
    include_str!("grammar/rival.sql"),
    include_str!("grammar/schema.sql"),
    include_str!("grammar/statements.sql"),
    include_str!("grammar/units.sql"),
];

struct Rule {
    weight: usize,
    /// Variables that must be set, or with `!` must not be.
    guards: Vec<String>,
    text: String,
}

static RULES: LazyLock<BTreeMap<String, Vec<Rule>>> = LazyLock::new(|| {
    let mut rules = BTreeMap::<_, Vec<_>>::new();
    for (weight, entry) in FILES.into_iter().flat_map(template::parse) {
        let (head, text) = entry.split_once(" =").expect("name = text");
        let (name, guards) = head.split_once(" if ").unwrap_or((head, ""));
        rules.entry(name.to_owned()).or_default().push(Rule {
            weight,
            guards: guards.split_whitespace().map(str::to_owned).collect(),
            text: text.trim().to_owned(),
        });
    }
    rules
});

pub struct Grammar<'a> {
    pub rng: &'a mut Rng,
    /// The innermost last.
    variables: Vec<(String, String)>,
}

impl<'a> Grammar<'a> {
    pub fn new(rng: &'a mut Rng) -> Self {
        Grammar {
            rng,
            variables: Vec::new(),
        }
    }

    pub fn set(&mut self, name: &str, value: impl ToString) {
        self.variables.push((name.to_owned(), value.to_string()));
    }

    /// Sets a variable that only guards look at.
    pub fn set_if(&mut self, name: &str, condition: bool) {
        if condition {
            self.set(name, "");
        }
    }

    /// The lines that a text expands to.
    pub fn lines(&mut self, text: &str) -> Vec<String> {
        let tidy = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
        let text = self.expand_in_scope(text);
        let lines = text.split(template::SEPARATOR.trim()).map(tidy);
        lines.filter(|line| !line.is_empty()).collect()
    }

    fn variable(&self, name: &str) -> Option<&str> {
        let innermost = self.variables.iter().rfind(|(other, _)| other == name);
        innermost.map(|(_, value)| value.as_str())
    }

    fn expand_in_scope(&mut self, text: &str) -> String {
        let outer = self.variables.len();
        let expanded = self.expand(text);
        self.variables.truncate(outer);
        expanded
    }

    fn expand(&mut self, text: &str) -> String {
        let Some((before, inside)) = text.split_once('{') else {
            return text.to_owned();
        };
        let (alternatives, after) = template::alternatives(inside);
        let middle = if let [placeholder] = alternatives[..] {
            self.fill(placeholder)
        } else {
            let chosen = self.rng.pick(&alternatives);
            self.expand_in_scope(chosen)
        };
        format!("{before}{middle}{}", self.expand(after))
    }

    fn fill(&mut self, placeholder: &str) -> String {
        if let Some((name, text)) = placeholder.split_once(":=") {
            let value = self.expand_in_scope(text);
            self.set(name, value);
            String::new()
        } else if let Some((low, high)) = placeholder.split_once("..") {
            let bound = |text: &str| text.parse().expect("the bound of a range");
            self.rng.between(bound(low), bound(high)).to_string()
        } else if let Some(value) = self.variable(placeholder) {
            value.to_owned()
        } else {
            let rule = self.choose(placeholder);
            self.expand_in_scope(&rule.text)
        }
    }

    fn choose(&mut self, name: &str) -> &'static Rule {
        let holds = |guard: &String| match guard.strip_prefix('!') {
            Some(name) => self.variable(name).is_none(),
            None => self.variable(guard).is_some(),
        };
        let rules = RULES.get(name).into_iter().flatten();
        let lots: Vec<&Rule> = rules
            .filter(|rule| rule.guards.iter().all(holds))
            .flat_map(|rule| std::iter::repeat_n(rule, rule.weight))
            .collect();
        assert!(!lots.is_empty(), "no rule for {name} applies");
        self.rng.pick(&lots)
    }
}
