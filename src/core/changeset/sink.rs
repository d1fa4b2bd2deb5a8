//! Storage for the bytes of a changeset under construction.

use std::ops::Range;

/// The sink has no room for the bytes. It has kept its previous content, without any of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Full;

/// Storage that grows: a `Vec` in a session, and blocks of the imessage pool between processes.
pub trait Sink {
    /// Appends all bytes or none.
    fn append(&mut self, bytes: &[u8]) -> Result<(), Full>;
    /// Number of bytes.
    fn len(&self) -> usize;
    /// Whether there are no bytes.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// Drops all bytes after `len`, which must not exceed the current length.
    fn truncate(&mut self, len: usize);
    /// Replaces the content by `bytes`. They must not be longer than the content, so there is
    /// always room.
    fn replace(&mut self, bytes: &[u8]);
    /// Calls `visit` with all bytes in order, in pieces.
    fn each(&self, visit: &mut dyn FnMut(&[u8]));
    /// Calls `visit` with the bytes of a range in order, in pieces.
    fn each_of(&self, range: Range<usize>, visit: &mut dyn FnMut(&[u8])) {
        let mut at = 0;
        self.each(&mut |piece| {
            let end = at + piece.len();
            let wanted = range.start.clamp(at, end) - at..range.end.clamp(at, end) - at;
            at = end;
            if !wanted.is_empty() {
                visit(&piece[wanted]);
            }
        });
    }
}

impl Sink for Vec<u8> {
    fn append(&mut self, bytes: &[u8]) -> Result<(), Full> {
        self.try_reserve(bytes.len()).map_err(|_| Full)?;
        self.extend_from_slice(bytes);
        Ok(())
    }
    fn len(&self) -> usize {
        Vec::len(self)
    }
    fn truncate(&mut self, len: usize) {
        Vec::truncate(self, len);
    }
    fn replace(&mut self, bytes: &[u8]) {
        assert!(bytes.len() <= Vec::len(self), "only shorter");
        self.clear();
        self.extend_from_slice(bytes);
    }
    fn each(&self, visit: &mut dyn FnMut(&[u8])) {
        visit(self);
    }
}

/// Copies the bytes after `from` to another, empty sink. Copies all of them or none.
pub(super) fn copy_from<S: Sink>(sink: &S, from: usize, to: &mut S) -> Result<(), Full> {
    let mut result = Ok(());
    sink.each_of(from..sink.len(), &mut |piece| {
        result = result.and_then(|()| to.append(piece));
    });
    if result.is_err() {
        to.truncate(0);
    }
    result
}
