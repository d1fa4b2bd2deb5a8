//! Brings a failed member back: by a new copy from another member, or by trying the changeset
//! again. [`pgr_core::moving::resync`] decides when.

pub(super) mod guest;
pub mod inherited;
mod offer;
pub mod own_data;
pub mod processes;
mod socket;
pub(super) mod transfers;

use super::rejoin;
use crate::pg::{backend, elog, guc, resync, shmem, sys};
use own_data::{OwnDataSearch, Replaceability};
use pgr_core::coordinator::Stats;
use pgr_core::datadir::crashes::Crashes;
use pgr_core::datadir::resync_files::{self, Successor, Terms};
use pgr_core::ids::{Gid, MemberId};
use pgr_core::moving::backoff;
use pgr_core::moving::resync::{CopyClaim, CopyStage, ResyncStep, Situation};
use pgr_core::transport::quiet_thread;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Instant;
use transfers::{TransferEnd, Transfers};

/// Whether helpers have crashed too often on this GID.
pub(super) fn has_crashed_on(gid: Gid) -> bool {
    Crashes::read(Path::new(shmem::DATA_DIR), Gid::ZERO)
        .is_ok_and(|crashes| crashes.quarantine(gid))
}

/// Shows whether something keeps this server from taking the copy that it needs, and returns the
/// words for that.
pub(super) fn show_obstacle(obstacle: Option<&str>) -> Option<String> {
    (shmem::group().keeps_data).store(obstacle.is_some().into(), Ordering::SeqCst);
    obstacle.map(|why| format!("this server keeps its data, because {why}"))
}

/// The setting that forbids this server to take a copy by itself, if there is one.
pub(super) fn forbidden() -> Option<&'static str> {
    if guc::rejoin_interval().is_none() {
        return Some("\"replication_rejoin_interval\" is 0");
    }
    (guc::resync() == guc::Resync::Off).then_some("\"replication_resync\" is off")
}

/// Removes a copy that is not wanted any more. A thread does that, because the member must go on
/// voting.
pub(super) fn discard() {
    let data_dir = Path::new(shmem::DATA_DIR);
    if !resync_files::has_remains(data_dir) {
        return own_data::unseal();
    }
    let begun = resync_files::withdraw(data_dir).and_then(|()| {
        own_data::unseal();
        // A process that still stores the copy removes it when its input ends. What is left is
        // removed before the next copy.
        let Ok(lock) = resync_files::lock(data_dir) else {
            return Ok(());
        };
        quiet_thread::spawn("pgr discard", move || {
            drop((resync_files::discard(data_dir), lock))
        })
        .map(drop)
    });
    if let Err(e) = begun {
        elog::log(
            sys::WARNING,
            &format!("could not remove an unused copy of the data: {e}"),
        );
    }
}

/// Ends this process as if it had crashed, so the postmaster begins anew with all others.
fn restart_server() -> ! {
    let news = "replication group: the server restarts with a new copy of its data";
    elog::log(sys::LOG, news);
    // SAFETY: nothing of this process is needed any more.
    unsafe { nix::libc::_exit(2) }
}

/// A failed member's way back, within one incarnation.
pub(super) struct Resyncer {
    reason: String,
    turn: CopyClaim,
    retry_at: Option<Instant>,
    search: OwnDataSearch,
    verdict: Replaceability,
    /// Whether a copy has come. It is whole after the verdict on the sealed server.
    has_arrived: bool,
    /// Why the last copy has failed, and the pause after it.
    last_error: String,
    pause: backoff::Last,
    is_whole: bool,
    /// What the log has last said about the copy.
    logged: String,
}

