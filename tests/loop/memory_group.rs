//! Several members in one thread, over loopback sockets and temporary directories.

use crate::server::{HELPERS, Row, Server, Shared};
use nix::time::{ClockId, clock_gettime};
use pgr_core::certifier::parameters::GroupParameters;
use pgr_core::coordinator::Stats;
use pgr_core::coordinator::message::Capabilities;
use pgr_core::gcs::egcs::Node;
use pgr_core::gcs::egcs::tls::Trust;
use pgr_core::group_state::GroupState;
use pgr_core::ids::{Gid, GroupId, MemberId};
use pgr_core::release;
use pgr_core::runtime::choice::Choice;
use pgr_core::runtime::event_loop::{Loop, LoopExit, Parts};
use pgr_core::runtime::join::{JoinError, join};
use pgr_core::runtime::places::MemberAddress;
use pgr_core::runtime::start::{Site, bootstrap, restart, settle};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};
use support::daemons::Port;
use support::machine::Machine;

pub const GROUP: GroupId = GroupId(0xfeed);
const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Member {
    pub site: Site,
    pub server: Shared,
    pub run: Option<Loop<Shared, Node, Machine>>,
    pub end: Option<LoopExit>,
}

pub struct MemoryGroup {
    dir: PathBuf,
    choice: Choice,
    pub members: Vec<Member>,
    parameters: GroupParameters,
    ports: RefCell<Vec<Port>>,
    /// The most processor time that a member has taken for one turn.
    pub longest_turn: Duration,
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        self.members.clear();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

fn processor_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID)
        .unwrap()
        .into()
}

impl MemoryGroup {
    /// A group of one that is open.
    pub fn new(choice: Choice) -> MemoryGroup {
        MemoryGroup::with(
            choice,
            GroupParameters {
                queue_bytes: 20_000,
                checkpoint_messages: 50,
                checkpoint_bytes: 3_000,
                digest_gids: 16,
                ..GroupParameters::default()
            },
        )
    }

    pub fn with(choice: Choice, parameters: GroupParameters) -> MemoryGroup {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = format!("pgr-loop-{}-{number}", std::process::id());
        let dir = std::env::temp_dir().join(dir);
        std::fs::create_dir_all(&dir).unwrap();
        let mut group = MemoryGroup {
            dir,
            choice,
            members: Vec::new(),
            parameters,
            ports: RefCell::default(),
            longest_turn: Duration::ZERO,
        };
        let site = group.site();
        bootstrap(
            &site,
            GROUP,
            pgr_core::certifier::replicated::Birth::default(),
        )
        .unwrap();
        group.come_to_life(site, Vec::new());
        group.until("a group of one is open", |c| {
            c.state(0) == GroupState::Online
        });
        group
    }

    /// An address that nobody listens on, and that no other test gets while this group exists.
    fn free_address(&self) -> SocketAddr {
        let port = Port::reserve();
        let address = port.address;
        self.ports.borrow_mut().push(port);
        address
    }

    /// Of a server that is new.
    pub fn site(&self) -> Site {
        let listen = self.free_address();
        Site {
            dir: self.dir.join(listen.port().to_string()),
            listen,
            address: listen.to_string(),
            trust: Trust::of_secrets(vec![[6; 32]]).unwrap(),
            fingerprint: "tests".into(),
            log_keep_bytes: 1 << 30,
            helpers: HELPERS,
            pool: 1,
            backend: self.choice,
            capabilities: Capabilities {
                level: release::CURRENT,
                changeset_kb: 0,
            },
            level: release::CURRENT,
            minor: 0,
            role: Default::default(),
            collations: [true; 2],
            parameters: self.parameters,
        }
    }

    fn come_to_life(&mut self, site: Site, data: Vec<Row>) {
        let (server, run) = begin(&site, data, |_| {});
        self.members.push(Member {
            site,
            server,
            run: Some(run),
            end: None,
        });
    }

    /// Asks the group to take a server in, while the group runs.
    pub fn ask(&mut self, site: &Site, gid: Gid, timeout: Duration) -> Result<MemberId, JoinError> {
        let seeds: Vec<String> = self
            .members
            .iter()
            .map(|m| m.site.address.clone())
            .collect();
        let (site, stop) = (site.clone(), std::sync::Arc::new(AtomicBool::new(false)));
        let (tell, answer) = channel();
        let told = stop.clone();
        let asking = std::thread::spawn(move || {
            let mut go_on = |problem: Option<&str>| {
                if let Some(problem) = problem {
                    eprintln!("joining: {problem}");
                }
                !told.load(Ordering::Relaxed)
            };
            tell.send(join(&site, &|| seeds.clone(), GROUP, gid, &mut go_on))
                .unwrap();
        });
        let start = Instant::now();
        let answer = loop {
            self.turn();
            if let Ok(answer) = answer.try_recv() {
                break answer;
            }
            stop.store(start.elapsed() > timeout, Ordering::Relaxed);
        };
        asking.join().unwrap();
        answer
    }

    /// Takes a copy of a member's data and makes it a member, open.
    pub fn grow(&mut self, from: usize) {
        let site = self.site();
        let data = self.members[from].server.0.borrow().data.clone();
        let gid = data.last().map_or(Gid::ZERO, |row| row.gid);
        self.ask(&site, gid, TIMEOUT).unwrap();
        self.come_to_life(site, data);
        let new = self.members.len() - 1;
        self.until("the new member is open", |c| {
            c.state(new) == GroupState::Online
        });
    }

