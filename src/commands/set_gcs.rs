//! `ALTER DATABASE ... SET REPLICATION GCS`: the session's part in a hot swap
//! (`src/core/moving/swap`).

use super::start_stop::{MembershipGuard, not_in_block, privileged, replicated};
use crate::pg::backend::{self, HeldInterrupts};
use crate::pg::guard::{PgError, Result};
use crate::pg::{elog, shmem, sys};
use crate::process::wait::{Topic, Wait};
use crate::worker::errors;
use pgr_core::ids::MemberId;
use pgr_core::moving::swap::plan::{self, Value};
use pgr_core::shmem::swap::SwapStage;
use std::ffi::CStr;

/// Moves the group, and returns when all members that are there have moved.
pub fn set(name: &CStr, values: &[Value], top_level: bool) -> Result<()> {
    privileged("change the engine of")?;
    not_in_block(top_level, c"ALTER DATABASE ... SET REPLICATION GCS")?;
    replicated(name)?;
    if !shmem::group().is_online() {
        return Err(errors::closed());
    }
    let members: Vec<MemberId> = shmem::reports()
        .members
        .get()
        .iter()
        .map(|m| m.id)
        .collect();
    let settings = plan::settings(values, &members)
        .map_err(|wrong| PgError::new("22023", wrong.message).hint(wrong.hint))?;
    let _guard = MembershipGuard::take()?;
    shmem::sessions().swap.ask(&settings);
    let outcome = await_swap();
    shmem::sessions().swap.end();
    outcome
}

fn await_swap() -> Result<()> {
    let request = &shmem::sessions().swap;
    // After the decision a cancel would tell the client what is not so. The coordinator bounds that
    // time.
    let mut held = None;
    let look = || {
        let has_coordinator = shmem::group().is_open();
        let state = request.state();
        match state.1 {
            SwapStage::Refused => return Err(refused(&request.answer.get())),
            SwapStage::Switched => {
                tell_of_rest(&request.answer.get());
                backend::forget_cancel();
                return Ok(true);
            }
            SwapStage::Prepared if has_coordinator => {
                held.get_or_insert_with(HeldInterrupts::new);
                request.advance(state, SwapStage::Decided);
            }
            SwapStage::Asked | SwapStage::Decided if has_coordinator => {}
            SwapStage::Idle | SwapStage::Asked | SwapStage::Prepared => {
                return Err(refused("the coordinator has ended"));
            }
            SwapStage::Decided | SwapStage::Unknown => {
                let message = "it is unknown whether the replication group changes its engine";
                return Err(PgError::new("08007", message)
                    .detail("This member has lost the group after the change was decided.")
                    .hint("Keep both engines running. When the group is back, pg_stat_replication_members shows which one it uses."));
            }
        }
        Ok(false)
    };
    Wait::on(sys::WAIT_EVENT_REPLICATION_MEMBERS)
        .woken_by(Topic::Group)
        .until(look)
        .map(drop)
}

fn refused(why: &str) -> PgError {
    PgError::new(
        "58000",
        format!("could not change the engine of the replication group: {why}"),
    )
    .detail("Nothing has changed on any member.")
}

fn tell_of_rest(members: &str) {
    if !members.is_empty() {
        let news = format!(
            "keep the former engine running until these members have moved, too: {members}"
        );
        elog::log(sys::WARNING, &news);
    }
}
