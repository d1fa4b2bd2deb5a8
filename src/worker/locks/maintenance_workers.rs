//! A session's side of the jobs that maintenance workers do for it on the other members.

use super::ask;
use super::locker::{LOCKER, run};
use super::session::me;
use crate::capture::maintenance::Message;
use crate::capture::message::MAINTENANCE;
use crate::capture::schema;
use crate::pg::guard::{self, PgError, Result};
use crate::pg::settings::{Purpose, Settings};
use crate::pg::{maintenance_worker, relation, shmem, sys};
use crate::process::membership;
use crate::worker::errors::{locks_lost, unavailable};
use crate::worker::{barrier, detached, inquiry};
use pgr_core::changeset::header::FLAG_SCHEMA;
use pgr_core::codec::Codec;
use pgr_core::ids::{Gid, MemberId};
use pgr_core::locks::job::{Failure, Job, Work};
use pgr_core::locks::key::Owner;
use pgr_core::locks::request::Question;
use pgr_core::locks::survey::Scope;
use pgr_core::session::locker::Outcome;
use pgr_core::shmem::answers::Subject;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

/// Has the other members begin a job. The session must hold a strong lock on the table until the
/// job has ended.
pub fn delegate(work: Work) -> Result<Job> {
    if !matches!(work, Work::Discard { .. }) {
        // The session's settings go through the total order, so that they also reach the members
        // that do the work later.
        let relation = work.relation();
        let purpose = match work {
            Work::Vacuum { options, .. } if options.flags & sys::VACOPT_ANALYZE == 0 => {
                Purpose::Cleaning(relation)
            }
            _ => Purpose::Computing(relation),
        };
        let settings = Settings::of_session(purpose)?;
        ask::await_grant(order(0, &Message::Context { relation, settings })?)?;
    }
    let job = Job {
        id: RandomState::new().hash_one(shmem::order().shown().0),
        database: membership::number(),
        work,
        settings: maintenance_worker::settings(),
    };
    ask::tell(Question::Delegate { job }).map(|()| job)
}

/// Waits until the healthy members have done the job. Returns the error of one that has failed.
pub fn collect(job: &Job) -> Result<Option<PgError>> {
    match run(LOCKER.collect(job))? {
        Outcome::Granted(_) => Ok(None),
        Outcome::Busy => {
            let mut results = results()?.into_iter();
            let failure =
                results.find_map(|(member, failure)| Some(failed(job.work, member, &failure?)));
            Ok(Some(failure.unwrap_or_else(|| {
                PgError::new(
                    "55000",
                    "the statement has failed on another member of the replication group",
                )
                .hint("See the logs of the other members.")
            })))
        }
        Outcome::Closed => Err(unavailable()),
        Outcome::Again | Outcome::Lost => Err(locks_lost()),
    }
}

/// The members that have done the job for which `collect` has waited last.
pub fn finishers() -> Result<Vec<MemberId>> {
    let succeeded = results()?
        .into_iter()
        .filter(|(_, failure)| failure.is_none());
    Ok(succeeded.map(|(member, _)| member).collect())
}

/// Tells the members that have not done the job with this id to do its work by themselves.
pub fn conclude(id: u64, work: Work) -> Result<()> {
    let concerns_index = matches!(work, Work::Build { .. } | Work::Rebuild { .. });
    let flags = if concerns_index { FLAG_SCHEMA } else { 0 };
    let gid = order(flags, &Message::Due { id, work })?;
    // Helpers lock the table to apply this message. So wait until it is visible here: the release
    // of the session's lock then names a GID that covers it.
    if concerns_index {
        ask::await_grant(gid)?;
    }
    Ok(())
}

fn order(flags: u16, message: &Message) -> Result<Gid> {
    inquiry::ordered(&send(flags, message)?)
}

/// Sends a message to the helpers of this database, apart from any transaction.
pub fn send(flags: u16, message: &Message) -> Result<detached::Sent> {
    detached::send_to(
        membership::number(),
        flags,
        MAINTENANCE,
        &message.encoded(),
        &[],
    )
}

/// Fails if another member could not build an index of this transaction ahead of its commit. By the
/// time of this call, the members that stream the transaction have applied all its fragments, or
/// have given up.
pub fn check_builds() -> Result<()> {
    let built = schema::take_built_ahead();
    if built.is_empty() {
        return Ok(());
    }
    barrier::catch_up()?;
    for (index, since) in built {
        let mut answers = shmem::shared()
            .answers()
            .about(Subject::Index(membership::number(), index));
        // The transaction may have dropped the index, or rolled it back.
        if let Some(objection) =
            answers.find(|answer| answer.sqlstate != 0 && answer.since >= since)
            && relation::name_of(index).is_some()
        {
            let error = build_failed(
                index,
                objection.member,
                objection.sqlstate,
                &objection.message,
            );
            return Err(error.hint("Nothing was changed. Try again when the cause is gone."));
        }
    }
    Ok(())
}

fn results() -> Result<BTreeMap<MemberId, Option<Failure>>> {
    let owner = Owner {
        member: shmem::group().me(),
        slot: me(),
    };
    let details = ask::survey(Scope::Job { owner })?
        .unwrap_or_default()
        .details
        .into_iter();
    Ok(details
        .filter_map(|(of, result)| Some((of.member, Codec::decoded(&result)?)))
        .collect())
}

fn failed(work: Work, member: MemberId, failure: &Failure) -> PgError {
    let (code, message) = (
        guard::unpack_sqlstate(failure.sqlstate),
        String::from_utf8_lossy(&failure.message),
    );
    // These errors mean the same as if the session had done the work itself, so they keep their
    // SQLSTATE.
    if let Some(code) = ["55P03", "40P01", "57014", "23505"]
        .into_iter()
        .find(|same| *same == code)
    {
        return PgError::new(code, message).detail(format!(
            "That has happened on member {member} of the replication group."
        ));
    }
    match work {
        Work::Build { index, .. } | Work::Rebuild { index, .. } => {
            build_failed(index, member, failure.sqlstate, &message)
        }
        Work::Discard { .. } => {
            PgError::new("55000", format!("member {member} could not drop the index"))
                .detail(format!("Its error is: {message} ({code})."))
        }
        _ => {
            let name = relation::name_of(work.table()).unwrap_or_default();
            PgError::new(
                "55000",
                format!("member {member} could not vacuum \"{name}\""),
            )
            .detail(format!("Its error is: {message} ({code})."))
            .hint("With \"replication_maintenance\" set to \"member\", VACUUM acts on one member.")
        }
    }
}

/// The error for an index that another member could not build.
#[must_use]
pub fn build_failed(index: u32, member: MemberId, sqlstate: u32, message: &str) -> PgError {
    let (name, code) = (
        relation::name_of(index).unwrap_or_default(),
        guard::unpack_sqlstate(sqlstate),
    );
    PgError::new(
        "55000",
        format!("member {member} could not build index \"{name}\""),
    )
    .detail(format!("Its error is: {message} ({code})."))
    .hint("REINDEX the index when the cause is gone, or drop it.")
}
