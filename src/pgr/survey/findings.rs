//! What is wrong by the members' answers. This does no I/O.

use super::Survey;
use super::archive::Backlog;
use super::backups::BackupState;
use super::configuration::Rules;
use super::facts::{Archiving, Facts, admits};
use pgr_core::datadir::configuration::Kind;
use std::collections::BTreeSet;

/// Two clocks may be this far apart. Beyond that, `now()` misleads those who choose a restore's
/// target by it.
const CLOCK_SECONDS_MAX: f64 = 2.0;
/// A disk is nearly full if it has less than both of these free.
const FREE_PERCENT_MIN: u64 = 5;
const FREE_BYTES_MIN: u64 = 2 << 30;

/// A sentence for each.
#[derive(Default)]
pub struct Findings {
    /// These need an administrator.
    pub problems: Vec<String>,
    /// These may be intended, or pass by themselves.
    pub notes: Vec<String>,
}

impl Survey {
    pub fn findings(&self) -> Findings {
        let mut found = Findings::default();
        for (id, answer) in &self.0 {
            match answer {
                Ok(facts) => found.add_member(*id, facts),
                Err(error) => {
                    let why = error
                        .message
                        .split_whitespace()
                        .collect::<Vec<_>>()
                        .join(" ");
                    if error.refuses_all() {
                        (found.problems).push(format!("member {id} lets no new client in: {why}"));
                    } else {
                        (found.problems).push(format!("member {id} can't be checked: {why}"));
                    }
                }
            }
        }
        let all = Vec::from_iter(self.answers());
        let releases = camps(all.iter().map(|(id, facts)| (*id, &facts.release)));
        found
            .notes
            .extend(difference("their release", &releases, true));
        let versions = self.versions();
        let known = camps(
            versions
                .iter()
                .filter_map(|(id, version)| Some((*id, (*version)?))),
        );
        (found.notes).extend(difference("their version of PostgreSQL", &known, true));
        let unknown = versions
            .iter()
            .filter(|(id, version)| version.is_none() && !self.0.contains_key(id));
        (found.notes).extend(unknown.map(|(id, _)| {
            format!("member {id} has not told its version of PostgreSQL, which members do when all run release 0.7.0")
        }));
        found.add_lineage(&all);
        let early = BTreeSet::from_iter(all.iter().flat_map(|(_, facts)| &facts.early_xids));
        found.notes.extend(early.into_iter().map(|name| {
            format!("database {name} has a reader of snapshots, so its writers take a round trip for their transaction IDs; pg_replication_end_early_xids() ends that until the next reader")
        }));
        found.add_clocks(&all);
        found.add_commit_times(&all);
        found.add_machines(&all, self.0.len());
        found.add_backups(&all, self.0.len());
        (found.problems).extend(all.iter().find_map(|(_, facts)| facts.secrets.problem()));
        let with_data = Vec::from_iter(all.into_iter().filter(|(_, facts)| !facts.is_witness));
        found.add_settings(&with_data);
        found.add_rules(&with_data, "pg_hba.conf", |rules| &rules.hba);
        found.add_rules(&with_data, "pg_ident.conf", |rules| &rules.ident);
        if with_data.len() > 1
            && with_data
                .iter()
                .any(|(_, facts)| facts.configuration.rules.is_none())
        {
            (found.problems).push(
                "the rules of access are not compared, because that needs a superuser".into(),
            );
        }
        found.problems.extend(self.difference_of_logins());
        found
    }

    /// The rules of a member that keeps `pgr` out can't be read, but its refusal tells of them.
    fn difference_of_logins(&self) -> Option<String> {
        // By these, equal rules treat a client differently.
        let rules = self
            .answers()
            .filter_map(|(_, facts)| facts.configuration.rules.as_ref());
        let is_relative = |line: &String| line.contains("samehost") || line.contains("samenet");
        if rules.flat_map(|rules| &rules.hba).any(is_relative) {
            return None;
        }
        let texts = ["rejected", "admitted"].map(String::from);
        let verdicts = self.0.iter().filter_map(|(id, answer)| {
            let is_admitted = match answer {
                Ok(facts) if facts.is_witness => return None,
                Err(why)
                | Ok(Facts {
                    login: Some(Err(why)),
                    ..
                }) => admits(why)?,
                Ok(_) => true,
            };
            Some((*id, &texts[usize::from(is_admitted)]))
        });
        difference(
            "the rules of pg_hba.conf for this login",
            &camps(verdicts),
            true,
        )
    }
}

