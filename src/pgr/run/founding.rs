//! Decides whether a machine without a group joins one, or forms one.
//!
//! Invariant: only the first peer forms a group, and only when every other peer has just proved
//! that it is empty. Silence proves nothing. So while any peer has the data of a group, running or
//! not, no second group begins.

use super::backup;
use super::children::is_stopping;
use super::data::Content;
use super::lobby::{self, Lobby, OTHER_SECRET};
use super::log::say;
use super::options::Options;
use super::place::RunAddresses;
use super::watch::Watch;
use crate::new_member::during;
use crate::target::Answer;
use crate::wait::pause_after;
use local_group::Result;
use pgr_core::gcs::egcs::secret::AuthError;
use pgr_core::gcs::egcs::tls::Trust;
use pgr_core::gcs::options::Address;
use pgr_core::runtime::join::Guest;
use std::time::Instant;

pub enum Way {
    Form,
    /// A member answers at this address.
    Join(Address),
}

enum Peer {
    /// Without a connection if the group has certificates, which only a server can show.
    Member(Option<Box<Guest>>),
    Empty,
}

/// Waits as long as neither way is open. There is a secret if there are other peers.
pub fn decide(
    place: &RunAddresses,
    watch: &Watch,
    content: Content,
    options: &Options,
) -> Result<Way> {
    loop {
        if let Some(way) = decide_with_secret(place, watch, content, options)? {
            return Ok(way);
        }
    }
}

/// Returns `None` as soon as the user has changed the secret.
fn decide_with_secret(
    place: &RunAddresses,
    watch: &Watch,
    content: Content,
    options: &Options,
) -> Result<Option<Way>> {
    let secrets = watch.secrets();
    let forms = options.may_form && place.is_first();
    if place.others().next().is_none() {
        let why = "there is no other peer to join; name --peers, or allow a new group with --form";
        return forms
            .then_some(Some(Way::Form))
            .ok_or_else(|| during("looking for the group")(why));
    }
    let trust = Trust::of_secrets(secrets.clone()).map_err(during("signing a certificate"))?;
    let _lobby = (content == Content::Empty)
        .then(|| Lobby::open(place, secrets[0]))
        .transpose()?;
    let aim = match (forms, options.may_form) {
        (true, _) => "waiting for a member, or until all peers say that they are empty".into(),
        (false, true) => format!(
            "waiting for a member, or until {} forms a group",
            place.peers[0]
        ),
        (false, false) => "waiting for a member; a new group needs --form".into(),
    };
    let begun = Instant::now();
    while watch.secrets() == secrets {
        let (mut news, mut are_empty) = (vec![aim.clone()], true);
        for peer in place.others() {
            let why = match ask(peer, place, &trust, options) {
                Ok(Peer::Member(guest)) => match check_not_original(peer, guest, options)? {
                    Ok(()) => return Ok(Some(Way::Join(peer.clone()))),
                    Err(why) => why,
                },
                Ok(Peer::Empty) => {
                    news.push(format!("{peer}: it is empty"));
                    continue;
                }
                Err(why) => why,
            };
            are_empty = false;
            news.push(format!("{peer}: {why}"));
        }
        // A stop ends this process only while no step runs. Otherwise it just makes that step fail.
        if is_stopping() {
            return Err(during("looking for the group")("pgr is stopping"));
        }
        if forms && are_empty {
            return Ok(Some(Way::Form));
        }
        say(&news.join("; "));
        std::thread::sleep(pause_after(begun));
        watch.refresh();
    }
    Ok(None)
}

/// A machine that was told to restore may join the restored group, but never the original. It would
/// get the present data, and could take the place of a member that is down.
///
/// The inner error says why the member's group is not known yet.
fn check_not_original(
    member: &Address,
    guest: Option<Box<Guest>>,
    options: &Options,
) -> Result<Answer<()>> {
    let Some((plan, source)) = options.restore() else {
        return Ok(Ok(()));
    };
    let refuse = |why| {
        Err(during("restoring")(format!(
            "{why}; to join it, leave out --restore"
        )))
    };
    let Some(mut guest) = guest else {
        return refuse(format!(
            "{member} asks for a certificate, so its group can't be told from the live one"
        ));
    };
    let group = match guest.describe(&mut |_| true) {
        Ok(group) => group,
        Err(why) => return Ok(Err(why.to_string())),
    };
    match backup::is_restored(plan, source, &options.group, &group) {
        Ok(true) => Ok(Ok(())),
        Ok(false) => refuse(format!(
            "{member} is a member of the live group {}. To restore the group, stop and empty all \
             machines; for a copy beside it, give neither --peers nor PGR_PEERS",
            group.name
        )),
        Err(why) => Ok(Err(format!(
            "only the repository can tell whether group {} is the restored one: {why}",
            group.name
        ))),
    }
}

fn ask(peer: &Address, place: &RunAddresses, trust: &Trust, options: &Options) -> Answer<Peer> {
    let error = match Guest::visit(trust, &peer.to_string()) {
        Ok(guest) => return Ok(Peer::Member(Some(guest.into()))),
        Err(error) => error,
    };
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        // Only the server knows them, and will say if they are wrong.
        Some(AuthError::Secret | AuthError::Refused) if options.may_name_certificates() => {
            Ok(Peer::Member(None))
        }
        Some(AuthError::Secret | AuthError::Refused) => Err(format!(
            "{OTHER_SECRET}, or certificates that this machine lacks"
        )),
        _ => lobby::ask(peer, place, &trust.secrets).map(|()| Peer::Empty),
    }
}
