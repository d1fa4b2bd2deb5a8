//! Clients on all members, from all of which one history comes.

use crate::TIMEOUT;
use crate::client::Client;
use crate::level::Level;
use crate::recorder::{Outcome, Process, Recorder, Tally};
use crate::sequence::Values;
use crate::wire::{Failure, Session};
use crate::workload::{Keys, Step};
use local_group::Server;
use local_group::server::wait_for;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use support::rng::{Rng, mix};

/// Clients that stay with a member, of each member.
const SETTLED: usize = 2;
/// Clients that go from member to member.
const ROAMING: usize = 3;
/// Most polls of one pair of lines in the history.
const POLLS: usize = 50;
/// How long those that change members wait for an answer before they turn to another member.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long any client leaves a member alone that has said that it can't serve it now.
const COURTESY: Duration = Duration::from_millis(100);
/// The member is not in step, or reaches no majority.
const UNAVAILABLE: [&str; 2] = ["57P03", "25006"];

pub struct Load<'a> {
    servers: &'a [Server],
    database: &'a str,
    level: Level,
    seed: u64,
    keys: Keys,
    values: Values,
    recorder: Recorder,
    /// The first that a client has found.
    violation: OnceLock<String>,
    stop: AtomicBool,
}

/// Tells the clients to stop when it is dropped, also by a panic, which would wait for them.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn is_unavailable(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Aborted(code) if UNAVAILABLE.contains(&code.as_str()))
}

