//! Tables of medians and ranges, and a plot of the group's defaults between zones.

use crate::cases::{Case, Contender, Zones};
use crate::comparison::{median, sorted, spread};
use crate::measure::Run;
use std::fmt::Write;

/// The rounds of a case, for each of its contenders.
pub struct Measured {
    pub case: Case,
    pub runs: Vec<Vec<Run>>,
}

impl Measured {
    fn rows(&self) -> Vec<(Contender, &[Run])> {
        let runs = self.runs.iter().map(Vec::as_slice);
        self.case.contenders.iter().copied().zip(runs).collect()
    }

    pub fn table(&self) -> String {
        let mut text = format!("\n{}\n", self.case.title());
        text += "| servers | tps | against the first | against a primary with clients in all zones | mean, ms | p99, ms | lag, s | retries | coordinator, µs |\n";
        let rows = self.rows();
        for (who, runs) in &rows {
            let of = |value: fn(&Run) -> f64| median(runs.iter().map(value));
            let (name, ratio) = (who.name(), spread(ratios(runs, rows[0].1)));
            let far = rows
                .iter()
                .find(|row| row.0 == Contender::Primary(Zones::All));
            let far = spread(far.into_iter().flat_map(|far| ratios(runs, far.1)));
            let (tps, mean, p99) = (of(|r| r.tps), of(|r| r.mean_ms), of(|r| r.p99_ms));
            let (lag, retries) = (
                spread(runs.iter().map(|r| r.lag_seconds)),
                of(|r| r.retries),
            );
            let us = of(|r| r.coordinator_us);
            writeln!(text, "| {name} | {tps:.0} | {ratio} | {far} | {mean:.1} | {p99:.1} | {lag} | {retries:.2} | {us:.0} |").expect("a string");
        }
        text
    }
}

fn ratios<'r>(runs: &'r [Run], primary: &'r [Run]) -> impl Iterator<Item = f64> + 'r {
    runs.iter()
        .zip(primary)
        .map(|(run, primary)| run.tps / primary.tps)
}

/// Bars of the median throughput against the primary, with whiskers for the range.
pub fn plot(all: &[Measured]) -> String {
    const LEFT: f64 = 360.0;
    const UNIT: f64 = 170.0;
    let (mut body, mut y) = (String::new(), 50.0);
    for measured in all.iter().filter(|measured| measured.case.set == "zones") {
        let rows = measured.rows();
        let load = measured.case.load.name();
        writeln!(
            body,
            r#"<text x="10" y="{}" font-weight="bold">{load}</text>"#,
            y + 12.0
        )
        .expect("a string");
        for (who, runs) in &rows {
            let (label, colour) = match who {
                Contender::Baseline | Contender::LocalLocks => continue,
                Contender::Primary(Zones::Own) => ("primary, clients beside it", "#999999"),
                Contender::Primary(Zones::All) => ("primary, clients in all zones", "#cccccc"),
                Contender::Group(..) => ("group, clients in all zones", "#1f77b4"),
            };
            let ratios = sorted(ratios(runs, rows[0].1));
            let ratio = median(ratios.iter().copied());
            let [least, most] = [ratios[0], ratios[ratios.len() - 1]].map(|r| LEFT + r * UNIT);
            let (width, middle, base, end) = (ratio * UNIT, y + 8.0, y + 12.0, most + 6.0);
            let bar = format!(
                r#"<rect x="{LEFT}" y="{y}" width="{width:.1}" height="16" fill="{colour}"/>"#
            );
            let whisker = format!(r#"<path d="M{least:.1} {middle}H{most:.1}" stroke="black"/>"#);
            let texts = format!(
                r#"<text x="175" y="{base}">{label}</text><text x="{end:.1}" y="{base}">{ratio:.2}</text>"#
            );
            writeln!(body, "{bar}{whisker}{texts}").expect("a string");
            y += 20.0;
        }
        y += 14.0;
    }
    let title = "Throughput against a primary that waits for one of two standbys; round trip 2 ms, flush 1 ms, default settings";
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="760" height="{y}" font-family="sans-serif" font-size="12">
<rect width="100%" height="100%" fill="white"/><text x="10" y="24">{title}</text>
{body}</svg>
"#
    )
}
