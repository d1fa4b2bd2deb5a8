//! The tables in which a session takes its locks at once, because its statements had to begin again
//! there (`locks/ride.rs`).

/// After a loss, so many statements take the locks of that table. The pause doubles while further
/// losses follow soon after it.
const PAUSE_MIN: u64 = 4;
const PAUSE_MAX: u64 = 1024;
/// A loss within so many statements after a pause counts as soon.
const SOON: u64 = 8;
/// The session forgets the pause that ends first if there are more.
const TABLES_MAX: usize = 32;

#[derive(Clone, Copy, Debug)]
struct Pause {
    relation: u32,
    length: u64,
    /// Number of its last statement.
    end: u64,
}

/// The pauses of a session.
#[derive(Debug, Default)]
pub struct Backoff {
    /// Number of the current statement.
    now: u64,
    pauses: Vec<Pause>,
}

impl Backoff {
    /// No pauses.
    #[must_use]
    pub const fn new() -> Backoff {
        Backoff {
            now: 0,
            pauses: Vec::new(),
        }
    }

    /// Counts a statement that has locked rows.
    pub const fn count(&mut self) {
        self.now += 1;
    }

    /// Whether the current statement takes the locks of a relation at once.
    #[must_use]
    pub fn avoids(&self, relation: u32) -> bool {
        (self.pauses.iter()).any(|pause| pause.relation == relation && self.now <= pause.end)
    }

    /// Notes that the current statement has lost in a relation.
    pub fn lose(&mut self, relation: u32) {
        let last = self
            .pauses
            .extract_if(.., |p| p.relation == relation)
            .next();
        let length = match last.filter(|last| self.now <= last.end + SOON) {
            Some(last) => PAUSE_MAX.min(2 * last.length),
            None => PAUSE_MIN,
        };
        if self.pauses.len() == TABLES_MAX {
            self.pauses
                .sort_by_key(|pause| std::cmp::Reverse(pause.end));
            self.pauses.pop();
        }
        self.pauses.push(Pause {
            relation,
            length,
            end: self.now + length,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The losses of so many statements, of which those with these numbers would lose.
    fn losses(backoff: &mut Backoff, statements: u64, would_lose: impl Fn(u64) -> bool) -> u64 {
        let mut losses = 0;
        for number in 0..statements {
            if !backoff.avoids(7) && would_lose(number) {
                backoff.lose(7);
                losses += 1;
            }
            backoff.count();
        }
        losses
    }

    #[test]
    fn a_statement_that_always_loses_is_seldom_run_twice_and_a_rare_loss_is_soon_forgotten() {
        let mut backoff = Backoff::new();
        assert!(losses(&mut backoff, 10_000, |_| true) < 20);
        assert_eq!(losses(&mut backoff, 2 * PAUSE_MAX, |_| false), 0);
        assert_eq!(losses(&mut backoff, PAUSE_MIN, |number| number == 0), 1);
        assert!(backoff.avoids(7) && !backoff.avoids(8));
        backoff.count();
        assert!(!backoff.avoids(7));
    }

    #[test]
    fn losses_in_many_tables_take_no_more_memory() {
        let mut backoff = Backoff::new();
        for relation in 0..1000 {
            backoff.count();
            backoff.lose(relation);
            assert!(backoff.avoids(relation) && backoff.pauses.len() <= TABLES_MAX);
        }
    }
}
