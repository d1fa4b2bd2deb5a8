//! The names and signatures in which the releases differ.

use bytes::Bytes;
use pgr_core::changeset::{Key, LockMode};
use pgr_core::coordinator::message::{self, Report};
use pgr_core::ids::Gid;

#[cfg(not(since = "2"))]
pub use pgr_core::{
    capture::{hash, table_mode},
    changeset::encode::Coarse,
    changeset::key::{self, KEY_FROM_SINCE as KEY_CHECK_FROM_LOCK},
    coordinator::message::Report as Sender,
};
#[cfg(since = "2")]
pub use pgr_core::{
    coordinator::message::Sender,
    writeset::key::{self, KEY_CHECK_FROM_LOCK},
    writeset::{
        hash,
        table_mode::{self, Coarse},
    },
};

#[cfg(since = "5")]
pub use pgr_core::certifier::pins::PinStep;
#[cfg(all(since = "3", not(since = "5")))]
pub use pgr_core::certifier::pins::Step as PinStep;

/// The second number of the release.
pub const RELEASE: u8 = 1
    + cfg!(since = "2") as u8
    + cfg!(since = "3") as u8
    + cfg!(since = "4") as u8
    + cfg!(since = "5") as u8
    + cfg!(since = "6") as u8;

/// What its members announce.
pub const LEVEL: u8 = [0, 9, 15, 24, 25, 26][RELEASE as usize - 1];

// Flags of headers. The builder refuses those that its release does not know.
pub const RESERVED: u16 = 4;
pub const DETACHED: u16 = 8;
pub const SCHEMA: u16 = 32;
pub const FURTHER: u16 = 64;
pub const PINS: u16 = 128;
pub const STRICT: u16 = 256;
pub const PLAIN: u16 = 512;
pub const RISING_TIME: u16 = 2048;
pub const TABLES_COVERED: u16 = 4096;
pub const LOCKS_LISTED: u16 = 8192;
pub const MAY_BE_LATE: u16 = 16384;

pub fn key(relation: u32, hash: u64, mode: LockMode, flags: u8, since: u64) -> Key {
    Key {
        hash,
        #[cfg(since = "2")]
        lock_gid: Gid(since),
        #[cfg(not(since = "2"))]
        since: Gid(since),
        relation,
        mode,
        flags,
    }
}

pub fn sender(horizon: u64, shown: u64, is_passive: bool) -> Sender {
    let report = Report {
        #[cfg(since = "2")]
        horizon: Gid(horizon),
        #[cfg(not(since = "2"))]
        low: Gid(horizon),
        committed: Gid(shown),
        flushed: Gid(horizon),
    };
    #[cfg(not(since = "2"))]
    return report;
    #[cfg(since = "2")]
    Sender {
        report,
        capabilities: message::Capabilities {
            features: LEVEL,
            changeset_kb: 0,
        },
        #[cfg(since = "3")]
        role: u8::from(is_passive).into(),
    }
}

#[cfg(not(since = "2"))]
fn sealed(seal: fn(&mut [u8], Report), sender: Sender, content: Vec<u8>) -> Bytes {
    let mut out = [vec![0; message::ENVELOPE_BYTES], content].concat();
    seal(&mut out, sender);
    out.into()
}

pub fn changeset(sender: Sender, content: Vec<u8>) -> Bytes {
    cfg_select! {
        since = "2" => message::changeset(sender, content.into()).joined(),
        _ => sealed(message::seal_changeset, sender, content),
    }
}

pub fn fragment(sender: Sender, database: u32, content: Vec<u8>) -> Bytes {
    cfg_select! {
        since = "3" => message::fragment_in(sender, database, content.into()).joined(),
        since = "2" => message::fragment(sender, content.into()).joined(),
        _ => sealed(message::seal_fragment, sender, content),
    }
}

#[cfg(since = "3")]
pub mod locks {
    use super::*;
    use pgr_core::ids::MemberId;
    pub use pgr_core::locks::directory::{Claim, Directory, Order};

    /// The fencing token of a member, its incarnation and its lease.
    pub fn token(directory: &Directory, member: u16) -> Option<(u64, u32, u64)> {
        let all = cfg_select! {
            since = "5" => &directory.fencing_tokens,
            _ => &directory.tenures,
        };
        let found = all.get(&MemberId(member))?;
        Some((found.since, found.incarnation.0, found.lease))
    }

    pub fn edition(directory: &Directory) -> u8 {
        cfg_select! {
            since = "4" => directory.edition,
            _ => 0,
        }
    }

    pub fn claim(token: u64, is_covered: bool, has_waited: bool) -> Claim {
        Claim {
            #[cfg(since = "5")]
            fencing_token: token,
            #[cfg(not(since = "5"))]
            tenure: token,
            is_covered,
            has_waited,
            ..Claim::default()
        }
    }

    pub fn leave(token: u64) -> Order {
        Order::Leave {
            #[cfg(since = "5")]
            fencing_token: token,
            #[cfg(not(since = "5"))]
            tenure: token,
        }
    }

    pub fn expel(member: u16, token: u64) -> Order {
        Order::Expel {
            member: MemberId(member),
            #[cfg(since = "5")]
            fencing_token: token,
            #[cfg(not(since = "5"))]
            tenure: token,
        }
    }

    /// A changeset of release 0.4.0 with a stamp: 0 is missing, 1 granted and 2 refused. Later
    /// releases only read these, so their bytes are put together here.
    pub fn stamped(sender: Sender, claim: Claim, stamp: (u8, u64), content: Vec<u8>) -> Bytes {
        let (kind, version) = stamp;
        let field = match kind {
            0 => Vec::new(),
            1 => version.to_le_bytes().to_vec(),
            _ => 16384_u32.to_le_bytes().to_vec(),
        };
        let no_locks = vec![0; 4];
        let content = [vec![kind], field, no_locks, content].concat();
        let mut out = message::claimed(sender, claim, content.into())
            .joined()
            .to_vec();
        out[0] = 13;
        #[cfg(since = "4")]
        assert!(message::stamp(&out).is_some());
        out.into()
    }
}
