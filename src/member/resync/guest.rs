//! A copy for a server that has no place in the group: it is empty, outdated or diverged.
//!
//! Such a server connects as a guest, for which it needs only the secret. It has no other work, so
//! this code waits. The copy takes the same way as that of a member that still votes.

use super::own_data::{OwnDataSearch, Replaceability};
use super::transfers::{TransferEnd, Transfers};
use crate::pg::{elog, shmem, sys};
use crate::process::wait::Wait;
use pgr_core::coordinator::check_minor;
use pgr_core::datadir::group_file::State;
use pgr_core::datadir::resync_files::{self, Successor, Terms};
use pgr_core::gcs::TICK_MS;
use pgr_core::ids::{Gid, GroupId};
use pgr_core::runtime::join::Guest;
use pgr_core::runtime::start::Site;
use std::path::Path;
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(TICK_MS);

/// Is called again and again, at times with the progress. Returns false to end the attempt.
pub type GoOn<'a> = &'a mut dyn FnMut(Option<&str>) -> bool;

fn check(go_on: GoOn<'_>, news: Option<&str>) -> Result<(), String> {
    go_on(news)
        .then_some(())
        .ok_or_else(|| "it was interrupted".into())
}

/// Finds the first seed that can give a copy. Returns it, and what it says of its group.
pub fn find(
    site: &Site,
    seeds: &[String],
    group: GroupId,
    go_on: GoOn<'_>,
) -> Result<(String, State), String> {
    let mut problems = Vec::new();
    for seed in seeds.iter().filter(|seed| **seed != site.address) {
        match Guest::connect(site, seed, group, go_on).and_then(|mut guest| guest.describe(go_on)) {
            Ok(state)
                if state.has_column_versions
                    && let Err(why) = check_minor(site.minor) =>
            {
                return Err(why);
            }
            Ok(state) => return Ok((seed.clone(), state)),
            Err(why) => problems.push(format!("{seed}: {why}")),
        }
    }
    problems.sort();
    Err(if problems.is_empty() {
        "it knows no member to ask".into()
    } else {
        problems.join("; ")
    })
}

/// Waits until it is known that this server has nothing to lose.
pub fn await_verdict(search: &mut OwnDataSearch, go_on: GoOn<'_>) -> Result<(), String> {
    let look = || match check(go_on, None).map(|()| search.poll()) {
        Ok(Replaceability::Pending) => None,
        Ok(verdict) => Some(super::show_obstacle(verdict.obstacle()).map_or(Ok(()), Err)),
        Err(why) => Some(Err(why)),
    };
    Wait::on(sys::WAIT_EVENT_REPLICATION_COORDINATOR_MAIN)
        .every(TICK)
        .find_quietly(look)
        .expect("this wait does not give up")
}

/// Copies the member at `seed`, and restarts the server with the copy. Returns only with the reason
/// why it has not.
pub fn replace_data(
    site: &Site,
    seed: &str,
    group: GroupId,
    successor: Successor,
    go_on: GoOn<'_>,
) -> String {
    let mut search = OwnDataSearch::default();
    let taken = receive(site, seed, group, go_on).and_then(|()| {
        search.seal();
        await_verdict(&mut search, go_on)?;
        if successor == Successor::Newcomer {
            super::offer::take().map_err(|e| e.to_string())?;
        }
        let terms = Terms {
            successor,
            dispensable: search.dispensable(),
        };
        resync_files::complete(Path::new(shmem::DATA_DIR), &terms).map_err(|e| e.to_string())
    });
    match taken {
        Ok(()) => super::restart_server(),
        Err(why) => why,
    }
}

fn receive(site: &Site, seed: &str, group: GroupId, go_on: GoOn<'_>) -> Result<(), String> {
    let connect = |go_on: GoOn<'_>| Guest::connect(site, seed, group, go_on);
    let mut guest = Some(connect(go_on).map_err(|e| format!("{seed}: {e}"))?);
    let (mut transfers, mut ticked) = (Transfers::default(), Instant::now());
    transfers.take(TransferEnd::Guest(0), Gid::ZERO)?;
    loop {
        if ticked.elapsed() >= TICK {
            // An attempt to connect may take many ticks, and they count as silence.
            while ticked.elapsed() >= TICK {
                ticked += TICK;
                transfers.tick();
            }
            check(go_on, transfers.progress().as_deref())?;
        }
        transfers.pump();
        let frames = transfers.guest_frames(&|_| true);
        let sent = (guest.as_mut()).map(|guest| frames.iter().try_for_each(|(_, f)| guest.send(f)));
        if let Some(outcome) = transfers.take_outcome() {
            return outcome;
        }
        match guest
            .as_mut()
            .zip(sent)
            .map(|(guest, sent)| sent.and_then(|()| guest.receive()))
        {
            Some(Ok(Some(frame))) => transfers.frame(TransferEnd::Guest(0), frame),
            Some(Ok(None)) => {}
            Some(Err(error)) => {
                let news = format!("replication group: the copy has lost its connection: {error}");
                elog::log(sys::LOG, &news);
                guest = None;
            }
            None => {
                let wait = Wait::on(sys::WAIT_EVENT_REPLICATION_COORDINATOR_MAIN);
                wait.rest(TICK).map_err(|e| e.to_string())?;
                guest = connect(go_on).ok();
            }
        }
    }
}
