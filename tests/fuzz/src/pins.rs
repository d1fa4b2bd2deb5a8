//! Steps of prepared transactions, and the pins of a checkpoint. The first byte of an input says
//! which of the two follows.

use crate::allocation::at_most;
use pgr_core::certifier::pins::{PinStep, Pins};
use pgr_core::codec::Codec;
use std::fmt::Debug;

const STEP: u8 = 0;
const PINS: u8 = 1;
/// Pins are kept twice, and a tree begins with a whole node.
const BYTES_PER_BYTE_MAX: usize = 64;

pub fn check(input: &[u8]) -> bool {
    match input {
        [STEP, bytes @ ..] => decoded::<PinStep>(bytes)
            .inspect(|step| assert_eq!(step.encoded(), bytes))
            .is_some(),
        [PINS, bytes @ ..] => decoded::<Pins>(bytes).is_some(),
        _ => false,
    }
}

pub(crate) fn decoded<T: Codec + PartialEq + Debug>(bytes: &[u8]) -> Option<T> {
    let value = at_most(BYTES_PER_BYTE_MAX * bytes.len(), || T::decoded(bytes))?;
    assert_eq!(T::decoded(&value.encoded()).as_ref(), Some(&value));
    Some(value)
}

pub fn seeds() -> Vec<Vec<u8>> {
    let name = b"transfer 1".to_vec();
    let steps = [
        PinStep::Prepare {
            name: name.clone(),
            owner: b"bank".to_vec(),
            limit: 10,
            locks: Vec::new(),
        },
        PinStep::Decide {
            name,
            commits: true,
        },
        PinStep::Hold { xid: 7 },
        PinStep::Use {},
        PinStep::Release { xid: 7 },
    ];
    let mut seeds: Vec<_> = (steps
        .iter()
        .map(|step| [vec![STEP], step.encoded()].concat()))
    .collect();
    seeds.push([vec![PINS], Pins::default().encoded()].concat());
    seeds
}
