//! A worker's offer to let another process commit its transaction (`process/proxy.rs`).
//!
//! The offer stands only while the worker sleeps. Either the worker withdraws it, or one proxy
//! takes it.

use super::row_hashes::{GROUPS, Sums};
use super::sync::{AtomicU64, Ordering};

/// Low bits of the state. The transaction's ticket is above them.
const STAGE_BITS: u32 = 2;
const NONE: u64 = 0;
const OPEN: u64 = 1;
const TAKEN: u64 = 2;
const COMMITTED: u64 = 3;

/// The offer of one process slot.
#[repr(C)]
#[derive(Debug)]
pub struct Offer {
    /// Written by the worker, and by the proxy from `TAKEN` to `COMMITTED`.
    state: AtomicU64,
    /// The transaction's full id, and its hashes of rows. Written by the worker before the offer is
    /// open.
    xid: AtomicU64,
    sums: [AtomicU64; GROUPS],
    /// A WAL position at or after the end of the commit record. Written by the proxy before
    /// `COMMITTED`.
    wal_end: AtomicU64,
}

/// Result of [`Offer::withdraw`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Withdrawal {
    /// The transaction is the worker's again.
    Withdrawn,
    /// A proxy is committing it, and will wake the worker.
    Taken,
    /// It is committed and visible. Its commit record ends at or before this WAL position.
    Committed(u64),
}

impl Offer {
    pub(super) fn new() -> Self {
        Self {
            state: AtomicU64::new(NONE),
            xid: AtomicU64::new(0),
            sums: std::array::from_fn(|_| AtomicU64::new(0)),
            wal_end: AtomicU64::new(0),
        }
    }

    /// Offers the transaction with this ticket. Until the offer is withdrawn, the worker must not
    /// touch it.
    pub fn open(&self, ticket: u64, xid: u64, sums: &Sums) {
        self.xid.store(xid, Ordering::Relaxed);
        for (shared, sum) in self.sums.iter().zip(sums) {
            shared.store(*sum, Ordering::Relaxed);
        }
        self.state.store(state(ticket, OPEN), Ordering::Release);
    }

    /// Ends the offer, unless a proxy is at work.
    pub fn withdraw(&self) -> Withdrawal {
        let unless_taken = |state| (stage(state) != TAKEN).then_some(NONE);
        let before = (self.state).fetch_update(Ordering::AcqRel, Ordering::Acquire, unless_taken);
        match before.map(stage) {
            Ok(COMMITTED) => Withdrawal::Committed(self.wal_end.load(Ordering::Relaxed)),
            Ok(_) => Withdrawal::Withdrawn,
            Err(_) => Withdrawal::Taken,
        }
    }

    /// Takes the offer if it is open for this ticket, and returns the transaction's id and hashes.
    /// The caller must commit it.
    pub fn take(&self, ticket: u64) -> Option<(u64, Sums)> {
        let (open, taken) = (state(ticket, OPEN), state(ticket, TAKEN));
        (self.state)
            .compare_exchange(open, taken, Ordering::Acquire, Ordering::Relaxed)
            .ok()?;
        let sums = std::array::from_fn(|i| self.sums[i].load(Ordering::Relaxed));
        Some((self.xid.load(Ordering::Relaxed), sums))
    }

    /// Called by the proxy when the transaction that it has taken is visible.
    pub fn committed(&self, wal_end: u64) {
        self.wal_end.store(wal_end, Ordering::Relaxed);
        let before = self.state.swap(COMMITTED, Ordering::Release);
        assert_eq!(stage(before), TAKEN, "only a taken offer is committed");
    }
}

const fn state(ticket: u64, stage: u64) -> u64 {
    ticket << STAGE_BITS | stage
}

const fn stage(state: u64) -> u64 {
    state & ((1 << STAGE_BITS) - 1)
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn a_taken_offer_stays_until_it_is_committed() {
        let offer = Offer::new();
        offer.open(7, 900, &[5; GROUPS]);
        assert_eq!(offer.take(6), None, "a verdict on an earlier transaction");
        assert_eq!(offer.take(7), Some((900, [5; GROUPS])));
        assert_eq!(offer.take(7), None);
        assert_eq!(offer.withdraw(), Withdrawal::Taken);
        offer.committed(4711);
        assert_eq!(offer.withdraw(), Withdrawal::Committed(4711));
        assert_eq!(offer.withdraw(), Withdrawal::Withdrawn);
    }

    #[test]
    fn a_withdrawn_offer_is_not_taken() {
        let offer = Offer::new();
        assert_eq!(offer.take(0), None);
        offer.open(7, 900, &[0; GROUPS]);
        assert_eq!(offer.withdraw(), Withdrawal::Withdrawn);
        assert_eq!(offer.take(7), None);
    }
}

#[cfg(all(test, pgr_loom))]
mod loom_tests {
    use super::*;
    use loom::sync::Arc;

    #[test]
    fn either_the_worker_or_the_proxy_has_the_transaction() {
        loom::model(|| {
            let offer = Arc::new(Offer::new());
            let theirs = Arc::clone(&offer);
            let proxy = loom::thread::spawn(move || {
                let taken = theirs.take(7);
                taken.inspect(|_| theirs.committed(4711))
            });
            offer.open(7, 900, &[5; GROUPS]);
            let withdrawal = offer.withdraw();
            match (withdrawal, proxy.join().unwrap()) {
                (Withdrawal::Withdrawn, None) => {}
                (Withdrawal::Taken | Withdrawal::Committed(4711), Some(taken)) => {
                    assert_eq!(taken, (900, [5; GROUPS]));
                }
                both => panic!("{both:?}"),
            }
        });
    }
}
