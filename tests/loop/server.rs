//! A server in memory: commits in GID order, as PostgreSQL would behind the commit gate.

use bytes::Bytes;
use nix::sys::eventfd::{EfdFlags, EventFd};
use pgr_core::certifier::pins::{self, PinStep};
use pgr_core::changeset::decode::Changeset;
use pgr_core::changeset::encode::Builder;
use pgr_core::changeset::header::{FLAG_PINS, Header};
use pgr_core::changeset::{Key, LockMode};
use pgr_core::codec::Codec;
use pgr_core::coordinator::{Event, Outcome};
use pgr_core::gcs::View;
use pgr_core::group_state::GroupState;
use pgr_core::ids::{Gid, GroupId, Incarnation, MemberId, Oid};
use pgr_core::replica::{self, Effect, Stop};
use pgr_core::row::tuple::TupleBytes;
use pgr_core::runtime::host::{Host, News, Status};
use pgr_core::runtime::listeners::Listeners;
use pgr_core::runtime::peers::Notice;
use pgr_core::runtime::places::MemberAddress;
use pgr_core::shmem::imsg::message::ToHelper;
use pgr_core::writeset::key::KEY_UNIQUE;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::rc::Rc;
use std::time::{Duration, Instant};
use support::machine::Machine;

/// Helpers beside number 0.
pub const HELPERS: u32 = 2;
const WORKER: u32 = 7;

/// A committed transaction: its position, who made it, and its name there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Row {
    pub gid: Gid,
    pub origin: MemberId,
    pub xid: u64,
}

/// What is certified and waits for its turn to commit.
struct Ready {
    origin: MemberId,
    xid: u64,
    helper: Option<u32>,
}

pub struct Server {
    group: GroupId,
    pub me: MemberId,
    incarnation: Incarnation,
    /// Survives a crash.
    pub data: Vec<Row>,
    recovered: Gid,
    ready: BTreeMap<Gid, Ready>,
    events: VecDeque<Event>,
    /// Own transactions that wait for their verdict.
    pub waiting: BTreeMap<u64, u64>,
    pub outcomes: Vec<Outcome>,
    pub state: GroupState,
    pub failed: Option<String>,
    pub view: View,
    pub leads: bool,
    pub notices: Vec<Notice>,
    pub stop: bool,
    /// Commits nothing, as if a lock were in the way.
    pub held: bool,
    /// Reports no horizon, as if a transaction had been open from the beginning.
    pub keeps_horizon: bool,
    /// Where it is to go.
    pub place: Option<MemberAddress>,
    /// Whether its loop could listen there, each time.
    pub could_listen: Vec<bool>,
    next: u64,
    sleeping: bool,
    event: Rc<EventFd>,
    started: Instant,
    /// Microseconds from then to the last tick.
    clock: Rc<Cell<u64>>,
}

/// A server, shared by its loop and the test.
#[derive(Clone)]
pub struct Shared(pub Rc<RefCell<Server>>);

impl Shared {
    pub fn new(group: GroupId, me: MemberId, incarnation: Incarnation, data: Vec<Row>) -> Shared {
        let event = EventFd::from_value_and_flags(0, EfdFlags::EFD_NONBLOCK).unwrap();
        let helpers = (0..=HELPERS).map(|helper| Event::HelperReady { helper });
        Shared(Rc::new(RefCell::new(Server {
            group,
            me,
            incarnation,
            recovered: data.last().map_or(Gid::ZERO, |row| row.gid),
            data,
            ready: BTreeMap::new(),
            events: helpers.collect(),
            waiting: BTreeMap::new(),
            outcomes: Vec::new(),
            state: GroupState::Off,
            failed: None,
            view: View::default(),
            leads: false,
            notices: Vec::new(),
            stop: false,
            held: false,
            keeps_horizon: false,
            place: None,
            could_listen: Vec::new(),
            next: 1,
            sleeping: false,
            event: Rc::new(event),
            started: Instant::now(),
            clock: Rc::default(),
        })))
    }

