//! Messages between processes: one enum for each conversation, packed into the words of a ring.

use super::pool::Chain;
use super::queue::Words;
use crate::changeset::LockMode;
use crate::changeset::outline::Outline;
use crate::codec::{Codec, fields, variants};
use crate::ids::{Gid, MemberId};
use crate::locks::directory::Claim;
use crate::locks::key::Space;
use crate::locks::request::{Answer, Question};
use crate::shmem::stamps::ReadCheck;

/// The words are not a message of this conversation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BadMessage;

/// Messages from a worker or a helper to the coordinator. The queue identifies the sender.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ToCoordinator {
    /// A transaction's changeset, to be multicast. The coordinator now owns the chain.
    Multicast {
        /// The transaction's ticket.
        ticket: u64,
        /// Header, writeset and entries.
        changeset: Chain,
        /// What it says about its locks, if it belongs to a transaction.
        claim: Option<Claim>,
        /// Whether the chain begins with locks that travel with the changeset.
        encloses: bool,
    },
    /// A question for the lock manager.
    Locks {
        /// Its number.
        number: u64,
        /// The question.
        question: Question,
    },
    /// A request for prefetched locks and values. The coordinator now owns the chain.
    Ahead {
        /// Its number, as a question.
        number: u64,
        /// [`crate::locks::ahead::Ahead`].
        request: Chain,
        /// A relation whose home should come here.
        fetches: Option<Space>,
    },
    /// A fragment of a transaction, sent ahead of its changeset. The coordinator now owns the
    /// chain.
    Fragment {
        /// The transaction's ticket.
        ticket: u64,
        /// The fragment's bytes ([`crate::changeset::fragment`]).
        fragment: Chain,
    },
    /// The transaction sends no changeset: its fragments can be dropped.
    DropFragments {
        /// The transaction's ticket.
        ticket: u64,
    },
    /// A helper asks for a fragment of the changeset that it applies.
    FragmentWanted {
        /// GID of the changeset.
        gid: Gid,
        /// Index of the fragment, from 0, among those that count.
        nth: u32,
    },
    /// A helper asks for a fragment of a transaction that it applies before the changeset is
    /// ordered.
    StreamFragmentRequest {
        /// Position of the transaction's first fragment in the order, which identifies the
        /// transaction.
        first: u64,
        /// Index of the fragment, from 0, among those that count.
        nth: u32,
    },
    /// A helper can't continue a transaction that it applies early, for now or until the
    /// transaction's turn.
    StreamBlocked {
        /// Position of the transaction's first fragment in the order.
        first: u64,
    },
    /// A helper has rolled back a transaction that it applied early.
    StreamEnded {
        /// Position of the transaction's first fragment in the order.
        first: u64,
    },
    /// The worker has rolled back this transaction and waits for no verdict. If the group still
    /// orders and certifies it, a helper applies it.
    Abandon {
        /// The transaction's ticket.
        ticket: u64,
    },
    /// A reader waits until everything that the group has acknowledged is visible here.
    ReadBarrier {
        /// Number of the wait; no transaction has the same.
        ticket: u64,
    },
    /// A session waits until all earlier messages of this member are ordered. The answer is
    /// [`ToWorker::BarrierReached`], as for `ReadBarrier`.
    OrderBarrier {
        /// Number of the wait; no transaction has the same.
        ticket: u64,
    },
    /// A session asks for versions of columns. The answer is [`ToWorker::ColumnVersions`].
    ColumnVersions {
        /// Number of the wait; no transaction has the same.
        ticket: u64,
        /// They must be higher than this one.
        highest: u64,
    },
    /// A writer waits until all members show its commit.
    AwaitVisibleEverywhere {
        /// Number of the wait; no transaction has the same.
        ticket: u64,
        /// GID of the commit.
        gid: Gid,
    },
    /// A session asks for a prepared transaction that holds a key. The answer is
    /// [`ToWorker::Conflict`] with its GID, or [`ToWorker::BarrierReached`] with the last GID.
    NextHolder {
        /// Number of the wait; no transaction has the same.
        ticket: u64,
        /// The key, as certification has it.
        hash: u64,
        /// The mode in which the session wants it.
        mode: LockMode,
        /// Only transactions with a higher GID count.
        after: Gid,
    },
    /// A SERIALIZABLE reader asks whether it has met a late writer. The answer is
    /// [`ToWorker::Conflict`] with the GID of one, or [`ToWorker::BarrierReached`].
    CheckRead {
        /// Number of the wait; no transaction has the same.
        ticket: u64,
        /// What it has read, and under which snapshot.
        check: ReadCheck,
    },
    /// A helper has connected to the database and is free.
    HelperReady {
        /// The number with which it was started.
        helper: u32,
    },
    /// A helper has committed a changeset.
    Applied {
        /// GID of the changeset.
        gid: Gid,
    },
    /// A helper waits long for a lock, and has dropped the changesets that were behind.
    HelperBlocked {
        /// GID of the changeset that it applies.
        gid: Gid,
        /// The first and the last GID that it has dropped, with all that it had between them.
        dropped: Option<(Gid, Gid)>,
    },
    /// A helper has failed to apply a changeset and has rolled it back.
    HelperFailed {
        /// GID of the changeset.
        gid: Gid,
        /// SQLSTATE of the error, packed as by `MAKE_SQLSTATE`.
        sqlstate: u32,
    },
    /// A helper exits.
    HelperGone,
    /// START REPLICATION: form a group of one. Its name, id and database are in `Membership`.
    StartGroup,
    /// STOP REPLICATION: leave the group.
    StopGroup,
    /// ABANDON REPLICATION: go on without the group.
    AbandonGroup,
    /// This member has other rows than the group, and has written so to `pg_group/diverged`.
    Diverged,
    /// Ask for another leader. There is no answer; the health of the members shows when it is done.
    SetLeader {
        /// The member that should lead.
        member: MemberId,
    },
    /// Ask the group to remove a member. There is no answer; the membership shows when it is done.
    RemoveMember {
        /// The member.
        member: MemberId,
    },
}

