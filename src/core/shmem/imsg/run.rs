//! A run: several changesets for one helper, in one chain and one imessage. Most changesets have a
//! small part of a block.

use super::message::ApplyRequest;
use crate::changeset::outline::Outline;
use crate::changeset::sink::{Full, Sink};
use crate::ids::{Gid, MemberId};
use bytes::{Buf, BufMut, Bytes};

/// Bytes before each changeset: its GID, the GID that it depends on, its time, its origin, its
/// outline and its length.
pub const HEADER_BYTES: usize = 8 + 8 + 8 + 2 + 8 + 4;

/// Appends a changeset to a run. After an error the run is of no use.
pub fn append(run: &mut impl Sink, request: &ApplyRequest<Bytes>) -> Result<(), Full> {
    let mut header = [0; HEADER_BYTES];
    let mut rest = &mut header[..];
    rest.put_u64_ne(request.gid.0);
    rest.put_u64_ne(request.depends_on.0);
    rest.put_i64_ne(request.time);
    rest.put_u16_ne(request.origin.0);
    rest.put_u64_ne(request.outline.to_bits());
    rest.put_u32_ne(request.changeset.len() as u32);
    run.append(&header)?;
    run.append(&request.changeset)
}

/// Takes the first changeset off a run, without a copy. `None` at its end.
///
/// # Panics
/// If [`append`] has not written the bytes.
pub fn take(run: &mut Bytes) -> Option<ApplyRequest<Bytes>> {
    run.has_remaining().then(|| {
        let (gid, depends_on) = (Gid(run.get_u64_ne()), Gid(run.get_u64_ne()));
        let (time, origin) = (run.get_i64_ne(), MemberId(run.get_u16_ne()));
        let outline = Outline::from_bits(run.get_u64_ne());
        let length = run.get_u32_ne();
        ApplyRequest {
            gid,
            depends_on,
            time,
            origin,
            outline,
            changeset: run.split_to(length as usize),
        }
    })
}

#[cfg(all(test, not(pgr_loom), not(miri)))]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_run_gives_its_changesets_in_order(all: Vec<(u64, u64, u16, Vec<u8>)>) {
            let request = |(gid, depends_on, origin, bytes)| ApplyRequest {
                gid: Gid(gid),
                depends_on: Gid(depends_on),
                time: !gid as i64,
                origin: MemberId(origin),
                outline: Outline::from_bits(gid ^ depends_on),
                changeset: Bytes::from(bytes),
            };
            let sent: Vec<_> = all.into_iter().map(request).collect();
            let mut run = Vec::new();
            for request in &sent {
                append(&mut run, request).expect("room");
            }
            let mut run = Bytes::from(run);
            prop_assert_eq!(std::iter::from_fn(|| take(&mut run)).collect::<Vec<_>>(), sent);
        }
    }
}
