//! Frames that carry a client's cancel request to the other members. A load balancer may have sent
//! it to any of them.
//!
//! A frame is [`FIRST_BYTE`] and a ticket u64. The request adds the process i32 and its secret key;
//! the answer has no more. Earlier releases drop them.

use crate::shmem::cancels::{KEY_BYTES_MAX, Request};
use bytes::{Buf, BufMut, Bytes};

/// No other frame begins with this byte.
const FIRST_BYTE: u8 = 0xC3;

/// Whether a frame of a connection is about a cancel request.
#[must_use]
pub fn is_frame(bytes: &[u8]) -> bool {
    bytes.first() == Some(&FIRST_BYTE)
}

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
