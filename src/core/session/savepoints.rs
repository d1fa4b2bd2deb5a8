//! Which part of the changeset belongs to which open subtransaction.
//!
//! A mark is set when a subtransaction first captures something. So a subtransaction that writes
//! nothing costs nothing. A loop of 100,000 subtransactions that write one row each keeps at most
//! one mark per nesting level.

/// Number of the top-level transaction, PostgreSQL's `TopSubTransactionId`. Subtransactions have
/// higher numbers than their parents.
pub const TOP: u32 = 1;

/// Marks of the open subtransactions, outermost first.
#[derive(Debug)]
pub struct Savepoints<M> {
    stack: Vec<(u32, M)>,
}

impl<M: Copy> Savepoints<M> {
    /// Without any mark.
    #[must_use]
    pub const fn new() -> Savepoints<M> {
        Savepoints { stack: Vec::new() }
    }

    /// To be called before subtransaction `current` captures something. `mark` returns the current
    /// end of the changeset.
    pub fn before_capture(&mut self, current: u32, mark: impl FnOnce() -> M) {
        if current != TOP && self.stack.last().is_none_or(|top| top.0 != current) {
            self.stack.push((current, mark()));
        }
    }

    /// Subtransaction `ended` was released. What it captured now belongs to `parent`.
    pub fn released(&mut self, ended: u32, parent: u32) {
        if let Some((_, mark)) = self.pop_from(ended) {
            self.before_capture(parent, || mark);
        }
    }

    /// Subtransaction `ended` was rolled back. Returns where to cut the changeset, if it captured
    /// anything.
    pub fn rolled_back(&mut self, ended: u32) -> Option<M> {
        self.pop_from(ended).map(|(_, mark)| mark)
    }

    /// Whether a subtransaction or one of its children has a mark.
    pub fn has_any_since(&self, id: u32) -> bool {
        self.stack.last().is_some_and(|(of, _)| *of >= id)
    }

    /// All marks, outermost first.
    pub fn open(&self) -> impl Iterator<Item = M> {
        self.stack.iter().map(|(_, mark)| *mark)
    }

    /// Removes all marks at the end of the transaction.
    pub fn clear(&mut self) {
        self.stack.clear();
    }

    /// Removes the marks of `ended` and its children. Returns the outermost of them.
    fn pop_from(&mut self, ended: u32) -> Option<(u32, M)> {
        let mut last = None;
        while self.stack.last().is_some_and(|top| top.0 >= ended) {
            last = self.stack.pop();
        }
        last
    }
}

impl<M: Copy> Default for Savepoints<M> {
    fn default() -> Self {
        Self::new()
    }
}

/// How many truncations are remembered.
const CUTS_MAX: usize = 32;

/// Tells which keys of the writeset are still there after rollbacks to savepoints. A key that was
/// appended before the savepoint need not be appended again.
#[derive(Debug)]
pub struct KeyTruncations {
    /// Incremented by each new changeset and by each truncation.
    number: u64,
    /// `number` when the current changeset began.
    begun: u64,
    /// For each truncation, `number` and how many keys were left. Both ascend: an earlier
    /// truncation that left more keys is removed, because the later one covers it.
    cuts: Vec<(u64, u32)>,
}

/// When and where a key was appended. The default is a key that was never appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KeyStamp {
    number: u64,
    /// How many keys there were, up to and including this one.
    keys: u32,
}

impl KeyTruncations {
    /// Without a changeset.
    #[must_use]
    pub const fn new() -> KeyTruncations {
        KeyTruncations {
            number: 1,
            begun: 1,
            cuts: Vec::new(),
        }
    }

    /// A new changeset begins.
    pub fn begin(&mut self) {
        self.number += 1;
        self.begun = self.number;
        self.cuts.clear();
    }

    /// A rollback has left this many keys.
    pub fn cut(&mut self, keys: u32) {
        self.number += 1;
        while self.cuts.last().is_some_and(|last| last.1 >= keys) {
            self.cuts.pop();
        }
        self.cuts.push((self.number, keys));
        if self.cuts.len() > CUTS_MAX {
            // Merge the two oldest truncations: as late as the second, as deep as the first. A key
            // that is still there may then count as gone, and is appended again.
            let (_, deepest) = self.cuts.remove(0);
            self.cuts[0].1 = deepest;
        }
    }

