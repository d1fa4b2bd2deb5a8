//! What is locked, in which mode, and by whom.

use crate::codec::{Codec, fields};
use crate::ids::MemberId;
use crate::writeset::key::LockMode;

/// A set of keys with one home. The OID of a relation names the space of its rows, or of its values
/// if it is a sequence. The second field is the number of the database.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
#[repr(C)]
pub struct Space(pub u32, pub u32);

impl Space {
    /// Stands for all spaces that have no home of their own.
    pub const DEFAULT: Space = Space(0, 0);
    /// Advisory locks with one 64-bit key. As in their tags, they have number 1.
    pub const ADVISORY: Space = Space(1, 0);
    /// Advisory locks with two 32-bit keys.
    pub const ADVISORY_PAIR: Space = Space(2, 0);
    /// Strong locks of relations and other objects.
    pub const OBJECTS: Space = Space(3, 0);
    /// Strong locks of objects, as they keep out weak ones. Every member serves this space for the
    /// weak locks of its own sessions.
    pub const REMOTE_LOCKS: Space = Space(4, 0);

    /// This kind of space in the database with that number.
    #[must_use]
    pub const fn of(self, database: u32) -> Space {
        Space(self.0, database)
    }

    /// Whether this is `kind`, in whatever database.
    #[must_use]
    pub const fn is(self, kind: Space) -> bool {
        self.0 == kind.0
    }

    /// Whether this is the space of a relation.
    #[must_use]
    pub const fn is_relation(self) -> bool {
        self.0 > Space::REMOTE_LOCKS.0
    }

    /// Whether it has advisory locks.
    #[must_use]
    pub const fn is_advisory(self) -> bool {
        self.is(Space::ADVISORY) || self.is(Space::ADVISORY_PAIR)
    }
}

/// Something that can be locked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Key {
    /// The space that the key belongs to.
    pub space: Space,
    /// For a row, the hash that certification checks. Other keys are exact.
    pub id: u64,
}

impl Key {
    /// The key that stands for all rows of a relation ([`Mode::Whole`]).
    #[must_use]
    pub const fn whole(space: Space) -> Key {
        Key { space, id: 0 }
    }

    /// Whether the remote strong lock of this object is also raised on its owner's member. Other
    /// strong locks meet the weak ones of that member in its lock manager.
    #[must_use]
    pub const fn keeps_out_own_member(self) -> bool {
        self.id == COMMIT_GATE || self.is_database()
    }

    /// Whether this object is a database.
    #[must_use]
    pub const fn is_database(self) -> bool {
        self.id >> 32 == DATABASES as u64
    }

    /// Different keys may have the same one.
    #[must_use]
    pub const fn hash_code(self) -> u32 {
        let mixed = (self.id ^ (self.space.0 as u64) << 40 ^ (self.space.1 as u64) << 8)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (mixed >> 32) as u32
    }

    /// An index into an array whose length is a power of two.
    #[must_use]
    pub const fn bucket(self, length: usize) -> usize {
        (self.hash_code() >> 8) as usize & (length - 1)
    }
}

/// The id of an object in [`Space::OBJECTS`] and [`Space::REMOTE_LOCKS`]. OIDs of catalogs have 16
/// bits.
#[must_use]
pub const fn object(catalog: u32, oid: u32) -> u64 {
    (catalog as u64) << 32 | oid as u64
}

/// OIDs of `pg_class` and `pg_database`.
pub(crate) const RELATIONS: u32 = 1259;
const DATABASES: u32 = 1262;

/// The object that every commit locks in a weak mode. A commit with keys of whole relations locks
/// it in a strong one, so that no other changeset is under way beside its own.
pub const COMMIT_GATE: u64 = 0;

/// Mode of a lock. The first eight are for rows, the others are those of PostgreSQL's lock manager.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
#[repr(u8)]
pub enum Mode {
    /// FOR KEY SHARE.
    #[default]
    KeyShare,
    /// FOR SHARE.
    RowShared,
    /// FOR NO KEY UPDATE.
    NoKeyUpdate,
    /// FOR UPDATE.
    Update,
    /// An UPDATE that keeps the keys.
    NoKeyWrite,
    /// The key goes away, by DELETE or UPDATE.
    Write,
    /// The key is new. As on one server, this waits for writers and not for mere lockers.
    Insert,
    /// The owner has more keys of the relation than it can record. Other members get no new ones.
    Whole,
    /// ACCESS SHARE.
    AccessShare,
    /// ROW SHARE.
    RowShare,
    /// ROW EXCLUSIVE.
    RowExclusive,
    /// SHARE UPDATE EXCLUSIVE.
    ShareUpdateExclusive,
    /// SHARE.
    Share,
    /// SHARE ROW EXCLUSIVE.
    ShareRowExclusive,
    /// EXCLUSIVE.
    Exclusive,
    /// ACCESS EXCLUSIVE.
    AccessExclusive,
}

