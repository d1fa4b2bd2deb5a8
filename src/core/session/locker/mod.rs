//! How a session asks for the group's locks, prefetches and releases them (`src/core/locks`).
//!
//! The session takes the group's lock first, then waits until its member shows the GID of the
//! grant, and then takes the lock of its server. In any other order it could block the helper that
//! it waits for.
//!
//! What may wait is `async`, so that the same code serves two drivers. The server's [`Backend`]
//! sleeps in its waits, and its futures are ready at the first poll. That of `tests/sim` yields in
//! them, so that other sessions, messages and faults come in between.
//!
//! A FATAL error ends a process in the middle of a wait. So all that must be released is in the
//! [`State`] or in the lock table before a wait begins, and [`Locker::leave`] finds it there.

mod asking;
mod audit;
pub mod backend;
mod ending;
mod fencing;
mod loans;
mod objects;
mod patience;
mod prefetch;
mod put_off;
mod refusals;
mod rows;
pub mod state;
mod values;

pub use asking::{Outcome, search_again};
pub use objects::has_remote_locks;
pub use values::Drawn;

use backend::Backend;
use state::State;

/// The session's side of the group's locks. All its state is in the backend.
#[derive(Clone, Debug)]
pub struct Locker<B>(pub B);

impl<B: Backend> Locker<B> {
    fn with<T>(&self, body: impl FnOnce(&mut State) -> T) -> T {
        self.0.with_state(body)
    }
}
