//! The thread that gives a member its stanza, takes its backups, and lets old ones expire.
//!
//! What is due follows from the repository, so nothing is lost when `pgr run` ends. The thread
//! shows its state as the `application_name` of its session. Every role can read that, it needs no
//! write, and it can't outlive the thread.

use super::clock::GroupClock;
use super::continuity::first_missing;
use super::expiry::Expiry;
use super::moment::now;
use super::plan::Schedule;
use super::repository::{
    GID_AFTER, GID_BEFORE, LAST_COMMIT, MISDATED, Repository, TIME_BEFORE, output,
};
use super::request::Requests;
use super::stanza::{Backup, Current, Name, Stanza, groups_since, spelled};
use crate::new_member::during;
use crate::report::Report;
use crate::run::children::is_stopping;
use crate::run::log::{say, tell};
use crate::target::{RESTART, TargetServer};
use local_group::libpq::Connection;
use local_group::{LocalGroupError, Result};
use pgr_core::datadir::group_file::{self, INVITATION, State};
use pgr_core::datadir::join_signal;
use pgr_core::gcs::options::{self as gcs, DEFAULT_SECRET};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_secs(2);
/// The repository is read at least this often, so that its loss shows.
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// New segments are looked for in the archive at most this often.
const GAP_PAUSE: Duration = Duration::from_secs(10);
/// The pause after a first failure. It doubles with each further one.
const FIRST_RETRY: Duration = Duration::from_secs(4);
/// A backup keeps its session idle for as long as it copies.
const PATIENT: &str = "-c idle_session_timeout=0 -c statement_timeout=0 -c transaction_timeout=0";

const MEMBER: &str = "SELECT member_id, last_committed_gid,
        left(pg_walfile_name(pg_current_wal_insert_lsn()), 8), current_setting('data_directory'),
        current_setting('replication_gcs'),
        (SELECT substring(last_archived_wal FROM '^[0-9A-F]{24}') FROM pg_stat_archiver),
        (SELECT (1::int8 << 32) / setting::int8 FROM pg_settings WHERE name = 'wal_segment_size')
    FROM pg_stat_get_replication_group()
    WHERE state IN ('online', 'draining', 'drained') AND NOT pg_is_in_recovery()";

/// A member that has all the group's data.
struct Member {
    group: String,
    group_id: u64,
    id: u16,
    gid: u64,
    timeline: String,
    /// As the server spells it, on which pgBackRest insists.
    data: PathBuf,
    /// The value of `replication_gcs`.
    gcs: String,
    /// The last segment that its archive has taken, or has said so.
    archived: Option<String>,
    segments_per_folder: u32,
    clock: GroupClock,
}

struct Scheduler {
    repository: Repository,
    schedule: Schedule,
    /// When the last backup has ended.
    last: Option<i64>,
    /// When to read the repository again.
    next: Instant,
    /// The pause after the last attempt, if that has failed.
    retry: Option<Duration>,
    /// The stanza as it was last read, the segment up to which it has no gap since its last backup,
    /// and when that was found.
    unbroken: Option<(Stanza, String, Instant)>,
    /// Whether it has a gap, or has lost files of that backup.
    has_gap: bool,
    /// Whether the last backup has a damaged page. Another one at once would have it, too.
    is_damaged: bool,
    /// When commit times were last seen to be right.
    rightly_dated: Option<i64>,
    /// The wrong commit time that the repository knows of.
    misdating: Option<i64>,
}

pub fn spawn(repository: Repository, schedule: Schedule, target: TargetServer) {
    let mut scheduler = Scheduler {
        repository,
        schedule,
        last: None,
        next: Instant::now(),
        retry: None,
        unbroken: None,
        has_gap: false,
        is_damaged: false,
        rightly_dated: None,
        misdating: None,
    };
    std::thread::spawn(move || {
        while !is_stopping() {
            if let Ok(mut session) = target.open() {
                // The server has ended. Its own log says why.
                let _ = scheduler.serve(&mut session, &target);
            }
            std::thread::sleep(TICK);
        }
    });
}

