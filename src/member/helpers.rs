//! Helper processes, which the coordinator starts, watches and restarts.

mod upgrader;

use super::row_check;
use crate::pg::{elog, guard, sys};
use pgr_core::shmem::SlotNo;

/// Ticks before an ended helper is started again. The pause doubles each time a helper ends without
/// having been ready.
const PAUSE_TICKS: u32 = 5;
/// Longest pause before a restart, in ticks.
const PAUSE_TICKS_MAX: u32 = 600;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Life {
    /// It will be started after this many ticks.
    Due(u32),
    /// The postmaster was asked to start it.
    Starting,
    /// It is ready and uses this slot.
    Ready(SlotNo),
    /// It belongs to the pool, and nobody needs it.
    Vacant,
}

impl Life {
    /// Whether the helper may change to the state `next`.
    fn allows(self, next: Life) -> bool {
        matches!(
            (self, next),
            (_, Life::Due(_) | Life::Vacant)
                | (Life::Due(_), Life::Starting)
                | (Life::Starting, Life::Ready(_))
        )
    }
}

struct Helper {
    life: Life,
    pause: u32,
    /// For a helper of the pool, the database in which it is to start next; otherwise 0.
    database: u32,
}

impl Helper {
    fn become_(&mut self, next: Life) {
        assert!(
            self.life.allows(next),
            "a helper can't go from {:?} to {next:?}",
            self.life
        );
        self.life = next;
    }
}

/// All helpers by number. Helper 0 commits only the next GID.
pub struct Helpers {
    helpers: Vec<Helper>,
    /// Number of the last helper of the first database.
    ordinary: u32,
    begun: bool,
    /// Helpers that had ended at the last tick.
    ended: Vec<u32>,
    upgrader: upgrader::Timer,
    comparisons: row_check::Timer,
}

impl Helpers {
    /// Creates helper 0, `ordinary` helpers, and a pool with `shared` ones and one more. None is
    /// started before the first tick.
    #[must_use]
    pub fn new(ordinary: u32, shared: u32) -> Helpers {
        let helpers = (0..=ordinary + shared + 1)
            .map(|number| Helper {
                life: if number <= ordinary {
                    Life::Due(0)
                } else {
                    Life::Vacant
                },
                pause: PAUSE_TICKS,
                database: 0,
            })
            .collect();
        Helpers {
            helpers,
            ordinary,
            begun: false,
            ended: Vec::new(),
            upgrader: upgrader::Timer::default(),
            comparisons: row_check::Timer::default(),
        }
    }

    /// Begins to start helpers. Called when there is a replicated database.
    pub fn begin(&mut self) {
        self.begun = true;
        self.start_due();
    }

    /// Ends all helpers, starts none again, and ignores what they still send. Returns their
    /// numbers.
    pub fn stop(&mut self) -> std::ops::Range<u32> {
        stop_all();
        let all = self.helpers.len() as u32;
        *self = Helpers::new(self.ordinary, all - self.ordinary - 2);
        0..all
    }

    /// Counts a tick, and starts the helpers that are due.
    pub fn tick(&mut self) {
        for helper in &mut self.helpers {
            if let Life::Due(ticks) = helper.life {
                helper.life = Life::Due(ticks.saturating_sub(1));
            }
        }
        for (number, helper) in self.helpers.iter().enumerate() {
            if matches!(helper.life, Life::Due(_) | Life::Vacant) {
                continue;
            }
            // SAFETY: reads the postmaster's state of a worker that this process has registered.
            if unsafe { sys::pgr_shim_helper_ended(number as u32) } {
                self.ended.push(number as u32);
            }
        }
        if self.begun {
            self.start_due();
            self.upgrader.tick();
            self.comparisons.tick();
        }
    }

    fn start_due(&mut self) {
        for (number, helper) in self.helpers.iter_mut().enumerate() {
            if helper.life != Life::Due(0) {
                continue;
            }
            // SAFETY: the coordinator is a process that may register workers, and a setting limits
            // the number.
            let started = guard::call(false, |out, e| unsafe {
                sys::pgr_shim_start_helper(number as u32, helper.database, out, e)
            });
            match started {
                Ok(true) => helper.become_(Life::Starting),
                // No slot is free. The slot of a process that has just ended will soon be
                // available.
                Ok(false) => helper.become_(Life::Due(1)),
                Err(e) => {
                    elog::log(
                        sys::WARNING,
                        &format!("could not start replication helper {number}: {e}"),
                    );
                    helper.become_(Life::Due(PAUSE_TICKS_MAX));
                }
            }
        }
    }

    /// Records that a helper is ready in this slot. Returns false if no helper with this number was
    /// started.
    pub fn ready(&mut self, number: u32, slot: SlotNo) -> bool {
        match self.helpers.get_mut(number as usize) {
            Some(helper) if helper.life == Life::Starting => {
                helper.become_(Life::Ready(slot));
                (helper.pause, helper.database) = (PAUSE_TICKS, 0);
                true
            }
            _ => false,
        }
    }

    /// Ends a helper of the pool if it runs, and then starts it in this database, unless that is 0.
    pub fn move_to(&mut self, number: u32, database: u32) {
        let helper = &mut self.helpers[number as usize];
        helper.database = database;
        match helper.life {
            // SAFETY: the handle of a worker that this process has started.
            Life::Ready(_) => unsafe { sys::pgr_shim_stop_helper(number) },
            Life::Vacant if database != 0 => {
                helper.become_(Life::Due(0));
                self.start_due();
            }
            _ => {}
        }
    }

    /// Returns the slot of a helper.
    #[must_use]
    pub fn slot(&self, number: u32) -> Option<SlotNo> {
        match self.helpers.get(number as usize)?.life {
            Life::Ready(slot) => Some(slot),
            _ => None,
        }
    }

    /// Returns the number of the helper in a slot.
    #[must_use]
    pub fn number(&self, slot: SlotNo) -> Option<u32> {
        let at = self
            .helpers
            .iter()
            .position(|h| h.life == Life::Ready(slot))?;
        u32::try_from(at).ok()
    }

    /// Records that a helper has ended. Returns true if it was ready.
    pub fn gone(&mut self, number: u32) -> bool {
        // The helper and the postmaster both tell of its end. The next one may start at once.
        self.ended.retain(|ended| *ended != number);
        let helper = &mut self.helpers[number as usize];
        let was_ready = match helper.life {
            Life::Due(_) | Life::Vacant => return false,
            Life::Starting => false,
            Life::Ready(_) => true,
        };
        if was_ready && number > self.ordinary {
            helper.become_(if helper.database == 0 {
                Life::Vacant
            } else {
                Life::Due(0)
            });
            self.start_due();
            return true;
        }
        helper.become_(Life::Due(helper.pause));
        helper.pause = (helper.pause * 2).min(PAUSE_TICKS_MAX);
        was_ready
    }

    /// Takes out the helpers whose processes have ended for any reason. Each is returned once.
    pub fn take_ended(&mut self) -> Vec<u32> {
        std::mem::take(&mut self.ended)
    }
}

/// Tells all helpers of this process to end. Raises no error.
pub fn stop_all() {
    // SAFETY: handles of workers that this process has started.
    unsafe { sys::pgr_shim_stop_helpers() };
}
