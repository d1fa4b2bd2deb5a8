//! `ALTER DATABASE ... SET REPLICATION GCS`, between its session and the coordinator. Only one
//! session runs it at a time.

use super::members::Text;
use super::sync::{Array, AtomicU32, AtomicU64, Ordering};
use crate::ids::MemberId;
use crate::limits::{MEMBERS_MAX, SWAP_TEXT_BYTES_MAX};
use std::collections::BTreeMap;

/// How far the statement is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SwapStage {
    /// No session waits.
    Idle,
    /// Set by the session, after the settings.
    Asked,
    /// All members can use them.
    Prepared,
    /// Set by the session, which can't be cancelled any more.
    Decided,
    /// Nothing changes. The answer says why.
    Refused,
    /// The group has moved. The answer lists the members that have not yet.
    Switched,
    /// The group may or may not move.
    Unknown,
}

const STAGES: [SwapStage; 7] = [
    SwapStage::Idle,
    SwapStage::Asked,
    SwapStage::Prepared,
    SwapStage::Decided,
    SwapStage::Refused,
    SwapStage::Switched,
    SwapStage::Unknown,
];

type LongText = Text<{ SWAP_TEXT_BYTES_MAX / 8 }>;

/// The request and its answer.
#[repr(C)]
#[derive(Debug, Default)]
pub struct SwapRequest {
    /// Number of the request, above a byte with its stage. So no answer reaches a later request.
    state: AtomicU64,
    /// Ends with 0, unless it is full.
    members: Array<AtomicU32, MEMBERS_MAX>,
    settings: Array<LongText, MEMBERS_MAX>,
    /// Written by the coordinator before the stage.
    pub answer: LongText,
}

impl SwapRequest {
    /// Number and stage of the last request.
    #[must_use]
    pub fn state(&self) -> (u64, SwapStage) {
        let state = self.state.load(Ordering::SeqCst);
        (state >> 8, STAGES[(state & 0xff) as usize])
    }

    /// Begins the next request.
    pub fn ask(&self, settings: &BTreeMap<MemberId, String>) {
        // If the coordinator still reads the settings of the last request, nobody decides for what
        // it has read.
        self.end();
        let mut settings = settings.iter();
        for (member, text) in self.members.iter().zip(&self.settings) {
            let (id, setting) = settings
                .next()
                .map_or((0, ""), |(id, setting)| (id.0, setting));
            member.store(id.into(), Ordering::Relaxed);
            text.set(setting);
        }
        self.state
            .store(pack(self.state().0 + 1, SwapStage::Asked), Ordering::SeqCst);
    }

    /// What the session has asked for.
    #[must_use]
    pub fn settings(&self) -> BTreeMap<MemberId, String> {
        let members = self
            .members
            .iter()
            .map(|m| MemberId(m.load(Ordering::Relaxed) as u16));
        members
            .take_while(|member| member.0 != 0)
            .zip(self.settings.iter().map(Text::get))
            .collect()
    }

    /// Goes to another stage, unless the state has changed since it was read.
    pub fn advance(&self, (number, from): (u64, SwapStage), to: SwapStage) {
        let (from, to) = (pack(number, from), pack(number, to));
        let _ = self
            .state
            .compare_exchange(from, to, Ordering::SeqCst, Ordering::SeqCst);
    }

    /// The session waits no more.
    pub fn end(&self) {
        self.state.fetch_and(!0xff, Ordering::SeqCst);
    }
}

fn pack(number: u64, stage: SwapStage) -> u64 {
    number << 8 | stage as u64
}