/// Refuses a name under which the repository has backups. Those of a new group would pass for
/// later ones of the old group.
pub fn check_name(repository: &Repository, group: &str) -> Result<()> {
    let (name, all) = (spelled(group), repository.stanzas()?);
    if !all.iter().any(|stanza| stanza.name.group == name) {
        return Ok(());
    }
    let groups = groups_since(&all, 0).unwrap_or_else(|| "none with a complete backup".into());
    let why = format!(
        "the repository has backups of an earlier group {group}. To get data back, give --restore \
         the name that the group had last, and --group a new one; to begin anew, choose another \
         name. The repository's groups are: {groups}"
    );
    Err(LocalGroupError::new("checking the group's name", why))
}

impl Member {
    fn ask(session: &mut Connection) -> Result<Option<Member>> {
        let step = "asking the member";
        let Some(row) = session.query_opt(MEMBER).map_err(during(step))? else {
            return Ok(None);
        };
        let data = PathBuf::from(row.text(3));
        let state = State::read(&data).map_err(during(step))?;
        let clock = GroupClock::ask(session).map_err(during(step))?;
        Ok(state.map(|state| Member {
            clock,
            archived: (row.get(5).filter(|name| name.starts_with(row.text(2)))).map(Into::into),
            segments_per_folder: row.number(6).unwrap_or(u32::MAX),
            group: spelled(&state.name),
            group_id: state.group.0,
            id: row.number(0).unwrap_or_default(),
            gid: row.number(1).unwrap_or_default(),
            timeline: row.text(2).into(),
            data,
            gcs: row.text(4).into(),
        }))
    }

    /// The file of the group's secret, if it lies in the data directory under a name of the user's.
    fn own_secret(&self) -> Option<PathBuf> {
        let secret = gcs::parse(&self.gcs).ok()??.secret;
        let file = self.data.join(secret).canonicalize().ok()?;
        let inside = file.strip_prefix(self.data.canonicalize().ok()?).ok()?;
        (inside.as_os_str() != DEFAULT_SECRET).then(|| inside.into())
    }

    /// The stanza to which it archives.
    fn stanza(&self) -> Result<Option<Name>> {
        let is_own = |current: &Current| {
            (current.name.group_id, current.name.member) == (self.group_id, self.id)
                && current.timeline == self.timeline
        };
        Ok((Current::read(&self.data)?.filter(is_own)).map(|current| current.name))
    }

    /// Whether its group may use its name in the repository. It may also take the name over from
    /// the group that this very data has belonged to, as after a lost majority.
    fn may_write(&self, stanzas: &[Stanza]) -> Result<bool> {
        let former = Current::read(&self.data)?.filter(|former| former.timeline == self.timeline);
        let former = former.map(|former| former.name.group_id);
        let is_ours = |id: u64| id == self.group_id || Some(id) == former;
        Ok(stanzas.is_empty() || stanzas.iter().any(|stanza| is_ours(stanza.name.group_id)))
    }
}

impl Scheduler {
    /// Returns when the session is lost, or would keep a smart shutdown from ending.
    fn serve(&mut self, session: &mut Connection, target: &TargetServer) -> Result<()> {
        (session.execute("SET idle_session_timeout = 0")).map_err(during("connecting"))?;
        while !is_stopping() && target.entrance().is_ok() {
            match Member::ask(session)? {
                Some(member) => self.attend(session, &member)?,
                None => self.tell(session, "waiting")?,
            }
            std::thread::sleep(TICK);
        }
        Ok(())
    }

