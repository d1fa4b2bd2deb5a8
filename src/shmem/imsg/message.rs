//! Messages between processes: one enum for each conversation, packed into the words of a ring.

use super::pool::Chain;
use super::queue::Words;
use crate::changeset::outline::Outline;
use crate::ids::{Gid, MemberId};
use crate::limits::RESERVED_RELATIONS_MAX;
use crate::locks::directory::Claim;
use crate::locks::request::{Answer, Question};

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
        /// What it says about its locks, if the group locks across members.
        claim: Option<Claim>,
    },
    /// A question for the lock manager.
    Locks {
        /// Its number, below 2 to the 56th.
        number: u64,
        /// The question.
        question: Question,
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
    /// A writer waits until all members show its commit.
    AwaitVisibleEverywhere {
        /// Number of the wait; no transaction has the same.
        ticket: u64,
        /// GID of the commit.
        gid: Gid,
    },
    /// A session asks for a reservation of relations. The answer is [`ToWorker::BarrierReached`],
    /// as for `ReadBarrier`.
    Reserve {
        /// Number of the wait; no transaction has the same.
        ticket: u64,
        /// OIDs of the relations, filled up with 0.
        relations: [u32; RESERVED_RELATIONS_MAX],
        /// Whether the session waits while its member may not reserve anything.
        waits: bool,
    },
    /// The transaction that needed the reservation is over and was not multicast.
    Release,
    /// A session waits until no other member has a reservation of the relation. The answer is
    /// [`ToWorker::BarrierReached`], as for `ReadBarrier`.
    AwaitFree {
        /// Number of the wait; no transaction has the same.
        ticket: u64,
        /// OID of the relation.
        relation: u32,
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
    /// The transaction failed because another member has reserved a relation that it writes.
    Reserved {
        /// The transaction's ticket.
        ticket: u64,
        /// OID of the reserved relation.
        relation: u32,
        /// Member that has the reservation.
        member: MemberId,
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
    /// The transaction was not multicast, because too many others are in flight.
    Busy {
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
    /// The changeset does not agree with the prepared transactions.
    Refused {
        /// The transaction's ticket.
        ticket: u64,
        /// The bits of the certifier's `Refusal`.
        reason: u64,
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
    /// The answer to a survey. The worker may take the chain for a while.
    Findings {
        /// Number of the question.
        number: u64,
        /// [`crate::locks::survey::Findings`].
        findings: Chain,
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

    /// The same message with its content in another place. `None` if `place` finds no room.
    pub fn place<Placed>(
        &self,
        place: impl FnOnce(&Content) -> Option<Placed>,
    ) -> Option<ToHelper<Placed>> {
        Some(match self {
            ToHelper::Apply(request) => ToHelper::Apply(ApplyRequest {
                gid: request.gid,
                depends_on: request.depends_on,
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

fn chain_words(c: Chain) -> [u64; 3] {
    [
        u64::from(c.head) | u64::from(c.tail) << 32,
        u64::from(c.len) | u64::from(c.blocks) << 32,
        c.owner,
    ]
}

fn chain_of([a, b, owner]: [u64; 3]) -> Chain {
    Chain {
        head: a as u32,
        tail: (a >> 32) as u32,
        len: b as u32,
        blocks: (b >> 32) as u32,
        owner,
    }
}

/// A slot has fewer bits than this (`MAX_BACKENDS`).
const SLOT_BITS: u32 = 28;

fn claim_words(claim: Option<Claim>) -> [u64; 2] {
    claim.map_or([0; 2], |c| {
        let flags = [true, c.is_covered, c.has_waited, c.is_awaited];
        let flags = flags
            .iter()
            .rfold(0, |bits, flag| bits << 1 | u64::from(*flag));
        [
            c.tenure,
            u64::from(c.round) | (u64::from(c.slot) | flags << SLOT_BITS) << 32,
        ]
    })
}

fn claim_of([tenure, rest]: [u64; 2]) -> Option<Claim> {
    let flag = |at: u32| rest >> (32 + SLOT_BITS + at) & 1 != 0;
    flag(0).then(|| Claim {
        tenure,
        slot: (rest >> 32) as u32 & ((1 << SLOT_BITS) - 1),
        round: rest as u32,
        is_covered: flag(1),
        has_waited: flag(2),
        is_awaited: flag(3),
    })
}

/// Bytes of a message beside its first word.
type Body = [u8; 48];

/// A message whose first word has its kind in the lowest byte, and a number in the others.
fn numbered(kind: u8, number: u64, write: impl FnOnce(&mut Body)) -> Words {
    let mut body = [0; 48];
    write(&mut body);
    std::array::from_fn(|i| match i.checked_sub(1) {
        None => u64::from(kind) | number << 8,
        Some(at) => u64::from_le_bytes(body.as_chunks().0[at]),
    })
}

fn body_of(words: Words) -> Body {
    std::array::from_fn(|i| words[1 + i / 8].to_le_bytes()[i % 8])
}

const RELATION_WORDS: usize = RESERVED_RELATIONS_MAX / 2;

fn relation_words(relations: [u32; RESERVED_RELATIONS_MAX]) -> [u64; RELATION_WORDS] {
    std::array::from_fn(|i| u64::from(relations[2 * i]) | u64::from(relations[2 * i + 1]) << 32)
}

fn relations_of(words: [u64; RELATION_WORDS]) -> [u32; RESERVED_RELATIONS_MAX] {
    std::array::from_fn(|i| (words[i / 2] >> (32 * (i % 2))) as u32)
}

macro_rules! words {
    ($($word:expr),* $(,)?) => {{
        let mut words: Words = [0; 7];
        let mut at = 0;
        $( words[at] = $word; at += 1; )*
        let _ = at;
        words
    }};
}

impl From<ToCoordinator> for Words {
    fn from(message: ToCoordinator) -> Words {
        match message {
            ToCoordinator::Multicast {
                ticket,
                changeset,
                claim,
            } => {
                let ([a, b, c], [d, e]) = (chain_words(changeset), claim_words(claim));
                words![1, ticket, a, b, c, d, e]
            }
            ToCoordinator::Locks { number, question } => {
                numbered(26, number, |body| question.write(body))
            }
            ToCoordinator::Abandon { ticket } => words![2, ticket],
            ToCoordinator::HelperReady { helper } => words![3, helper.into()],
            ToCoordinator::Applied { gid } => words![4, gid.0],
            ToCoordinator::HelperFailed { gid, sqlstate } => words![5, gid.0, sqlstate.into()],
            ToCoordinator::HelperGone => words![6],
            ToCoordinator::StartGroup => words![7],
            ToCoordinator::StopGroup => words![8],
            ToCoordinator::ReadBarrier { ticket } => words![9, ticket],
            ToCoordinator::AwaitVisibleEverywhere { ticket, gid } => words![10, ticket, gid.0],
            ToCoordinator::Reserve {
                ticket,
                relations,
                waits,
            } => {
                let [a, b, c, d] = relation_words(relations);
                words![11, ticket, a, b, c, d, waits.into()]
            }
            ToCoordinator::Release => words![12],
            ToCoordinator::AwaitFree { ticket, relation } => words![13, ticket, relation.into()],
            ToCoordinator::Fragment { ticket, fragment } => {
                let [a, b, c] = chain_words(fragment);
                words![14, ticket, a, b, c]
            }
            ToCoordinator::DropFragments { ticket } => words![15, ticket],
            ToCoordinator::FragmentWanted { gid, nth } => words![16, gid.0, nth.into()],
            ToCoordinator::StreamFragmentRequest { first, nth } => words![17, first, nth.into()],
            ToCoordinator::StreamEnded { first } => words![18, first],
            ToCoordinator::StreamBlocked { first } => words![19, first],
            ToCoordinator::OrderBarrier { ticket } => words![20, ticket],
            ToCoordinator::AbandonGroup => words![22],
            ToCoordinator::RemoveMember { member } => words![21, member.0.into()],
            ToCoordinator::Diverged => words![23],
            ToCoordinator::SetLeader { member } => words![25, member.0.into()],
            ToCoordinator::HelperBlocked { gid, dropped } => {
                let (first, last) = dropped.unwrap_or_default();
                words![24, gid.0, first.0, last.0]
            }
        }
    }
}

impl TryFrom<Words> for ToCoordinator {
    type Error = BadMessage;
    fn try_from(w: Words) -> Result<Self, BadMessage> {
        Ok(match w[0] {
            1 => Self::Multicast {
                ticket: w[1],
                changeset: chain_of([w[2], w[3], w[4]]),
                claim: claim_of([w[5], w[6]]),
            },
            first if first as u8 == 26 => Self::Locks {
                number: first >> 8,
                question: Question::read(&body_of(w)).ok_or(BadMessage)?,
            },
            2 => Self::Abandon { ticket: w[1] },
            3 => Self::HelperReady {
                helper: w[1] as u32,
            },
            4 => Self::Applied { gid: Gid(w[1]) },
            5 => Self::HelperFailed {
                gid: Gid(w[1]),
                sqlstate: w[2] as u32,
            },
            6 => Self::HelperGone,
            7 => Self::StartGroup,
            8 => Self::StopGroup,
            9 => Self::ReadBarrier { ticket: w[1] },
            10 => Self::AwaitVisibleEverywhere {
                ticket: w[1],
                gid: Gid(w[2]),
            },
            11 => Self::Reserve {
                ticket: w[1],
                relations: relations_of([w[2], w[3], w[4], w[5]]),
                waits: w[6] != 0,
            },
            12 => Self::Release,
            13 => Self::AwaitFree {
                ticket: w[1],
                relation: w[2] as u32,
            },
            14 => Self::Fragment {
                ticket: w[1],
                fragment: chain_of([w[2], w[3], w[4]]),
            },
            15 => Self::DropFragments { ticket: w[1] },
            16 => Self::FragmentWanted {
                gid: Gid(w[1]),
                nth: w[2] as u32,
            },
            17 => Self::StreamFragmentRequest {
                first: w[1],
                nth: w[2] as u32,
            },
            18 => Self::StreamEnded { first: w[1] },
            19 => Self::StreamBlocked { first: w[1] },
            20 => Self::OrderBarrier { ticket: w[1] },
            22 => Self::AbandonGroup,
            23 => Self::Diverged,
            24 => Self::HelperBlocked {
                gid: Gid(w[1]),
                dropped: (w[2] != 0).then_some((Gid(w[2]), Gid(w[3]))),
            },
            25 => Self::SetLeader {
                member: MemberId(w[1] as u16),
            },
            21 => Self::RemoveMember {
                member: MemberId(w[1] as u16),
            },
            _ => return Err(BadMessage),
        })
    }
}

impl From<ToWorker> for Words {
    fn from(message: ToWorker) -> Words {
        match message {
            ToWorker::Pass { ticket, gid } => words![1, ticket, gid.0],
            ToWorker::Conflict {
                ticket,
                relation,
                gid,
                origin,
            } => {
                words![
                    2,
                    ticket,
                    gid.0,
                    u64::from(relation) | u64::from(origin.0) << 32
                ]
            }
            ToWorker::BelowFloor { ticket } => words![3, ticket],
            ToWorker::NotPrimary { ticket } => words![4, ticket],
            ToWorker::Busy { ticket } => words![5, ticket],
            ToWorker::Done => words![6],
            ToWorker::Failed => words![7],
            ToWorker::BarrierReached { ticket, gid } => words![8, ticket, gid.0],
            ToWorker::Reserved {
                ticket,
                relation,
                member,
            } => words![9, ticket, relation.into(), member.0.into()],
            ToWorker::Fragment { ticket, kept } => words![10, ticket, kept.into()],
            ToWorker::FragmentsLost { ticket } => words![11, ticket],
            ToWorker::Fenced { ticket } => words![12, ticket],
            ToWorker::Refused { ticket, reason } => words![15, ticket, reason],
            ToWorker::Locks { number, answer } => numbered(13, number, |body| answer.write(body)),
            ToWorker::Findings { number, findings } => {
                let [a, b, c] = chain_words(findings);
                words![14, number, a, b, c]
            }
        }
    }
}

impl TryFrom<Words> for ToWorker {
    type Error = BadMessage;
    fn try_from(w: Words) -> Result<Self, BadMessage> {
        let ticket = w[1];
        Ok(match w[0] {
            1 => Self::Pass {
                ticket,
                gid: Gid(w[2]),
            },
            2 => Self::Conflict {
                ticket,
                relation: w[3] as u32,
                gid: Gid(w[2]),
                origin: MemberId((w[3] >> 32) as u16),
            },
            3 => Self::BelowFloor { ticket },
            4 => Self::NotPrimary { ticket },
            5 => Self::Busy { ticket },
            6 => Self::Done,
            7 => Self::Failed,
            8 => Self::BarrierReached {
                ticket,
                gid: Gid(w[2]),
            },
            9 => Self::Reserved {
                ticket,
                relation: w[2] as u32,
                member: MemberId(w[3] as u16),
            },
            10 => Self::Fragment {
                ticket,
                kept: w[2] != 0,
            },
            11 => Self::FragmentsLost { ticket },
            12 => Self::Fenced { ticket },
            15 => Self::Refused {
                ticket,
                reason: w[2],
            },
            first if first as u8 == 13 => Self::Locks {
                number: first >> 8,
                answer: Answer::read(&body_of(w)).ok_or(BadMessage)?,
            },
            14 => Self::Findings {
                number: w[1],
                findings: chain_of([w[2], w[3], w[4]]),
            },
            _ => return Err(BadMessage),
        })
    }
}

impl From<ToHelper> for Words {
    fn from(message: ToHelper) -> Words {
        match message {
            ToHelper::Apply(request) => {
                let [a, b, c] = chain_words(request.changeset);
                words![
                    1 | u64::from(request.origin.0) << 32,
                    request.gid.0,
                    request.depends_on.0,
                    request.outline.to_bits(),
                    a,
                    b,
                    c
                ]
            }
            ToHelper::Fragment { gid, nth, fragment } => {
                let [a, b, c] = chain_words(fragment);
                words![2, gid.0, nth.into(), a, b, c]
            }
            ToHelper::StreamBegin { first, origin } => words![3, first, origin.0.into()],
            ToHelper::StreamFragment {
                first,
                nth,
                bytes,
                base,
                fragment,
            } => {
                let [a, b, c] = chain_words(fragment);
                let which = u64::from(bytes) << 32 | u64::from(nth);
                words![4, first, which, base.0, a, b, c]
            }
            ToHelper::StreamEnd { first } => words![5, first],
        }
    }
}

impl From<HelperWork> for Words {
    fn from(work: HelperWork) -> Words {
        match work {
            HelperWork::One(message) => message.into(),
            HelperWork::Run(chain) => {
                let [a, b, c] = chain_words(chain);
                words![6, a, b, c]
            }
        }
    }
}

impl TryFrom<Words> for HelperWork {
    type Error = BadMessage;
    fn try_from(w: Words) -> Result<Self, BadMessage> {
        match w[0] {
            6 => Ok(Self::Run(chain_of([w[1], w[2], w[3]]))),
            _ => w.try_into().map(Self::One),
        }
    }
}

impl TryFrom<Words> for ToHelper {
    type Error = BadMessage;
    fn try_from(w: Words) -> Result<Self, BadMessage> {
        Ok(match w[0] {
            // The first word also has the origin.
            first if first & !(u64::from(u16::MAX) << 32) == 1 => Self::Apply(ApplyRequest {
                gid: Gid(w[1]),
                depends_on: Gid(w[2]),
                origin: MemberId((w[0] >> 32) as u16),
                outline: Outline::from_bits(w[3]),
                changeset: chain_of([w[4], w[5], w[6]]),
            }),
            2 => Self::Fragment {
                gid: Gid(w[1]),
                nth: w[2] as u32,
                fragment: chain_of([w[3], w[4], w[5]]),
            },
            3 => Self::StreamBegin {
                first: w[1],
                origin: MemberId(w[2] as u16),
            },
            4 => Self::StreamFragment {
                first: w[1],
                nth: w[2] as u32,
                bytes: (w[2] >> 32) as u32,
                base: Gid(w[3]),
                fragment: chain_of([w[4], w[5], w[6]]),
            },
            5 => Self::StreamEnd { first: w[1] },
            _ => return Err(BadMessage),
        })
    }
}

#[cfg(all(test, not(pgr_loom)))]
mod tests {
    use super::*;
    use crate::locks::key::{Lock, Mode, Space};
    use crate::locks::request::{Acquire, KEYS_MAX, Locks, Patience};
    use std::fmt::Debug;

    fn survives<M>(messages: &[M])
    where
        M: Copy + PartialEq + Debug + Into<Words> + TryFrom<Words, Error = BadMessage>,
    {
        for m in messages {
            assert_eq!(M::try_from((*m).into()), Ok(*m));
        }
        assert!(M::try_from([99; 7]).is_err());
        assert!(M::try_from([0; 7]).is_err());
        for first in [1 | 1 << 48, 2 | 1 << 32] {
            assert!(M::try_from([first, 0, 0, 0, 0, 0, 0]).is_err());
        }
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
        let (tenure, slot, round, number) = (u64::MAX, (1 << 18) - 1, u32::MAX, (1 << 56) - 1);
        let claim = Claim {
            tenure,
            slot,
            round,
            is_covered: false,
            has_waited: true,
            is_awaited: true,
        };
        let locks =
            Locks::first_of(&[Lock::new(Space(u32::MAX, 0), u64::MAX, Mode::Insert); KEYS_MAX]);
        let request = Acquire {
            locks,
            patience: Patience::Claim {},
            keeps: true,
        };
        survives(&[
            ToCoordinator::Multicast {
                ticket,
                changeset,
                claim: None,
            },
            ToCoordinator::Multicast {
                ticket,
                changeset,
                claim: Some(claim),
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
            ToCoordinator::Reserve {
                ticket,
                relations: [1, 2, 3, 4, 5, 6, 7, u32::MAX],
                waits: true,
            },
            ToCoordinator::Release,
            ToCoordinator::AwaitFree {
                ticket,
                relation: u32::MAX,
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
            ToWorker::Pass { ticket, gid },
            ToWorker::Fenced { ticket },
            ToWorker::Refused {
                ticket,
                reason: u64::MAX,
            },
            ToWorker::Locks {
                number,
                answer: Answer::Value { value: -1 },
            },
            ToWorker::Findings {
                number,
                findings: changeset,
            },
            ToWorker::Conflict {
                ticket,
                relation: u32::MAX,
                gid,
                origin: MemberId(u16::MAX),
            },
            ToWorker::BelowFloor { ticket },
            ToWorker::NotPrimary { ticket },
            ToWorker::Busy { ticket },
            ToWorker::Done,
            ToWorker::Failed,
            ToWorker::BarrierReached { ticket, gid },
            ToWorker::Reserved {
                ticket,
                relation: u32::MAX,
                member: MemberId(u16::MAX),
            },
            ToWorker::Fragment { ticket, kept: true },
            ToWorker::FragmentsLost { ticket },
        ]);
        survives(&[
            ToHelper::Fragment {
                gid,
                nth: u32::MAX,
                fragment: changeset,
            },
            ToHelper::Apply(ApplyRequest {
                gid,
                depends_on: Gid(1),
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
        ]);
    }
}
