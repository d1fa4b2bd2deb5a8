//! Which backups a member deletes. This does no I/O.

use super::clock::GroupClock;
use super::plan::Schedule;
use super::stanza::{Name, Stanza};

#[derive(Default, PartialEq, Eq, Debug)]
pub struct Expiry<'a> {
    /// How many full backups stay in the member's own stanza, unless all do.
    pub fulls_kept: Option<usize>,
    /// These go as a whole.
    pub stanzas: Vec<&'a Name>,
}

impl<'a> Expiry<'a> {
    /// A stanza that nobody continues goes when this member's own covers the whole retention.
    /// The newest backup stays in any case.
    ///
    /// `members` must be read after `others`, so that it has all who continue one of them.
    pub fn of(
        schedule: Schedule,
        clock: GroupClock,
        own: &Stanza,
        others: &'a [Stanza],
        members: &[u16],
    ) -> Expiry<'a> {
        let Some(now) = clock.reached else {
            return Expiry::default();
        };
        let Some(needed) = schedule.fulls_needed(&own.backups, now) else {
            return Expiry::default();
        };
        let has_ended = |name: &Name| match name.group_id == own.name.group_id {
            true => name.member == own.name.member || !members.contains(&name.member),
            // A group that was given up must not take the stanzas of its successor for such.
            false => name.created < own.name.created,
        };
        let newest = own.backups.last().map_or(i64::MIN, |last| last.stop);
        let horizon = newest.min(now - schedule.retention);
        let expires = |other: &&Stanza| {
            has_ended(&other.name)
                && other.trouble.is_none()
                && other.backups.iter().all(|backup| backup.stop < horizon)
        };
        let fulls = own.backups.iter().filter(|backup| backup.is_full).count();
        Expiry {
            fulls_kept: (needed < fulls).then_some(needed),
            stanzas: Vec::from_iter(others.iter().filter(expires).map(|other| &other.name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::stanza::Backup;
    use super::*;

    const SCHEDULE: Schedule = Schedule {
        interval: 10,
        anchor: 0,
        retention: 100,
    };
    const MEMBERS: [u16; 2] = [1, 2];
    const LATE: i64 = 1_000_000;

    /// It has full backups that have ended at these times.
    fn stanza(group_id: u64, member: u16, created: i64, ends: &[i64]) -> Stanza {
        let backup = |stop: &i64| Backup {
            is_full: true,
            stop: *stop,
            ..Backup::default()
        };
        Stanza {
            name: Name {
                group: "main".into(),
                group_id,
                member,
                created,
            },
            archive: None,
            system_id: None,
            backups: ends.iter().map(backup).collect(),
            trouble: None,
        }
    }

    /// The member's own time is far ahead of that which a majority has `reached`.
    fn expiry<'a>(reached: Option<i64>, own: &Stanza, others: &'a [Stanza]) -> Expiry<'a> {
        let clock = GroupClock {
            now: LATE,
            reached,
            last_commit: Some(LATE),
        };
        Expiry::of(SCHEDULE, clock, own, others, &MEMBERS)
    }

    #[test]
    fn backups_expire_only_by_the_time_of_a_majority() {
        let (own, gone) = (stanza(7, 1, 5, &[10, 20, 30]), [stanza(7, 3, 5, &[25])]);
        let at = |reached| {
            let found = expiry(reached, &own, &gone);
            (found.fulls_kept, found.stanzas.len())
        };
        assert_eq!(at(None), (None, 0));
        assert_eq!(at(Some(120)), (None, 0));
        assert_eq!(at(Some(125)), (Some(2), 0));
        assert_eq!(at(Some(126)), (Some(2), 1));
    }

    #[test]
    fn a_damaged_backup_lets_no_sound_one_expire() {
        let (mut own, gone) = (stanza(7, 1, 5, &[10, 20, 30]), [stanza(7, 3, 5, &[15])]);
        own.backups[2].is_damaged = true;
        assert_eq!(expiry(Some(LATE), &own, &[]).fulls_kept, Some(2));
        own.backups
            .iter_mut()
            .for_each(|backup| backup.is_damaged = true);
        assert_eq!(expiry(Some(LATE), &own, &gone), Expiry::default());
    }

    #[test]
    fn the_newest_backup_stays_however_old_it_is() {
        let gone = [stanza(7, 3, 5, &[15]), stanza(7, 4, 5, &[15, 25])];
        let mut own = stanza(7, 1, 5, &[10, 20, 22]);
        own.backups[2].is_full = false;
        let wanted = Expiry {
            fulls_kept: Some(1),
            stanzas: vec![&gone[0].name],
        };
        assert_eq!(expiry(Some(LATE), &own, &gone), wanted);
        own.backups.clear();
        assert_eq!(expiry(Some(LATE), &own, &gone), Expiry::default());
    }

    #[test]
    fn a_stanza_stays_until_the_own_one_covers_the_retention() {
        let (own, gone) = (stanza(7, 1, 400, &[410]), [stanza(7, 3, 5, &[15])]);
        let count = |reached| expiry(Some(reached), &own, &gone).stanzas.len();
        assert_eq!([510, 511].map(count), [0, 1]);
    }

    #[test]
    fn only_a_readable_stanza_that_nobody_continues_expires() {
        let own = stanza(7, 1, 5, &[50]);
        for (what, group_id, member, created, trouble, expires) in [
            ("the member's former one", 7, 1, 1, None, true),
            ("a present member's", 7, 2, 1, None, false),
            ("a removed member's", 7, 3, 1, None, true),
            ("an unreadable one", 7, 3, 1, Some("damaged"), false),
            ("a former group's", 6, 2, 1, None, true),
            ("a later group's", 8, 3, 9, None, false),
        ] {
            let mut others = [stanza(group_id, member, created, &[10])];
            others[0].trouble = trouble.map(Into::into);
            let found = expiry(Some(LATE), &own, &others);
            assert_eq!(!found.stanzas.is_empty(), expires, "{what}");
        }
    }
}