impl Findings {
    /// Tells why a group does not replicate new databases.
    fn add_lineage(&mut self, all: &[(u16, &Facts)]) {
        if !all.iter().any(|(_, facts)| facts.keeps_new_databases) {
            return;
        }
        let with_data = all.iter().filter(|(_, facts)| !facts.is_witness);
        let lineages = camps(with_data.map(|(id, facts)| (*id, &facts.system_id)));
        let why = match difference("their system identifier", &lineages, true) {
            Some(difference) => format!("because {difference}"),
            None => "until all members with data are connected and agree; ALTER SYSTEM UPDATE REPLICATION tells which one does not".into(),
        };
        self.problems.push(format!(
            "new databases and logical slots stay on their members, {why}; a member that came by ACCEPT REPLICATION must be replaced, with pgr leave and pgr join"
        ));
    }

    fn add_member(&mut self, id: u16, facts: &Facts) {
        let (mut problems, mut notes) = (Vec::new(), Vec::new());
        let configuration = &facts.configuration;
        for place in &configuration.errors {
            problems.push(format!(
                "would not start again: there is an error in {place}"
            ));
        }
        if let Some(what) = &configuration.refused {
            problems.push(format!(
                "would not start again: there is an error in {what} of pgr run, which its log names"
            ));
        } else if let Some(what) = &configuration.stale {
            notes.push(format!("takes no changes of {what}; its log says why"));
        }
        if !configuration.pending_restart.is_empty() {
            notes.push(format!(
                "needs a restart for {}",
                configuration.pending_restart.join(", ")
            ));
        }
        if facts.archiving == Archiving::Failing {
            let backlog = facts.backlog.and_then(Backlog::describe);
            let backlog = backlog.map(|text| format!(": {text}")).unwrap_or_default();
            problems.push(format!("fails to archive its WAL{backlog}"));
        } else if facts.archiving == Archiving::Unknown {
            problems.push(
                "is not checked for an archive that hangs, because that needs pg_monitor".into(),
            );
        }
        if facts.is_full {
            problems.push("lets no new client in: max_connections is used up".into());
        }
        problems.extend(facts.backups.problem(facts.clock.time));
        if let Some(disk) = facts.disk
            && disk.percent_free() < FREE_PERCENT_MIN
            && disk.free < FREE_BYTES_MIN
        {
            problems.push(format!("has only {disk} of its disk free"));
        }
        for slot in &facts.slots {
            if slot.is_lost {
                problems.push(format!("has invalidated the slot {}", slot.name));
            } else if slot.is_idle {
                problems.push(format!(
                    "keeps more than max_wal_size for the slot {}, which nobody reads",
                    slot.name
                ));
            }
        }
        for (name, state) in &facts.unready_slots {
            notes.push(format!("has the failover slot {name} in state {state}"));
        }
        let of_member = |text: String| format!("member {id} {text}");
        self.problems.extend(problems.into_iter().map(of_member));
        self.notes.extend(notes.into_iter().map(of_member));
    }

    /// Compares the members with each other, since this machine's clock may be the wrong one.
    fn add_clocks(&mut self, all: &[(u16, &Facts)]) {
        let bounds = |sign: f64| {
            (all.iter()).map(move |(id, f)| (*id, f.clock.offset + sign * f.clock.error))
        };
        let by_time = |a: &(u16, f64), b: &(u16, f64)| a.1.total_cmp(&b.1);
        if let (Some((fast, ahead)), Some((slow, behind))) =
            (bounds(-1.0).max_by(by_time), bounds(1.0).min_by(by_time))
            && ahead - behind > CLOCK_SECONDS_MAX
        {
            let seconds = ahead - behind;
            (self.problems).push(format!(
                "the clock of member {fast} is {seconds:.0} s ahead of that of member {slow}"
            ));
        }
    }