/// Messages from the coordinator to a worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ToWorker {
    /// The transaction passed certification, and commits at its turn.
    Pass {
        /// The transaction's ticket.
        ticket: u64,
        /// The transaction's GID.
        gid: Gid,
        /// Time of its commit.
        time: i64,
    },
    /// The transaction failed certification, because of a transaction that was ordered before it.
    Conflict {
        /// The transaction's ticket.
        ticket: u64,
        /// Relation of the conflicting key.
        relation: u32,
        /// GID of the transaction that won.
        gid: Gid,
        /// Member on which that transaction ran.
        origin: MemberId,
    },
    /// The transaction failed because another member has a lock that its changeset has enclosed.
    Locked {
        /// The transaction's ticket.
        ticket: u64,
        /// OID of the relation of that lock.
        relation: u32,
    },
    /// The changeset was skipped. The worker may ask for the locks that it has enclosed, and send
    /// it again.
    AskFirst {
        /// The transaction's ticket.
        ticket: u64,
    },
    /// The transaction failed because it had to be compared with keys that the certifier has
    /// dropped.
    BelowFloor {
        /// The transaction's ticket.
        ticket: u64,
    },
    /// The transaction was not multicast, because the group has no quorum.
    NotPrimary {
        /// The transaction's ticket.
        ticket: u64,
    },
    /// A fragment has its place in the order, or will never have one.
    Fragment {
        /// The transaction's ticket.
        ticket: u64,
        /// Whether the group keeps the fragment.
        kept: bool,
    },
    /// The group has dropped the transaction's fragments.
    FragmentsLost {
        /// The transaction's ticket.
        ticket: u64,
    },
    /// The condition that a session waited for is met.
    BarrierReached {
        /// Number of the wait.
        ticket: u64,
        /// For `ReadBarrier`: no acknowledged transaction has a higher GID. For
        /// `AwaitVisibleEverywhere`: all members show this GID.
        gid: Gid,
    },
    /// The session has got a range of versions for columns.
    ColumnVersions {
        /// Number of the wait.
        ticket: u64,
        /// The first of them.
        first: u64,
    },
    /// The changeset does not agree with the prepared transactions.
    Refused {
        /// The transaction's ticket.
        ticket: u64,
        /// The bits of the certifier's `Refusal`.
        reason: u64,
    },
    /// The transaction is a late writer, and has failed for a second conflict.
    Dependent {
        /// The transaction's ticket.
        ticket: u64,
        /// Relation of that conflict; 0 if one could only not be ruled out.
        relation: u32,
    },
    /// The transaction failed because its member has lost its locks.
    Fenced {
        /// The transaction's ticket.
        ticket: u64,
    },
    /// An answer of the lock manager.
    Locks {
        /// Number of the question.
        number: u64,
        /// The answer.
        answer: Answer,
    },
    /// An answer that is too long for an imessage. The worker may take the chain for a while.
    Long {
        /// Number of the question.
        number: u64,
        /// [`crate::locks::survey::Findings`] or [`crate::locks::ahead::Grant`].
        answer: Chain,
    },
    /// START or STOP has succeeded.
    Done,
    /// START or STOP has failed. The reason is in `Membership::failure`.
    Failed,
}

