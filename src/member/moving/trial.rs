//! Tries a network before a member moves there.

use crate::member::site;
use crate::pg::{guc, shmem};
use pgr_core::gcs::TICK_MS;
use pgr_core::gcs::options::Network;
use pgr_core::ids::{GroupId, MemberId};
use pgr_core::limits::SWAP_TICKS;
use pgr_core::moving::swap::message::{Settings, SwapId};
use pgr_core::moving::swap::{Attempt, Server, plan};
use pgr_core::runtime::places::Places;
use pgr_core::runtime::start::Site;
use pgr_core::runtime::{join, resolve};
use pgr_core::transport;
use pgr_core::transport::quiet_thread::Task;
use std::collections::BTreeMap;
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(TICK_MS);

/// This member, and the networks that it is in.
pub struct Member {
    pub me: MemberId,
    pub site: Site,
    pub places: Places,
    /// The search for the others.
    probe: Option<(SwapId, Task<()>)>,
}

impl Member {
    pub fn new(me: MemberId, site: Site, places: Places) -> Member {
        Member {
            me,
            site,
            places,
            probe: None,
        }
    }

    /// Joins a network, and returns this member's address there if no other has it.
    pub fn enter(&mut self, network: &Network) -> Attempt<String> {
        let address = ready!(self.places.enter(network))?;
        let members = shmem::reports().members.get();
        Poll::Ready(
            match members
                .iter()
                .find(|m| m.address == address && m.id != self.me)
            {
                Some(other) => Err(format!("member {} has the address {address}", other.id)),
                None => Ok(address),
            },
        )
    }
}

impl Server for Member {
    fn members(&self) -> BTreeMap<MemberId, bool> {
        shmem::reports()
            .members
            .get()
            .iter()
            .map(|m| (m.id, m.connected))
            .collect()
    }

    fn join(&mut self, settings: &Settings) -> Attempt<String> {
        guc::check_gcs_is_alterable()?;
        self.enter(&plan::network(settings, self.me)?)
    }

    fn reach(
        &mut self,
        id: SwapId,
        settings: &Settings,
        addresses: &BTreeMap<MemberId, String>,
    ) -> Attempt<()> {
        if let Some((_, task)) = self.probe.as_ref().filter(|(of, _)| *of == id) {
            return task.poll();
        }
        let network = plan::network(settings, self.me)?;
        let site = Site {
            trust: site::new_trust()?,
            ..self.site.clone()
        };
        let group = shmem::group().id();
        let mut others = addresses.clone();
        others.remove(&self.me);
        let task = Task::spawn("pgr probe", move || probe(&site, group, &network, others));
        self.probe = Some((id, task));
        Poll::Pending
    }

    fn is_settled(&self) -> bool {
        shmem::reports()
            .members
            .get()
            .iter()
            .any(|m| m.id == self.me && m.address == self.site.address)
    }
}

/// Completes a handshake with each other member. Gives up while the statement still waits, so that
/// it can tell why.
fn probe(
    site: &Site,
    group: GroupId,
    network: &Network,
    others: BTreeMap<MemberId, String>,
) -> Result<(), String> {
    let deadline = Instant::now() + TICK * SWAP_TICKS / 2;
    for (member, address) in others {
        let find = || match transport::Server::at(&address) {
            Some(server) => server.reach(Some(network)),
            None => resolve::first(&address),
        };
        while let Err(e) = find().and_then(|at| join::greet(site, at, group, member)) {
            if Instant::now() > deadline {
                return Err(format!("could not reach member {member} at {address}: {e}"));
            }
            // The daemons of a system take a while to find each other.
            std::thread::sleep(TICK);
        }
    }
    Ok(())
}
