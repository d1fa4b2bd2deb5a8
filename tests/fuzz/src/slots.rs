//! Requests about failover slots, which are also applied, and the stored form of a slot. The first
//! byte of an input says which of the two follows.

use crate::pins::decoded;
use pgr_core::codec::Codec;
use pgr_core::failover::registry::{self, Hold, NO_TWO_PHASE, Request, Slot};
use pgr_core::ids::{Gid, MemberId};

const REQUESTS: u8 = 0;
const SLOT: u8 = 1;

pub fn check(input: &[u8]) -> bool {
    match input {
        [REQUESTS, bytes @ ..] => decoded::<Vec<Request>>(bytes).map(apply).is_some(),
        [SLOT, bytes @ ..] => decoded::<Slot>(bytes).is_some(),
        _ => false,
    }
}

fn apply(requests: Vec<Request>) {
    let mut slots = Vec::new();
    for (at, request) in (1..).map(Gid).zip(requests) {
        registry::apply(&mut slots, &[request], MemberId(1), at);
    }
    assert_eq!(Codec::decoded(&slots.encoded()), Some(slots));
}

pub fn seeds() -> Vec<Vec<u8>> {
    let (id, stale) = (Gid(1), Hold::NONE);
    let requests = vec![
        Request::Announce {
            name: b"orders".to_vec(),
            database: 0,
            plugin: b"pgoutput".to_vec(),
            former_lsn: 0,
        },
        Request::Create {
            id,
            confirmed: id,
            two_phase: NO_TWO_PHASE,
        },
        Request::TwoPhase { id, from: id },
        Request::Confirm { id, gid: Gid(3) },
        Request::Release { id, hold: stale },
        Request::Take { id, stale },
        Request::Drop { id, stale },
    ];
    vec![
        [vec![REQUESTS], requests.encoded()].concat(),
        [vec![SLOT], Slot::default().encoded()].concat(),
    ]
}