    /// Times never fall. So they stay ahead when the clock that has moved them is mended.
    fn add_commit_times(&mut self, all: &[(u16, &Facts)]) {
        let leads = all.iter().filter_map(|(_, facts)| facts.commit_lead);
        if let Some(lead) = leads
            .reduce(f64::min)
            .filter(|lead| *lead > CLOCK_SECONDS_MAX)
        {
            let lead = super::span(lead);
            self.problems.push(format!(
                "commit times are {lead} ahead of the clocks; until these have caught up, restore to a GID or to pg_replication_now()"
            ));
        }
    }

    fn add_machines(&mut self, all: &[(u16, &Facts)], members: usize) {
        let machines = all
            .iter()
            .filter_map(|(id, f)| Some((*id, f.machine.as_ref()?)));
        for (machine, there) in camps(machines) {
            if there.len() > 1 && 2 * there.len() >= members {
                let there = there.join(", ");
                self.notes.push(format!(
                    "members {there} run on the node {machine}, whose loss would stop the group"
                ));
            }
        }
    }

    /// A member's first backup is no trouble if another member has one.
    fn add_backups(&mut self, all: &[(u16, &Facts)], members: usize) {
        let backups = || all.iter().map(|(_, facts)| facts.backups);
        if all.len() == members
            && backups().any(|one| one.state != BackupState::Off)
            && backups().all(|one| one.last.is_none() && one.state != BackupState::Failing)
        {
            let news = "the group can't be restored, because no member has finished a backup yet";
            self.problems.push(news.into());
        }
    }

    /// A setting that a member's release lacks is no difference. Nor are the defaults of releases.
    fn add_settings(&mut self, all: &[(u16, &Facts)]) {
        let names = all
            .iter()
            .flat_map(|(_, facts)| facts.configuration.settings.keys());
        for name in BTreeSet::from_iter(names) {
            let settings =
                Vec::from_iter((all.iter()).filter_map(|(id, facts)| {
                    Some((*id, facts.configuration.settings.get(name)?))
                }));
            if settings.iter().all(|(_, setting)| setting.is_default) {
                continue;
            }
            let values = camps(settings.iter().map(|(id, setting)| (*id, &setting.value)));
            let (_, setting) = settings[0];
            let found = difference(name, &values, setting.may_be_shown);
            match setting.kind {
                Kind::Own => {}
                Kind::Tuning => self.notes.extend(found),
                Kind::Common => self.problems.extend(found),
            }
        }
    }

    fn add_rules(&mut self, all: &[(u16, &Facts)], file: &str, lines: fn(&Rules) -> &Vec<String>) {
        let texts = Vec::from_iter((all.iter()).filter_map(|(id, facts)| {
            Some((*id, lines(facts.configuration.rules.as_ref()?).join("\n")))
        }));
        let versions = camps(texts.iter().map(|(id, text)| (*id, text)));
        self.problems.extend(difference(
            &format!("the rules of {file}"),
            &versions,
            false,
        ));
    }
}

/// Each value with the members that have it.
fn camps<'a>(values: impl Iterator<Item = (u16, &'a String)>) -> Vec<(&'a String, Vec<String>)> {
    let mut camps: Vec<(&String, Vec<String>)> = Vec::new();
    for (id, value) in values {
        match camps.iter_mut().find(|(known, _)| *known == value) {
            Some((_, members)) => members.push(id.to_string()),
            None => camps.push((value, vec![id.to_string()])),
        }
    }
    camps
}

