//! Sequences, as called by sequence.c.

use crate::pg::guard::boundary;
use crate::pg::relation::Handle;
use crate::pg::sys;
use crate::process::membership;
use crate::worker::{ahead, sequence};
use pgr_core::sequence::State;

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_nextval(rel: sys::Relation) -> i64 {
    // SAFETY: the relation is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    boundary(|| ahead::before_nextval(rel).and_then(|()| sequence::nextval(rel)))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_setval(rel: sys::Relation, last: i64, called: bool) {
    // SAFETY: the relation is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    boundary(|| sequence::setval(rel, State { last, called }));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_sequence_replaced(rel: sys::Relation) {
    // SAFETY: the relation is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    boundary(|| sequence::restarted(rel));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_sequence_position(
    rel: sys::Relation,
    last: &mut i64,
    called: &mut bool,
) {
    // SAFETY: the sequence is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    replace(boundary(|| sequence::position(rel, *last)), last, called);
}

fn replace(state: Option<State>, last: &mut i64, called: &mut bool) {
    if let Some(state) = state {
        (*last, *called) = (state.last, state.called);
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_do_show_sequence(rel: sys::Relation, last: &mut i64, called: &mut bool) {
    // SAFETY: the sequence is open during this call.
    let rel = unsafe { Handle::from_raw(rel) };
    boundary(crate::utility::classify::stale_reads::check_outside_executor);
    if membership::enabled() {
        replace(boundary(|| sequence::shown(rel)), last, called);
    }
}
