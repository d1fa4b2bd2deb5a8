//! A member that can't keep its number joins again under a new one, with the data that it has.
//!
//! Invariant: the old identity and its log stay until the group has accepted the new member. By
//! then it has removed the old one, so the two never vote at once. If the cause goes away before,
//! the server is the old member again.
//!
//! | file | content |
//! |---|---|
//! | `lost` | the number of a member that is known to have forgotten something, and the reason |
//! | `rejoin` | an identity file with the old number, the new nonce and the new address; stays until the server is online |
//! | `members` | a line for each other member: `voter` or `learner`, and its address |

use super::start_error::StartError;
use crate::datadir::group_file::{MEMBERS, replace};
use crate::datadir::missing::found;
use crate::gcs::MemberInfo;
use crate::gcs::egcs::members::Identity;
use crate::ids::MemberId;
use std::path::Path;
use std::{fs, io};

const LOST: &str = "lost";
const REJOIN: &str = "rejoin";
/// All these files.
pub(super) const FILES: [&str; 3] = [LOST, REJOIN, MEMBERS];

/// Keeps a member from starting again under its number.
pub fn renounce(dir: &Path, member: MemberId, reason: &str) -> io::Result<()> {
    replace(dir, LOST, format!("{member} {reason}").as_bytes())
}

/// The reason why this member has renounced its number, if it has.
pub(super) fn renounced(dir: &Path, member: MemberId) -> Result<Option<String>, StartError> {
    let text = found(fs::read_to_string(dir.join(LOST)))
        .map_err(|e| StartError::Io(format!("read file \"{LOST}\""), e))?;
    Ok(text.and_then(|text| text.strip_prefix(&format!("{member} ")).map(str::to_owned)))
}

/// The request with which this server has begun to join again.
#[must_use]
pub fn pending(dir: &Path) -> Option<Identity> {
    Identity::decode(&fs::read(dir.join(REJOIN)).ok()?)
}

pub(super) fn store(dir: &Path, request: &Identity) -> Result<(), StartError> {
    replace(dir, REJOIN, &request.encode())
        .map_err(|e| StartError::Io(format!("write file \"{REJOIN}\""), e))
}

/// Removes what is left of joining again. Called when the member is in service.
pub fn settle(dir: &Path) -> io::Result<()> {
    remove(dir, &[LOST, REJOIN])
}

pub(super) fn remove(dir: &Path, names: &[&str]) -> io::Result<()> {
    names
        .iter()
        .try_for_each(|name| found(fs::remove_file(dir.join(name))).map(drop))
}

/// Another member, as this one last knew it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Known {
    /// Where it is reached.
    pub address: String,
    /// Whether it votes.
    pub voter: bool,
}

/// The other members, which a server without its log can ask. `None` if they were never stored.
#[must_use]
pub fn known(dir: &Path) -> Option<Vec<Known>> {
    let text = fs::read_to_string(dir.join(MEMBERS)).ok()?;
    let member = |line: &str| {
        let (role, address) = line.split_once(' ')?;
        Some(Known {
            address: address.to_owned(),
            voter: role == "voter",
        })
    };
    text.lines().map(member).collect()
}

/// Stores the other members.
pub fn remember(dir: &Path, others: &[MemberInfo]) -> io::Result<()> {
    let line = |m: &MemberInfo| {
        format!(
            "{} {}\n",
            if m.voter { "voter" } else { "learner" },
            m.address
        )
    };
    let text: String = others.iter().map(line).collect();
    if fs::read_to_string(dir.join(MEMBERS)).is_ok_and(|stored| stored == text) {
        return Ok(());
    }
    replace(dir, MEMBERS, text.as_bytes())
}