    fn attend(&mut self, session: &mut Connection, member: &Member) -> Result<()> {
        let requests = Requests::find(&member.data);
        if member.clock.misdating().is_none() {
            self.rightly_dated = Some(member.clock.now);
        }
        if Instant::now() >= self.next
            || requests.is_some()
            || self.retry.is_none() && self.has_news(member)
        {
            let outcome = self.work(session, member, requests.as_ref());
            // A restart of the server is no failure of backups.
            Member::ask(session)?;
            let pause = match &outcome {
                Err(_) if is_stopping() => return Ok(()),
                Err(error) => {
                    say(&format!("backups fail: {error}"));
                    let pause = self.retry.map_or(FIRST_RETRY, |last| last * 2);
                    *self.retry.insert(pause.min(PAUSE_MAX))
                }
                Ok((pause, _)) => {
                    if self.retry.take().is_some() {
                        say("backups work again");
                    }
                    PAUSE_MAX.min(*pause)
                }
            };
            self.next = Instant::now() + pause;
            self.tell(session, "ok")?;
            if let Some(requests) = requests {
                let outcome = match outcome {
                    Ok((_, news)) if self.is_damaged => Err(news),
                    Ok((_, news)) => Ok(news),
                    Err(error) => Err(error.to_string()),
                };
                requests.answer(&member.data, outcome);
            }
        }
        self.tell(session, "ok")
    }

    /// Whether there may be work before its time.
    fn has_news(&mut self, member: &Member) -> bool {
        if !matches!(member.stanza(), Ok(Some(_))) || self.new_misdating(member).is_some() {
            return true;
        }
        let (Some((stanza, checked, at)), Some(archived)) = (&mut self.unbroken, &member.archived)
        else {
            return false;
        };
        if *archived <= *checked || at.elapsed() < GAP_PAUSE {
            return false;
        }
        let missing = first_missing(
            &self.repository,
            stanza,
            [checked, archived],
            member.segments_per_folder,
        );
        (*checked, *at) = (archived.clone(), Instant::now());
        !matches!(missing, Ok(None))
    }

    /// The wrong time that commits get, unless the repository knows of it. Each commit raises it a
    /// little.
    fn new_misdating(&self, member: &Member) -> Option<i64> {
        let is_new = |until: &i64| self.misdating.is_none_or(|known| *until > known + 60);
        member.clock.misdating().filter(is_new)
    }

    fn tell(&self, session: &mut Connection, state: &str) -> Result<()> {
        let is_failing = self.retry.is_some() || self.has_gap || self.is_damaged;
        let state = if is_failing { "failing" } else { state };
        // Those who ask compare it with the server's clock.
        let skew = now()
            - GroupClock::ask(session)
                .map_err(during("asking the member"))?
                .now;
        let last = self
            .last
            .map_or(0, |last| last + if skew.abs() > 1 { skew } else { 0 });
        let text = format!(
            "pgr backups: {state} last={last} every={}",
            self.schedule.interval
        );
        (session.execute(&format!("SET application_name = '{text}'")))
            .map_err(during("telling the state of backups"))
    }

    /// Returns the time until the next backup is due, and a sentence about the one that it has
    /// taken.
    fn work(
        &mut self,
        session: &mut Connection,
        member: &Member,
        requests: Option<&Requests>,
    ) -> Result<(Duration, String)> {
        let (mut own, mut others) = self.look(session, member)?;
        self.find_gap(member, &own)?;
        let is_lost = self.find_loss(&own)?;
        let (begun, mut news) = (member.clock.now, String::new());
        if self.has_gap || requests.is_some() || self.schedule.due(&own.backups, begun) <= begun {
            self.tell(session, "running")?;
            // A diff would rest on the damaged backup.
            let is_full = is_lost
                || own.backups.last().is_some_and(|last| last.is_damaged)
                || requests.is_some_and(|requests| requests.is_full)
                || self.schedule.wants_full(&own.backups, begun);
            news = self.back_up(session, member, &own, is_full)?;
            self.has_gap = false;
            (own, others) = self.look(session, member)?;
        }
        let is_same = |now: &Member| {
            now.stanza()
                .is_ok_and(|name| name.as_ref() == Some(&own.name))
        };
        let mut time = begun;
        if let Some(member) = Member::ask(session)?.filter(is_same) {
            time = member.clock.now;
            self.annotate(&member, &own)?;
            self.expire(session, &member, &own, &others)?;
        }
        let damaged = own.backups.last().filter(|last| last.is_damaged);
        if let Some(Backup { label, .. }) = damaged.filter(|_| !news.is_empty() || !self.is_damaged)
        {
            news = format!(
                "backups fail: backup {label} in stanza {} has a page with a wrong checksum, so this \
                 member's data is damaged",
                own.name
            );
        }
        self.is_damaged = damaged.is_some();
        if !news.is_empty() {
            tell(&news);
        }
        let pause = self.schedule.due(&own.backups, time) - time;
        let checked = own.backups.last().map(|last| {
            let archived = member.archived.clone().unwrap_or_default();
            archived.max(last.first_segment.clone())
        });
        self.unbroken = checked.map(|checked| (own, checked, Instant::now()));
        Ok((Duration::from_secs(pause.try_into().unwrap_or(0)), news))
    }