impl Mode {
    /// All modes, by number.
    pub const ALL: [Mode; 16] = [
        Mode::KeyShare,
        Mode::RowShared,
        Mode::NoKeyUpdate,
        Mode::Update,
        Mode::NoKeyWrite,
        Mode::Write,
        Mode::Insert,
        Mode::Whole,
        Mode::AccessShare,
        Mode::RowShare,
        Mode::RowExclusive,
        Mode::ShareUpdateExclusive,
        Mode::Share,
        Mode::ShareRowExclusive,
        Mode::Exclusive,
        Mode::AccessExclusive,
    ];

    /// The mode with this number.
    #[must_use]
    pub fn from_u8(number: u8) -> Option<Mode> {
        Mode::ALL.get(usize::from(number)).copied()
    }

    /// The mode with PostgreSQL's number (storage/lockdefs.h).
    ///
    /// # Panics
    /// If there is none.
    #[must_use]
    pub fn of_lock(number: i32) -> Mode {
        Mode::ALL[Mode::AccessShare as usize..][number as usize - 1]
    }

    /// Reverses [`Mode::of_lock`].
    #[must_use]
    pub const fn lock_number(self) -> i32 {
        self as i32 - Mode::Whole as i32
    }

    /// The mode in which a row is only locked.
    #[must_use]
    pub const fn of_row(mode: LockMode) -> Mode {
        Mode::ALL[mode as usize]
    }

    /// The mode in which a writeset has the key of a row that is locked in this one.
    #[must_use]
    pub const fn of_writeset(self) -> LockMode {
        match self {
            Mode::KeyShare => LockMode::KeyShare,
            Mode::RowShared => LockMode::Share,
            Mode::NoKeyUpdate | Mode::NoKeyWrite => LockMode::NoKeyUpdate,
            _ => LockMode::Update,
        }
    }

    /// The mode of the lock manager that stands for this one, as in `tupleLockExtraInfo`.
    #[must_use]
    pub const fn of_tuple(self) -> Mode {
        match self.of_writeset() {
            _ if self.lock_number() > 0 => self,
            LockMode::KeyShare => Mode::AccessShare,
            LockMode::Share => Mode::RowShare,
            LockMode::NoKeyUpdate => Mode::Exclusive,
            LockMode::Update => Mode::AccessExclusive,
        }
    }

    /// The modes that this one conflicts with, a bit each.
    const fn rivals(self) -> u16 {
        match self {
            Mode::KeyShare => 0b010_1000,
            Mode::RowShared => 0b011_1100,
            Mode::NoKeyUpdate => 0b011_1110,
            Mode::Update => 0b011_1111,
            Mode::NoKeyWrite => 0b111_1110,
            Mode::Write => 0b111_1111,
            Mode::Insert => 0b111_0000,
            Mode::Whole => 0b1000_0000,
            // `LockConflicts` in lock.c.
            Mode::AccessShare => 0b1000_0000 << 8,
            Mode::RowShare => 0b1100_0000 << 8,
            Mode::RowExclusive => 0b1111_0000 << 8,
            Mode::ShareUpdateExclusive => 0b1111_1000 << 8,
            Mode::Share => 0b1110_1100 << 8,
            Mode::ShareRowExclusive => 0b1111_1100 << 8,
            Mode::Exclusive => 0b1111_1110 << 8,
            Mode::AccessExclusive => 0b1111_1111 << 8,
        }
    }

    /// Whether two owners can't have these modes at the same time.
    #[must_use]
    pub const fn conflicts(self, other: Mode) -> bool {
        self.rivals() & 1 << other as u8 != 0
    }

