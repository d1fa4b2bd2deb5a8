//! Draws a script: its themes, its objects, the subject's work, and the moments of the rival.

use super::grammar::Grammar;
use super::script::{MEMBERS, Role, Script, Step, Stop};
use support::rng::Rng;

/// A script has few of these. Its watchers then meet each other, and many of its statements are
/// plain enough for the server to guess their locks.
const THEMES: [&str; 13] = [
    "locks",
    "locks",
    "notices",
    "random",
    "rows",
    "rows",
    "sequences",
    "sequences",
    "settings",
    "settings",
    "traps",
    "traps",
    "windows",
];
/// The rows of a table that stays within one page, whatever a script does to it.
const SMALL: u64 = 6;
/// Members place rows in another order than one server if a table has several pages, or if another
/// member writes to it. Scans then follow an index.
const BY_INDEX: &str = " SET enable_seqscan = off; SET enable_bitmapscan = off;";
/// How the calls of these functions begin.
const GATE_CALL: &str = "gate_";
const ROUTINE_CALL: &str = "routine_";

pub fn generate(rng: &mut Rng) -> Script {
    let has_rival = rng.per_mille(650);
    let stop = match has_rival {
        true => rng.pick(&[Stop::Nowhere, Stop::Nowhere, Stop::Between, Stop::Within]),
        false => Stop::Nowhere,
    };
    loop {
        let script = draw(Grammar::new(rng), has_rival, stop);
        if stop == Stop::Nowhere || script.to_string().contains(GATE_CALL) {
            return script;
        }
    }
}

fn draw(mut grammar: Grammar<'_>, has_rival: bool, stop: Stop) -> Script {
    let rng = &mut *grammar.rng;
    let size = match rng.below(100) {
        0 => 300,
        1..6 => 70,
        _ => SMALL,
    };
    let (key, themes) = (rng.between(1, SMALL), rng.pick(&[0, 1, 1, 1, 2, 2, 3]));
    let is_single = stop != Stop::Between && rng.per_mille(300);
    let (is_block, cascades) = (rng.per_mille(450), rng.per_mille(250));
    let key_type = rng.pick(&["int", "bigint"]);
    let rival_writes = has_rival && rng.per_mille(600);
    let rival_member = has_rival.then(|| rng.between(1, MEMBERS as u64) as usize);
    for _ in 0..themes {
        let theme = grammar.rng.pick(&THEMES);
        grammar.set(theme, "");
    }
    grammar.set("size", size);
    grammar.set("key", key);
    grammar.set("key_type", key_type);
    grammar.set_if("small", size == SMALL);
    grammar.set_if("single", is_single);
    grammar.set_if("block", is_block);
    grammar.set_if("cascades", cascades);
    grammar.set_if("alone", !has_rival);
    grammar.set_if("writes", rival_writes);
    grammar.set_if("gate", stop == Stop::Within);
    grammar.set_if("pause", stop == Stop::Between);

    let mut script = Script {
        setup: grammar.lines("{schema}"),
        prelude: grammar.lines("{prelude}").concat(),
        steps: Vec::new(),
        rival_member,
        stop,
    };
    if size > SMALL || rival_writes && !is_single {
        script.prelude += BY_INDEX;
    }
    let units = match is_single {
        true => 1,
        false => grammar.rng.between(1, 3),
    };
    add_work(&mut grammar, &mut script, units);
    let moment = choose_moment(grammar.rng, &script) + usize::from(is_block);
    if is_block {
        let begin = steps(&mut grammar, Role::Subject, "BEGIN");
        let end = steps(&mut grammar, Role::Subject, "{COMMIT|COMMIT|ROLLBACK}");
        script.steps = [begin, script.steps, end].concat();
    }
    if has_rival {
        add_rival(&mut grammar, &mut script, moment, key % SMALL + 1);
    }
    script
}

fn steps(grammar: &mut Grammar<'_>, role: Role, text: &str) -> Vec<Step> {
    let lines = grammar.lines(text).into_iter();
    lines.map(|line| Step::Send(role, line)).collect()
}

fn add_work(grammar: &mut Grammar<'_>, script: &mut Script, units: u64) {
    for number in 1..=units {
        grammar.set("unit_number", number);
        grammar.set("fresh", 600 + 400 * number);
        for line in grammar.lines("{unit}") {
            match line.strip_prefix("\\setup ") {
                Some(sql) => script.setup.push(sql.to_owned()),
                None => script.steps.push(Step::Send(Role::Subject, line)),
            }
        }
    }
}

/// The step around which the rival acts: the first one that surely calls the gate, or else any.
fn choose_moment(rng: &mut Rng, script: &Script) -> usize {
    let any = rng.below(script.steps.len() as u64) as usize;
    let calls_gate = |step: &Step| {
        let text = step.to_string();
        text.contains(GATE_CALL) || script.stop == Stop::Between && text.contains(ROUTINE_CALL)
    };
    script.steps.iter().position(calls_gate).unwrap_or(any)
}

/// The rival holds a row when a step begins, or comes when that step has ended or stopped.
///
/// A holder's second claim is for `other_key`. If it deleted the row that it has updated, a
/// duplicate of that row would show a documented difference (`accepted.rs`).
fn add_rival(grammar: &mut Grammar<'_>, script: &mut Script, moment: usize, other_key: u64) {
    let second_claim = format!("{{key:={other_key}}}{{||{{claim}}}}");
    let holders = match script.stop {
        Stop::Nowhere => 750,
        Stop::Between | Stop::Within => 450,
    };
    let (before, after, is_open) = if grammar.rng.per_mille(holders) {
        ("{begin} ;; {claim}", second_claim.as_str(), true)
    } else if grammar.rng.per_mille(750) {
        ("", "{intrusion}", false)
    } else {
        ("", "{begin} ;; {intrusion}", true)
    };
    let [before, after] = [before, after].map(|text| steps(grammar, Role::Rival, text));
    let release = steps(grammar, Role::Rival, if is_open { "{release}" } else { "" });
    let gate = Vec::from_iter((script.stop != Stop::Nowhere).then_some(Step::OpenGate));
    let (earlier, rest) = script.steps.split_at(moment);
    let (step, later) = rest.split_at(1);
    // The steps of a session that waits are put off, so each of these orders comes to its end.
    let end: [&[Step]; 3] = match grammar.rng.below(4) {
        0 => [later, &gate, &release],
        1 => [later, &release, &gate],
        _ => [&release, later, &gate],
    };
    script.steps = [earlier, &before, step, &after, &end.concat()].concat();
}
