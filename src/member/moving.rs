//! Moves a running member to another address or network: with its group in a hot swap
//! (`src/core/moving/swap`), or alone after its `replication_gcs` has changed.

mod trial;

use super::interrupts::is_reloaded;
use super::site;
use crate::pg::{elog, guc, latch, shmem, sys};
use bytes::Bytes;
use pgr_core::datadir::missing::found;
use pgr_core::datadir::{auto_conf, group_file};
use pgr_core::gcs::options::{self, DEFAULT_SECRET, Network, Options};
use pgr_core::ids::MemberId;
use pgr_core::moving::swap::message::{Message, RECORD_FILE, Record};
use pgr_core::moving::swap::{Progress, Server as _, Swap, plan};
use pgr_core::runtime::listeners::Listeners;
use pgr_core::runtime::places::{MemberAddress, Places};
use pgr_core::runtime::start::{self, Site};
use pgr_core::shmem::swap::SwapStage;
use pgr_core::transport;
use std::net::SocketAddr;
use std::path::Path;
use std::task::Poll;
use trial::Member;

/// Where a member is, and where it goes.
pub struct Moving {
    member: Member,
    swap: Swap,
    /// What is in the file.
    stored: Record,
    /// The network that an administrator has configured, while the member is not there.
    wanted: Option<Network>,
    /// Why the member could not follow its group.
    obstacle: Option<String>,
    /// [`guc::reloads`] when the setting was read last.
    reloads: u32,
}

/// Reads the member's record before it starts. If it ended with its new setting and its old
/// identity, completes that move.
pub fn recover(site: &Site, network: &Network) -> Result<Record, String> {
    let file = site.dir.join(RECORD_FILE);
    let unreadable = |e| format!("could not read file \"{}\": {e}", file.display());
    let Some(bytes) = found(std::fs::read(&file)).map_err(unreadable)? else {
        return Ok(Record::default());
    };
    let record =
        Record::decode(&bytes).map_err(|_| format!("file \"{}\" is damaged", file.display()))?;
    if let Some(identity) = site.identity().map_err(|e| e.to_string())?
        && record.is_due
        && plan::network(&record.settings, identity.member)?.is_same_place(network)
    {
        start::settle(&site.dir, &site.address).map_err(|e| e.to_string())?;
    }
    Ok(record)
}

impl Moving {
    /// Begins an incarnation of a member that listens on `listen` for this network.
    pub fn new(
        me: MemberId,
        site: Site,
        network: Network,
        listen: SocketAddr,
        record: Record,
    ) -> Moving {
        let address = site.address.clone();
        Moving {
            member: Member::new(
                me,
                site,
                Places::new(network, MemberAddress { address, listen }),
            ),
            swap: Swap::new(me, record.clone()),
            stored: record,
            wanted: None,
            obstacle: None,
            reloads: guc::reloads(),
        }
    }

    /// Handles a delivered message. All members skip one that can't be read.
    pub fn delivered(&mut self, seq: u64, from: MemberId, content: Bytes) {
        if let Ok(message) = Message::decode(content) {
            self.swap.delivered(seq, from, message, is_online());
        }
    }

    /// Takes out the messages to multicast.
    pub fn messages(&mut self) -> impl Iterator<Item = Bytes> {
        self.swap
            .messages()
            .into_iter()
            .map(|message| message.encode())
    }

    /// Counts a tick. Returns the member's address if it has moved.
    pub fn tick(&mut self, listeners: &mut Listeners) -> Option<String> {
        let before = self.member.places.own().clone();
        self.follow_setting();
        if let Err(why) = self.follow_group() {
            self.obstacle = Some(format!(
                "could not follow the group to its new engine: {why}"
            ));
        }
        self.swap.tick(&mut self.member, is_online());
        self.serve_statement();
        self.stay_in_reach();
        self.member.places.tick(listeners);
        let unstored = self.store().err();
        let own = self.member.places.own();
        let obstacle = self.obstacle.clone().filter(|_| self.swap.record.is_due);
        show_problem(
            &transport::problem(own)
                .or(obstacle)
                .or(unstored)
                .unwrap_or_default(),
        );
        (*own != before).then(|| self.member.site.address.clone())
    }

    fn follow_setting(&mut self) {
        let own = self.member.places.own();
        if is_reloaded(&mut self.reloads) {
            self.wanted = site::network()
                .ok()
                .filter(|wanted| !wanted.is_same_place(own));
        }
        let Some(wanted) = self.wanted.take() else {
            return;
        };
        // The others could not tell by its address that this member is elsewhere.
        let entered = if wanted.engine() == own.engine() && wanted.group() != own.group() {
            Poll::Ready(Err(
                "only ALTER DATABASE ... SET REPLICATION GCS can change the group".into(),
            ))
        } else {
            self.member.enter(&wanted)
        };
        match entered.map(|address| self.move_to(&wanted, address?, |_| Ok(()))) {
            Poll::Pending => self.wanted = Some(wanted),
            Poll::Ready(Ok(())) => {}
            Poll::Ready(Err(why)) => {
                let news = format!(
                    "replication group: this member stays at its address, set \"replication_gcs\" back or correct it: {why}"
                );
                elog::log(sys::WARNING, &news);
            }
        }
    }

