//! A bounded queue in shared memory, from one process to another.

use crate::shmem::sync::{AtomicU32, Ordering, UnsafeCell, cell_read, cell_write};

/// A message as it is stored in a queue. `message.rs` defines the meaning of the words.
pub type Words = [[u8; 8]; 8];

/// The queue is full, because the receiver lags.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueueFull;

/// A cursor on its own cache line, so that sender and receiver don't share one.
#[repr(C, align(64))]
#[derive(Debug)]
struct Cursor(AtomicU32);

/// A ring of `N` messages with one sender and one receiver. `N` is a power of two.
///
/// Cursors count messages and wrap around. Slots from `head` to `tail` belong to the receiver, all
/// others to the sender. An index is always taken modulo `N`, so even a damaged cursor can't lead
/// outside.
#[repr(C)]
#[derive(Debug)]
pub struct Ring<const N: usize> {
    /// Messages taken out. Written by the receiver (release), read by the sender (acquire).
    head: Cursor,
    /// Messages put in. Written by the sender (release), read by the receiver (acquire).
    tail: Cursor,
    slots: [UnsafeCell<Words>; N],
}

// SAFETY: only the sender writes a slot, before it moves `tail`. Only the receiver reads it, after
// it has seen the new `tail` and before it moves `head`.
unsafe impl<const N: usize> Sync for Ring<N> {}
// SAFETY: it owns plain memory only.
unsafe impl<const N: usize> Send for Ring<N> {}

impl<const N: usize> Default for Ring<N> {
    fn default() -> Self {
        Self::new()
    }
}

impl<const N: usize> Ring<N> {
    const POWER_OF_TWO: () = assert!(N.is_power_of_two() && N < 1 << 31);

    /// An empty ring.
    #[must_use]
    pub fn new() -> Self {
        let () = Self::POWER_OF_TWO;
        Self {
            head: Cursor(AtomicU32::new(0)),
            tail: Cursor(AtomicU32::new(0)),
            slots: std::array::from_fn(|_| UnsafeCell::new(Words::default())),
        }
    }

    /// Puts a message into the queue. Only the one sender may call this.
    pub fn push(&self, message: Words) -> Result<(), QueueFull> {
        let tail = self.tail.0.load(Ordering::Relaxed);
        // Acquire: the receiver has read the slot before the sender writes it again.
        let head = self.head.0.load(Ordering::Acquire);
        if tail.wrapping_sub(head) as usize >= N {
            return Err(QueueFull);
        }
        // SAFETY: fewer than N messages are in the queue, so the receiver no longer reads this
        // slot. There is only one sender.
        unsafe { cell_write(&self.slots[tail as usize % N], message) };
        self.tail.0.store(tail.wrapping_add(1), Ordering::Release);
        Ok(())
    }

    /// Takes the oldest message. Only the one receiver may call this.
    pub fn pop(&self) -> Option<Words> {
        let head = self.head.0.load(Ordering::Relaxed);
        // Acquire: the message was written before `tail` moved.
        let tail = self.tail.0.load(Ordering::Acquire);
        if head == tail {
            return None;
        }
        // SAFETY: the slot lies between head and tail, so the sender does not write it until `head`
        // moves. There is only one receiver.
        let message = unsafe { cell_read(&self.slots[head as usize % N]) };
        self.head.0.store(head.wrapping_add(1), Ordering::Release);
        Some(message)
    }

    /// How many messages fit in, at least. Only the one sender may call this.
    pub fn room(&self) -> usize {
        let tail = self.tail.0.load(Ordering::Relaxed);
        N.saturating_sub(tail.wrapping_sub(self.head.0.load(Ordering::Acquire)) as usize)
    }

    /// Whether the receiver has taken all messages. Only the one sender may call this.
    pub fn is_empty(&self) -> bool {
        self.room() == N
    }

    /// Drops all messages. Neither side may use the ring meanwhile.
    pub fn reset(&self) {
        self.head.0.store(0, Ordering::Release);
        self.tail.0.store(0, Ordering::Release);
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;

    #[test]
    fn messages_come_out_in_order_and_a_full_ring_says_so() {
        let ring = Ring::<4>::new();
        for round in 0..10u64 {
            for i in 0..4 {
                ring.push([u64::to_le_bytes(round * 4 + i); 8])
                    .expect("room");
            }
            assert_eq!(ring.push([u64::to_le_bytes(9); 8]), Err(QueueFull));
            for i in 0..4 {
                assert_eq!(ring.pop(), Some([u64::to_le_bytes(round * 4 + i); 8]));
            }
            assert_eq!(ring.pop(), None);
        }
    }

    #[test]
    fn two_threads_lose_and_tear_nothing() {
        let ring = Ring::<8>::new();
        let count = if cfg!(miri) { 50 } else { 20_000 };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for i in 0..count {
                    while ring.push([u64::to_le_bytes(i); 8]).is_err() {
                        std::thread::yield_now();
                    }
                }
            });
            for i in 0..count {
                let message = loop {
                    match ring.pop() {
                        Some(m) => break m,
                        None => std::thread::yield_now(),
                    }
                };
                assert_eq!(message, [u64::to_le_bytes(i); 8]);
            }
        });
    }
}

#[cfg(all(test, pgr_loom))]
mod loom_tests {
    use super::*;
    use loom::sync::Arc;

    #[test]
    fn a_message_is_whole_when_it_is_seen() {
        loom::model(|| {
            let ring = Arc::new(Ring::<2>::new());
            let sender = {
                let ring = Arc::clone(&ring);
                loom::thread::spawn(move || {
                    (0..3u64)
                        .filter(|i| ring.push([u64::to_le_bytes(*i); 8]).is_ok())
                        .count()
                })
            };
            let mut seen = 0;
            while let Some(m) = ring.pop() {
                assert!(m.iter().all(|w| *w == m[0]));
                seen += 1;
            }
            let sent = sender.join().unwrap();
            while ring.pop().is_some() {
                seen += 1;
            }
            assert_eq!(seen, sent);
        });
    }
}
