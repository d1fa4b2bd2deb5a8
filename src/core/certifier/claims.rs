//! What the locks of a transaction mean for its certification.
//!
//! Some keys stand for more than a transaction has used: for a whole relation, or for all equal
//! rows. They meet transactions with which there is no real conflict. Certification overlooks
//! these only if *all* transactions in the key's window had the group's locks up to their GIDs. The
//! total order tells that, in `Directory::uncovered`. `certifier/README.md` lists the cases.

use super::Verdict;
use super::pins::{PinStep, Refusal};
use super::replicated::Replicated;
use crate::changeset::Key;
use crate::changeset::header::{
    FLAG_DETACHED, FLAG_LOCKS_LISTED, FLAG_MAY_BE_LATE, FLAG_PINS, FLAG_SCHEMA,
    FLAG_TABLES_COVERED, Header, ISOLATION_SERIALIZABLE,
};
use crate::ids::{FIRST_NORMAL_OID, Gid};
use crate::locks::directory::Claim;
use crate::past::verdicts;
use crate::writeset::database::scoped_hash;
use crate::writeset::footprint::{Access, Footprint, is_read, reshaped};
use crate::writeset::hash::{KeyHash, What};
use crate::writeset::key::{KEY_NEW, KEY_READ, KEY_RELATION, KEY_WRITES_ONLY};

/// Whether the group's locks stand for the keys of a changeset in the tables of users.
fn covers_tables(header: &Header, claim: Option<Claim>) -> bool {
    header.flags & (FLAG_SCHEMA | FLAG_TABLES_COVERED) != FLAG_SCHEMA
        && claim.is_some_and(|c| c.is_covered && c.fencing_token != 0)
}

/// Whether a key of this database stands for the rows of a table, and not for its definition or for
/// a lock against writers.
fn stands_for_rows(key: &Key, database: u32) -> bool {
    let hash = |what| {
        scoped_hash(
            database,
            key.relation,
            KeyHash::new(key.relation, what).finish(),
        )
    };
    key.flags & (KEY_RELATION | KEY_WRITES_ONLY) == KEY_RELATION
        && [What::Relation, What::Locks, What::Intent]
            .map(hash)
            .contains(&key.hash)
}

/// The keys of a changeset that others may have used without waiting for it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unlocked {
    Nothing,
    Catalogs,
    All,
}

impl Replicated {
    /// Whether a changeset fails, because it has lost its locks and no pins stand for them.
    #[must_use]
    pub(super) fn fences(
        &self,
        (header, step): (&Header, Option<&PinStep>),
        claim: Option<Claim>,
    ) -> bool {
        self.has_lost_locks(header, claim) && !self.pins.is_held(header, step)
    }

    fn has_lost_locks(&self, header: &Header, claim: Option<Claim>) -> bool {
        self.mode.has_locks() && claim.is_some_and(|c| self.directory.fences(header.origin, c))
    }

    /// Certifies a delivered changeset that is not fenced.
    pub(crate) fn judge(
        &mut self,
        changeset: (&Header, Option<&PinStep>),
        claim: Option<Claim>,
        keys: impl Iterator<Item = Key> + Clone,
        digest_gids: u64,
    ) -> Result<Verdict, Refusal> {
        let (mut header, step) = (*changeset.0, changeset.1);
        let unlocked = self.unlocked(changeset, claim, keys.clone());
        if unlocked == Unlocked::All {
            // Others may have got its rows before it was prepared, and had nothing to wait for.
            header.flags &= !FLAG_LOCKS_LISTED;
        }
        let keys = keys.map(self.narrowing(&header, claim));
        let verdict = self.certify((&header, step), keys.clone(), digest_gids)?;
        // A prepared transaction keeps no lock on a table that it has only read.
        let may_reshape = header.flags & FLAG_SCHEMA != 0 && self.mode.has_rules();
        if may_reshape && let Verdict::Pass { gid, .. } = verdict {
            for whole in reshaped(header.database_number(), keys) {
                self.pins.widen_reads(whole);
                self.reshapes.note(whole, gid);
            }
        }
        if let Verdict::Pass { gid, .. } = verdict
            && self.mode.has_locks()
        {
            match unlocked {
                Unlocked::Nothing => {}
                Unlocked::Catalogs => self.catalogs_uncovered = gid,
                Unlocked::All => self.directory.uncovered = gid,
            }
        }
        Ok(verdict)
    }