impl<'a> Load<'a> {
    pub fn new(
        servers: &'a [Server],
        database: &'a str,
        level: Level,
        seed: u64,
        history: &Path,
    ) -> Load<'a> {
        Load {
            servers,
            database,
            level,
            seed,
            keys: Keys::new(),
            values: Values::default(),
            recorder: Recorder::create(history),
            violation: OnceLock::new(),
            stop: AtomicBool::new(false),
        }
    }

    pub fn level(&self) -> Level {
        self.level
    }

    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// Runs the clients for as long as `work` does.
    pub fn while_running(&self, work: impl FnOnce()) {
        std::thread::scope(|scope| {
            let settled = self.servers.iter().flat_map(|s| [s; SETTLED]);
            for (i, server) in settled.enumerate() {
                scope.spawn(move || self.settled(server, self.rng("settled", i)));
            }
            for i in 0..ROAMING {
                scope.spawn(move || self.roaming(self.rng("roaming", i)));
            }
            if self.level.is_linearizable() {
                scope.spawn(move || self.poller(self.rng("poller", 0)));
            }
            let _stop = Stop(&self.stop);
            work();
        });
    }

    /// Choices that follow from the seed: those of the faults, and of each client.
    pub fn rng(&self, who: &str, number: usize) -> Rng {
        let who = format!("{} {who} {number}", self.level);
        let words: Vec<u64> = who.bytes().map(u64::from).chain([self.seed]).collect();
        Rng::new(mix(&words))
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// For what clients check themselves; the judge knows of the lists alone.
    pub fn assert_no_violation(&self) {
        assert_eq!(self.violation.get(), None, "{}", self.level);
    }

    /// Waits until so many more transactions have committed.
    pub fn await_progress(&self, more: u64) {
        let wanted = self.recorder.tally().committed + more as usize;
        let enough = || (self.recorder.tally().committed >= wanted).then_some(());
        wait_for(TIMEOUT, enough)
            .unwrap_or_else(|| panic!("not {wanted} commits in time: {}", self.recorder.tally()));
    }

    /// A client of one member. It comes back to it as the same session: what it saw before the
    /// member failed, it must see again.
    fn settled(&self, server: &Server, mut rng: Rng) {
        let process = self.recorder.process(server.number);
        while let Some((_, mut client)) = self.client(TIMEOUT, || server) {
            while self.transaction(&mut client, process, &mut rng).is_some() {}
        }
    }

    /// A client that changes the member now and then, and when the member is unavailable or silent.
    fn roaming(&self, mut rng: Rng) {
        let servers: Vec<&Server> = self.servers.iter().collect();
        while let Some((server, mut client)) = self.client(SHORT_TIMEOUT, || rng.pick(&servers)) {
            let process = self.recorder.process(server.number);
            let mut left = rng.between(10, 60);
            while left > 0
                && let Some(outcome) = self.transaction(&mut client, process, &mut rng)
                && !is_unavailable(&outcome)
            {
                left -= 1;
            }
        }
    }

    /// A client that polls on one member, and reads on another as soon as it finds a change. It is
    /// the first to learn of many a commit, and faster than a promise between members.
    fn poller(&self, mut rng: Rng) {
        let servers: Vec<&Server> = self.servers.iter().collect();
        while let Some(here) = self.client(SHORT_TIMEOUT, || rng.pick(&servers))
            && let others = Vec::from_iter(self.servers.iter().filter(|s| s.port != here.0.port))
            && let Some(there) = self.client(SHORT_TIMEOUT, || rng.pick(&others))
        {
            let session =
                |(server, client): (&Server, _)| (self.recorder.process(server.number), client);
            let [mut here, mut there] = [here, there].map(session);
            for _ in 0..rng.between(10, 60) {
                let keys = self.keys.hot();
                if !self.poll(&mut here, &keys, POLLS) || !self.poll(&mut there, &keys, 0) {
                    break;
                }
            }
        }
    }

    /// Reads lists, and again until they change or it has no more `repeats`. The history has the
    /// last read, with the begin of the first: an earlier begin claims less. False after a failure.
    fn poll(
        &self,
        (process, client): &mut (Process, Client<'_>),
        keys: &[u64],
        repeats: usize,
    ) -> bool {
        let steps = Vec::from_iter(keys.iter().copied().map(Step::read));
        self.recorder.invoke(*process, &steps);
        let first = client.glance(keys);
        let is_read = |outcome: &Outcome| matches!(outcome, Outcome::Committed(_));
        let mut later = (0..repeats)
            .take_while(|_| is_read(&first))
            .map(|_| client.glance(keys));
        let changed = later.find(|next| *next != first);
        let outcome = changed.unwrap_or(first);
        (self.recorder).complete_poll(*process, &steps, &outcome, repeats == 0);
        self.note_violation(client, *process);
        if is_unavailable(&outcome) {
            std::thread::sleep(COURTESY);
        }
        is_read(&outcome) && !self.stopped()
    }

    /// A session on the first of these servers that takes it; none when it is time to stop.
    fn client<'s>(
        &self,
        timeout: Duration,
        mut next: impl FnMut() -> &'s Server,
    ) -> Option<(&'s Server, Client<'_>)> {
        let attempt = || {
            let server = next();
            let client = self.connect(server, timeout).ok();
            (self.stopped() || client.is_some()).then_some((server, client))
        };
        let (server, client) = wait_for(TIMEOUT, attempt).expect("a server takes clients");
        (!self.stopped()).then_some((server, client?))
    }

    fn connect(&self, server: &Server, timeout: Duration) -> Result<Client<'_>, Failure> {
        let options = self.level.options();
        let session = Session::connect(server.port, self.database, options, timeout)?;
        Client::new(session, self.level, &self.values)
    }

    /// None when the session is of no more use, or it is time to stop.
    fn transaction(
        &self,
        client: &mut Client<'_>,
        process: Process,
        rng: &mut Rng,
    ) -> Option<Outcome> {
        let steps = self.keys.transaction(rng);
        let (outcome, usable) = self.transact(client, process, &steps);
        if is_unavailable(&outcome) {
            std::thread::sleep(COURTESY);
        }
        (usable && !self.stopped()).then_some(outcome)
    }

    /// Runs one transaction and records it.
    fn transact(
        &self,
        client: &mut Client<'_>,
        process: Process,
        steps: &[Step],
    ) -> (Outcome, bool) {
        self.recorder.invoke(process, steps);
        let (outcome, usable) = client.transact(steps);
        self.recorder.complete(process, steps, &outcome);
        self.note_violation(client, process);
        (outcome, usable)
    }

    fn note_violation(&self, client: &Client<'_>, process: Process) {
        if let Some(violation) = client.violation() {
            let Process { number, member } = process;
            self.violation
                .get_or_init(|| format!("process {number} on member {member}: {violation}"));
        }
    }

    /// Reads all that is on a server, as a transaction of the history, when the clients are done.
    /// Without it nobody might have seen the last appends.
    pub fn read_all(&self, server: &Server) -> BTreeSet<(u64, u64)> {
        let mut client = self
            .connect(server, TIMEOUT)
            .unwrap_or_else(|e| panic!("member {}: {e:?}", server.number));
        let process = self.recorder.process(server.number);
        let steps = self.keys.read_all();
        let (outcome, _) = self.transact(&mut client, process, &steps);
        let Outcome::Committed(reads) = outcome else {
            panic!("member {}: {outcome:?}", server.number);
        };
        let elements = steps
            .iter()
            .zip(reads)
            .flat_map(|(step, list)| match *step {
                Step::Read { key, .. } => list.into_iter().flatten().map(|e| (key, e)).collect(),
                _ => Vec::new(),
            });
        elements.collect()
    }

    /// The judge knows of what was read; an acknowledged append that nobody ever sees again is no
    /// contradiction to it, but it is a loss.
    pub fn assert_acknowledged_is_there(&self, server: &Server) {
        let there = self.read_all(server);
        let acknowledged = self.recorder.acknowledged();
        let lost: Vec<_> = acknowledged.difference(&there).collect();
        assert!(
            lost.is_empty(),
            "member {} lost acknowledged appends (key, element): {lost:?}",
            server.number
        );
    }

    pub fn finish(&self) -> Tally {
        self.recorder.finish()
    }
}
