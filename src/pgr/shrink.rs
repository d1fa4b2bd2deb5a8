//! `pgr shrink`: takes the members out of a group that are not among the peers.

use crate::connect::alter_at;
use crate::environment::wrong;
use crate::members::Ways;
use crate::new_member::during;
use crate::report::{Member, Report};
use crate::target::{Answer, TargetServer};
use crate::{peers, wait};
use local_group::Result;
use local_group::libpq::Connection;
use pgr_core::gcs::options::Address;
use std::time::Duration;

/// How long the members that stay may take to be ready for the next step.
const TIMEOUT: Duration = Duration::from_secs(30);

pub fn shrink(peers: &str, connection: Option<&str>) -> Result<()> {
    let peers = peers::list(peers)?;
    let first = peers
        .first()
        .ok_or_else(|| wrong("--peers", "at least one must stay"))?;
    let target = TargetServer::on_host(&first.host, connection)?;
    let mut gone = None;
    loop {
        let peers = peers.clone();
        let next = move |session: &mut Connection| surplus(wait::online(session)?, &peers, gone);
        let next = wait::until(&target, TIMEOUT, next).map_err(during("checking the group"))?;
        let Some(member) = next else {
            return Ok(());
        };
        let step = format!("taking out member {}", member.id);
        let mut session = target.open().map_err(during(&step))?;
        if member.is_connected {
            let there = Ways::from(&session).find(&member).map_err(during(&step))?;
            alter_at(
                &mut Connection::open(&there).map_err(during(&step))?,
                "STOP REPLICATION",
            )?;
        } else {
            alter_at(&mut session, &format!("REMOVE MEMBER NUMBER {}", member.id))?;
        }
        outln!(
            "member {} at {} is out of the group",
            member.id,
            member.address
        );
        gone = Some(member.id);
    }
}

/// The next member to go. Those that are away come first, so that no step costs the majority.
fn surplus(report: Report, peers: &[Address], gone: Option<u16>) -> Answer<Option<Member>> {
    let is_at = |m: &Member, peer: &Address| m.address.eq_ignore_ascii_case(&peer.to_string());
    let stays = |m: &Member| peers.iter().any(|peer| is_at(m, peer));
    let Some(own) = report.own().filter(|own| stays(own)) else {
        return Err("the member that was asked is not among the peers".into());
    };
    for peer in peers {
        if !report
            .others_in_service()
            .chain([own])
            .any(|m| is_at(m, peer))
        {
            return Err(format!("{peer} is to stay, but no member is online there"));
        }
    }
    if !report.members.iter().any(|m| stays(m) && m.role == "voter") {
        return Err("none of the peers has both the data and a vote".into());
    }
    if let Some(member) = report.members.iter().find(|m| Some(m.id) == gone) {
        return Err(format!("member {} has not finished leaving", member.id));
    }
    Ok(report
        .members
        .into_iter()
        .filter(|m| !stays(m))
        .min_by_key(|m| m.is_connected))
}