fn difference(what: &str, camps: &[(&String, Vec<String>)], shows_values: bool) -> Option<String> {
    let camp = |(i, (value, members)): (usize, &(&String, Vec<String>))| {
        let value = match (shows_values, i) {
            (true, _) => format!("\"{value}\""),
            (false, 0) => "one version".into(),
            (false, _) => "another".into(),
        };
        let plural = if members.len() > 1 { "s" } else { "" };
        format!("{value} on member{plural} {}", members.join(", "))
    };
    let all = Vec::from_iter(camps.iter().enumerate().map(camp));
    (all.len() > 1).then(|| format!("members differ in {what}: {}", all.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::super::backups::Backups;
    use super::super::disk::Disk;
    use super::super::facts::{Clock, Slot};
    use super::*;
    use local_group::libpq::Error;

    /// A superuser can read the rules of access.
    fn with_rules(mut facts: Facts) -> Facts {
        let (hba, ident) = Default::default();
        facts.configuration.rules = Some(Rules { hba, ident });
        facts
    }

    fn findings(all: [Facts; 2]) -> Findings {
        Survey((1..).zip(all.map(with_rules).map(Ok)).collect()).findings()
    }

    #[test]
    fn clocks_are_compared_with_each_other_and_a_slow_answer_proves_nothing() {
        let with = |offset, error| Facts {
            clock: Clock {
                time: 0.0,
                offset,
                error,
            },
            ..Facts::default()
        };
        assert!(
            findings([with(900.0, 0.0), with(901.5, 0.0)])
                .problems
                .is_empty()
        );
        assert!(
            findings([with(0.0, 0.0), with(9.0, 8.0)])
                .problems
                .is_empty()
        );
        assert_eq!(
            findings([with(0.0, 0.0), with(-60.0, 1.0)]).problems,
            ["the clock of member 1 is 59 s ahead of that of member 2"]
        );
    }

    #[test]
    fn commit_times_are_ahead_only_if_they_are_so_for_all_clocks() {
        let with = |lead| Facts {
            commit_lead: Some(lead),
            ..Facts::default()
        };
        assert!(findings([with(3600.0), with(-1.0)]).problems.is_empty());
        let problems = findings([with(3600.0), with(3601.0)]).problems;
        assert!(problems[0].starts_with("commit times are 60 min ahead"));
    }

    #[test]
    fn members_on_one_node_are_named() {
        let on = |node: &str| Facts {
            machine: Some(node.into()),
            ..Facts::default()
        };
        let (apart, together) = (findings([on("a"), on("b")]), findings([on("a"), on("a")]));
        let more = Vec::from_iter(together.notes.iter().filter(|n| !apart.notes.contains(n)));
        assert_eq!(
            more,
            ["members 1, 2 run on the node a, whose loss would stop the group"]
        );
    }

    #[test]
    fn a_default_that_a_release_has_changed_is_no_difference() {
        let with = |value: &str, is_default| {
            let setting = super::super::configuration::Setting {
                value: value.into(),
                kind: Kind::Common,
                is_default,
                may_be_shown: true,
            };
            let mut facts = Facts::default();
            facts.configuration.settings.insert("s".into(), setting);
            facts
        };
        let problems = |is_default| findings([with("off", true), with("on", is_default)]).problems;
        assert_eq!((problems(true).len(), problems(false).len()), (0, 1));
    }

    #[test]
    fn a_disk_is_nearly_full_only_by_both_measures() {
        let with = |free: u64, size: u64| Facts {
            disk: Some(Disk {
                free: free << 20,
                size: size << 20,
            }),
            ..Facts::default()
        };
        assert!(
            findings([with(500, 1000), with(40_000, 1_000_000)])
                .problems
                .is_empty()
        );
        assert_eq!(
            findings([with(500, 1000), with(300, 10_000)]).problems,
            ["member 2 has only 300 MB (3 %) of its disk free"]
        );
    }

    #[test]
    fn another_release_is_a_note_and_a_forgotten_slot_a_problem() {
        let with = |release: &str, is_idle| Facts {
            release: release.into(),
            slots: vec![Slot {
                name: "s".into(),
                is_lost: false,
                is_idle,
            }],
            ..Facts::default()
        };
        let found = findings([with("0.6.0", false), with("0.7.0", true)]);
        assert_eq!(
            found.notes[0],
            r#"members differ in their release: "0.6.0" on member 1; "0.7.0" on member 2"#
        );
        assert_eq!(
            found.problems,
            ["member 2 keeps more than max_wal_size for the slot s, which nobody reads"]
        );
    }

    #[test]
    fn another_version_of_postgresql_is_a_note() {
        let with = |version: &str| Facts {
            postgresql_version: version.into(),
            ..Facts::default()
        };
        let found = findings([with("18.6"), with("18.7")]);
        assert_eq!(
            found.notes[0],
            r#"members differ in their version of PostgreSQL: "18.6" on member 1; "18.7" on member 2"#
        );
        assert!(found.problems.is_empty());
    }

    #[test]
    fn so_is_that_of_a_member_which_was_not_asked() {
        let note = |witness: Option<&str>| {
            let facts = || Facts {
                postgresql_version: "18.7".into(),
                announced: [(1, None), (3, witness.map(String::from))].into(),
                ..Facts::default()
            };
            let notes = findings([facts(), facts()]).notes;
            notes.into_iter().find(|note| note.contains("PostgreSQL"))
        };
        assert_eq!(note(Some("18.7")), None);
        assert!(note(Some("18.6")).is_some_and(|note| note.ends_with(r#""18.6" on member 3"#)));
        assert!(note(None).is_some_and(|note| note.starts_with("member 3 has not told")));
    }

    #[test]
    fn a_query_that_fails_is_a_problem_also_if_the_role_lacks_the_right() {
        let problems = |why: &str| {
            Survey([(1, Err(Error::new(why)))].into())
                .findings()
                .problems
        };
        for why in ["XX000: no entry", "42501: permission denied"] {
            assert_eq!(problems(why), [format!("member 1 can't be checked: {why}")]);
        }
    }

    #[test]
    fn a_member_that_turns_all_clients_away_or_only_this_one_is_a_problem() {
        let with = |error| Survey([(1, Ok(Facts::default())), (2, Err(error))].into()).findings();
        let coded = |code: &str, why| Error {
            code: Some(code.into()),
            ..Error::new(why)
        };
        for error in [
            coded("53300", "FATAL: sorry, too many clients already"),
            coded("57P03", "FATAL: the database system is shutting down"),
            crate::members::silence(),
        ] {
            let problem = format!("member 2 lets no new client in: {}", error.message);
            assert_eq!(with(error).problems, [problem]);
        }
        let refused = with(coded("28P01", "FATAL: password authentication failed"));
        assert!(refused.problems[0].starts_with("member 2 can't be checked"));

        // A superuser still gets in.
        let full = Facts {
            is_full: true,
            ..Facts::default()
        };
        assert_eq!(
            findings([Facts::default(), full]).problems,
            ["member 2 lets no new client in: max_connections is used up"]
        );
    }

    #[test]
    fn a_group_that_is_to_have_backups_is_unsound_until_one_member_has_one() {
        use BackupState::{Failing, Off, Running};
        let with = |state, last| Facts {
            backups: Backups {
                state,
                last,
                interval: None,
            },
            ..Facts::default()
        };
        let beside = |first: Facts, second: Result<Facts, Error>| {
            Survey([(1, Ok(with_rules(first))), (2, second.map(with_rules))].into())
                .findings()
                .problems
        };
        let first = || with(Running, None);
        assert_eq!(
            beside(first(), Ok(with(Off, None))),
            ["the group can't be restored, because no member has finished a backup yet"]
        );
        assert!(beside(first(), Ok(with(BackupState::Ok, Some(0.0)))).is_empty());
        assert!(beside(with(Off, None), Ok(with(Off, None))).is_empty());
        // This one may have a backup.
        let unreached = beside(first(), Err(Error::new("no route")));
        assert_eq!(unreached, ["member 2 can't be checked: no route"]);
        assert_eq!(
            beside(first(), Ok(with(Failing, None))),
            ["member 2 fails to take backups; the log of its pgr run has the reason"]
        );
    }
}
