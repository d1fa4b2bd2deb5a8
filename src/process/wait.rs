//! The one way in which a process of the server waits.
//!
//! Whoever changes a condition wakes the waiters: by their latch if it knows them, and else by
//! [`notify`]. Only what PostgreSQL or another server changes is polled.

use super::disks;
use crate::pg::guard::{self, Result};
use crate::pg::{backend, latch, shmem};
use pgr_core::group_state::GroupState;
use pgr_core::ids::Gid;
use pgr_core::shmem::{ProcSlot, SlotNo};
use std::cell::Cell;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

pub use pgr_core::shmem::watchers::Topic;

/// A waiter looks again after this time in any case. Nobody tells it that a disk stands still.
pub const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// The pauses of a poll double from the first of these to the second.
const POLL_MIN: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(32);

thread_local! {
    static IS_WAITING: Cell<bool> = const { Cell::new(false) };
}

/// Whether an interrupt has come during a [`Wait`].
#[must_use]
pub fn is_waiting() -> bool {
    IS_WAITING.get()
}

/// What a member must be, if a wait is to be of any use.
#[derive(Clone, Copy)]
pub enum RequiredState {
    /// It has neither left nor failed.
    InGroup,
    /// Besides, its disks take writes.
    Applying,
    /// It grants locks, or is on its way there.
    Granting,
    /// It is online.
    Online,
    /// It is open in this incarnation, with or without a majority.
    OpenIn(u32),
}

impl RequiredState {
    /// Whether the member is that now.
    #[must_use]
    pub fn holds(self) -> bool {
        use GroupState::{Joining, Online, Recovering};
        let group = shmem::group();
        match self {
            RequiredState::InGroup => !group.has_ended(),
            RequiredState::Applying => !group.has_ended() && !disks::is_stalled(),
            RequiredState::Granting => {
                matches!(group.state(), Online | Recovering | Joining) && !disks::is_stalled()
            }
            RequiredState::Online => group.is_online(),
            RequiredState::OpenIn(incarnation) => group.is_open_in(incarnation),
        }
    }
}

/// A wait: its reason, what wakes it, and when it gives up.
#[derive(Clone, Copy)]
#[must_use]
pub struct Wait {
    event: u32,
    deadline: Option<Instant>,
    required: Option<RequiredState>,
    ends_at_interrupt: bool,
    topics: u32,
    gid: Option<Gid>,
    /// The first and the longest sleep.
    sleeps: (Duration, Duration),
}

impl Wait {
    /// A wait that `pg_stat_activity` shows as this one of `sys::WAIT_EVENT_*`.
    pub const fn on(event: u32) -> Wait {
        Wait {
            event,
            deadline: None,
            required: None,
            ends_at_interrupt: false,
            topics: 0,
            gid: None,
            sleeps: (LOOK_INTERVAL, LOOK_INTERVAL),
        }
    }

    /// It gives up after this time from now.
    pub fn at_most(mut self, time: impl Into<Option<Duration>>) -> Wait {
        self.deadline = time.into().map(|time| Instant::now() + time);
        self
    }

    /// It gives up when the member is no longer this.
    pub const fn while_member(mut self, required: RequiredState) -> Wait {
        self.required = Some(required);
        self
    }

    /// It gives up at a cancel or a termination, which stays pending.
    pub const fn or_interrupt(mut self) -> Wait {
        self.ends_at_interrupt = true;
        self
    }

    /// News of this topic wakes it, too.
    pub const fn woken_by(mut self, topic: Topic) -> Wait {
        self.topics |= topic as u32;
        self
    }

    /// It is woken when this GID becomes visible.
    pub const fn woken_at(mut self, gid: Gid) -> Wait {
        self.gid = Some(gid);
        self
    }

    /// Nobody wakes it.
    pub const fn polling(mut self) -> Wait {
        self.sleeps = (POLL_MIN, POLL_MAX);
        self
    }

    /// It has work of its own so often.
    pub const fn every(mut self, interval: Duration) -> Wait {
        self.sleeps = (interval, interval);
        self
    }

    /// Waits until `look` finds something. `None` if it gives up. A cancel is an error.
    pub fn find<T>(self, look: impl FnMut() -> Result<Option<T>>) -> Result<Option<T>> {
        self.run(look, guard::check_interrupts)
    }

    /// Waits until a condition is true. Returns false if it gives up. A cancel is an error.
    pub fn until(self, mut is_true: impl FnMut() -> Result<bool>) -> Result<bool> {
        Ok(self.find(|| Ok(is_true()?.then_some(())))?.is_some())
    }