/// A certified changeset, to be applied by a helper.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ApplyRequest<Content = Chain> {
    /// Its GID.
    pub gid: Gid,
    /// GID that must be committed before the helper may begin.
    pub depends_on: Gid,
    /// Time of its commit.
    pub time: i64,
    /// Member on which the transaction ran.
    pub origin: MemberId,
    /// What the coordinator has found in it.
    pub outline: Outline,
    /// Header, writeset and entries. The helper frees the chain.
    pub changeset: Content,
}

/// Messages from the coordinator to a helper. Their content is a chain in shared memory; until
/// there is room for it there, the coordinator holds the bytes themselves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ToHelper<Content = Chain> {
    /// Apply this changeset and commit it at its turn. The helper now owns the chain.
    Apply(ApplyRequest<Content>),
    /// A fragment that the helper asked for. The helper now owns the chain.
    Fragment {
        /// GID of the changeset that the fragment belongs to.
        gid: Gid,
        /// Index of the fragment, from 0, among those that count.
        nth: u32,
        /// The fragment's bytes ([`crate::changeset::fragment`]).
        fragment: Content,
    },
    /// Apply the fragments of a transaction as they arrive, before its changeset is ordered.
    StreamBegin {
        /// Position of the transaction's first fragment in the order.
        first: u64,
        /// Member on which the transaction runs.
        origin: MemberId,
    },
    /// A fragment, asked for by [`ToCoordinator::StreamFragmentRequest`]. The helper now owns the
    /// chain.
    StreamFragment {
        /// Position of the transaction's first fragment in the order.
        first: u64,
        /// Index of the fragment, from 0, among those that count.
        nth: u32,
        /// Bytes of its entries that count.
        bytes: u32,
        /// GID that must be visible before the fragment is applied.
        base: Gid,
        /// The fragment's bytes ([`crate::changeset::fragment`]).
        fragment: Content,
    },
    /// Roll back: the transaction does not commit, or not with all fragments that the helper was
    /// given.
    StreamEnd {
        /// Position of the transaction's first fragment in the order.
        first: u64,
    },
}

/// What a helper's queue holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HelperWork {
    /// A single message.
    One(ToHelper),
    /// Several of [`ToHelper::Apply`] ([`super::run`]). The helper now owns the chain.
    Run(Chain),
}

impl HelperWork {
    /// The chain that it carries.
    #[must_use]
    pub fn chain(&self) -> Option<Chain> {
        match self {
            HelperWork::One(message) => message.content().copied(),
            HelperWork::Run(chain) => Some(*chain),
        }
    }
}

impl<Content> ToHelper<Content> {
    /// The changeset or the fragment that the message carries.
    pub const fn content(&self) -> Option<&Content> {
        match self {
            ToHelper::Apply(request) => Some(&request.changeset),
            ToHelper::Fragment { fragment, .. } | ToHelper::StreamFragment { fragment, .. } => {
                Some(fragment)
            }
            ToHelper::StreamBegin { .. } | ToHelper::StreamEnd { .. } => None,
        }
    }

    /// Copies this message, with its content in another place. `None` if `place` finds no room.
    pub fn place<Placed>(
        &self,
        place: impl FnOnce(&Content) -> Option<Placed>,
    ) -> Option<ToHelper<Placed>> {
        Some(match self {
            ToHelper::Apply(request) => ToHelper::Apply(ApplyRequest {
                gid: request.gid,
                depends_on: request.depends_on,
                time: request.time,
                origin: request.origin,
                outline: request.outline,
                changeset: place(&request.changeset)?,
            }),
            &ToHelper::Fragment {
                gid,
                nth,
                ref fragment,
            } => ToHelper::Fragment {
                gid,
                nth,
                fragment: place(fragment)?,
            },
            &ToHelper::StreamFragment {
                first,
                nth,
                bytes,
                base,
                ref fragment,
            } => ToHelper::StreamFragment {
                first,
                nth,
                bytes,
                base,
                fragment: place(fragment)?,
            },
            &ToHelper::StreamBegin { first, origin } => ToHelper::StreamBegin { first, origin },
            &ToHelper::StreamEnd { first } => ToHelper::StreamEnd { first },
        })
    }
}

