//! The manual's list of what is refused.

use crate::report::Report;
use std::collections::BTreeSet;
use std::fmt::Write as _;

const HEAD: &str = "| what | SQLSTATE | what the server says to do |\n|---|---|---|\n";

/// Compares the table in `docs/differences.md` with what was refused; `UPDATE=1` writes it.
pub fn text(report: &Report) -> Result<(), String> {
    let mut text = String::from(HEAD);
    // Several lines may be about one thing.
    let mut things: Vec<(&str, &str, BTreeSet<&str>)> = Vec::new();
    for (n, line) in report.expectations.refused.iter().enumerate() {
        let hints = report.hints.get(&n).into_iter().flatten();
        let hints = hints.map(String::as_str);
        match things.iter_mut().find(|t| t.0 == line.what) {
            Some(thing) => thing.2.extend(hints),
            None => things.push((&line.what, &line.code, hints.collect())),
        }
    }
    for (what, code, hints) in things {
        let hints: Vec<&str> = hints.into_iter().collect();
        let _ = writeln!(text, "| {what} | {code} | {} |", hints.join("<br>"));
    }
    let file = support::checkout().join("docs/differences.md");
    let mut page =
        std::fs::read_to_string(&file).map_err(|e| format!("{}: {e}", file.display()))?;
    let start = page.find(HEAD).ok_or("the manual lacks the table")?;
    let length = page[start..].find("\n\n");
    let table = start..length.map_or(page.len(), |length| start + length + 1);
    if std::env::var_os("UPDATE").is_some() {
        page.replace_range(table, &text);
        return std::fs::write(&file, page).map_err(|e| e.to_string());
    }
    if page[table] == text {
        Ok(())
    } else {
        Err(format!(
            "docs/differences.md lacks what was found; UPDATE=1 writes it anew:\n{text}"
        ))
    }
}