    fn follow_group(&mut self) -> Result<(), String> {
        // Until a member is online, later swaps may follow in the log.
        if !self.swap.record.is_due || !is_online() {
            return Ok(());
        }
        match self.member.join(&self.swap.record.settings)? {
            Poll::Ready(address) => {
                let network = plan::network(&self.swap.record.settings, self.member.me)?;
                self.move_to(&network, address, configure)
            }
            Poll::Pending => Ok(()),
        }
    }

    /// Makes a network that was entered the member's own. In a hot swap, a crash between any two
    /// steps leaves a member that starts, and that the others find. After a reload, it needs its
    /// former setting to start until the last step is done.
    fn move_to(
        &mut self,
        network: &Network,
        address: String,
        configure: fn(&Network) -> Result<(), String>,
    ) -> Result<(), String> {
        let former = Options {
            network: self.member.places.own().clone(),
            secret: DEFAULT_SECRET.into(),
        };
        self.swap.record.former.insert(former.to_string());
        self.store()?;
        configure(network)?;
        if latch::is_attached(c"replication-swap-configured") {
            return Err("a test holds the member here".into());
        }
        start::settle(&self.member.site.dir, &address).map_err(|e| e.to_string())?;
        elog::log(
            sys::LOG,
            &format!("replication group: this member moves to {address}"),
        );
        self.member.places.settle_in(network);
        self.member.site.address = address;
        (self.swap.record.is_due, self.obstacle, self.wanted) = (false, None, None);
        Ok(())
    }

    /// Stays in the former networks in which another member may still look for this one.
    fn stay_in_reach(&mut self) {
        let (member, record) = (&mut self.member, &mut self.swap.record);
        record.former.retain(|setting| {
            let Ok(Some(Options { network, .. })) = options::parse(setting) else {
                return false;
            };
            let is_there = |address: &str| {
                transport::Server::at(address).is_some_and(|s| s.engine == network.engine())
            };
            let has_members = network.engine() != member.places.own().engine()
                && shmem::reports()
                    .members
                    .get()
                    .iter()
                    .any(|m| is_there(&m.address));
            let is_needed =
                !is_online() || !record.pending.is_empty() || !member.is_settled() || has_members;
            if is_needed {
                // A failure harms only a member that is still there, and it is tried again.
                let _ = member.places.enter(&network);
            }
            is_needed
        });
    }

    /// Passes on what the session of the statement wants, and how far the swap is.
    fn serve_statement(&mut self) {
        let request = &shmem::sessions().swap;
        let state @ (number, stage) = request.state();
        let answer = |to: SwapStage, text: &str| {
            request.answer.set(text);
            request.advance(state, to);
        };
        let progress = self.swap.progress().filter(|(token, _)| *token == number);
        match (stage, progress.map(|(_, progress)| progress)) {
            (
                SwapStage::Idle | SwapStage::Refused | SwapStage::Switched | SwapStage::Unknown,
                _,
            ) => self.swap.end(),
            (SwapStage::Asked, None) => self.swap.begin(number, request.settings(), &self.member),
            (SwapStage::Prepared, None) => {
                answer(SwapStage::Refused, "the coordinator has restarted")
            }
            (SwapStage::Asked, Some(Progress::Prepared)) => answer(SwapStage::Prepared, ""),
            (SwapStage::Decided, Some(Progress::Prepared)) => self.swap.decide(&self.member),
            (SwapStage::Decided, None) | (_, Some(Progress::Unknown)) => {
                answer(SwapStage::Unknown, "")
            }
            (_, Some(Progress::Refused(why))) => answer(SwapStage::Refused, why),
            (_, Some(Progress::Switched(rest))) => {
                let rest: Vec<String> = rest.iter().map(ToString::to_string).collect();
                answer(SwapStage::Switched, &rest.join(", "));
            }
            (_, Some(Progress::Preparing | Progress::Prepared | Progress::Switching)) => {}
        }
    }

    fn store(&mut self) -> Result<(), String> {
        if self.stored != self.swap.record {
            let dir = &self.member.site.dir;
            group_file::replace(dir, RECORD_FILE, &self.swap.record.encode()).map_err(|e| {
                format!(
                    "could not write file \"{}\": {e}",
                    dir.join(RECORD_FILE).display()
                )
            })?;
            self.stored.clone_from(&self.swap.record);
        }
        Ok(())
    }
}

fn is_online() -> bool {
    shmem::group().is_online()
}

/// Makes a network the server's `replication_gcs`.
fn configure(network: &Network) -> Result<(), String> {
    let options = Options {
        network: network.clone(),
        secret: site::secret_file()?,
    };
    guc::alter_system(|| auto_conf::set_gcs(Path::new(shmem::DATA_DIR), &options.to_string()))
        .map_err(|e| format!("could not write file \"postgresql.auto.conf\": {e}"))
}

/// Tells administrators what is wrong with the engine. The text is empty if nothing is.
fn show_problem(problem: &str) {
    let shown = &shmem::reports().engine_problem;
    let before = shown.get();
    shown.set(problem);
    if !problem.is_empty() && shown.get() != before {
        elog::log(sys::WARNING, &format!("replication group: {problem}"));
    }
}
