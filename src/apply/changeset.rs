//! Applies the entries of a changeset.

use super::applier::Applier;
use super::current::set_relation;
use super::mailbox::Request;
use super::read_ahead::Window;
use super::row_change::{Change, Run};
use super::rows::NewRow;
use super::{databases, exports, failover, messages, row_check, sequences};
use crate::capture::message::{
    CHECKS, CONFIGURATION, DATABASES, EXPORTS, FAILOVER_SLOTS, FROZEN, INDEX_OIDS, LONE,
    MAINTENANCE, NOTIFIER, ROLES, TAKEOVER,
};
use crate::member::template_copier;
use crate::pg::guard::{Result, internal};
use crate::pg::heap::{Context, PerRow};
use crate::pg::large_object::{self, METADATA};
use crate::pg::{notify, shmem, transaction};
use crate::process::singleton;
use crate::upgrade::index_oids;
use crate::worker::roles;
use pgr_core::bounds;
use pgr_core::certifier::pins;
use pgr_core::changeset::compress::Opened;
use pgr_core::changeset::decode::Changeset;
use pgr_core::changeset::entry::{Entries, Entry, SequenceChange, Update};
use pgr_core::changeset::error::DecodeError;
use pgr_core::changeset::fragment::{self, Counted};
use pgr_core::changeset::header::Header;
use pgr_core::changeset::schema::SchemaStep;
use pgr_core::codec::Codec;
use pgr_core::ids::{Gid, Oid};
use pgr_core::xact_log::message::PREFIX as GROUP_XIDS;

/// Applies all entries of a changeset in the transaction that has just begun. `gid` is the
/// changeset's GID; `fetch` returns its nth fragment.
pub fn apply(
    changeset: &Changeset<'_>,
    gid: Gid,
    applier: &mut Applier<'_>,
    mut fetch: impl FnMut(u32) -> Result<Vec<u8>>,
) -> Result<()> {
    assert_is_due(changeset.header(), gid);
    // The commit record carries the GID, and only a transaction with an xid writes one.
    transaction::xid()?;
    applier.announce(changeset.header());
    let position = Some((changeset.header(), gid));
    if let Some(list) = changeset.fragments() {
        for (nth, counted) in (0..).zip(list.counted()) {
            let opened = open_fragment(fetch(nth)?, counted)?;
            apply_entries(opened.entries(), applier, position)?;
        }
    }
    apply_entries(open(changeset)?.entries(), applier, position)
}

/// Only builds for tests check this, because what has passed certification must not fail.
pub(super) fn assert_is_due(header: &Header, gid: Gid) {
    debug_assert!(
        gid > shmem::order().shown(),
        "GID {gid} is committed here already"
    );
    debug_assert!(
        header.snapshot_gid < gid,
        "the origin of GID {gid} has seen later ones"
    );
}

/// Whether a changeset is a message about the whole server, which needs no particular database.
pub(super) fn concerns_server(changeset: &Changeset<'_>) -> Result<bool> {
    let opened = open(changeset)?;
    Ok(
        matches!(opened.entries().next(), Some(Ok(Entry::Message { prefix, .. })) if [CONFIGURATION, DATABASES, FAILOVER_SLOTS, GROUP_XIDS, ROLES].contains(&prefix)),
    )
}

/// The changeset of a request.
pub(super) fn reopen(request: &Request) -> Result<Changeset<'_>> {
    Changeset::reopen(&request.changeset, request.outline).map_err(|e| damaged(&e))
}

/// The entries of a changeset, decompressed if necessary.
pub(super) fn open<'a>(changeset: &Changeset<'a>) -> Result<Opened<'a>> {
    changeset.open().map_err(|e| damaged(&e))
}

/// The entries of a fragment that count, decompressed if necessary.
pub(super) fn open_fragment(fragment: Vec<u8>, counted: Counted) -> Result<Opened<'static>> {
    fragment::open(fragment, counted).map_err(|e| damaged(&e))
}

/// Applies the changes of sequences that had to wait, in their order. Nothing else in the
/// transaction reads the sequences.
pub(super) fn change_sequences(applier: &mut Applier<'_>, position: (&Header, Gid)) -> Result<()> {
    for (oid, change) in std::mem::take(&mut applier.sequences) {
        change_sequence(oid, change, applier, position)?;
    }
    Ok(())
}

fn change_sequence(
    oid: Oid,
    change: SequenceChange,
    applier: &mut Applier<'_>,
    (header, gid): (&Header, Gid),
) -> Result<()> {
    set_relation(oid.0);
    sequences::change(oid, change, (header, gid))?;
    applier.catch_up()
}

/// Applies entries that begin with their relation. `position` has the header and the GID of their
/// changeset. While these are not known, changes of sequences are kept for [`change_sequences`].
pub(super) fn apply_entries(
    entries: Entries<'_>,
    applier: &mut Applier<'_>,
    position: Option<(&Header, Gid)>,
) -> Result<()> {
    let mut entry_applier = EntryApplier::default();
    entry_applier.apply(entries, applier, position)?;
    entry_applier.finish(applier)
}

