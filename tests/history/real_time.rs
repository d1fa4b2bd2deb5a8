//! What one client has learnt, every later read sees.
//!
//! adya's models of READ COMMITTED allow a read to miss any commit, so they can't say this.

use std::collections::{BTreeMap, BTreeSet};

/// A key and an element.
type Append = (u64, u64);

/// A line of the history that is about a transaction.
struct Line<'a> {
    text: &'a str,
    process: &'a str,
    kind: &'a str,
    appends: Vec<Append>,
    reads: Vec<(u64, BTreeSet<u64>)>,
}

impl<'a> Line<'a> {
    fn parse(text: &'a str) -> Option<Line<'a>> {
        let (head, rest) = text.split_once(r#","f":"txn","value":"#)?;
        let field = |name: &str| head.split(',').find_map(|field| field.strip_prefix(name));
        let (mut appends, mut reads) = (Vec::new(), Vec::new());
        let end = [r#","other":"#, r#","error":"#].map(|name| rest.find(name));
        let steps = &rest[..end.into_iter().flatten().min().unwrap_or(rest.len())];
        for step in steps.split(r#"[""#).skip(1) {
            let words = step.split(|c: char| !c.is_ascii_digit());
            let mut numbers = words.filter_map(|word| word.parse().ok());
            let key = numbers.next().expect("a step has a key");
            match step.starts_with("append") {
                true => appends.push((key, numbers.next().expect("an element"))),
                false => reads.push((key, numbers.collect())),
            }
        }
        Some(Line {
            text,
            process: field(r#""process":"#).expect("a process"),
            kind: field(r#""type":"#).expect("a type").trim_matches('"'),
            appends,
            reads,
        })
    }
}

/// Tells of the reads that miss a commit of which some client knew before their transaction began.
/// Whoever has seen one append of a transaction knows of all.
pub fn stale_reads(history: &str) -> Vec<String> {
    let lines = Vec::from_iter(history.lines().filter_map(Line::parse));
    let mut writers = BTreeMap::<Append, &[Append]>::new();
    let mut began = BTreeMap::new();
    // For each list, its known elements, each with the first line that has told of it.
    let mut known = BTreeMap::<u64, BTreeMap<u64, usize>>::new();
    let mut stale = Vec::new();
    for (now, line) in lines.iter().enumerate() {
        if line.kind == "invoke" {
            began.insert(line.process, now);
            writers.extend(line.appends.iter().map(|a| (*a, &line.appends[..])));
        }
        if line.kind != "ok" {
            continue;
        }
        let mut learnt = line.appends.clone();
        for (key, list) in &line.reads {
            let known = known.entry(*key).or_default();
            let is_missed = |(element, since): &(&u64, &usize)| {
                **since < began[line.process] && !list.contains(element)
            };
            if let Some((element, since)) = known.iter().find(is_missed) {
                let (earlier, later) = (lines[*since].text, line.text);
                stale.push(format!(
                    "list {key} lacks {element} in\n  {later}\nwhich began after\n  {earlier}"
                ));
            }
            let new = list.iter().filter(|element| !known.contains_key(element));
            learnt.extend(
                new.filter_map(|e| writers.get(&(*key, *e)))
                    .copied()
                    .flatten(),
            );
        }
        for (key, element) in learnt {
            known.entry(key).or_default().entry(element).or_insert(now);
        }
    }
    stale
}
