//! Cancel requests for sessions of other members, on their way to the coordinator. The process that
//! reads one from a client has no slot.

use super::sync::{Array, AtomicU32, AtomicU64, Ordering};

/// Length of the longest key that a server gives to a client (`MAX_CANCEL_KEY_LENGTH`).
pub const KEY_BYTES_MAX: usize = 32;
/// Requests that can be under way. Anybody can send one, so further ones are dropped.
const CELLS: usize = 64;

const FREE: u64 = 0;
/// A client's process writes the cell. Higher values are tickets.
const FILLING: u64 = 1;

/// A cancel request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// Process of the session.
    pub pid: i32,
    /// Its secret key.
    pub key: Vec<u8>,
}

#[repr(C)]
#[derive(Debug, Default)]
struct Cell {
    state: AtomicU64,
    pid: AtomicU32,
    length: AtomicU32,
    key: Array<AtomicU32, KEY_BYTES_MAX>,
}

/// The requests.
#[repr(C)]
#[derive(Debug)]
pub struct Cancels {
    /// The last ticket that was chosen, and the number of requests that were completely written.
    tickets: AtomicU64,
    posted: AtomicU64,
    cells: Array<Cell, CELLS>,
}

impl Default for Cancels {
    fn default() -> Cancels {
        Cancels {
            tickets: AtomicU64::new(FILLING),
            posted: AtomicU64::new(0),
            cells: Array::default(),
        }
    }
}

impl Cancels {
    /// Leaves a request for the coordinator. Returns its ticket, unless there is no room.
    #[must_use]
    pub fn post(&self, request: &Request) -> Option<u64> {
        let take = |cell: &&Cell| {
            (cell.state)
                .compare_exchange(FREE, FILLING, Ordering::SeqCst, Ordering::Relaxed)
                .is_ok()
        };
        let cell = (request.key.len() <= KEY_BYTES_MAX).then(|| self.cells.iter().find(take))??;
        cell.pid
            .store(request.pid.cast_unsigned(), Ordering::Relaxed);
        cell.length
            .store(request.key.len() as u32, Ordering::Relaxed);
        for (place, byte) in cell.key.iter().zip(&request.key) {
            place.store((*byte).into(), Ordering::Relaxed);
        }
        let ticket = self.tickets.fetch_add(1, Ordering::Relaxed) + 1;
        cell.state.store(ticket, Ordering::SeqCst);
        self.posted.fetch_add(1, Ordering::SeqCst);
        Some(ticket)
    }

    /// A number that changes with each request.
    #[must_use]
    pub fn posted(&self) -> u64 {
        self.posted.load(Ordering::SeqCst)
    }

    /// The requests that are not done, with their tickets. Only for the coordinator.
    pub fn open(&self) -> impl Iterator<Item = (u64, Request)> {
        self.cells.iter().filter_map(|cell| {
            let ticket =
                Some(cell.state.load(Ordering::SeqCst)).filter(|state| *state > FILLING)?;
            let key = cell
                .key
                .iter()
                .take(cell.length.load(Ordering::Relaxed) as usize);
            let key = key.map(|byte| byte.load(Ordering::Relaxed) as u8).collect();
            let pid = cell.pid.load(Ordering::Relaxed).cast_signed();
            Some((ticket, Request { pid, key }))
        })
    }

    fn cell(&self, ticket: u64) -> Option<&Cell> {
        (self.cells.iter()).find(|cell| cell.state.load(Ordering::SeqCst) == ticket)
    }

    /// Whether the coordinator has not yet finished a request.
    #[must_use]
    pub fn is_open(&self, ticket: u64) -> bool {
        self.cell(ticket).is_some()
    }

    /// Finishes a request. Only for the coordinator.
    pub fn finish(&self, ticket: u64) {
        if let Some(cell) = self.cell(ticket) {
            cell.state.store(FREE, Ordering::SeqCst);
        }
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn requests_beyond_the_room_are_dropped_until_one_is_finished() {
        let cancels = Cancels::default();
        let request = |pid| Request {
            pid,
            key: vec![pid as u8; 4],
        };
        let tickets: Vec<u64> = (0..).map_while(|pid| cancels.post(&request(pid))).collect();
        assert_eq!(tickets.len(), CELLS);
        assert_eq!(cancels.open().nth(5), Some((tickets[5], request(5))));
        cancels.finish(tickets[5]);
        assert!(!cancels.is_open(tickets[5]) && cancels.is_open(tickets[6]));
        assert!(cancels.post(&request(99)).is_some());
    }
}
