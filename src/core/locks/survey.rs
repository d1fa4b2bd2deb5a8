//! What members tell about their sessions, for views and for the search for deadlocks.

use super::key::{Lock, Mode, Owner};
use crate::codec::{Codec, fields, variants};
use crate::ids::Gid;

/// What a survey is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// Who waits for whom.
    Waits {},
    /// Advisory locks, locks of tables, strong locks of other objects, and what else is awaited.
    Locks {},
    /// The role of one session.
    Session {
        /// PID of the session.
        pid: i32,
    },
    /// What all sessions do.
    Activity {},
    /// The results of the job of a session.
    Job {
        /// The session that has delegated the job.
        owner: Owner,
    },
    /// What an LSN stands for that a session has read.
    Lsn {
        /// The role of that session.
        role: u32,
        /// The LSN.
        lsn: u64,
    },
    /// The names of the replication slots that sessions use.
    Consumers {},
    /// The members that may have writers without an id (`xact_log/readers.rs`). Each of them has a
    /// detail, also one that does not answer. The previous release lacks this.
    LateWriters {
        /// The number of their database.
        database: u32,
        /// A member answers when it shows this GID.
        after: Gid,
    },
}

variants!(Scope {
    0 => Waits {},
    1 => Locks {},
    2 => Session { pid },
    3 => Activity {},
    4 => Job { owner },
    5 => Lsn { role, lsn },
    6 => Consumers {},
    7 => LateWriters { database, after },
});

/// The role of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Login<'a> {
    /// The role's name when the session began. Another role may have that name by now.
    pub name: &'a [u8],
    /// The role's OID on the session's member.
    pub oid: Option<u32>,
}

impl Login<'_> {
    /// The name, and if there is an OID, a zero and that.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.name.to_vec();
        self.oid.inspect(|oid| (0u8, *oid).put(&mut out));
        out
    }

    /// Reverses [`Login::encode`].
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Login<'_> {
        let mut parts = bytes.splitn(2, |byte| *byte == 0);
        Login {
            name: parts.next().unwrap_or_default(),
            oid: parts.next().and_then(u32::decoded),
        }
    }
}

/// A session as `pg_stat_activity` shows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Activity {
    /// Number of the session's database.
    pub database: u32,
    /// The session's role, as an encoded [`Login`].
    pub role: Vec<u8>,
    /// The other columns that are not null, as their numbers and texts.
    pub columns: Vec<(u8, Vec<u8>)>,
}

fields!(Activity {
    database,
    role,
    columns
});

/// The slot of a blocker that is a prepared transaction. It has no process, and waits for nobody.
pub const PREPARED_SLOT: u32 = u32::MAX;

/// One session waits for another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Edge {
    /// The session that waits.
    pub waiter: Owner,
    /// Names this wait: the number of its question, or the start of a wait in PostgreSQL's lock
    /// manager.
    pub wait: u64,
    /// What it wants. For a wait in the lock manager, the space is the default one.
    pub wanted: Lock,
    /// The session in its way.
    pub blocker: Owner,
    /// What that one has or wants.
    pub held: Lock,
    /// Whether the blocker is only ahead in the queue.
    pub is_queued: bool,
}

/// An open question of a session for a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LockWait {
    /// The session.
    pub owner: Owner,
    /// Number of the question.
    pub number: u64,
    /// The first lock that the question asks for.
    pub lock: Lock,
    /// The weak lock that the session has on the same object. Without one, a mode of rows.
    pub weak: Mode,
}

/// The answers of one member, or of several.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Findings {
    /// The last GID that each of these members had delivered.
    pub gids: Vec<Gid>,
    /// Who waits for whom.
    pub edges: Vec<Edge>,
    /// The open questions.
    pub waits: Vec<LockWait>,
    /// The locks that are held.
    pub held: Vec<(Owner, Lock)>,
    /// The processes of sessions.
    pub pids: Vec<(Owner, i32)>,
    /// What was asked about them: an encoded [`Login`], [`Activity`], result of a job or reading
    /// of an LSN; or the name of a slot.
    pub details: Vec<(Owner, Vec<u8>)>,
}

fields!(Edge {
    waiter,
    wait,
    wanted,
    blocker,
    held,
    is_queued
});
fields!(LockWait {
    owner,
    number,
    lock,
    weak
});
fields!(Findings {
    gids,
    edges,
    waits,
    held,
    pids,
    details
});

