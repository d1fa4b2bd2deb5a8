//! Brings a witness back: by a new copy from another member, or by trying the changeset again.
//! [`crate::coordinator::healing`] decides when.

pub mod processes;
mod socket;
pub(super) mod transfers;

use super::{reclone, rejoin};
use crate::coordinator::healing::{CopyStage, Situation, Step, Turn};
use crate::coordinator::{Stats, backoff};
use crate::datadir::crashes::Crashes;
use crate::datadir::new_copy::{self, Terms};
use crate::ids::{Gid, MemberId};
use crate::pg::{backend, elog, guc, healing, shmem, sys};
use crate::process::channel::control;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use transfers::Transfers;

/// How often a witness looks whether it may take a copy.
const OBSTACLE_INTERVAL: Duration = Duration::from_secs(1);

/// Whether helpers have crashed too often on this GID.
pub(super) fn has_crashed_on(gid: Gid) -> bool {
    Crashes::read(Path::new(shmem::DATA_DIR), Gid::ZERO).is_ok_and(|crashes| crashes.bar(gid))
}

fn terms() -> Terms {
    Terms {
        keeps_member: true,
        // An administrator who names providers has agreed that `postgres` is replaced.
        keeps_common_tables: guc::provider().is_none(),
    }
}

/// The reason why this server takes no copy by itself, if there is one.
fn obstacle() -> Option<String> {
    if guc::rejoin_interval().is_none() {
        return Some("\"replication_rejoin_interval\" is 0".into());
    }
    if guc::provider().is_none() && healing::is_provider_set() {
        return Some("\"replication_provider\" is set to ''".into());
    }
    match new_copy::obstacle(Path::new(shmem::DATA_DIR), terms()) {
        Ok(obstacle) => obstacle.map(str::to_owned),
        Err(e) => Some(format!("its files can't be read: {e}")),
    }
}

/// A witness's way back, within one incarnation.
pub(super) struct Healer {
    reason: String,
    turn: Turn,
    retry_at: Option<Instant>,
    /// The result of [`obstacle`], and when it was found.
    obstacle: (Option<String>, Instant),
    /// Why the last copy has failed, and the pause after it.
    last_error: String,
    pause: backoff::Last,
    is_whole: bool,
    /// What the log has last said about the copy.
    logged: String,
}

impl Healer {
    pub fn new(reason: &str) -> Healer {
        Healer {
            reason: reason.to_owned(),
            turn: Turn::new(backend::now() as u32),
            retry_at: None,
            obstacle: (obstacle(), Instant::now()),
            last_error: String::new(),
            pause: None,
            is_whole: false,
            logged: String::new(),
        }
    }

    /// Counts a tick. Returns the step that it has taken, of which claims and retries are left to
    /// the caller.
    pub fn tick(
        &mut self,
        stats: &Stats,
        connected: &dyn Fn(MemberId) -> bool,
        leads: bool,
        transfers: &mut Transfers,
    ) -> Option<Step> {
        let now = Situation {
            me: MemberId(control().member.load(Ordering::Relaxed) as u16),
            witness: stats.witness?,
            members: &stats.members,
            connected,
            leads,
            copy: self.stage(transfers),
            is_retry_due: self.is_retry_due(),
        };
        self.tell(&now, transfers);
        let step = self.turn.tick(&now)?;
        match step {
            Step::Claim | Step::Retry => {}
            Step::Yield => transfers.end_taking(Err("another member goes first".into())),
            Step::Copy(provider) => {
                elog::log(
                    sys::LOG,
                    &format!("replication group: taking a new copy from member {provider}"),
                );
                if let Err(why) = transfers.take(provider, now.witness.needs) {
                    self.copy_failed(why);
                }
            }
            Step::Restart => reclone::restart_server(),
        }
        Some(step)
    }

    fn stage(&mut self, transfers: &mut Transfers) -> CopyStage {
        let data_dir = Path::new(shmem::DATA_DIR);
        let outcome = transfers.take_outcome();
        // A server must not restart for a copy that it would refuse.
        if outcome.is_some() || self.is_whole || self.obstacle.1.elapsed() >= OBSTACLE_INTERVAL {
            self.obstacle = (obstacle(), Instant::now());
        }
        if let Some(obstacle) = &self.obstacle.0 {
            transfers.end_taking(Err(obstacle.clone()));
            if std::mem::take(&mut self.is_whole) || outcome == Some(Ok(())) {
                reclone::discard();
            }
            return CopyStage::Barred;
        }
        let complete = |()| new_copy::complete(data_dir, terms()).map_err(|e| e.to_string());
        match outcome.map(|outcome| outcome.and_then(complete)) {
            Some(Ok(())) => self.is_whole = true,
            Some(Err(why)) => self.copy_failed(why),
            None => {}
        }
        if transfers.taken_bytes().is_some() {
            CopyStage::UnderWay
        } else if self.is_whole && healing::restarts_after_crash() {
            CopyStage::Whole
        } else if self.is_whole || self.pause.is_some_and(|(_, end)| Instant::now() < end) {
            CopyStage::Barred
        } else {
            CopyStage::Due
        }
    }

    fn copy_failed(&mut self, why: String) {
        let now = Instant::now();
        let pause = backoff::next(self.pause, guc::rejoin_interval().unwrap_or_default(), now);
        (self.pause, self.last_error) = (Some((pause, now + pause)), why);
    }

    fn is_retry_due(&mut self) -> bool {
        if self.is_whole || guc::rejoin_interval().is_none() {
            return false;
        }
        let now = Instant::now();
        let at = self
            .retry_at
            .get_or_insert_with(|| now + rejoin::pause().unwrap_or_default());
        *at <= now && !has_crashed_on(control().visible.passed().next())
    }

    /// Shows in `failure`, and in the log, what the member waits for.
    fn tell(&mut self, now: &Situation, transfers: &Transfers) {
        let news = match (&self.obstacle.0, transfers.taken_bytes()) {
            (_, Some(bytes)) => format!("{} MB of a new copy are here", bytes >> 20),
            _ if !self.is_whole && now.providers().is_empty() => {
                format!("no member that it could copy has GID {}", now.witness.needs)
            }
            (Some(obstacle), _) => format!("this server keeps its data, because {obstacle}"),
            _ if !now.witness.takes_turns => "a copy needs this release on all members".into(),
            _ if !now.is_spare() => "it waits until the group has a majority without it".into(),
            _ if self.is_whole => "a new copy is whole, and waits for a restart".into(),
            _ if now.copy == CopyStage::Barred => {
                format!("could not take a new copy: {}", self.last_error)
            }
            _ => "it waits for its turn to take a copy".into(),
        };
        control().failure.set(&format!("{}; {news}", self.reason));
        if now.copy != CopyStage::UnderWay && news != self.logged {
            elog::log(
                sys::LOG,
                &format!("replication group: this member only votes; {news}"),
            );
            self.logged = news;
        }
    }
}
