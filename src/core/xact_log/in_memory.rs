//! A store for tests and simulations.

use super::log::Store;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;

/// The words that were written, by their places.
#[derive(Clone, Default)]
pub struct Words(pub RefCell<BTreeMap<u64, u64>>);

impl Store for Words {
    type Error = Infallible;

    fn read(&self, at: u64, words: &mut [u64]) -> Result<(), Infallible> {
        words.fill(0);
        for (place, word) in self.0.borrow().range(at..at + words.len() as u64) {
            words[(place - at) as usize] = *word;
        }
        Ok(())
    }

    fn write(&self, at: u64, words: &[u64]) {
        (self.0.borrow_mut()).extend((at..).zip(words.iter().copied()));
    }

    fn forget(&self, words: Range<u64>) -> Result<(), Infallible> {
        self.0.borrow_mut().retain(|at, _| !words.contains(at));
        Ok(())
    }
}
