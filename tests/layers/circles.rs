//! Files don't import each other in a circle.

use super::{code, files, is_test, source};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Types whose methods lie in several files, by the module that defines them. Such a file is a part
/// of that module, so it may use it.
const SPREAD: [(&str, &str); 5] = [
    ("core::coordinator::dispatch", "impl Dispatch {"),
    ("core::coordinator::step", "impl Coordinator {"),
    ("member::host", "impl PgHost {"),
    ("core::gcs::egcs::node", "impl Node {"),
    ("core::locks::manager", "impl<S: Server> Manager<S> {"),
];

/// For each module, the modules that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// All paths in a piece of code. `a::{b, c::d}` gives `a::b` and `a::c::d`.
fn paths(code: &str) -> Vec<String> {
    let is_in_path = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    let (mut found, mut prefixes) = (Vec::new(), Vec::<String>::new());
    for piece in code.split_inclusive(|c| !is_in_path(c)) {
        let word = piece.trim_end_matches(|c| !is_in_path(c));
        let path = format!("{}{word}", prefixes.last().map_or("", String::as_str));
        if piece.ends_with("::{") {
            prefixes.push(path);
            continue;
        }
        if !word.is_empty() && path.contains("::") {
            found.push(path);
        }
        if piece.ends_with('}') {
            prefixes.pop();
        }
    }
    found
}

/// The module among `modules` into which `path` leads, if it is written in the module `from`.
fn target(from: &str, path: &str, modules: &BTreeMap<String, String>) -> Option<String> {
    let mut full: Vec<&str> = from.split("::").collect();
    for name in path.split("::") {
        match name {
            "crate" if from.starts_with("pgr::local_group") => full.truncate(2),
            "crate" if from.starts_with("pgr") || from.starts_with("core") => full.truncate(1),
            "crate" => full.clear(),
            "super" => drop(full.pop()),
            "self" => {}
            name => full.push(name),
        }
    }
    let longest_first = (1..=full.len()).rev();
    longest_first
        .map(|length| full[..length].join("::"))
        .find(|module| modules.contains_key(module))
}

/// The imports among modules, given the code of each. A parent that only declares a child, or
/// re-exports its items, does not import it.
fn imports(modules: &BTreeMap<String, String>) -> Imports {
    let of = |(module, code): (&String, &String)| {
        let mut used = BTreeSet::new();
        for statement in code.split(';') {
            let is_export = statement.lines().any(|line| {
                let line = line.trim_start();
                line.starts_with("pub use ") || line.starts_with("pub(") && line.contains(") use ")
            });
            let is_child = |other: &str| other.starts_with(&format!("{module}::"));
            let targets = paths(statement).into_iter();
            let targets = targets.filter_map(|path| target(module, &path, modules));
            used.extend(targets.filter(|t| t != module && !(is_export && is_child(t))));
        }
        used.retain(|to| {
            !SPREAD
                .iter()
                .any(|(home, block)| to == home && code.contains(block))
        });
        (module.clone(), used)
    };
    modules.iter().map(of).collect()
}

/// Whether a chain of imports leads from one module to another.
fn leads(imports: &Imports, from: &str, to: &str) -> bool {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(module) = next.pop() {
        if seen.insert(module) {
            next.extend(imports[module].iter().map(String::as_str));
        }
    }
    seen.contains(to)
}

/// The imports that are part of a circle.
fn in_circles(imports: &Imports) -> Vec<String> {
    let all = imports
        .iter()
        .flat_map(|(from, used)| used.iter().map(move |to| (from, to)));
    all.filter(|(from, to)| leads(imports, to, from))
        .map(|(from, to)| format!("{from} uses {to}"))
        .collect()
}

/// The name and the code of the module in a file.
fn module(path: &Path) -> (String, String) {
    let name = path.strip_prefix(source()).expect("below it");
    let name = name.to_str().expect("UTF-8").trim_end_matches(".rs");
    let text = std::fs::read_to_string(path).expect("UTF-8");
    (
        name.trim_end_matches("/mod")
            .trim_end_matches("/main")
            .trim_end_matches("/lib")
            .replace('/', "::"),
        code(&text),
    )
}

#[test]
fn no_files_import_each_other_in_a_circle() {
    let paths = files(&source()).into_iter();
    let modules = paths.filter(|path| !is_test(path.strip_prefix(source()).expect("below it")));
    let imports = imports(&modules.map(|path| module(&path)).collect());
    let seen: usize = imports.values().map(BTreeSet::len).sum();
    assert!(
        seen > 1500,
        "{seen}: the source is not read as it is written"
    );
    let wrong = in_circles(&imports);
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_circle_is_found_however_its_imports_are_written() {
    let count = |parent: &str, child: &str| {
        let modules = [
            ("f::a", parent),
            ("f::a::child", child),
            ("f::b", "use super::a::A;"),
        ];
        let modules = modules.map(|(name, code)| (name.to_owned(), code.to_owned()));
        in_circles(&imports(&modules.into())).len()
    };
    for import in [
        "use super::b;",
        "use super::b::{self, B};",
        "use super::{\n    c::{C, D},\n    b as other,\n};",
        "use crate::f::b::*;",
        "pub use super::b::B;",
        "fn f() { super::b::g(); }",
    ] {
        assert_eq!(count(import, ""), 2, "{import}");
    }
    assert_eq!(count("fn f() { child::g(); }", "use crate::f::b::B;"), 3);
    assert_eq!(count("use child::C;", "use super::A;"), 2);
    assert_eq!(count("mod child;\npub use child::C;", "use super::A;"), 0);
    assert_eq!(count("use crate::other::b;", ""), 0);
}