fields!(Chain {
    head,
    tail,
    len,
    blocks,
    owner
});
fields!(ApplyRequest {
    gid,
    depends_on,
    time,
    origin,
    outline,
    changeset
});

variants!(ToCoordinator {
    1 => Multicast { ticket, changeset, claim, encloses },
    2 => Locks { number, question },
    3 => Fragment { ticket, fragment },
    4 => DropFragments { ticket },
    5 => FragmentWanted { gid, nth },
    6 => StreamFragmentRequest { first, nth },
    7 => StreamBlocked { first },
    8 => StreamEnded { first },
    9 => Abandon { ticket },
    10 => ReadBarrier { ticket },
    11 => OrderBarrier { ticket },
    12 => AwaitVisibleEverywhere { ticket, gid },
    16 => HelperReady { helper },
    17 => Applied { gid },
    18 => HelperBlocked { gid, dropped },
    19 => HelperFailed { gid, sqlstate },
    20 => HelperGone,
    21 => StartGroup,
    22 => StopGroup,
    23 => AbandonGroup,
    24 => Diverged,
    25 => SetLeader { member },
    26 => RemoveMember { member },
    27 => Ahead { number, request, fetches },
    28 => NextHolder { ticket, hash, mode, after },
    29 => CheckRead { ticket, check },
    30 => ColumnVersions { ticket, highest },
});

variants!(ToWorker {
    1 => Pass { ticket, gid, time },
    2 => Conflict { ticket, relation, gid, origin },
    3 => Locked { ticket, relation },
    4 => BelowFloor { ticket },
    5 => NotPrimary { ticket },
    7 => Fragment { ticket, kept },
    8 => FragmentsLost { ticket },
    9 => BarrierReached { ticket, gid },
    10 => Refused { ticket, reason },
    11 => Fenced { ticket },
    12 => Locks { number, answer },
    13 => Long { number, answer },
    14 => Done,
    15 => Failed,
    16 => Dependent { ticket, relation },
    17 => ColumnVersions { ticket, first },
    18 => AskFirst { ticket },
});

variants!(ToHelper {
    1 => Apply(request),
    2 => Fragment { gid, nth, fragment },
    3 => StreamBegin { first, origin },
    4 => StreamFragment { first, nth, bytes, base, fragment },
    5 => StreamEnd { first },
});

variants!(HelperWork {
    1 => One(message),
    2 => Run(chain),
});

macro_rules! in_rings {
    ($($type:ty),*) => {$(
        impl From<$type> for Words {
            fn from(message: $type) -> Words {
                let mut words = Words::default();
                message.put(&mut words.as_flattened_mut());
                words
            }
        }

        impl TryFrom<Words> for $type {
            type Error = BadMessage;
            fn try_from(words: Words) -> Result<Self, BadMessage> {
                Self::get(&mut words.as_flattened()).ok_or(BadMessage)
            }
        }
    )*};
}