    /// A transaction that writes under a key of its own.
    pub fn commit(&self, payload: usize) {
        let unique = {
            let s = self.0.borrow();
            u64::from(s.me.0) << 48 | u64::from(s.incarnation.0) << 32 | s.next
        };
        self.commit_key(unique, payload);
    }

    /// A transaction that writes under this key.
    pub fn commit_key(&self, hash: u64, payload: usize) {
        self.send(hash..hash + 1, payload, None);
    }

    /// A transaction that writes under these keys, and may pin them.
    pub fn send(&self, keys: Range<u64>, payload: usize, step: Option<PinStep>) {
        let mut s = self.0.borrow_mut();
        let ticket = s.next;
        s.next += 1;
        let changeset = s.changeset(ticket, keys, payload, step).into();
        let event = Event::Multicast {
            encloses: false,
            claim: None,
            worker: WORKER,
            ticket,
            changeset,
        };
        s.events.push_back(event);
        s.waiting.insert(ticket, ticket);
        if s.sleeping {
            s.event.write(1).unwrap();
        }
    }
}

impl Server {
    /// What a crash can't take: the WAL is flushed now and then.
    pub fn flushed(&self) -> Gid {
        Gid(self.last_committed().0 / 32 * 32).max(self.recovered)
    }

    pub fn last_committed(&self) -> Gid {
        self.data.last().map_or(Gid::ZERO, |row| row.gid)
    }

    /// Nothing of its own is on its way.
    pub fn idle(&self) -> bool {
        self.waiting.is_empty() && self.events.is_empty()
    }

    fn changeset(
        &self,
        xid: u64,
        keys: Range<u64>,
        payload: usize,
        step: Option<PinStep>,
    ) -> Vec<u8> {
        let mut builder = Builder::new(Vec::new(), Vec::new());
        let committed = self.last_committed();
        let (mode, flags) = (LockMode::Update, KEY_UNIQUE);
        // An odd factor scatters the numbers, and keeps them apart.
        for hash in keys.map(|number| number.wrapping_mul(0xbf58_476d_1ce4_e5b9)) {
            builder
                .key(Key {
                    hash,
                    lock_gid: committed,
                    relation: 16384,
                    mode,
                    flags,
                })
                .unwrap();
        }
        builder.relation(Oid(16384), 1, 1).unwrap();
        let data = vec![xid as u8; payload];
        builder
            .insert(&TupleBytes {
                natts: 1,
                bitmap: None,
                data: &data,
            })
            .unwrap();
        if let Some(step) = &step {
            builder.message(pins::PREFIX, &step.encoded()).unwrap();
        }
        let (header, keys, entries) = builder.finish(Header {
            flags: step.map_or(0, |_| FLAG_PINS),
            group: self.group,
            origin: self.me,
            incarnation: self.incarnation,
            isolation: 1,
            xid,
            snapshot_gid: committed,
            commit_ts: 0,
            database: Oid(5),
        });
        [&header[..], &keys, &entries].concat()
    }

    /// Commits whatever is next.
    fn commit_in_turn(&mut self, out: &mut VecDeque<Event>) {
        let before = self.last_committed();
        while !self.held
            && let Some(ready) = self.ready.remove(&self.last_committed().next())
        {
            let gid = self.last_committed().next();
            let Ready {
                origin,
                xid,
                helper,
            } = ready;
            self.data.push(Row { gid, origin, xid });
            if let Some(helper) = helper {
                out.push_back(Event::HelperApplied { helper, gid });
            }
        }
        let at = self.last_committed();
        if at != before {
            out.push_front(Event::Progress {
                last_committed: at,
                flushed: self.flushed(),
                horizon: if self.keeps_horizon { Gid::ZERO } else { at },
            });
        }
    }

    fn certified(&mut self, gid: Gid, ready: Ready) {
        assert!(
            gid > self.last_committed(),
            "GID {gid} is committed already"
        );
        assert!(
            self.ready.insert(gid, ready).is_none(),
            "GID {gid} was handed out twice"
        );
    }
}