    /// Place of the last of `keys` keys, or of a key known to be among them.
    #[must_use]
    pub fn place(&self, keys: u32) -> KeyStamp {
        let number = self.number;
        KeyStamp { number, keys }
    }

    /// Whether the key at `place` is still there.
    #[must_use]
    pub fn keeps(&self, place: KeyStamp) -> bool {
        let first = self.cuts.iter().find(|cut| cut.0 > place.number);
        place.number >= self.begun && first.is_none_or(|cut| place.keys <= cut.1)
    }
}

impl Default for KeyTruncations {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A changeset reduced to its length.
    struct Model {
        marks: Savepoints<usize>,
        entries: Vec<u32>,
    }

    impl Model {
        fn new() -> Model {
            Model {
                marks: Savepoints::new(),
                entries: Vec::new(),
            }
        }
        fn capture(&mut self, sub: u32, what: u32) {
            let len = self.entries.len();
            self.marks.before_capture(sub, || len);
            self.entries.push(what);
        }
        fn rollback(&mut self, sub: u32) {
            if let Some(len) = self.marks.rolled_back(sub) {
                self.entries.truncate(len);
            }
        }
    }

    #[test]
    fn a_rollback_removes_exactly_what_the_subtransaction_and_its_children_did() {
        let mut m = Model::new();
        m.capture(TOP, 10);
        m.capture(2, 20);
        m.capture(3, 30);
        m.marks.released(3, 2);
        m.capture(4, 40);
        m.rollback(4);
        assert_eq!(m.entries, [10, 20, 30]);
        m.rollback(2);
        assert_eq!(m.entries, [10]);
    }

    #[test]
    fn a_child_released_into_a_parent_without_captures_goes_with_the_parent() {
        let mut m = Model::new();
        m.capture(TOP, 10);
        m.capture(3, 30); // 2 is its parent and captured nothing
        m.marks.released(3, 2);
        m.capture(2, 20);
        m.rollback(2);
        assert_eq!(m.entries, [10]);
    }

    #[test]
    fn released_into_the_top_level_it_stays() {
        let mut m = Model::new();
        m.capture(2, 20);
        m.marks.released(2, TOP);
        m.capture(3, 30);
        m.rollback(3);
        assert_eq!(m.entries, [20]);
    }

    #[test]
    fn a_rollback_of_one_that_captured_nothing_removes_nothing() {
        let mut m = Model::new();
        m.capture(2, 20);
        m.rollback(3);
        assert_eq!(m.entries, [20]);
    }

    #[test]
    fn a_loop_of_many_keeps_one_mark() {
        let mut m = Model::new();
        for sub in 3..100_000 {
            m.capture(sub, sub);
            m.marks.released(sub, 2);
            assert!(m.marks.stack.len() <= 1);
        }
        m.rollback(2);
        assert!(m.entries.is_empty());
    }

    #[test]
    fn a_loop_of_many_says_once_what_was_said_before_it() {
        let mut cuts = KeyTruncations::new();
        let said = cuts.place(1);
        for keys in 1..100_000 {
            cuts.cut(keys);
            assert!(cuts.keeps(said));
            assert!(cuts.cuts.len() <= CUTS_MAX);
        }
        cuts.cut(0);
        assert!(!cuts.keeps(said));
    }

    proptest! {
        /// A changeset reduced to the numbers of its keys. Each step appends a key, truncates it,
        /// or begins a new one.
        #[test]
        fn a_key_is_there_or_counts_as_gone(steps in prop::collection::vec((0..8u8, 0..20usize), 1..200)) {
            let mut cuts = KeyTruncations::new();
            let (mut keys, mut places) = (Vec::new(), Vec::new());
            let mut rollbacks = 0;
            for (step, at) in steps {
                match step {
                    0 => {
                        keys.clear();
                        cuts.begin();
                        rollbacks = 0;
                    }
                    1 | 2 => {
                        keys.truncate(at);
                        cuts.cut(keys.len() as u32);
                        rollbacks += 1;
                    }
                    _ => {
                        keys.push(places.len());
                        places.push(cuts.place(keys.len() as u32));
                    }
                }
                for (key, place) in places.iter().enumerate() {
                    let there = keys.contains(&key);
                    prop_assert!(there || !cuts.keeps(*place), "key {} counts as there", key);
                    prop_assert!(!there || cuts.keeps(*place) || rollbacks > CUTS_MAX, "key {}", key);
                }
            }
            prop_assert!(!cuts.keeps(KeyStamp::default()));
        }
    }
}
