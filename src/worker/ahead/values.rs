//! Requests that include values of sequences.

use crate::pg::group_locks::with_table;
use crate::pg::guard::Result;
use crate::pg::{locks, sys};
use crate::process::membership;
use crate::worker::locks::locker::{LOCKER, run};
use crate::worker::{group_xid, sequence};
use pgr_core::ids::Gid;
use pgr_core::locks::ahead::{Ahead, Draw, Grant, SerialKey};
use pgr_core::locks::key::Space;
use pgr_core::session::locker::state::Asker;

pub(super) fn space(sequence: u32) -> Space {
    Space(sequence, membership::number())
}

/// Sends a request, extended so that the session then has `count` values of each sequence in
/// `wanted`. If a home has too few, its stock is refilled, and it is asked once more.
pub(super) fn ask(
    asker: Asker,
    request: Ahead,
    wanted: &[(u32, Option<SerialKey>)],
    count: usize,
) -> Result<Option<Grant>> {
    // Take the lock that nextval takes, which keeps a restart of the sequence away. If it is not
    // free, draw no values here, and let nextval wait for it.
    let mut sequences = Vec::new();
    for sequence in wanted {
        // Check the sequence again, because a long statement may have come near its end. The
        // privileges were checked before, so `true` skips that part.
        if locks::take_if_free(sequence.0, sys::RowExclusiveLock as i32)?
            && sequence::may_draw_ahead(sequence.0, true)?
        {
            sequences.push(*sequence);
        }
    }
    match sequences.first() {
        Some(&(first, _)) => group_xid::drawing(first, |in_line| {
            draw(asker, request, (&sequences, count), in_line)
        }),
        None => run(LOCKER.prefetch(asker, request)),
    }
}

/// `in_line` is the GID by which the session is in line for the first sequence, if it is.
fn draw(
    asker: Asker,
    mut request: Ahead,
    (sequences, count): (&[(u32, Option<SerialKey>)], usize),
    in_line: Option<Gid>,
) -> Result<Option<Grant>> {
    let draws = |after: Gid| {
        let draw = |&(oid, key): &(u32, Option<SerialKey>)| Draw {
            sequence: space(oid),
            count: count.saturating_sub(LOCKER.prefetched_values(space(oid)).len()) as u32,
            after,
            key,
        };
        let all = sequences.iter().map(draw);
        all.filter(|draw| draw.count > 0 && !LOCKER.has_borrowed_value(draw.sequence))
            .collect::<Vec<_>>()
    };
    let mut after = with_table(|table| table.stocks.last_set()).max(in_line.unwrap_or_default());
    request.draws = draws(after);
    let Some(grant) = run(LOCKER.prefetch(asker, request))? else {
        return Ok(None);
    };
    let is_answered = |draw: &Draw| grant.values.iter().any(|v| v.sequence == draw.sequence);
    for draw in draws(after).into_iter().filter(is_answered) {
        after = sequence::restock(draw.sequence.0, count as u32, true)?.unwrap_or(after);
    }
    let again = Ahead {
        draws: draws(after),
        ..Ahead::default()
    };
    run(LOCKER.prefetch(asker, again))?;
    Ok(Some(grant))
}
