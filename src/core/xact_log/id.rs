//! The number of a transaction, and how SQL shows it.

/// XIDs below this one have a meaning of their own.
const FIRST_NORMAL: u64 = 3;
/// Normal XIDs in an epoch.
const PER_EPOCH: u64 = (1 << 32) - FIRST_NORMAL;
/// Where number 0 would stand among all normal XIDs. No server reaches that epoch, so group ids are
/// above all that an application has stored before. Their low half is far from a young server's.
const ORIGIN: u64 = 4096 * PER_EPOCH + (1 << 30);

/// The place of a transaction among those that have a group id, from 1.
pub type Number = u64;

/// The `xid8` of a number.
#[must_use]
pub const fn xid8(number: Number) -> u64 {
    let place = ORIGIN + number;
    ((place / PER_EPOCH) << 32) + FIRST_NORMAL + place % PER_EPOCH
}

/// The `xid` of a number.
#[must_use]
pub const fn xid(number: Number) -> u32 {
    xid8(number) as u32
}

/// Reverses [`xid8`]. `None` for an id of a member.
#[must_use]
pub fn of_xid8(xid8: u64) -> Option<Number> {
    let in_epoch = u64::from(xid8 as u32).checked_sub(FIRST_NORMAL)?;
    let place = (xid8 >> 32) * PER_EPOCH + in_epoch;
    place.checked_sub(ORIGIN).filter(|number| *number > 0)
}

/// The highest number up to `last` that has this `xid`.
#[must_use]
pub fn of_xid(xid: u32, last: Number) -> Option<Number> {
    let in_epoch = u64::from(xid).checked_sub(FIRST_NORMAL)?;
    let age = (ORIGIN + last - in_epoch) % PER_EPOCH;
    last.checked_sub(age).filter(|number| *number > 0)
}
