//! The first helper ends group ids that have lost their transaction: those of its own member, and
//! as the leader those of members that are away.

use crate::pg::guard::Result;
use crate::pg::xact_log::{self, LOG};
use crate::pg::{elog, shmem, sys};
use crate::process::view;
use crate::process::wait::{self, LOOK_INTERVAL, Topic};
use crate::worker::group_xid;
use pgr_core::ids::MemberId;
use pgr_core::xact_log::id::Number;
use pgr_core::xact_log::message::Message;
use pgr_core::xact_log::orphans::{Hold, Sighting, Watch};
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// Most numbers in one message. The next look finds the others.
const NUMBERS_MAX: usize = 4096;

/// Looks for orphans once in a [`LOOK_INTERVAL`], while any group id is open.
///
/// Before each look it registers for [`Topic::GroupIds`]. So an id is either seen by that look, or
/// its opening wakes this process, which then looks again.
pub(super) struct Sweeper {
    watch: Watch,
    due: Instant,
    has_looked: bool,
}

impl Sweeper {
    pub fn new() -> Sweeper {
        Sweeper {
            watch: Watch::default(),
            due: Instant::now(),
            has_looked: false,
        }
    }

    /// How long the helper may sleep before the next sweep. `None` if it may until it is woken.
    pub fn longest_sleep(&self) -> Option<Duration> {
        let must_look =
            !self.has_looked || self.watch.has_open() || wait::has_news(Topic::GroupIds);
        must_look.then_some(LOOK_INTERVAL)
    }

    /// Called between transactions, and after each sleep.
    pub fn sweep(&mut self) -> Result<()> {
        if !shmem::group().is_online() || Instant::now() < self.due {
            return Ok(());
        }
        self.due = Instant::now() + LOOK_INTERVAL;
        self.has_looked = true;
        wait::watch(Topic::GroupIds);
        if !xact_log::exists() {
            return Ok(());
        }
        let mut numbers = self.watch.look(&LOG, sight)?;
        numbers.truncate(NUMBERS_MAX);
        let commits = false;
        if !numbers.is_empty()
            && let Err(error) = group_xid::send(&Message::End { commits, numbers })
        {
            let text = format!("could not end the IDs of lost transactions: {error}");
            elog::log(sys::LOG, &text);
        }
        Ok(())
    }
}

fn sight(number: Number, member: MemberId) -> Sighting {
    if member == shmem::group().me() {
        let holds = shmem::shared().slots().iter();
        let mut holds = holds.map(|slot| Hold::from_bits(slot.group_xid.load(SeqCst)));
        return match holds.any(|hold| hold.covers(number)) {
            true => Sighting::Running,
            false => Sighting::Gone,
        };
    }
    let leads = shmem::reports().runs_subscriptions.load(SeqCst) == 1;
    let answers = || (view::members().iter()).any(|row| row.id == member && row.answers());
    match leads && !answers() {
        true => Sighting::Away,
        false => Sighting::Running,
    }
}