    /// Looks whether the archive leads from the last backup to what the server has archived.
    fn find_gap(&mut self, member: &Member, own: &Stanza) -> Result<()> {
        self.has_gap = false;
        if let (Some(last), Some(archived)) = (own.backups.last(), &member.archived)
            && let Some(missing) = first_missing(
                &self.repository,
                own,
                [&last.first_segment, archived],
                member.segments_per_folder,
            )?
        {
            self.has_gap = true;
            say(&format!(
                "the archive has a gap at segment {missing}, which no restore can pass; taking a new backup"
            ));
        }
        Ok(())
    }

    /// Returns whether files of the last backup are gone.
    fn find_loss(&mut self, own: &Stanza) -> Result<bool> {
        match own.backups.last() {
            Some(last) if !self.repository.has_files(own, last)? => {
                self.has_gap = true;
                let label = &last.label;
                say(&format!(
                    "files of backup {label} are gone; taking a full backup"
                ));
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Notes what a restore needs to know, and what is known only after a backup.
    fn annotate(&mut self, member: &Member, own: &Stanza) -> Result<()> {
        let annotate = |backup: &Backup, notes: &[(&str, String)]| {
            let notes = notes
                .iter()
                .map(|(key, value)| format!("--annotation={key}={value}"));
            let all = Vec::from_iter(notes.chain([format!("--set={}", backup.label)]));
            let all = Vec::from_iter(all.iter().map(String::as_str));
            self.repository.run("annotate", &own.name, &all)
        };
        let mut notes = vec![(GID_AFTER, member.gid.to_string())];
        notes.extend((member.clock.last_commit).map(|time| (LAST_COMMIT, time.to_string())));
        for backup in own.backups.iter().filter(|old| old.gid_after.is_none()) {
            annotate(backup, &notes)?;
        }
        if let (Some(until), Some(last)) = (self.new_misdating(member), own.backups.last()) {
            let known = last.misdated.as_ref().map(|period| period.start);
            let from = known.or(self.rightly_dated).unwrap_or(last.stop);
            annotate(last, &[(MISDATED, format!("{from} {until}"))])?;
            self.misdating = Some(until);
        }
        Ok(())
    }

    /// Returns the member's stanza, which it creates if need be, and the others of that name.
    fn look(&mut self, session: &Connection, member: &Member) -> Result<(Stanza, Vec<Stanza>)> {
        let name = member.stanza()?;
        self.last = self.last.filter(|_| name.is_some());
        let mut all = self.repository.stanzas()?;
        if all.is_empty()
            && let Some(current) = Current::read(&member.data)?
        {
            let why = format!(
                "it is empty, though this member has archived to stanza {}. Is it mounted? If it \
                 is meant to be new, remove {} from the data directory",
                current.name,
                Current::FILE
            );
            return Err(LocalGroupError::new("reading the repository", why));
        }
        all.retain(|stanza| stanza.name.group == member.group);
        let is_own = |stanza: &Stanza| {
            Some(&stanza.name) == name.as_ref()
                && (stanza.archive.is_some() || stanza.trouble.is_some())
                // pgBackRest takes no backup whose label would be older than the last one.
                && (stanza.backups.last()).is_none_or(|last| last.own_start <= now() + 60)
        };
        let own = match all.iter().position(is_own) {
            Some(at) => all.remove(at),
            None => self.create(session, member, &all)?,
        };
        if let Some(why) = &own.trouble {
            return Err(during(&format!("reading stanza {}", own.name))(why));
        }
        self.last = own.backups.last().map(|backup| backup.stop);
        Ok((own, all))
    }

    fn create(&self, session: &Connection, member: &Member, others: &[Stanza]) -> Result<Stanza> {
        if !member.may_write(others)? {
            let why = format!(
                "the repository has backups of another group named {}; use another repository",
                member.group
            );
            return Err(LocalGroupError::new("creating a stanza", why));
        }
        let name = Name {
            group: member.group.clone(),
            group_id: member.group_id,
            member: member.id,
            created: member.clock.now,
        };
        let command = "stanza-create";
        output(
            command,
            &mut self.connected(command, &name, session, member),
        )?;
        let timeline = member.timeline.clone();
        let current = Current { name, timeline };
        current.write(&member.data)?;
        say(&format!("archiving to stanza {}", current.name));
        Ok(Stanza {
            system_id: None,
            name: current.name,
            archive: None,
            backups: Vec::new(),
            trouble: None,
        })
    }

    fn back_up(
        &self,
        session: &mut Connection,
        member: &Member,
        own: &Stanza,
        is_full: bool,
    ) -> Result<String> {
        let kind = if is_full { "full" } else { "diff" };
        let mut command = self.connected("backup", &own.name, session, member);
        let clock = GroupClock::ask(session).map_err(during("asking the member"))?;
        command
            .args([
                "--repo=1",
                "--repo1-bundle",
                "--start-fast",
                "--no-expire-auto",
                // Without a retention, pgBackRest warns that nothing will ever expire.
                "--repo1-retention-full=9999999",
            ])
            .arg(format!("--type={kind}"))
            .arg(format!("--annotation={TIME_BEFORE}={}", clock.now))
            .arg(format!("--annotation={GID_BEFORE}={}", member.gid));
        // Without these, a copy is no member, can't reach one, and has no stanza.
        let identity = format!("{}/", group_file::DIR);
        let left_out = [
            &identity,
            DEFAULT_SECRET,
            INVITATION,
            join_signal::NAME,
            Current::FILE,
            RESTART,
        ];
        command.args(left_out.map(|file| format!("--exclude={file}")));
        let secret = member.own_secret();
        command.args(secret.map(|file| format!("--exclude={}", file.display())));
        output("backup", &mut command)?;
        Ok(format!("took a {kind} backup in stanza {}", own.name))
    }

    fn expire(
        &self,
        session: &mut Connection,
        member: &Member,
        own: &Stanza,
        others: &[Stanza],
    ) -> Result<()> {
        let report = Report::ask(session).map_err(during("asking the member"))?;
        let members = Vec::from_iter(report.members.iter().map(|member| member.id));
        let expiry = Expiry::of(self.schedule, member.clock, own, others, &members);
        if let Some(kept) = expiry.fulls_kept {
            self.tell(session, "running")?;
            let keep = format!("--repo1-retention-full={kept}");
            let arguments = ["--repo1-retention-full-type=count", &keep];
            self.repository.run("expire", &own.name, &arguments)?;
        }
        for stanza in expiry.stanzas {
            self.tell(session, "running")?;
            self.repository.delete(stanza, &member.data)?;
            say(&format!("stanza {stanza} has expired"));
        }
        Ok(())
    }

    /// A command that connects to the server as this session has.
    fn connected(&self, name: &str, stanza: &Name, like: &Connection, member: &Member) -> Command {
        let (mut command, way) = (
            self.repository.command(name, Some(stanza)),
            like.same_server(),
        );
        let value = |key| way.get(key).unwrap_or_default();
        command.arg("--pg1-path").arg(&member.data);
        command.args(["--pg1-port", value("port"), "--pg1-user", value("user")]);
        command
            .env("PGHOST", value("host"))
            .env("PGPASSWORD", value("password"))
            .env("PGOPTIONS", PATIENT)
            .env_remove("PGHOSTADDR")
            .env_remove("PGSERVICE");
        command
    }
}
