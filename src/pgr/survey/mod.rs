//! What each member knows only of itself: its configuration, its disk and its clock. The group does
//! not pass these on, so `pgr` asks every member, and compares the answers.

mod archive;
mod backups;
mod configuration;
mod disk;
mod facts;
mod findings;
mod secrets;

pub use archive::Backlog;
pub use backups::{BackupState, Backups};
pub use configuration::Configuration;
pub use disk::Disk;
pub use facts::{Archiving, Facts};
pub use findings::Findings;
pub use secrets::Secrets;

use crate::members::Ways;
use crate::report::{Report, cell};
use local_group::libpq::{self, Connection};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The answers by the members' numbers.
pub struct Survey(pub BTreeMap<u16, libpq::Result<Facts>>);

impl Survey {
    /// Asks the member of this session, and all others that it reaches within the time.
    pub fn take(session: &mut Connection, report: &Report, ways: &Ways, time: Duration) -> Survey {
        let mut all = ways.ask_others(report, time, Facts::ask);
        let is_refused = |answer: &libpq::Result<Facts>| {
            answer
                .as_ref()
                .is_err_and(|why| facts::admits(why).is_some())
        };
        let own = report.own().filter(|_| all.values().any(is_refused));
        let login = own.map(|member| ways.try_login(member));
        let facts = Facts::ask(session, report).map(|facts| Facts { login, ..facts });
        all.insert(report.member_id, facts.map_err(libpq::Error::new));
        Survey(all)
    }

    fn answers(&self) -> impl Iterator<Item = (u16, &Facts)> {
        (self.0.iter()).filter_map(|(id, facts)| Some((*id, facts.as_ref().ok()?)))
    }

    /// Each member's version of PostgreSQL: by its own answer, or else as another one knows it.
    fn versions(&self) -> BTreeMap<u16, Option<&String>> {
        let mut all = BTreeMap::new();
        for (id, version) in self.answers().flat_map(|(_, facts)| &facts.announced) {
            let known: &mut Option<&String> = all.entry(*id).or_default();
            *known = known.or(version.as_ref());
        }
        all.extend((self.answers()).map(|(id, facts)| (id, Some(&facts.postgresql_version))));
        all
    }

    /// The members that have answered as cells of a table. The first row has the headings.
    pub fn table(&self) -> Vec<Vec<String>> {
        let headings = [
            "member",
            "release",
            "PostgreSQL",
            "restart",
            "archiving",
            "last backup",
            "free disk",
            "clock",
            "slots",
            "log lasts",
        ];
        let row = |(id, facts): (u16, &Facts)| {
            let archiving = cell(facts.archiving.name());
            let is_pending = !facts.configuration.pending_restart.is_empty();
            vec![
                id.to_string(),
                facts.release.clone(),
                facts.postgresql_version.clone(),
                if is_pending { "pending" } else { "no" }.into(),
                match facts.backlog.map_or(0, |backlog| backlog.files) {
                    0 => archiving,
                    files => format!("{archiving} ({files} waiting)"),
                },
                facts.backups.cell(facts.clock.time),
                cell(facts.disk),
                // Adding zero turns -0.0 into 0.0.
                format!("{:+.1} s", (facts.clock.offset * 10.0).round() / 10.0 + 0.0),
                facts.slots.len().to_string(),
                cell(facts.max_absence.map(span)),
            ]
        };
        let mut table = vec![headings.map(String::from).to_vec()];
        table.extend(self.answers().map(row));
        table
    }

    /// More fields for a member's object. They are null if it has not answered.
    pub fn fields(&self, id: u16) -> Value {
        let facts = self.0.get(&id).and_then(|facts| facts.as_ref().ok());
        let slots =
            |facts: &Facts| {
                Value::from_iter(facts.slots.iter().map(
                    |slot| json!({"name": slot.name, "lost": slot.is_lost, "idle": slot.is_idle}),
                ))
            };
        json!({
            "release": facts.map(|f| &f.release),
            "postgresql_version": self.versions().get(&id),
            "pending_restart": facts.map(|f| &f.configuration.pending_restart),
            "archiving": facts.and_then(|f| f.archiving.name()),
            "archive_backlog": facts.and_then(|f| f.backlog).map(|backlog| backlog.files),
            "secret": facts.and_then(|f| f.secrets.in_use(id)),
            "backups": facts.and_then(|f| f.backups.state.name()),
            "last_backup_timestamp": facts.and_then(|f| f.backups.last),
            "free_disk_bytes": facts.and_then(|f| f.disk).map(|disk| disk.free),
            "max_absence_seconds": facts.and_then(|f| f.max_absence),
            "clock_offset_seconds": facts.map(|f| f.clock.offset),
            "slots": facts.map(slots),
        })
    }
}

/// A time in seconds, in a unit that suits it.
fn span(seconds: f64) -> String {
    match seconds as u64 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds @ ..31_536_000 => format!("{} days", seconds / 86_400),
        _ => "over a year".into(),
    }
}