impl Resyncer {
    pub fn new(reason: &str) -> Resyncer {
        Resyncer {
            reason: reason.to_owned(),
            turn: CopyClaim::new(backend::now() as u32),
            retry_at: None,
            search: OwnDataSearch::default(),
            verdict: Replaceability::Pending,
            has_arrived: false,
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
    ) -> Option<ResyncStep> {
        let now = Situation {
            me: shmem::group().me(),
            passive: stats.passive?,
            members: &stats.members,
            connected,
            leads,
            copy: self.stage(transfers),
            is_retry_due: self.is_retry_due(),
        };
        self.tell(&now, transfers);
        let step = self.turn.tick(&now)?;
        match step {
            ResyncStep::Claim | ResyncStep::Retry => {}
            ResyncStep::Yield => transfers.end_taking(Err("another member goes first".into())),
            ResyncStep::Copy(provider) => {
                elog::log(
                    sys::LOG,
                    &format!("replication group: taking a new copy from member {provider}"),
                );
                if let Err(why) = transfers.take(TransferEnd::Member(provider), now.passive.needs) {
                    self.copy_failed(why);
                }
            }
            ResyncStep::Restart => restart_server(),
        }
        Some(step)
    }

    fn stage(&mut self, transfers: &mut Transfers) -> CopyStage {
        match transfers.take_outcome() {
            Some(Ok(())) => {
                self.has_arrived = true;
                self.search.seal();
            }
            Some(Err(why)) => self.copy_failed(why),
            None => {}
        }
        self.verdict = forbidden().map_or_else(
            || self.search.poll(),
            |why| Replaceability::Kept(why.into()),
        );
        if let Replaceability::Kept(why) = &self.verdict {
            transfers.end_taking(Err(why.clone()));
            transfers.take_outcome();
            self.drop_copy();
        } else if self.verdict == Replaceability::Replaceable && self.has_arrived && !self.is_whole
        {
            let terms = Terms {
                successor: Successor::SameMember,
                dispensable: self.search.dispensable(),
            };
            match resync_files::complete(Path::new(shmem::DATA_DIR), &terms) {
                Ok(()) => self.is_whole = true,
                Err(e) => self.copy_failed(e.to_string()),
            }
        }
        if transfers.progress().is_some() || self.has_arrived && !self.is_whole {
            CopyStage::UnderWay
        } else if self.is_whole && resync::restarts_after_crash() {
            CopyStage::Whole
        } else if self.is_whole
            || self.verdict != Replaceability::Replaceable
            || self.pause.is_some_and(|(_, end)| Instant::now() < end)
        {
            CopyStage::Barred
        } else {
            CopyStage::Due
        }
    }

    fn drop_copy(&mut self) {
        if std::mem::take(&mut self.has_arrived) {
            discard();
            self.is_whole = false;
        }
    }

    fn copy_failed(&mut self, why: String) {
        self.drop_copy();
        let now = Instant::now();
        let pause = backoff::next(self.pause, guc::rejoin_interval().unwrap_or_default(), now);
        (self.pause, self.last_error) = (Some((pause, now + pause)), why);
    }

    fn is_retry_due(&mut self) -> bool {
        if self.has_arrived
            || self.verdict == Replaceability::Pending
            || guc::rejoin_interval().is_none()
        {
            return false;
        }
        let now = Instant::now();
        let at = self
            .retry_at
            .get_or_insert_with(|| now + rejoin::pause().unwrap_or_default());
        *at <= now && !has_crashed_on(shmem::order().shown().next())
    }

    /// Shows in `failure`, and in the log, what the member waits for.
    fn tell(&mut self, now: &Situation, transfers: &Transfers) {
        let kept = show_obstacle(self.verdict.obstacle());
        let news = match (&self.verdict, transfers.progress()) {
            (_, Some(progress)) => progress,
            _ if !self.is_whole && now.providers().is_empty() => {
                format!("no member that it could copy has GID {}", now.passive.needs)
            }
            (Replaceability::Pending, _) => "it is checking what a resync would delete".into(),
            _ if let Some(kept) = kept => kept,
            _ if !now.is_spare() => "it waits until the group has a majority without it".into(),
            _ if self.is_whole => "a new copy is whole, and waits for a restart".into(),
            _ if now.copy == CopyStage::Barred => {
                format!("could not take a new copy: {}", self.last_error)
            }
            _ => "it waits for its turn to take a copy".into(),
        };
        shmem::group()
            .failure
            .set(&format!("{}; {news}", self.reason));
        if now.copy != CopyStage::UnderWay && news != self.logged {
            elog::log(
                sys::LOG,
                &format!("replication group: this member only votes; {news}"),
            );
            self.logged = news;
        }
    }
}
