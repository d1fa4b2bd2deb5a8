//! How a server without usable data gets into its group.

use super::requests;
use crate::member::admission::enter;
use crate::member::interrupts::{self, ending};
use crate::member::resync::guest::{self, GoOn};
use crate::member::resync::own_data::OwnDataSearch;
use crate::member::resync::{self};
use crate::member::site::{self, all_seeds, configured, site_of};
use crate::member::{backup, no_data, rejoin};
use crate::pg::guard::Result;
use crate::pg::{backend, elog, shmem, sys};
use crate::process::{databases, left};
use pgr_core::datadir::database_list::{Entry, List};
use pgr_core::datadir::group_file::{DIR, INVITATION, State};
use pgr_core::datadir::resync_files::{self, Successor};
use pgr_core::gcs::options::{Network, Options};
use pgr_core::group_state::MemberRole;
use pgr_core::ids::{GroupId, Oid};
use pgr_core::release;
use pgr_core::runtime::{join, start};
use pgr_core::shmem::SlotNo;
use std::cell::RefCell;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// Pause of an empty server between two rounds over its seeds.
const PAUSE: Duration = Duration::from_secs(1);
/// Pause after it has found data of its own, or a copy has failed.
const LONG_PAUSE: Duration = Duration::from_secs(10);
/// Shortest time between two lines about the progress of a copy.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

