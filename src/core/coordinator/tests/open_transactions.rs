//! Large transactions beside checkpoints.

use super::ahead::{OF, deliver_fragment, enveloped, large};
use super::bench::*;
use crate::certifier::replicated::Replicated;
use crate::certifier::reports::Report;
use crate::changeset::fragment::FragmentsOf;
use crate::coordinator::message::{self};
use crate::coordinator::{Effect, Event, GcsCommand};
use crate::ids::{Gid, Incarnation, MessageId};

#[test]
fn a_checkpoint_has_the_open_transactions_and_names_their_oldest_entry() {
    let mut b = Bench::online();
    let (fragments, changeset) = large(OTHER, Incarnation(1), OF, 30);
    let (seq, index) = (b.seq + 1, b.index + 1);
    (1..)
        .zip(fragments)
        .for_each(|(n, f)| deliver_fragment(&mut b, n, f));
    let last = b.effects.iter().rev().find_map(|effect| match effect {
        Effect::Gcs(GcsCommand::Checkpoint {
            state, refers_to, ..
        }) => Some((state.clone(), *refers_to)),
        _ => None,
    });
    let (state, refers_to) = last.expect("a checkpoint");
    assert_eq!(refers_to, Some(index));
    let restored = Replicated::decode(&state, &PARAMETERS).expect("a state");
    assert_eq!(restored.encode(), state);
    let fragments = restored.by_first_fragment(seq).expect("it is open");
    assert_eq!(fragments.places.len() as u64, restored.seq - seq + 1);
    let [open] = restored.open()[..] else {
        panic!("one transaction")
    };
    assert!(open.kept < open.bytes && open.kept > open.bytes / 2);
    b.deliver_changeset(OTHER, Incarnation(1), changeset);
    assert_eq!(b.core.replicated.last_gid(), Gid(1));
}

#[test]
fn neither_their_number_nor_their_size_ends_large_transactions() {
    let mut b = Bench::online();
    let count = 2 * PARAMETERS.open.transactions as u32;
    for worker in 0..count {
        let of = FragmentsOf { worker, ..OF };
        let (fragments, _) = large(OTHER, Incarnation(1), of, 2);
        fragments
            .into_iter()
            .for_each(|f| deliver_fragment(&mut b, 1, f));
    }
    let open = b.core.replicated.open();
    assert_eq!(open.len(), count as usize);
    assert!(open[0].kept > PARAMETERS.open.all);
}

#[test]
fn the_origin_learns_that_its_transaction_has_ended_for_lack_of_room() {
    let mut b = Bench::online();
    let (mut fragments, _) = large(ME, LIFE, OF, 1);
    b.step(Event::Fragment {
        database: 0,
        worker: OF.worker,
        ticket: OF.ticket,
        fragment: fragments.remove(0).into(),
    });
    b.deliver_own();
    let first = b.seq;
    let (theirs, _) = large(OTHER, Incarnation(1), OF, 1);
    let id = MessageId {
        member: OTHER,
        incarnation: Incarnation(1),
        number: 1,
    };
    b.deliver(id, enveloped(&theirs[0]));
    // Two members may ask for the same end.
    (0..2).for_each(|_| b.deliver(id, message::no_room(Report::default(), first)));
    let told = |effect: &&Effect| matches!(effect, Effect::DroppedForRoom(OF));
    assert_eq!(b.effects.iter().filter(told).count(), 1);
    let open = b.core.replicated.open();
    assert_eq!(Vec::from_iter(open.iter().map(|t| t.member)), [OTHER]);
}
