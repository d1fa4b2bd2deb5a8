//! The status page: plain HTML, without scripts or other resources.

use super::report::Report;
use super::survey::Survey;

const HEAD: &str = r#"<!DOCTYPE html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="refresh" content="10">
<style>
:root { color-scheme: light dark; font-family: sans-serif }
h2 { font-size: 1.1em; margin: 1.5em 0 .5em }
table { border-collapse: collapse; display: block; overflow-x: auto }
th, td { border-bottom: 1px solid gray; padding: .3em .9em .3em 0; text-align: left; white-space: nowrap }
li { color: light-dark(darkred, salmon); font-weight: bold }
</style>
"#;

/// The page of a group.
pub fn of_group(report: &Report, survey: &Survey) -> String {
    let mut body = element("p", &report.summary());
    let findings = survey.findings();
    let problems = report.problems().into_iter().chain(findings.problems);
    let problems: String = problems.map(|problem| element("li", &problem)).collect();
    body += &match &*problems {
        "" => element("p", "No problem was found."),
        _ => format!("<ul>{problems}</ul>\n"),
    };
    body += &element("h2", "The group");
    body += &table(&report.table());
    body += &element("h2", "What each member says of itself");
    body += &table(&survey.table());
    body.extend((findings.notes.iter()).map(|note| element("p", &format!("Note: {note}"))));
    page(&format!("Postgres-R: {}", report.group), &body)
}

fn table(rows: &[Vec<String>]) -> String {
    let mut text = String::from("<table>\n");
    for (i, row) in rows.iter().enumerate() {
        let tag = if i == 0 { "th" } else { "td" };
        let cells: String = row.iter().map(|cell| element(tag, cell)).collect();
        text += &format!("<tr>{cells}</tr>\n");
    }
    text + "</table>\n"
}

/// The page for a member that can't be asked. It goes on reloading itself.
pub fn of_error(why: &str) -> String {
    page("Postgres-R", &format!("<ul>{}</ul>\n", element("li", why)))
}

fn page(title: &str, body: &str) -> String {
    [HEAD, &element("title", title), &element("h1", title), body].concat()
}

/// All text gets onto the page through this function, and never into an attribute.
fn element(tag: &str, text: &str) -> String {
    let text = text
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;");
    format!("<{tag}>{text}</{tag}>")
}