impl Host for Shared {
    fn wake_fd(&self) -> io::Result<OwnedFd> {
        self.0.borrow().event.as_fd().try_clone_to_owned()
    }
    fn prepare_to_sleep(&mut self, _work_waits: bool, _commits: u32) -> bool {
        let mut s = self.0.borrow_mut();
        s.sleeping = true;
        s.events.is_empty() && (s.held || !s.ready.contains_key(&s.last_committed().next()))
    }
    fn awake(&mut self) -> Option<Duration> {
        self.0.borrow_mut().sleeping = false;
        None
    }
    fn collect(&mut self, out: &mut VecDeque<replica::Event>) {
        let mut s = self.0.borrow_mut();
        out.extend(s.events.drain(..).map(replica::Event::Core));
        let mut committed = VecDeque::new();
        s.commit_in_turn(&mut committed);
        out.extend(committed.into_iter().map(replica::Event::Core));
    }
    fn stop(&mut self) -> Option<Stop> {
        self.0.borrow().stop.then_some(Stop::AtOnce)
    }
    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Verdict {
                worker,
                ticket,
                outcome,
            } => self.verdict(worker, ticket, outcome),
            Effect::ToHelper(helper, message) => self.give(helper, message),
            Effect::MoveHelper { .. } => unreachable!("there is one database"),
            Effect::State(state, placement) => {
                let mut s = self.0.borrow_mut();
                (s.state, s.leads) = (state, placement.subscriptions);
            }
            Effect::Placement(placement) => self.0.borrow_mut().leads = placement.subscriptions,
            Effect::View(view) => self.0.borrow_mut().view = view,
            Effect::Fail(reason, _) | Effect::StoppedApplying(reason) => {
                self.0.borrow_mut().failed = Some(reason)
            }
            _ => {}
        }
    }
    fn notice(&mut self, notice: &Notice) {
        self.0.borrow_mut().notices.push(notice.clone());
    }
    fn relocate(&mut self, listeners: &mut Listeners) -> Option<String> {
        let mut server = self.0.borrow_mut();
        let place = server.place.take()?;
        let listens = listeners.add(place.listen);
        server.could_listen.push(listens.is_ok());
        listeners.keep(&[listens.ok()?]);
        Some(place.address)
    }
    fn tick(&mut self, status: &Status<'_>) -> News {
        let s = self.0.borrow();
        assert_eq!(status.stats.state, s.state);
        assert!(!(status.connected)(s.me), "nobody is a peer of itself");
        s.clock.set(s.started.elapsed().as_micros() as u64);
        let mut news = News::default();
        news.condition.vitals.state = s.state;
        news.condition.vitals.committed = s.last_committed();
        news
    }
}

impl Shared {
    /// The server as its replica sees it.
    pub fn machine(&self) -> Machine {
        Machine::small(&self.0.borrow().clock, 1000)
    }

    fn verdict(&self, worker: u32, ticket: u64, outcome: Outcome) {
        assert_eq!(worker, WORKER);
        let mut s = self.0.borrow_mut();
        let xid = s.waiting.remove(&ticket).expect("one verdict a ticket");
        s.outcomes.push(outcome);
        if let Outcome::Pass { gid, .. } = outcome {
            let origin = s.me;
            s.certified(
                gid,
                Ready {
                    origin,
                    xid,
                    helper: None,
                },
            );
        }
    }
    fn give(&self, helper: u32, message: ToHelper<Bytes>) {
        let ToHelper::Apply(request) = message else {
            unreachable!("nobody sends a fragment");
        };
        assert!(request.depends_on < request.gid);
        let xid = Changeset::parse(&request.changeset)
            .expect("what was sent")
            .header()
            .xid;
        self.0.borrow_mut().certified(
            request.gid,
            Ready {
                origin: request.origin,
                xid,
                helper: Some(helper),
            },
        );
    }
}