/// State between entries, and between the changesets of a batch.
#[derive(Default)]
pub(super) struct EntryApplier<'c> {
    relation: u32,
    /// Changes of rows without an identity that are still to be done.
    run: Run<'c>,
    /// Consecutive inserts, which go to the heap together; likewise `updates`. Only one of the two
    /// lists has rows at a time.
    inserts: PerRow<NewRow<'c>>,
    updates: PerRow<Update<'c>>,
}

impl<'c> EntryApplier<'c> {
    /// Like [`apply_entries`], but keeps rows waiting that can be written together with later ones.
    pub fn apply(
        &mut self,
        mut entries: Entries<'c>,
        applier: &mut Applier<'_>,
        position: Option<(&Header, Gid)>,
    ) -> Result<()> {
        let mut window = Window::default();
        loop {
            debug_assert!(
                self.inserts.is_empty() || self.updates.is_empty(),
                "rows keep their order"
            );
            window.advance(&entries, self.relation, applier)?;
            let Some(entry) = entries.next() else {
                return Ok(());
            };
            match entry.map_err(|e| damaged(&e))? {
                Entry::Insert(row, indexes) => {
                    self.update(applier)?;
                    self.inserts.push((row, indexes));
                    if bounds::APPLY_ROWS_TOGETHER.is_reached_by(self.inserts.len()) {
                        self.insert(applier)?;
                    }
                }
                Entry::Update(update) => {
                    self.insert(applier)?;
                    self.updates.push(update);
                    if bounds::APPLY_ROWS_TOGETHER.is_reached_by(self.updates.len()) {
                        self.update(applier)?;
                    }
                }
                // The next changeset of a batch names the relation again.
                Entry::Relation {
                    oid,
                    fingerprint,
                    natts,
                } if oid.0 == self.relation => {
                    set_relation(oid.0);
                    applier.relation(oid.0, fingerprint, natts)?;
                }
                entry => self.do_entry(entry, applier, position)?,
            }
        }
    }

    fn do_entry(
        &mut self,
        entry: Entry<'c>,
        applier: &mut Applier<'_>,
        position: Option<(&Header, Gid)>,
    ) -> Result<()> {
        if may_change_database(&entry) {
            template_copier::before_change();
        }
        self.insert(applier)?;
        self.update(applier)?;
        if !entry.is_about_rows() && !matches!(entry, Entry::ReplOrigin(_)) {
            applier.finish_run(&mut self.run)?;
            applier.tables.sorted.insert()?;
        }
        let (memory, relation) = (applier.memory, self.relation);
        match entry {
            Entry::Insert(..) | Entry::Update(_) | Entry::Fragments(_) | Entry::ReplOrigin(_) => {
                Ok(())
            }
            Entry::Relation {
                oid,
                fingerprint,
                natts,
            } => {
                applier.finish_run(&mut self.run)?;
                self.relation = oid.0;
                set_relation(oid.0);
                applier.relation(oid.0, fingerprint, natts)
            }
            Entry::Batch(rows) => {
                applier.finish_run(&mut self.run)?;
                applier.insert(relation, rows.map(|row| (row, None)))
            }
            Entry::Delete(identity) => {
                let change = Change::Delete { leaves: false };
                applier.change(relation, identity, change, &mut self.run)
            }
            Entry::Leave(identity) => {
                let change = Change::Delete { leaves: true };
                applier.change(relation, identity, change, &mut self.run)
            }
            Entry::Xmin(xmin) => {
                self.run.next_xmin = Some(xmin);
                Ok(())
            }
            Entry::Truncate(relations, options) => {
                let relations: Vec<u32> = relations.map(|oid| oid.0).collect();
                set_relation(relations[0]);
                applier.truncate(&relations, options)?;
                set_relation(relation);
                Ok(())
            }
            Entry::Schema(step) => applier.schema_step(step),
            Entry::Notify { channel, payload } => notify::notify(channel, payload),
            Entry::Message { prefix, content } if prefix == NOTIFIER => {
                notify::set_sender(i32::decoded(content).unwrap_or_default());
                Ok(())
            }
            Entry::Message { prefix, content } if prefix == FROZEN => {
                let xmin = Codec::decoded(content);
                applier.frozen_xmin =
                    xmin.ok_or_else(|| internal("a message about frozen rows is damaged"))?;
                Ok(())
            }
            Entry::Message { prefix, content } if prefix == INDEX_OIDS => {
                // No index may be open that gets another OID.
                applier.tables.replace_files()?;
                beside_rows(memory, 0, relation, || {
                    index_oids::adopt(content, set_relation)
                })?;
                applier.catch_up()
            }
            Entry::Message { prefix, content } if prefix == CHECKS => {
                row_check::handle(content, position)
            }
            Entry::Message { prefix, content } if prefix == DATABASES => {
                let (header, _) = position.ok_or_else(|| internal("a message has no GID"))?;
                beside_rows(memory, 0, relation, || databases::handle(content, header))
            }
            Entry::Message { prefix, content } if prefix == CONFIGURATION => {
                crate::process::configuration::apply(content)
            }
            Entry::Message { prefix, content } if prefix == FAILOVER_SLOTS => {
                let (header, gid) = position.ok_or_else(|| internal("a message has no GID"))?;
                beside_rows(memory, 0, relation, || {
                    failover::handle(content, header, gid)
                })
            }
            Entry::Message { prefix, content } if prefix == LONE => {
                let (header, gid) = position.ok_or_else(|| internal("a message has no GID"))?;
                messages::handle(content, header, gid)
            }
            Entry::Message { prefix, content } if prefix == EXPORTS => {
                let (header, gid) = position.ok_or_else(|| internal("a message has no GID"))?;
                exports::handle(content, header, gid)
            }
            Entry::Message { prefix, content } if prefix == MAINTENANCE => {
                applier.maintain(content, position.map(|(header, _)| header.origin))
            }
            Entry::Message { prefix, .. } if [pins::PREFIX, GROUP_XIDS].contains(&prefix) => Ok(()),
            Entry::Message { prefix, content } if prefix == ROLES => {
                position.map_or(Ok(()), |(header, _)| roles::handle(content, header.origin))
            }
            Entry::Message { prefix, .. } if prefix == TAKEOVER => {
                let (header, gid) = position.ok_or_else(|| internal("a message has no GID"))?;
                singleton::note_takeover(header.origin, gid);
                Ok(())
            }
            Entry::Message { prefix, content } => {
                transaction::emit_message(prefix, content, true).map(drop)
            }
            Entry::LargeObject { oid, owner, acl } => {
                beside_rows(memory, METADATA, relation, || {
                    large_object::set(oid.0, owner, acl)
                })?;
                applier.catch_up()
            }
            Entry::LargeObjectGone(oid) => {
                beside_rows(memory, METADATA, relation, || large_object::gone(oid.0))?;
                applier.catch_up()
            }
            Entry::Sequence { oid, change } => {
                match position {
                    Some(position) => change_sequence(oid, change, applier, position)?,
                    None => applier.sequences.push((oid, change)),
                }
                set_relation(relation);
                Ok(())
            }
        }
    }