    /// Whether the holder of this mode need not ask for `wanted`.
    ///
    /// Nobody else can reach a row whose key is new. A locked row may be updated without a word,
    /// because an insert of its key fails whether it waits or not. Locks of the lock manager are
    /// released one by one, so each has a record of its own.
    #[must_use]
    pub const fn covers(self, wanted: Mode) -> bool {
        match (self, wanted) {
            (Mode::Insert, _) => (wanted as u8) < Mode::Whole as u8,
            (Mode::NoKeyUpdate | Mode::Update, Mode::NoKeyWrite) => true,
            _ if self as u8 >= Mode::Whole as u8 => self as u8 == wanted as u8,
            _ => wanted.rivals() & !self.rivals() == 0,
        }
    }

    /// Whether the mode stays on its member as long as nobody asks for a strong one.
    #[must_use]
    pub const fn is_weak(self) -> bool {
        matches!(
            self,
            Mode::AccessShare | Mode::RowShare | Mode::RowExclusive
        )
    }

    /// Whether it conflicts with a weak mode.
    #[must_use]
    pub const fn is_against_weak(self) -> bool {
        self.conflicts(Mode::RowExclusive)
    }

    /// The name, as views and messages show it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Mode::KeyShare => "For Key Share",
            Mode::RowShared => "For Share",
            Mode::NoKeyUpdate => "For No Key Update",
            Mode::Update => "For Update",
            Mode::NoKeyWrite => "No Key Update",
            Mode::Write => "Update",
            Mode::Insert => "Insert",
            Mode::Whole => "All Rows",
            Mode::AccessShare => "AccessShareLock",
            Mode::RowShare => "RowShareLock",
            Mode::RowExclusive => "RowExclusiveLock",
            Mode::ShareUpdateExclusive => "ShareUpdateExclusiveLock",
            Mode::Share => "ShareLock",
            Mode::ShareRowExclusive => "ShareRowExclusiveLock",
            Mode::Exclusive => "ExclusiveLock",
            Mode::AccessExclusive => "AccessExclusiveLock",
        }
    }
}

/// A key in a mode.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Lock {
    /// What is locked.
    pub key: Key,
    /// How.
    pub mode: Mode,
}

impl Lock {
    /// The lock of one key.
    #[must_use]
    pub const fn new(space: Space, id: u64, mode: Mode) -> Lock {
        Lock {
            key: Key { space, id },
            mode,
        }
    }

    /// For a remote strong lock, the strong lock that it belongs to. Otherwise the lock itself.
    #[must_use]
    pub fn as_object(self) -> Lock {
        match self.key.space {
            space if space.is(Space::REMOTE_LOCKS) => {
                Lock::new(Space::OBJECTS.of(space.1), self.key.id, self.mode)
            }
            _ => self,
        }
    }

    /// The remote strong lock of a lock on an object.
    #[must_use]
    pub const fn as_remote_lock(self) -> Lock {
        Lock::new(
            Space::REMOTE_LOCKS.of(self.key.space.1),
            self.key.id,
            self.mode,
        )
    }
}

/// A session of the group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Owner {
    /// The member that runs the session.
    pub member: MemberId,
    /// Process slot of the session on its member.
    pub slot: u32,
}

/// A lock that a session holds, as its member reports it to a home.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Held {
    /// Process slot of the session.
    pub slot: u32,
    /// The session's round, which tells the row locks of its transactions apart.
    pub round: u32,
    /// The lock.
    pub lock: Lock,
}

fields!(Held { slot, round, lock });
fields!(Key { space, id });
fields!(Lock { key, mode });
fields!(Owner { member, slot });

/// Stands before the space of a further database. It is the OID of no relation.
const IN_DATABASE: u32 = 5;

impl Codec for Space {
    fn put(&self, out: &mut impl bytes::BufMut) {
        if self.1 != 0 {
            (IN_DATABASE, self.1).put(out);
        }
        self.0.put(out);
    }

    fn get(bytes: &mut &[u8]) -> Option<Self> {
        match u32::get(bytes)? {
            IN_DATABASE => {
                let (database, oid) = Codec::get(bytes)?;
                (database != 0).then_some(Space(oid, database))
            }
            oid => Some(Space(oid, 0)),
        }
    }
}

impl Codec for Mode {
    fn put(&self, out: &mut impl bytes::BufMut) {
        out.put_u8(*self as u8);
    }
    fn get(bytes: &mut &[u8]) -> Option<Self> {
        Mode::from_u8(u8::get(bytes)?)
    }
}
