//! Finds the rows that only one of two members has, by a merge of sorted lines `key <tab> row`.

use std::iter::Peekable;

/// Most differing rows that are reported for one table and pair of members.
const DIFFERENCES_SHOWN: usize = 10;

/// The lines of a second member. The caller brings those of the first, so that one reading of them
/// serves for all others.
pub(super) struct Merge<'t, I: Iterator> {
    table: &'t str,
    members: (usize, usize),
    lines: Peekable<I>,
    shown: Vec<String>,
    more: u64,
}

impl<'t, E, I: Iterator<Item = Result<Vec<u8>, E>>> Merge<'t, I> {
    pub fn new(table: &'t str, members: (usize, usize), lines: I) -> Self {
        Self {
            table,
            members,
            lines: lines.peekable(),
            shown: Vec::new(),
            more: 0,
        }
    }

    /// Takes the first member's next line.
    pub fn expect(&mut self, line: &[u8]) -> Result<(), E> {
        let is_due = |own: &I::Item| !own.as_deref().is_ok_and(|own| own > line);
        while let Some(own) = self.lines.next_if(is_due).transpose()? {
            if own == line {
                return Ok(());
            }
            self.only_on(self.members.1, &own);
        }
        self.only_on(self.members.0, line);
        Ok(())
    }

    /// Returns the differences, after the first member's last line.
    pub fn finish(mut self) -> Result<Vec<String>, E> {
        while let Some(own) = self.lines.next().transpose()? {
            self.only_on(self.members.1, &own);
        }
        let (table, (first, second), more) = (self.table, self.members, self.more);
        if more > 0 {
            self.shown.push(format!(
                "table {table}: {more} more differences between members {first} and {second}"
            ));
        }
        Ok(self.shown)
    }

    fn only_on(&mut self, holder: usize, line: &[u8]) {
        if self.shown.len() == DIFFERENCES_SHOWN {
            self.more += 1;
            return;
        }
        let line = String::from_utf8_lossy(line);
        let (key, row) = line.split_once('\t').unwrap_or_default();
        let label = if key.is_empty() { "" } else { " key " };
        let (table, (first, second)) = (self.table, self.members);
        self.shown.push(format!(
            "table {table}{label}{key}: only member {holder} of members {first} and {second} has {row}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a row without a key, and `!` an error.
    fn merged(first: &str, second: &str) -> Result<Vec<String>, ()> {
        let line = |row| (row != b'!').then(|| vec![b'\t', row]).ok_or(());
        let mut merge = Merge::new("t", (1, 2), second.bytes().map(line));
        first
            .bytes()
            .try_for_each(|row| merge.expect(&line(row)?))?;
        merge.finish()
    }

    #[test]
    fn each_surplus_row_is_named_with_its_holder() {
        let only =
            |(holder, row)| format!("table t: only member {holder} of members 1 and 2 has {row}");
        assert_eq!(merged("abb", "abb"), Ok(vec![]));
        let found = [(2, 'a'), (1, 'b'), (2, 'c'), (1, 'd'), (2, 'e')];
        assert_eq!(merged("bbcd", "abcce"), Ok(found.map(only).into()));
        let many = merged("abcdefghijkl", "").expect("no error");
        assert_eq!(
            many[10..],
            ["table t: 2 more differences between members 1 and 2"]
        );
    }

    #[test]
    fn an_error_is_not_taken_for_the_end() {
        assert_eq!(merged("ab", "a!"), Err(()));
        assert_eq!(merged("a", "a!"), Err(()));
    }
}
