//! The sessions that take the group's locks, draw values of a sequence and read under leases. They
//! change no rows, but their changesets go through the same order as all others.

pub mod changeset;
pub mod check;
pub mod habits;
pub mod loans;
mod maintenance_workers;
pub mod process;
mod reference;
mod rivals;
pub mod session;

use crate::scenario::Plant;
use maintenance_workers::MaintenanceWorkers;
use session::Session;
use support::machine::{Machine, SLOTS};

/// The coordinator knows the session in slot `n` as worker `FIRST_WORKER + n`.
pub const FIRST_WORKER: u32 = 100;

/// Those of one incarnation.
pub struct Lockers {
    pub sessions: Vec<Session>,
    pub maintenance_workers: MaintenanceWorkers,
    /// How many decisions on prepared transactions the member has sent.
    pub decisions: u64,
}

impl Lockers {
    pub fn new(machine: &Machine, plant: Plant) -> Lockers {
        let session = |slot| Session::new(machine, slot, plant);
        Lockers {
            sessions: (0..SLOTS).map(session).collect(),
            maintenance_workers: MaintenanceWorkers::default(),
            decisions: 0,
        }
    }
}