in_rings!(ToCoordinator, ToWorker, HelperWork);

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;
    use crate::locks::ahead::Values;
    use crate::locks::key::{Lock, Mode};
    use crate::locks::request::{Acquire, KEYS_MAX, Locks, WaitPolicy};
    use std::fmt::Debug;

    fn survives<M>(messages: &[M])
    where
        M: Copy + PartialEq + Debug + Into<Words> + TryFrom<Words, Error = BadMessage>,
    {
        for m in messages {
            assert_eq!(M::try_from((*m).into()), Ok(*m));
        }
        assert!(M::try_from([[99; 8]; 8]).is_err());
        assert!(M::try_from(Words::default()).is_err());
    }

    #[test]
    fn every_message_survives_its_words() {
        let changeset = Chain {
            head: 1,
            tail: u32::MAX,
            len: 3,
            blocks: 4,
            owner: u64::MAX - 2,
        };
        let (ticket, gid) = (u64::MAX, Gid(u64::MAX - 1));
        let (fencing_token, slot, round, number) = (u64::MAX, (1 << 18) - 1, u32::MAX, u64::MAX);
        let claim = Claim {
            fencing_token,
            slot,
            round,
            is_covered: false,
            has_waited: true,
            is_awaited: true,
        };
        let locks = Locks::first_of(
            &[Lock::new(Space(u32::MAX, u32::MAX), u64::MAX, Mode::Insert); KEYS_MAX],
        );
        let request = Acquire {
            locks,
            wait_policy: WaitPolicy::Claim {},
            keeps: true,
        };
        survives(&[
            ToCoordinator::Multicast {
                ticket,
                changeset,
                claim: None,
                encloses: false,
            },
            ToCoordinator::Multicast {
                ticket,
                changeset,
                claim: Some(claim),
                encloses: true,
            },
            ToCoordinator::Ahead {
                number,
                request: changeset,
                fetches: Some(locks.space()),
            },
            ToCoordinator::Locks {
                number,
                question: Question::PutBack {
                    version: u64::MAX,
                    values: Values {
                        sequence: locks.space(),
                        first: i64::MIN,
                        step: -1,
                        count: u32::MAX,
                        since: Gid(u64::MAX),
                    },
                },
            },
            ToCoordinator::Locks {
                number,
                question: Question::Acquire {
                    request,
                    fetches: true,
                },
            },
            ToCoordinator::Abandon { ticket },
            ToCoordinator::HelperReady { helper: 64 },
            ToCoordinator::Applied { gid },
            ToCoordinator::HelperFailed {
                gid,
                sqlstate: u32::MAX,
            },
            ToCoordinator::HelperBlocked { gid, dropped: None },
            ToCoordinator::HelperBlocked {
                gid: Gid(1),
                dropped: Some((Gid(2), gid)),
            },
            ToCoordinator::HelperGone,
            ToCoordinator::StartGroup,
            ToCoordinator::StopGroup,
            ToCoordinator::AbandonGroup,
            ToCoordinator::SetLeader {
                member: MemberId(2),
            },
            ToCoordinator::RemoveMember {
                member: MemberId(3),
            },
            ToCoordinator::ReadBarrier { ticket },
            ToCoordinator::OrderBarrier { ticket },
            ToCoordinator::AwaitVisibleEverywhere { ticket, gid },
            ToCoordinator::NextHolder {
                ticket,
                hash: u64::MAX,
                mode: LockMode::Update,
                after: gid,
            },
            ToCoordinator::Fragment {
                ticket,
                fragment: changeset,
            },
            ToCoordinator::DropFragments { ticket },
            ToCoordinator::FragmentWanted { gid, nth: u32::MAX },
            ToCoordinator::StreamFragmentRequest {
                first: ticket,
                nth: u32::MAX,
            },
            ToCoordinator::StreamEnded { first: ticket },
            ToCoordinator::StreamBlocked { first: ticket },
        ]);
        survives(&[
            ToWorker::Pass {
                ticket,
                gid,
                time: i64::MIN,
            },
            ToWorker::Fenced { ticket },
            ToWorker::Refused {
                ticket,
                reason: u64::MAX,
            },
            ToWorker::Locks {
                number,
                answer: Answer::Value { value: -1 },
            },
            ToWorker::Long {
                number,
                answer: changeset,
            },
            ToWorker::Conflict {
                ticket,
                relation: u32::MAX,
                gid,
                origin: MemberId(u16::MAX),
            },
            ToWorker::BelowFloor { ticket },
            ToWorker::NotPrimary { ticket },
            ToWorker::Done,
            ToWorker::Failed,
            ToWorker::BarrierReached { ticket, gid },
            ToWorker::Locked {
                ticket,
                relation: u32::MAX,
            },
            ToWorker::AskFirst { ticket },
            ToWorker::Fragment { ticket, kept: true },
            ToWorker::FragmentsLost { ticket },
        ]);
        survives(
            &[
                ToHelper::Fragment {
                    gid,
                    nth: u32::MAX,
                    fragment: changeset,
                },
                ToHelper::Apply(ApplyRequest {
                    gid,
                    depends_on: Gid(1),
                    time: i64::MIN,
                    origin: MemberId(9),
                    outline: Outline::from_bits(u64::MAX - 2),
                    changeset,
                }),
                ToHelper::StreamBegin {
                    first: ticket,
                    origin: MemberId(u16::MAX),
                },
                ToHelper::StreamFragment {
                    first: ticket,
                    nth: u32::MAX,
                    bytes: u32::MAX - 1,
                    base: gid,
                    fragment: changeset,
                },
                ToHelper::StreamEnd { first: ticket },
            ]
            .map(HelperWork::One),
        );
    }
}