thread_local! {
    /// The providers whose copies have failed, with the latest at the end.
    static ASKED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

type Attempt = std::result::Result<(), String>;

/// The attempts of one server.
pub(super) struct Newcomer {
    next: Option<Instant>,
    /// Why the last one has failed.
    problem: String,
    /// A session that has asked for START REPLICATION meanwhile.
    pub start: Option<SlotNo>,
}

impl Newcomer {
    pub fn new() -> Newcomer {
        Newcomer {
            next: Some(Instant::now()),
            problem: String::new(),
            start: None,
        }
    }

    fn is_due(&self) -> bool {
        self.next.is_some_and(|next| next <= Instant::now())
    }

    /// Lets a server that has never been in a group join that of its seeds, if it is meant to.
    pub fn join_if_empty(&mut self) -> Result<()> {
        if self.is_due() {
            let mut pause = PAUSE;
            if let Some(options) = configured().ok().filter(is_meant_to_join) {
                self.attempt(None, |go_on| join_empty(&options, &mut pause, go_on))?;
            }
            self.next = Some(Instant::now() + pause);
        }
        Ok(())
    }

    /// Replaces the data of a member that has ended for this reason, if it is time to try.
    pub fn replace_data(&mut self, reason: &str) -> Result<()> {
        if let Some(kept) = resync::forbidden().and_then(|why| resync::show_obstacle(Some(why))) {
            shmem::group().failure.set(&format!("{reason}; {kept}"));
        } else if self.is_due() {
            let group = shmem::group().id();
            self.attempt(Some(reason), |go_on| join_again(group, go_on))?;
            self.next = rejoin::pause().map(|pause| Instant::now() + pause);
        }
        Ok(())
    }

    /// Serves the server during an attempt, and shows how that goes. `reason` is the failure of a
    /// member.
    fn attempt(
        &mut self,
        reason: Option<&str>,
        work: impl FnOnce(GoOn<'_>) -> Attempt,
    ) -> Result<()> {
        let show = |news: &str| {
            reason
                .iter()
                .for_each(|reason| shmem::group().failure.set(&format!("{reason}; {news}")))
        };
        let (mut broken, mut logged, mut goes_on) = (None, None::<Instant>, true);
        let outcome = work(&mut |news| {
            if let Some(news) = news {
                show(news);
                if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                    logged = Some(Instant::now());
                    elog::log(sys::LOG, &format!("replication group: {news}"));
                }
            }
            if goes_on {
                self.start = requests::serve();
                broken = interrupts::serve_interrupts().err();
                let is_same = databases::has_group() == reason.is_some()
                    && (reason.is_some() || !has_command());
                goes_on = is_same && self.start.is_none() && broken.is_none() && !ending();
            }
            goes_on
        });
        if let Err(why) = outcome {
            resync::discard();
            let what = if reason.is_some() {
                "take a new copy of the data"
            } else {
                "join yet"
            };
            let problem = format!("could not {what}: {why}");
            if goes_on {
                show(&problem);
            }
            if goes_on && problem != self.problem {
                elog::log(sys::WARNING, &format!("replication group: {problem}"));
                self.problem = problem;
            }
        }
        broken.map_or(Ok(()), Err)
    }
}

/// Whether a session starts replication.
fn has_command() -> bool {
    shmem::server().command_pid.load(SeqCst) != 0
}

fn is_meant_to_join(options: &Options) -> bool {
    matches!(&options.network, Network::Tcp { seeds, .. } if !seeds.is_empty())
        && [&options.secret, INVITATION]
            .iter()
            .any(|file| Path::new(file).exists())
        && left::database() == 0
        && !start::has_had_log(&Path::new(shmem::DATA_DIR).join(DIR))
}

/// The seeds from a changing one on. Those whose copies have failed come last, in that order.
fn rotated_seeds(options: &Options) -> Vec<String> {
    let mut seeds = all_seeds(options);
    let first = backend::now().unsigned_abs() as usize % seeds.len().max(1);
    seeds.rotate_left(first);
    ASKED.with_borrow(|asked| seeds.sort_by_key(|seed| asked.iter().position(|it| it == seed)));
    seeds
}

/// Takes a copy. Returns only with the reason why it has not.
fn copy(
    site: &start::Site,
    seed: String,
    group: GroupId,
    successor: Successor,
    go_on: GoOn<'_>,
) -> Attempt {
    let why = guest::replace_data(site, &seed, group, successor, go_on);
    ASKED.with_borrow_mut(|asked| {
        asked.retain(|earlier| *earlier != seed);
        asked.push(seed);
    });
    Err(why)
}

fn join_empty(options: &Options, pause: &mut Duration, go_on: GoOn<'_>) -> Attempt {
    let seeds = rotated_seeds(options);
    if let Some((trust, until)) = backup::invited(&options.secret)? {
        let secrets = join::secrets(
            &site_of(options, trust)?,
            &|| seeds.clone(),
            GroupId::ANY,
            until,
            go_on,
        );
        backup::keep(&options.secret, &secrets.map_err(|e| e.to_string())?)?;
    }
    let site = site::describe(false)?;
    let (seed, state) = guest::find(&site, &seeds, GroupId::ANY, go_on)?;
    *pause = LONG_PAUSE;
    if state.level < release::PREVIOUS {
        return Err(
            "the group has a release that is too old for this server; upgrade it first".into(),
        );
    }
    site.disk().map_err(|e| e.to_string())?;
    guest::await_verdict(&mut OwnDataSearch::default(), go_on)?;
    if site.role != MemberRole::Witness {
        return copy(&site, seed, state.group, Successor::Newcomer, go_on);
    }
    let own = resync_files::unlisted(Path::new(shmem::DATA_DIR)).map_err(|e| e.to_string())?;
    let newest = *own.last().ok_or("it has no database")?;
    let entries = own
        .into_iter()
        .map(|oid| Entry {
            oid,
            name: 0,
            is_invalid: false,
        })
        .collect();
    let list = List {
        is_whole: true,
        entries,
        ..List::of_one(state.group, newest)
    };
    become_witness(state, newest, &list)
}

fn join_again(group: GroupId, go_on: GoOn<'_>) -> Attempt {
    let site = site::describe(false)?;
    if site.role != MemberRole::Witness {
        guest::await_verdict(&mut OwnDataSearch::default(), go_on)?;
    }
    let (seed, state) = guest::find(&site, &rotated_seeds(&configured()?), group, go_on)?;
    match site.role {
        MemberRole::Witness => {
            become_witness(state, databases::oid(0), &shmem::applied().databases.list())
        }
        _ => copy(&site, seed, group, Successor::NewMember, go_on),
    }
}

/// Takes the position of another member without its data. The databases of `list` close.
fn become_witness(of_member: State, database: u32, list: &List) -> Attempt {
    let state = State {
        database: Oid(database),
        ..of_member
    };
    no_data::set(true)
        .and_then(|()| enter(&state, list))
        .map_err(|e| e.message())
}
