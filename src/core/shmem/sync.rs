//! Atomics. loom replaces them with its own to test all interleavings.

#[cfg(not(pgr_loom))]
pub(crate) use std::cell::UnsafeCell;
#[cfg(not(pgr_loom))]
pub(crate) use std::sync::atomic::{AtomicU32, AtomicU64, Ordering, fence};

#[cfg(pgr_loom)]
pub(crate) use loom::sync::atomic::{AtomicU32, AtomicU64, Ordering, fence};

/// loom's cell with the interface of the standard one.
#[cfg(pgr_loom)]
#[derive(Debug)]
pub(crate) struct UnsafeCell<T>(loom::cell::UnsafeCell<T>);

#[cfg(pgr_loom)]
impl<T> UnsafeCell<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(loom::cell::UnsafeCell::new(value))
    }
}

/// Reads through a cell.
///
/// # Safety
/// No other thread writes the cell meanwhile.
pub(crate) unsafe fn cell_read<T: Copy>(cell: &UnsafeCell<T>) -> T {
    #[cfg(not(pgr_loom))]
    // SAFETY: by this function's contract.
    return unsafe { *cell.get() };
    #[cfg(pgr_loom)]
    // SAFETY: by this function's contract, which loom checks.
    return cell.0.with(|p| unsafe { *p });
}

/// Writes through a cell.
///
/// # Safety
/// No other thread reads or writes the cell meanwhile.
pub(crate) unsafe fn cell_write<T>(cell: &UnsafeCell<T>, value: T) {
    #[cfg(not(pgr_loom))]
    // SAFETY: by this function's contract.
    unsafe {
        *cell.get() = value;
    }
    #[cfg(pgr_loom)]
    // SAFETY: by this function's contract, which loom checks.
    cell.0.with_mut(|p| unsafe { *p = value });
}

/// An array that has a default value at any length.
#[derive(Debug)]
#[repr(transparent)]
pub(super) struct Array<T, const N: usize>([T; N]);

impl<T: Default, const N: usize> Default for Array<T, N> {
    fn default() -> Self {
        Self(std::array::from_fn(|_| T::default()))
    }
}

impl<T, const N: usize> std::ops::Deref for Array<T, N> {
    type Target = [T; N];
    fn deref(&self) -> &[T; N] {
        &self.0
    }
}

impl<'a, T, const N: usize> IntoIterator for &'a Array<T, N> {
    type Item = &'a T;
    type IntoIter = std::slice::Iter<'a, T>;
    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}
