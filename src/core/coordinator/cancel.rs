//! Frames that carry a client's cancel request to the other members. A load balancer may have sent
//! it to any of them.
//!
//! A frame is [`FIRST_BYTE`] and a ticket u64. The request adds the process i32 and its secret key;
//! the answer has no more.

use crate::gcs::side::Side;
use crate::ids::MemberId;
use crate::shmem::cancels::{Cancels, KEY_BYTES_MAX, Request};
use bytes::{Buf, BufMut, Bytes};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const FIRST_BYTE: u8 = Side::Cancel as u8;

/// Encodes a request, or without one the answer to it.
#[must_use]
pub fn encode(ticket: u64, request: Option<&Request>) -> Bytes {
    let mut out = vec![FIRST_BYTE];
    out.put_u64_le(ticket);
    if let Some(request) = request {
        out.put_i32_le(request.pid);
        out.put_slice(&request.key);
    }
    out.into()
}

/// Reverses [`encode`].
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<(u64, Option<Request>)> {
    let mut rest = bytes.strip_prefix(&[FIRST_BYTE])?;
    let ticket = rest.try_get_u64_le().ok()?;
    if rest.is_empty() {
        return Some((ticket, None));
    }
    let pid = rest.try_get_i32_le().ok()?;
    let key = (1..=KEY_BYTES_MAX)
        .contains(&rest.len())
        .then(|| rest.to_vec())?;
    Some((ticket, Some(Request { pid, key })))
}

/// Longest wait for the other members.
pub const TIMEOUT: Duration = Duration::from_secs(1);

/// Passes this server's requests on, and answers those of other members.
#[derive(Debug, Default)]
pub struct Forwarder {
    /// The number of requests at the last look.
    posted: u64,
    /// The requests that were sent on, and the members that have not answered.
    open: BTreeMap<u64, (Duration, BTreeSet<MemberId>)>,
    answers: Vec<(MemberId, Bytes)>,
}

impl Forwarder {
    /// Handles a frame of another member. A request that it returns must be served at once.
    pub fn frame(&mut self, from: MemberId, frame: &[u8]) -> Option<Request> {
        let (ticket, request) = decode(frame)?;
        if request.is_some() {
            self.answers.push((from, encode(ticket, None)));
        } else if let Some((_, left)) = self.open.get_mut(&ticket) {
            left.remove(&from);
        }
        request
    }

    /// Appends the frames for the `others`, and finishes the requests that they have answered.
    pub fn drain(
        &mut self,
        cancels: &Cancels,
        others: impl Iterator<Item = MemberId> + Clone,
        now: impl Fn() -> Duration,
        frames: &mut Vec<(MemberId, Bytes)>,
    ) {
        frames.append(&mut self.answers);
        let posted = cancels.posted();
        if std::mem::replace(&mut self.posted, posted) != posted {
            for (ticket, request) in cancels.open() {
                self.open.entry(ticket).or_insert_with(|| {
                    let frame = encode(ticket, Some(&request));
                    frames.extend(others.clone().map(|to| (to, frame.clone())));
                    (now(), others.clone().collect())
                });
            }
        }
        let over = self.open.extract_if(.., |_, (since, left)| {
            left.is_empty() || now() >= *since + TIMEOUT
        });
        over.for_each(|(ticket, _)| cancels.finish(ticket));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_and_its_answer_come_back_and_a_key_has_a_bound() {
        let request = |length| Request {
            pid: 7,
            key: vec![9; length],
        };
        assert_eq!(decode(&encode(5, None)), Some((5, None)));
        for length in [4, KEY_BYTES_MAX] {
            let sent = request(length);
            assert_eq!(decode(&encode(5, Some(&sent))), Some((5, Some(sent))));
        }
        for length in [0, KEY_BYTES_MAX + 1] {
            assert_eq!(decode(&encode(5, Some(&request(length)))), None);
        }
    }
}