    /// Inserts the waiting rows.
    fn insert(&mut self, applier: &mut Applier<'_>) -> Result<()> {
        if self.inserts.is_empty() {
            return Ok(());
        }
        debug_assert_ne!(self.relation, 0, "rows follow their relation");
        set_relation(self.relation);
        applier.finish_run(&mut self.run)?;
        applier.insert(self.relation, self.inserts.drain(..))
    }

    /// Updates the waiting rows.
    fn update(&mut self, applier: &mut Applier<'_>) -> Result<()> {
        if self.updates.is_empty() {
            return Ok(());
        }
        debug_assert_ne!(self.relation, 0, "rows follow their relation");
        set_relation(self.relation);
        applier.update(self.relation, &self.updates, &mut self.run)?;
        self.updates.clear();
        Ok(())
    }

    /// Writes the rows that still wait. Their index entries may go on waiting.
    pub fn write_rows(&mut self, applier: &mut Applier<'_>) -> Result<()> {
        self.insert(applier)?;
        self.update(applier)?;
        applier.finish_run(&mut self.run)
    }

    /// Applies everything that still waits.
    pub fn finish(&mut self, applier: &mut Applier<'_>) -> Result<()> {
        self.write_rows(applier)?;
        applier.tables.sorted.insert()
    }
}

/// Whether an entry may change the files of the helper's database. Rows follow their relation.
fn may_change_database(entry: &Entry<'_>) -> bool {
    match entry {
        Entry::Message { prefix, .. } => ![
            CHECKS,
            CONFIGURATION,
            DATABASES,
            EXPORTS,
            FAILOVER_SLOTS,
            GROUP_XIDS,
            LONE,
            ROLES,
            TAKEOVER,
        ]
        .contains(prefix),
        Entry::Schema(step) => !matches!(step, SchemaStep::Answer { .. }),
        _ => true,
    }
}

/// Does other work between changes of the rows of `relation`, in working memory that was reset. The
/// work concerns the table `concerned`, or none in particular (0); a session in its way is told so.
fn beside_rows(
    memory: &Context,
    concerned: u32,
    relation: u32,
    f: impl FnOnce() -> Result<()>,
) -> Result<()> {
    set_relation(concerned);
    memory.reset();
    memory.within(f)?;
    set_relation(relation);
    Ok(())
}

/// The error for an invalid changeset or fragment.
pub fn damaged(e: &DecodeError) -> crate::pg::guard::PgError {
    internal(format!("changeset is damaged: {e}"))
}
