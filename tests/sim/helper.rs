//! A helper's process: what it was given, and what it is at.

use crate::database::Owner;
use crate::model::{self, Change};
use bytes::Bytes;
use pgr_core::changeset::fragment::{Counted, fragment_head};
use pgr_core::ids::Gid;
use pgr_core::limits::HELPER_RUN_MAX;
use pgr_core::shmem::imsg::message::{self, ToHelper};
use pgr_core::xact_log::log::TOGETHER_MAX;
use std::collections::VecDeque;

/// A helper process.
pub struct Helper {
    number: u32,
    /// The coordinator knows this process. What it sent before was for another one.
    pub known: bool,
    /// What it was given and has not committed.
    pub requests: VecDeque<ApplyRequest>,
    pub attempt: Option<Attempt>,
    /// Of its requests, from the first on, this many are applied one by one.
    pub alone: usize,
    /// Fragments that it has of its streamed transaction.
    streamed: u32,
}

/// A changeset to be applied.
pub struct ApplyRequest {
    pub gid: Gid,
    pub depends_on: Gid,
    pub changes: Vec<Change>,
    /// Fragments that it waits for, in front of the other changes.
    pub fragments: VecDeque<(u32, Counted)>,
    /// Of the changeset itself.
    rest: Vec<Change>,
    has_only_rows: bool,
}

/// A transaction that is under way.
pub struct Attempt {
    /// It commits this many of the helper's requests, from the first on.
    pub length: usize,
    /// It is at work on this one of them.
    pub at: usize,
    /// Changes of that one which are done.
    pub applied: usize,
    /// What its snapshot shows.
    pub shown: Gid,
    /// Somebody with a lower GID needs what it has locked.
    pub abort_requested: bool,
}

impl Helper {
    pub fn new(number: u32) -> Helper {
        Helper {
            number,
            known: false,
            requests: VecDeque::new(),
            attempt: None,
            alone: 0,
            streamed: 0,
        }
    }

    /// Work; the fragment that it needs first, if any.
    pub fn give(&mut self, message: &message::ApplyRequest<Bytes>) -> Option<u32> {
        let gid = message.gid;
        let last = self
            .requests
            .back()
            .map_or(Gid::ZERO, |request| request.gid);
        assert!(
            last < gid,
            "helper {} is at GID {last} and gets GID {gid}",
            self.number
        );
        assert!(
            self.requests.len() < HELPER_RUN_MAX && (self.number > 0 || self.requests.is_empty()),
            "helper {} gets more than it may",
            self.number
        );
        let (_, fragments, rest) = model::decode(&message.changeset);
        assert!(
            !message.outline.has_only_rows() || fragments.is_empty(),
            "GID {gid} has fragments, and its helper is told that it has only rows"
        );
        let mut request = ApplyRequest {
            gid,
            depends_on: message.depends_on,
            changes: Vec::new(),
            has_only_rows: fragments.is_empty(),
            fragments: (0..).zip(fragments).collect(),
            rest,
        };
        assert!(
            request.has_only_rows && self.requests.iter().all(|request| request.has_only_rows)
                || self.requests.is_empty(),
            "helper {} gets GID {gid} and something else, and waits for fragments of one",
            self.number
        );
        let wants = request.wants();
        self.requests.push_back(request);
        wants
    }

    /// What it is told of a transaction that it may apply as a stream, of which it only takes and
    /// reads the fragments; which it wants then. `None`: it stops.
    pub fn stream(&mut self, message: &ToHelper<Bytes>) -> Option<u32> {
        assert!(
            self.requests.is_empty(),
            "helper {} is busy and is told {message:?}",
            self.number
        );
        match message {
            ToHelper::StreamBegin { .. } => {
                self.streamed = 0;
                Some(0)
            }
            ToHelper::StreamFragment {
                nth,
                bytes,
                fragment,
                ..
            } => {
                assert_eq!(
                    *nth, self.streamed,
                    "helper {} did not ask for it",
                    self.number
                );
                self.streamed += 1;
                let number = fragment_head(fragment).expect("a fragment").number;
                let bytes = *bytes;
                model::decode_fragment(fragment, Counted { number, bytes });
                Some(nth + 1)
            }
            _ => None,
        }
    }

    /// A fragment that it asked for, perhaps when it was at something else; the next that it needs.
    pub fn fragment(&mut self, gid: Gid, nth: u32, fragment: &[u8]) -> Option<u32> {
        let request = self
            .requests
            .iter_mut()
            .find(|request| request.gid == gid)?;
        if let Some((_, counted)) = request.fragments.pop_front_if(|f| f.0 == nth) {
            request
                .changes
                .extend(model::decode_fragment(fragment, counted));
        }
        request.wants()
    }

    pub fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }

    pub fn owner(&self) -> Owner {
        Owner::Helper(self.number)
    }

    /// How many of its requests, from the first on, may be applied together: those of consecutive
    /// GIDs that have only changes of rows (`src/apply/batch.rs`).
    pub fn length(&self) -> usize {
        let mut length = 0;
        for request in &self.requests {
            let follows = length == 0 || request.gid == self.requests[length - 1].gid.next();
            if !request.has_only_rows || !follows {
                break;
            }
            length += 1;
        }
        length.clamp(1, TOGETHER_MAX)
    }

    /// The first and the last GID of the transaction that is under way; the first is its place when
    /// others meet it.
    pub fn positions(&self) -> Option<(Gid, Gid)> {
        let attempt = self.attempt.as_ref()?;
        Some((self.requests[0].gid, self.requests[attempt.length - 1].gid))
    }

    /// What the transaction that is under way has done so far.
    pub fn done(&self) -> Vec<Change> {
        let Some(attempt) = &self.attempt else {
            return Vec::new();
        };
        let whole = self.requests.iter().take(attempt.at);
        let mut done: Vec<Change> = whole.flat_map(|request| request.changes.clone()).collect();
        if attempt.at < attempt.length {
            done.extend(&self.requests[attempt.at].changes[..attempt.applied]);
        }
        done
    }

    /// Drops up to so many requests behind the transaction that is under way; the first and the
    /// last GID of them.
    pub fn drop_behind(&mut self, most: usize) -> Option<(Gid, Gid)> {
        let from = self.attempt.as_ref()?.length;
        let until = self.requests.len().min(from + most);
        let gids: Vec<Gid> = self.requests.drain(from..until).map(|r| r.gid).collect();
        self.alone = self.alone.min(from);
        Some((*gids.first()?, *gids.last()?))
    }

    /// Its process ends, and another begins.
    pub fn end(&mut self) {
        *self = Helper::new(self.number);
    }
}

impl ApplyRequest {
    /// The next fragment that is missing. When none is, the changes are whole.
    fn wants(&mut self) -> Option<u32> {
        if self.fragments.is_empty() {
            self.changes.append(&mut self.rest);
        }
        self.fragments.front().map(|f| f.0)
    }
}
