//! State of the group on this server, for shared memory and `pg_stat_replication_group`.

/// State of the group on this server. It changes only through [`GroupState::to`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[repr(u32)]
pub enum GroupState {
    /// No database of this server is replicated.
    #[default]
    Off = 0,
    /// The member has started, and applies the transactions that it missed. Closed to clients.
    Recovering = 1,
    /// The server is a copy that is not a voter yet, or that catches up for the first time. Closed
    /// to clients.
    Joining = 2,
    /// Reads and writes are possible.
    Online = 3,
    /// Reads are possible. Commits that write are refused until there is a quorum again.
    NoQuorum = 4,
    /// The member has stopped because of an error that needs an administrator. This copy no longer
    /// takes part.
    Failed = 5,
    /// The member has left the group in an orderly way.
    Left = 6,
    /// The member is online, but its disk takes no writes. Only shown, never stored.
    Stalled = 7,
    /// The member votes, and has no data.
    Witness = 8,
    /// The member is online, but its apply stands still or its disk crawls. Only shown.
    Lagging = 9,
    /// It is online, and hands over its duties because of `replication_drain`. Only shown.
    Draining = 10,
    /// It has done so. Only shown.
    Drained = 11,
}

impl GroupState {
    /// All states.
    pub const ALL: [GroupState; 12] = [
        Self::Off,
        Self::Recovering,
        Self::Joining,
        Self::Online,
        Self::NoQuorum,
        Self::Failed,
        Self::Left,
        Self::Stalled,
        Self::Witness,
        Self::Lagging,
        Self::Draining,
        Self::Drained,
    ];

    /// The state for a word in shared memory.
    #[must_use]
    pub fn from_u32(word: u32) -> Option<GroupState> {
        Self::ALL.into_iter().find(|s| *s as u32 == word)
    }

    /// Name of the state in the statistics views.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Recovering => "recovering",
            Self::Joining => "joining",
            Self::Online => "online",
            Self::NoQuorum => "no_quorum",
            Self::Failed => "failed",
            Self::Left => "left",
            Self::Stalled => "stalled",
            Self::Witness => "witness",
            Self::Lagging => "lagging",
            Self::Draining => "draining",
            Self::Drained => "drained",
        }
    }

    /// Whether a member in this state is open, but leaves its lead, homes and lease to others.
    #[must_use]
    pub const fn yields(self) -> bool {
        matches!(
            self,
            Self::Stalled | Self::Lagging | Self::Draining | Self::Drained
        )
    }

    /// Whether a transition is allowed.
    #[must_use]
    pub const fn can_become(self, next: GroupState) -> bool {
        use GroupState::{Failed, Joining, Left, NoQuorum, Off, Online, Recovering, Witness};
        matches!(
            (self, next),
            (Off, Recovering | Joining)
                | (
                    Recovering | Joining,
                    Online | NoQuorum | Witness | Failed | Left
                )
                | (Witness, Failed | Left)
                | (Online, NoQuorum | Failed | Left)
                | (NoQuorum, Online | Failed | Left)
                | (Failed | Left, Off)
        )
    }

    /// Changes the state. An invalid transition panics, in release builds too.
    #[must_use]
    #[track_caller]
    pub fn to(self, next: GroupState) -> GroupState {
        assert!(
            self.can_become(next),
            "group state {self:?} can't become {next:?}"
        );
        next
    }
}

/// What a member is meant to be: `replication_member_role`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[repr(u8)]
pub enum MemberRole {
    /// It has the data, and votes.
    #[default]
    Voter = 0,
    /// It has the data, and counts in no majority.
    NonVoter = 1,
    /// It votes and keeps the log, but has no data.
    Witness = 2,
}

impl MemberRole {
    /// The role with this number.
    #[must_use]
    pub fn from_u8(number: u8) -> Option<MemberRole> {
        let all = [Self::Voter, Self::NonVoter, Self::Witness];
        all.into_iter().find(|role| *role as u8 == number)
    }
}
