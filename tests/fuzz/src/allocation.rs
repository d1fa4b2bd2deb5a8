//! Bounds the memory that a decoder asks for.

#![expect(unsafe_code, reason = "an allocator")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

thread_local! {
    static BYTES: Cell<usize> = const { Cell::new(0) };
}

// SAFETY: all calls are passed on to the system's allocator. The counter itself allocates nothing.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        BYTES.set(BYTES.get().wrapping_add(layout.size()));
        // SAFETY: the caller's contract is the same.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: likewise.
        unsafe { System.dealloc(memory, layout) }
    }
}

/// Calls `decode`, and asserts that all its allocations together have at most `bytes` bytes.
#[track_caller]
pub fn at_most<T>(bytes: usize, decode: impl FnOnce() -> T) -> T {
    let before = BYTES.get();
    let decoded = decode();
    let allocated = BYTES.get().wrapping_sub(before);
    assert!(allocated <= bytes, "{allocated} bytes, not {bytes} at most");
    decoded
}