impl Findings {
    /// The findings on their way to a session.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encoded()
    }

    /// Reverses [`Findings::encode`].
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Findings> {
        Findings::decoded(bytes)
    }

    /// The process of a session.
    #[must_use]
    pub fn pid(&self, owner: Owner) -> Option<i32> {
        let at = self.pids.binary_search_by_key(&owner, |(o, _)| *o).ok()?;
        Some(self.pids[at].1)
    }

    /// Whether a session still waits for a lock that its home has granted: for remote strong locks,
    /// or for a session of its own member.
    #[must_use]
    pub fn is_awaited(&self, owner: Owner, lock: Lock) -> bool {
        let is_rival = |blocker| {
            let its = &self.held[self
                .held
                .partition_point(|(holder, l)| (*holder, l.key) < (blocker, lock.key))..];
            let same = its
                .iter()
                .take_while(|(holder, l)| (*holder, l.key) == (blocker, lock.key));
            same.map(|(_, l)| l.mode)
                .any(|mode| mode.conflicts(lock.mode))
        };
        self.wait(owner)
            .is_some_and(|wait| wait.lock.as_object() == lock)
            || self.edges_of(owner).any(|edge| is_rival(edge.blocker))
    }

    pub(super) fn wait(&self, owner: Owner) -> Option<&LockWait> {
        let at = self.waits.binary_search_by_key(&owner, |w| w.owner).ok()?;
        Some(&self.waits[at])
    }

    fn edges_of(&self, owner: Owner) -> impl Iterator<Item = &Edge> {
        let from = &self.edges[self.edges.partition_point(|edge| edge.waiter < owner)..];
        from.iter().take_while(move |edge| edge.waiter == owner)
    }

    /// Whether a session is still in the wait with this number.
    pub(super) fn is_in_wait(&self, owner: Owner, number: u64) -> bool {
        self.wait(owner).is_some_and(|wait| wait.number == number)
            || self.edges_of(owner).any(|edge| edge.wait == number)
    }

    /// Lets a session wait for those who are in the way of its maintenance workers, as on one
    /// server.
    pub(super) fn skip_maintenance_workers(&mut self) {
        let is_to_maintenance_worker = |edge: &Edge| edge.is_local() && !edge.is_within_member();
        let to_maintenance_workers = self
            .edges
            .iter()
            .filter(|edge| is_to_maintenance_worker(edge));
        let onward = to_maintenance_workers.flat_map(|edge| {
            self.edges_of(edge.blocker).map(|next| Edge {
                blocker: next.blocker,
                ..*edge
            })
        });
        let onward: Vec<Edge> = onward.collect();
        self.edges.retain(|edge| !is_to_maintenance_worker(edge));
        self.edges.extend(onward);
        self.edges.sort_unstable();
    }

    pub(super) fn add(&mut self, mut other: Findings) {
        self.gids.append(&mut other.gids);
        self.edges.append(&mut other.edges);
        self.waits.append(&mut other.waits);
        self.held.append(&mut other.held);
        self.pids.append(&mut other.pids);
        self.details.append(&mut other.details);
    }

    /// Sorts the answers, and drops the edges of questions that were withdrawn meanwhile.
    pub(super) fn complete(&mut self) {
        self.pids.sort_unstable();
        self.held.sort_unstable();
        self.waits.sort_unstable_by_key(|wait| wait.owner);
        let mut edges = std::mem::take(&mut self.edges);
        let is_open = |e: &Edge| self.wait(e.waiter).is_some_and(|w| w.number == e.wait);
        edges.retain(|edge| edge.is_local() || is_open(edge));
        edges.sort_unstable();
        edges.dedup();
        self.edges = edges;
    }
}

impl Edge {
    pub(super) fn local(waiter: Owner, wait: u64, blocker: Owner) -> Edge {
        Edge {
            waiter,
            wait,
            wanted: Lock::default(),
            blocker,
            held: Lock::default(),
            is_queued: false,
        }
    }

    /// Whether its two processes are of one member.
    #[must_use]
    pub fn is_within_member(&self) -> bool {
        self.waiter.member == self.blocker.member
    }

    /// Whether it is a wait in PostgreSQL's lock manager, or for a process that works for the
    /// waiter.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.wanted == Lock::default()
    }
}