    /// Opens a question about a changeset that has failed, if that is only for its reads. Returns
    /// whether it did.
    pub(super) fn ask(
        &mut self,
        header: &Header,
        claim: Claim,
        keys: impl Iterator<Item = Key> + Clone,
    ) -> bool {
        let kind = FLAG_MAY_BE_LATE | FLAG_SCHEMA | FLAG_PINS | FLAG_DETACHED;
        let others = keys.clone().filter(|key| !is_read(key));
        header.flags & kind == FLAG_MAY_BE_LATE
            && self.admits(header, others.map(self.narrowing(header, Some(claim))))
            && Footprint::of(keys).is_some_and(|footprint| self.questions.ask(self.seq, footprint))
    }

    /// What a changeset has used if it passes, as far as late writers must know; `None` stands for
    /// everything.
    ///
    /// Locks and writes count like reads: a foreign key reads by a lock, and an insert learns that
    /// its key is free. A schema change counts as a use of the tables that it has [`reshaped`].
    pub(super) fn used(
        &self,
        (header, step): (&Header, Option<&PinStep>),
        keys: impl Iterator<Item = Key> + Clone,
    ) -> Option<Vec<Access>> {
        let mut used = Vec::new();
        if self.questions.roster().is_none() {
            return Some(used);
        }
        if let Some(PinStep::Decide {
            name,
            commits: true,
        }) = step
        {
            return self.pins.used_by(name);
        }
        if header.flags & FLAG_SCHEMA != 0 {
            used = reshaped(header.database_number(), keys.clone());
        }
        if header.isolation == ISOLATION_SERIALIZABLE {
            used.extend(keys.filter_map(|key| Access::of(&key)));
        }
        Some(used)
    }

    fn unlocked(
        &self,
        (header, step): (&Header, Option<&PinStep>),
        claim: Option<Claim>,
        mut keys: impl Iterator<Item = Key>,
    ) -> Unlocked {
        let has = |flag| header.flags & flag != 0;
        // Pins outlast locks: those that PREPARE gives up, and those of a fencing token that
        // expires.
        if !verdicts::trusts_claim_of_pins(header) {
            if self.has_lost_locks(header, claim) {
                return Unlocked::All;
            }
            if let Some(PinStep::Decide {
                name,
                commits: true,
            }) = step
            {
                return match self.pins.is_listed(name) {
                    true => Unlocked::Catalogs,
                    false => Unlocked::All,
                };
            }
        }
        if !has(FLAG_DETACHED) && !covers_tables(header, claim) {
            // A transaction that only notifies, for example, has had no lock to ask for.
            let spares_tables = !verdicts::uncovers_all_tables(header)
                && keys.all(|key| key.relation < FIRST_NORMAL_OID);
            return match spares_tables {
                true => Unlocked::Catalogs,
                false => Unlocked::All,
            };
        }
        match has(FLAG_TABLES_COVERED) {
            true => Unlocked::Catalogs,
            false => Unlocked::Nothing,
        }
    }

    /// Returns how the keys of a changeset are certified. If locks have kept all others away from a
    /// key, its window may begin at the snapshot GID. That is done only where the longer window
    /// would fail without a conflict. Two writes are compared in any case.
    fn narrowing(
        &self,
        header: &Header,
        claim: Option<Claim>,
    ) -> impl Fn(Key) -> Key + Clone + use<> {
        let directory = &self.directory;
        let has_waited = self.mode.has_locks()
            && covers_tables(header, claim)
            && claim.is_some_and(|c| c.has_waited);
        let from = if has_waited {
            directory.uncovered
        } else {
            Gid::UNPLACED
        };
        let (is_schema, database) = (header.flags & FLAG_SCHEMA != 0, header.database_number());
        let from_in_catalogs = if is_schema {
            Gid::UNPLACED
        } else {
            from.max(self.catalogs_uncovered)
        };
        let (floor, snapshot) = (self.floor(), header.snapshot_gid);
        let is_strict = !verdicts::shares_unguarded_rows(header);
        let has_rules = self.mode.has_rules();
        move |mut key| {
            let is_of_catalog = key.relation < FIRST_NORMAL_OID;
            let is_guarded = key.lock_gid
                >= if is_of_catalog {
                    from_in_catalogs
                } else {
                    from
                };
            let is_of_row = key.flags & KEY_RELATION == 0;
            let is_old_row = is_of_row && key.lock_gid < floor;
            // A reader may lack the group's lock, and then refer to the table in a schema change.
            let may_shorten = if is_schema {
                stands_for_rows(&key, database) || is_old_row && has_rules
            } else {
                !is_of_row || is_old_row
            };
            if is_guarded && key.flags & KEY_READ == 0 && may_shorten {
                key.lock_gid = snapshot;
            }
            // By this flag the origin says that any other lock of the key was on an equal row.
            if !is_guarded && is_of_row && is_strict && key.flags & KEY_NEW != KEY_NEW {
                key.flags &= !KEY_WRITES_ONLY;
            }
            key
        }
    }
}
