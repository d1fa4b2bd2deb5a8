//! The server around the event loop.

use super::flush_clock::Flushes;
use super::listeners::Listeners;
use super::peers::Notice;
use crate::coordinator::Stats;
use crate::gcs::egcs::kind::ByLibrary;
use crate::gcs::egcs::tls::Trust;
use crate::ids::MemberId;
use crate::replica::{Condition, Effect, Event, Stop};
use bytes::Bytes;
use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

/// The processes and the settings of the server. No method may wait.
pub trait Host {
    /// Returns an eventfd that does not block. Other processes write to it when they have work for
    /// the sleeping loop.
    ///
    /// # Errors
    /// No descriptor is left.
    fn wake_fd(&self) -> io::Result<OwnedFd>;
    /// Announces that the loop will sleep, so that senders write to the eventfd. Then checks for
    /// messages once more, and returns `false` if there are any. If `work_waits` is true,
    /// changesets wait for a free helper, so helpers must also wake the loop. Of the next `commits`
    /// sessions that commit, only the last one does.
    fn prepare_to_sleep(&mut self, work_waits: bool, commits: u32) -> bool;
    /// Announces that the loop is awake, so senders need not wake it. If commits have come without
    /// waking it, returns the age of the first.
    fn awake(&mut self) -> Option<Duration>;
    /// Handles the server's interrupts at the beginning of a turn. Says if the loop must end.
    fn stop(&mut self) -> Option<Stop>;
    /// Appends the events of workers, helpers and the server in their order. Where the coordinator
    /// needs current positions, they go before the event.
    fn collect(&mut self, out: &mut VecDeque<Event>);
    /// Carries out an effect of the replica. The loop keeps [`Effect::Send`] and [`Effect::Read`]
    /// for itself.
    fn carry_out(&mut self, effect: Effect);
    /// Sends the work of this turn, and wakes the processes that got messages. Any earlier, they
    /// would take the processor from the loop, and find only the first of their messages.
    fn flush(&mut self) {}
    /// Does the server's periodic work, and tells what the loop needs for its own.
    fn tick(&mut self, status: &Status<'_>) -> News;
    /// Called at the end of each tick, so that the member can listen elsewhere. Returns its address
    /// if it has moved. It must then start there, too.
    fn relocate(&mut self, listeners: &mut Listeners) -> Option<String>;
    /// Reports a connection that was opened, closed or refused.
    fn notice(&mut self, notice: &Notice);
    /// Handles a frame of a copy of the data from a guest, which is a server that is no member.
    fn guest_frame(&mut self, _connection: u64, _frame: Bytes) {}
    /// Takes out the frames of copies, in each turn. `has_guest` says whether a connection is open.
    fn transfer_frames(&mut self, _has_guest: &dyn Fn(u64) -> bool) -> TransferFrames {
        TransferFrames::default()
    }
}

/// What the loop tells the server at a tick.
pub struct Status<'a> {
    /// The statistics of the coordinator.
    pub stats: &'a Stats,
    /// Whether there is a connection with a member.
    pub connected: &'a dyn Fn(MemberId) -> bool,
    /// Whether this member is the leader.
    pub leads: bool,
    /// How long writes of the group log take.
    pub flushes: Flushes,
}

/// What the server tells the loop at a tick.
#[derive(Default)]
pub struct News {
    /// What the replica must know of the server.
    pub condition: Condition,
    /// The longest time for which a commit waits for others, so that they share an entry.
    pub commit_delay: Duration,
    /// New secrets and certificates, if they may have changed.
    pub trust: Option<Trust>,
    /// The collation libraries that the databases use, if these have changed.
    pub needs: Option<ByLibrary<bool>>,
}

/// Frames of copies of the data.
#[derive(Default)]
pub struct TransferFrames {
    /// Those for members.
    pub members: Vec<(MemberId, Bytes)>,
    /// Those for guests, by their connections.
    pub guests: Vec<(u64, Bytes)>,
}