    /// As [`Wait::find`], where nothing may be raised. Interrupts stay pending.
    pub fn find_quietly<T>(self, mut look: impl FnMut() -> Option<T>) -> Option<T> {
        let Ok(found) = self.run::<T, Infallible>(|| Ok(look()), || Ok(()));
        found
    }

    /// Waits until a condition is true, and returns false if it gives up. Raises nothing:
    /// interrupts stay pending.
    pub fn until_quietly(self, mut is_true: impl FnMut() -> bool) -> bool {
        self.find_quietly(|| is_true().then_some(())).is_some()
    }

    /// Sleeps once, between two rounds of a process's work.
    pub fn rest(self, longest: Duration) -> Result<()> {
        let mut has_slept = false;
        let is_due = || self.gid.is_some_and(|gid| shmem::order().shown() >= gid);
        self.every(longest)
            .until(|| Ok(std::mem::replace(&mut has_slept, true) || is_due()))
            .map(drop)
    }

    fn run<T, E>(
        self,
        mut look: impl FnMut() -> std::result::Result<Option<T>, E>,
        serve_interrupts: impl Fn() -> std::result::Result<(), E>,
    ) -> std::result::Result<Option<T>, E> {
        let _reader = self.gid.map(Reader::new);
        let (mut sleep, longest) = self.sleeps;
        loop {
            if self.topics != 0 {
                shmem::shared()
                    .control()
                    .watched
                    .watch(&own().watched, self.topics);
            }
            if let Some(found) = look()? {
                return Ok(Some(found));
            }
            let left = self
                .deadline
                .map(|deadline| deadline.saturating_duration_since(Instant::now()));
            if left == Some(Duration::ZERO)
                || self.required.is_some_and(|required| !required.holds())
                || self.ends_at_interrupt && backend::is_interrupted()
            {
                return Ok(None);
            }
            let outer = IS_WAITING.replace(true);
            let served = serve_interrupts().and_then(|()| {
                idle(Some(left.unwrap_or(sleep).min(sleep)), self.event);
                serve_interrupts()
            });
            IS_WAITING.set(outer);
            served?;
            sleep = longest.min(sleep * 2);
        }
    }
}

/// Wakes the processes that wait for this news. Critical sections may call this.
pub fn notify(topic: Topic) {
    let shared = shmem::shared();
    let all = shared.slots().iter().map(|slot| &slot.watched);
    shared
        .control()
        .watched
        .notify(topic, all, |slot| latch::wake(SlotNo(slot)));
}

/// Has the next news of this topic wake the process, outside of a [`Wait`]. The caller looks at its
/// condition afterwards.
pub fn watch(topic: Topic) {
    let any = &shmem::shared().control().watched;
    any.watch(&own().watched, topic as u32);
}

/// Whether there was news of this topic since [`watch`]. If not, the next news wakes the process.
#[must_use]
pub fn has_news(topic: Topic) -> bool {
    !own().watched.has(topic)
}

/// Sleeps until the process is woken, or for so long.
pub fn idle(longest: Option<Duration>, event: u32) {
    let sleep = || latch::sleep(longest, event);
    let Some(shared) = shmem::try_shared() else {
        return sleep();
    };
    let me = shmem::my_slot();
    let Some(own) = shared.slots().get(me.0 as usize) else {
        return sleep();
    };
    // The caller looks at its own condition anyway.
    let wake = |slot| {
        if slot != me {
            latch::wake(slot);
        }
    };
    shared.relay().sleep(&own.asleep, sleep, wake);
}

/// Sleeps where a latch won't do: for fractions of a millisecond, or in a process without a slot.
/// Nothing ends that early, so the caller looks again after at most a poll's pause.
pub fn pause(time: Duration, event: u32) {
    latch::pause(time.min(POLL_MAX), event);
}

fn own() -> &'static ProcSlot {
    shmem::shared().slot(shmem::my_slot())
}

/// While this exists, the process is woken when a GID becomes visible.
struct Reader;

impl Reader {
    fn new(gid: Gid) -> Reader {
        let order = shmem::order();
        order.readers.wait(&own().wants_gid, gid, &order.visible);
        Reader
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        leave();
    }
}

/// Ends the wait for a GID. A process that is terminated runs no destructors.
pub fn leave() {
    if own().wants_gid.load(Ordering::Relaxed) != 0 {
        shmem::order().readers.done(&own().wants_gid);
    }
}
