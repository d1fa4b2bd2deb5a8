//! Applies the messages of maintenance (`capture/maintenance.rs`).

use super::with_open;
use crate::apply::applier::Applier;
use crate::apply::set_aside::{self, Failed};
use crate::apply::{current, postponed};
use crate::capture::maintenance::Message;
use crate::pg::group_locks::with_table;
use crate::pg::guard::{Result, internal};
use crate::pg::schema::Object;
use crate::pg::{
    catalog, elog, local, maintenance_worker, names, rebuild, relation, shmem, statistics, sys,
};
use crate::process::membership;
use crate::worker::locks::maintenance_workers;
use crate::worker::{abort_request, detached, inquiry};
use pgr_core::codec::Codec;
use pgr_core::ids::MemberId;
use pgr_core::locks::job::Work;
use pgr_core::shmem::answers::{Answer, Subject};
use std::ffi::CString;

fn has_done(job: u64) -> bool {
    with_table(|table| table.head.job_slots.has_done(job))
}

/// Whether this member has made a copy of an index for its own maintenance, and drops it by itself.
fn is_own_copy(leftover: u32) -> Result<bool> {
    // Work moves from a job to the list, so the jobs are read first.
    let jobs = with_table(|table| table.head.job_slots.all.map(|slot| slot.job_under_way()));
    let under_way = jobs.into_iter().flatten();
    let under_way = under_way.filter(|job| job.database == membership::number());
    for work in under_way.map(|job| job.work).chain(postponed::list()?) {
        if let Work::Build { index, .. } | Work::Rebuild { index, .. } | Work::Tidy { index, .. } =
            work
            && rebuild::is_leftover_of(leftover, index)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Answers [`Message::FindLeftover`].
fn find_leftover(schema: u32, name: Vec<u8>) -> Result<()> {
    let question = current::get().ok_or_else(|| internal("a question has no GID"))?;
    let (table, leftover) =
        match names::relation_in(schema, &CString::new(name).unwrap_or_default())? {
            Some(index) if local::is_leftover(index)? && !is_own_copy(index)? => {
                (names::index_table(index)?.unwrap_or(0), index)
            }
            _ => (0, 0),
        };
    let answer = Message::HasLeftover {
        question: question.gid,
        table,
        leftover,
    };
    detached::answer_by(|| maintenance_workers::send(0, &answer));
    Ok(())
}

impl Applier<'_> {
    /// Handles a message. `origin` is not known while its transaction has no place in the order.
    pub(in crate::apply) fn maintain(
        &mut self,
        content: &[u8],
        origin: Option<MemberId>,
    ) -> Result<()> {
        let message = Message::decoded(content)
            .ok_or_else(|| internal("a message about maintenance is damaged"))?;
        if self.schema.announced {
            self.begin_schema()?;
        }
        self.before_rows()?;
        let memory = self.memory;
        memory.reset();
        memory.within(|| match message {
            Message::Reindex { table, index } => self.reindex(table, index),
            Message::Rewrite { table, index } => self.write_anew(table, table, index).map(drop),
            Message::Size {
                table,
                relation,
                rows,
                pages,
            } => {
                relation::lock(table, sys::ShareUpdateExclusiveLock as i32)?;
                with_open(relation, sys::AccessShareLock, |rel| {
                    statistics::store_size(rel, f32::from_bits(rows), pages)
                })
            }
            Message::Statistic { is_extended, tuple } => statistics::store(is_extended, &tuple),
            Message::Due { id, .. } if origin == Some(shmem::group().me()) || has_done(id) => {
                Ok(())
            }
            Message::Due { work, .. } => self.catch_up_on(work),
            Message::Missed { id, .. } if has_done(id) => Ok(()),
            Message::Missed { table, index, .. } => {
                self.schema.missed = Some((table, index));
                self.catch_up_on(Work::Build { table, index })
            }
            Message::FindLeftover { schema, name } => find_leftover(schema, name),
            Message::HasLeftover {
                question,
                table,
                leftover,
            } => {
                let member = origin.ok_or_else(|| internal("an answer has no origin"))?;
                let answer = Answer::new(member, question, [table.into(), leftover.into()]);
                inquiry::record(Subject::Question(question), &answer);
                Ok(())
            }
            Message::Context { .. } if origin == Some(shmem::group().me()) => Ok(()),
            Message::Context { relation, settings } => {
                postponed::keep_settings(relation, &settings)
            }
        })?;
        self.show()
    }

    /// Builds the index of [`Message::Missed`], which the changeset has set aside here. It must be
    /// in that state, because only then does the build keep older snapshots from using it. It can't
    /// be put off: later statements, such as upserts, rely on a unique index.
    pub(super) fn build_missed(&mut self) -> Result<()> {
        match self.schema.missed.take() {
            Some((table, index)) => self.memory.within(|| self.reindex(table, index)),
            _ => Ok(()),
        }
    }

    /// An index that can't be built again may have wrong entries, so it is set aside.
    fn reindex(&self, table: u32, index: u32) -> Result<()> {
        if !self.write_anew(table, 0, index)? {
            self.build_later(index)?;
        }
        Ok(())
    }

    /// Returns false if this member keeps its old files, for example for lack of room. It has the
    /// same rows in any case.
    fn write_anew(&self, table: u32, rewritten: u32, index: u32) -> Result<bool> {
        let Some(rel) = relation::open(table, sys::ShareLock as i32)? else {
            return Ok(false);
        };
        let name = relation::name(rel);
        let failure = self.schema.settings.within(|| {
            relation::close(rel, 0)?;
            maintenance_worker::write_anew(rewritten, index)
        })?;
        match failure {
            None => catalog::parts(table)?
                .into_iter()
                .try_for_each(local::unpin)
                .map(|()| true),
            Some(error) if abort_request::is_made() || current::is_giving_way(&error) => Err(error),
            // The origin has not committed yet, so its statement can still fail.
            Some(error) if rewritten == 0 && !current::is_placed() => {
                set_aside::watch(Failed::Build(index), || Err(error))
            }
            Some(error) => {
                elog::log(
                    sys::WARNING,
                    &format!(
                        "could not repeat another member's maintenance of table \"{name}\": {error}"
                    ),
                );
                Ok(false)
            }
        }
    }

    /// Handles work that the other members have done without this one.
    fn catch_up_on(&mut self, work: Work) -> Result<()> {
        let (Work::Build { table, index } | Work::Rebuild { table, index }) = work else {
            return postponed::add(work);
        };
        // This waits for a maintenance worker that was dismissed.
        relation::lock(table, sys::ShareUpdateExclusiveLock as i32)?;
        let Some(row) = catalog::row(Object {
            class: sys::IndexRelationId,
            oid: index,
        })?
        else {
            return Ok(());
        };
        match (
            row.is_set(sys::Anum_pg_index_indisvalid),
            row.is_set(sys::Anum_pg_index_indisready),
        ) {
            (true, _) if shmem::group().is_open() => postponed::add(work),
            // Nobody waits for a member that is closed, and its clients never see the old entries.
            (true, _) => {
                self.schema.settings = postponed::settings(index)?;
                self.reindex(table, index)
            }
            // It takes entries, but may lack some.
            (false, true) => rebuild::set_aside(index).map(drop),
            (false, false) => Ok(()),
        }
    }
}