    /// Lets a running member go to another address. Returns the old one.
    pub fn relocate(&mut self, i: usize) -> SocketAddr {
        let (listen, id) = (self.free_address(), self.server(i, |s| s.me));
        let address = listen.to_string();
        let place = MemberAddress {
            address: address.clone(),
            listen,
        };
        self.members[i].server.0.borrow_mut().place = Some(place);
        self.until("all know the new address", |c| {
            let knows = |s: &Server| {
                s.view
                    .members
                    .iter()
                    .any(|m| m.id == id && m.address == address)
            };
            (0..c.members.len()).all(|other| c.server(other, knows))
        });
        let site = &mut self.members[i].site;
        settle(&site.dir, &address).unwrap();
        site.address = address;
        std::mem::replace(&mut site.listen, listen)
    }

    /// Ends a member as kill -9 does.
    pub fn kill(&mut self, i: usize) {
        self.members[i].run = None;
    }

    /// Ends a member in order.
    pub fn stop(&mut self, i: usize) {
        self.members[i].server.0.borrow_mut().stop = true;
        self.until("the member stops", |c| c.members[i].end.is_some());
        assert_eq!(self.members[i].end.take(), Some(LoopExit::Stopped));
        self.kill(i);
    }

    /// Starts a member again, without what its crash took: up to half of what was not flushed.
    pub fn revive(&mut self, i: usize) {
        self.revive_with(i, |_| {});
    }

    pub fn revive_with(&mut self, i: usize, change: impl FnOnce(&mut Parts<Node>)) {
        assert!(self.members[i].run.is_none());
        let data = self.server(i, |s| {
            let flushed = s.data.iter().filter(|row| row.gid <= s.flushed()).count();
            s.data[..(flushed + s.data.len()) / 2].to_vec()
        });
        let (server, run) = begin(&self.members[i].site, data, change);
        let member = &mut self.members[i];
        (member.server, member.run, member.end) = (server, Some(run), None);
    }

    pub fn turn(&mut self) {
        for member in &mut self.members {
            if let Some(run) = &mut member.run
                && member.end.is_none()
            {
                let begun = processor_time();
                member.end = run.turn(Duration::from_millis(1));
                self.longest_turn = self.longest_turn.max(processor_time() - begun);
            }
        }
    }

    /// Lets all run until something holds.
    pub fn until(&mut self, what: &str, holds: impl Fn(&MemoryGroup) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !holds(self) {
            if Instant::now() > deadline {
                for (i, m) in self.members.iter().enumerate() {
                    let s = m.server.0.borrow();
                    eprintln!(
                        "{i}: {:?} at {} {:?} {:?} {:?}",
                        s.state,
                        s.last_committed(),
                        s.failed,
                        s.view,
                        s.notices
                    );
                    if let Some(run) = &m.run {
                        eprintln!("{:?}", run.core().stats());
                    }
                }
                panic!("never: {what}");
            }
            self.turn();
        }
    }

    pub fn server<T>(&self, i: usize, get: impl FnOnce(&Server) -> T) -> T {
        get(&self.members[i].server.0.borrow())
    }

    pub fn stats(&self, i: usize) -> Stats {
        let run = self.members[i].run.as_ref();
        run.expect("the member runs").core().stats()
    }

    pub fn state(&self, i: usize) -> GroupState {
        self.server(i, |s| s.state)
    }

    /// Until all members that run have these many transactions, all of them the same.
    pub fn agree(&mut self, transactions: usize) {
        let agreed = self.settle();
        assert_eq!(agreed, transactions);
    }

    /// Until everything that was ordered is committed on all members that run, and nobody waits for
    /// a verdict. They must have the same then; returns how many transactions that are.
    pub fn settle(&mut self) -> usize {
        self.until("everything is committed everywhere", |c| {
            let running = || c.members.iter().filter(|m| m.run.is_some());
            let ordered = |m: &Member| m.run.as_ref().map(|r| r.core().stats().last_ordered);
            let most = running().filter_map(ordered).max();
            running().all(|m| {
                let s = m.server.0.borrow();
                s.idle() && Some(s.last_committed()) == most
            })
        });
        let running: Vec<&Member> = self.members.iter().filter(|m| m.run.is_some()).collect();
        let first = &running[0].server.0.borrow().data;
        for member in &running[1..] {
            assert!(*first == member.server.0.borrow().data, "members differ");
        }
        let gids: Vec<u64> = first.iter().map(|row| row.gid.0).collect();
        assert_eq!(gids, (1..=first.len() as u64).collect::<Vec<u64>>());
        first.len()
    }
}

fn begin(
    site: &Site,
    data: Vec<Row>,
    change: impl FnOnce(&mut Parts<Node>),
) -> (Shared, Loop<Shared, Node, Machine>) {
    let recovered = data.last().map_or(Gid::ZERO, |row| row.gid);
    let mut started = restart(site, recovered).unwrap();
    change(&mut started.parts);
    let identity = started.identity;
    let server = Shared::new(GROUP, identity.member, identity.incarnation, data);
    let run = Loop::new(
        server.clone(),
        server.machine(),
        started.parts,
        Default::default(),
    )
    .unwrap();
    (server, run)
}
