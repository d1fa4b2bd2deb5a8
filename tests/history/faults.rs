//! What is done to members while clients work: killed, paused, cut off. Each lasts for some
//! progress of the others, not for some time, so that it matters on a slow machine as on a fast
//! one.

use crate::TIMEOUT;
use crate::level::Isolation;
use crate::level::Locks;
use crate::load::Load;
use crate::members::Group;
use local_group::group::query_one;
use local_group::server::wait_for;
use local_group::{LocalGroupError, Server, network, status};
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::fmt;
use support::disk::MemberOnDisk;
use support::links::{Links, Trouble};
use support::rng::Rng;

/// What happens to one member.
#[derive(Clone, Copy)]
enum Fault {
    Kill,
    Pause,
    Cut,
}

impl Fault {
    fn name(self) -> &'static str {
        match self {
            Fault::Kill => "kill",
            Fault::Pause => "pause",
            Fault::Cut => "cut",
        }
    }
}

const KILL_ALL: &str = "kill of all";

/// Most commits for which a fault lasts.
const MANY: u64 = 800;
/// The same when one member is left, on which only reads commit.
const FEW: u64 = 60;
/// The same when whoever writes waits for the member.
const HARDLY_ANY: u64 = 8;

pub struct Faults<'a> {
    group: &'a Group,
    members: Vec<&'a Server>,
    load: &'a Load<'a>,
    rng: Rng,
    cuts: bool,
    /// The member that declines a read lease.
    without_lease: Option<&'a Server>,
    done: BTreeMap<&'static str, usize>,
}

impl fmt::Display for Faults<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = self.done.iter().map(|(what, n)| format!("{n} x {what}"));
        f.write_str(&counts.collect::<Vec<_>>().join(", "))
    }
}

impl<'a> Faults<'a> {
    pub fn new(group: &'a Group, load: &'a Load<'a>) -> Faults<'a> {
        Faults {
            group,
            members: group.servers.iter().collect(),
            load,
            rng: load.rng("faults", 0),
            cuts: false,
            without_lease: None,
            done: BTreeMap::new(),
        }
    }

    /// Any one member does without a read lease from now on.
    pub fn take_a_lease(&mut self) {
        let member = self.rng.pick(&self.members);
        self.begins("no lease", member);
        self.group.decline_lease(member);
        self.without_lease = Some(member);
    }

    /// So many times every kind of fault, each time on any member. Once is the short run, which has
    /// no time for restarts of the whole group and for two faults at a time.
    pub fn rounds(&mut self, rounds: u32, cuts: bool) {
        self.cuts = cuts;
        let long = rounds > 1;
        for _ in 0..rounds {
            if let Some(member) = self.without_lease {
                let is_right = format!("has_lease <> (member_id = {})", member.number);
                self.await_leases(member, &is_right, self.members.len());
            }
            self.await_loans();
            self.await_late_writers();
            let mut left = self.kinds();
            while !left.is_empty() {
                let fault = left.swap_remove(self.rng.below(left.len() as u64) as usize);
                let member = self.rng.pick(&self.members);
                self.go_on(MANY);
                let twice = long && self.goes_on_without_two() && self.rng.per_mille(400);
                self.strike(fault, member, twice).unwrap_or_else(|e| {
                    panic!("{} of member {}: {e}", fault.name(), member.number)
                });
            }
            if long {
                self.go_on(MANY);
                self.kill_all()
                    .unwrap_or_else(|e| panic!("{KILL_ALL}: {e}"));
            }
        }
        self.go_on(MANY);
    }

    /// So many times every trouble of a member's network, each time on another member. A distant
    /// one stays so until it has lost its read lease. The trouble is over when all have theirs.
    pub fn troubles(&mut self, rounds: u32, links: &Links) {
        let troubles = [
            (Trouble::Far, "distance"),
            (Trouble::Lossy, "loss"),
            (Trouble::Narrow, "narrow link"),
        ];
        let first = self.rng.below(3) as usize;
        for (place, (trouble, name)) in (first..).zip(troubles.repeat(rounds as usize)) {
            let member = self.members[place % self.members.len()];
            self.begins(name, member);
            links.trouble(trouble, member.number);
            if trouble == Trouble::Far {
                self.await_leases(member, "reason = 'late'", 1);
            }
            self.go_on(MANY / 4);
            self.ends(name, member);
            links.heal();
            self.await_leases(member, "has_lease", self.members.len());
            self.go_on(MANY);
        }
    }

    /// So many times a slow disk, which costs its member the read lease.
    pub fn slow_disk(&mut self, rounds: u32, member: &MemberOnDisk<'_>) {
        let server = member.server;
        let has_none = format!("NOT has_lease AND member_id = {}", server.number);
        for _ in 0..rounds {
            self.await_leases(server, "has_lease", self.members.len());
            self.begins("slow disk", server);
            member.slow_down();
            self.await_leases(server, &has_none, 1);
            self.go_on(MANY / 4);
            self.ends("slow disk", server);
            member.heal();
        }
        self.await_leases(server, "has_lease", self.members.len());
        self.go_on(MANY);
    }

    fn await_leases(&self, member: &Server, condition: &str, members: usize) {
        let sql =
            format!("SELECT count(*) FROM pg_stat_get_replication_leases() WHERE {condition}");
        let holds = || {
            query_one::<i64>(member, "postgres", &sql)
                .ok()
                .filter(|n| *n == members as i64)
        };
        wait_for(TIMEOUT * 3, holds).unwrap_or_else(|| {
            let sql = "SELECT json_agg(l)::text FROM pg_stat_get_replication_leases() l";
            let seen = query_one::<String>(member, "postgres", sql);
            panic!("not {members} with {condition}: {seen:?}")
        });
    }

    /// Fails unless clients use loans, where the level has any.
    fn await_loans(&self) {
        let uses = || support::away::loan_uses(&self.group.servers);
        if self.load.level().locks == Locks::Wait {
            let before = uses();
            wait_for(TIMEOUT, || (uses() > before).then_some(())).expect("a loan is used");
        }
    }

    /// Fails unless SERIALIZABLE writers pass with outdated reads, where the level lets them.
    fn await_late_writers(&self) {
        let sql =
            "SELECT round_trips FROM pg_stat_replication_round_trips WHERE purpose = 'late commit'";
        let of = |server| support::watch(server, "postgres")?.query_one(sql, &[]);
        let trips = || {
            self.group
                .servers
                .iter()
                .map(|s| of(s).expect(sql).get::<_, i64>(0))
                .sum::<i64>()
        };
        let level = self.load.level();
        if level.locks == Locks::Wait && level.isolation == Isolation::Serializable {
            let before = trips();
            wait_for(TIMEOUT, || (trips() > before).then_some(())).expect("a late writer passes");
        }
    }

    fn has_majority_without_two(&self) -> bool {
        self.members.len() >= 5
    }

    fn goes_on_without_two(&self) -> bool {
        let level = self.load.level();
        level.reads_alone() || self.has_majority_without_two() && level.writes_without_all()
    }

    /// Faults of one member.
    fn kinds(&self) -> Vec<Fault> {
        let mut kinds = vec![Fault::Kill, Fault::Pause];
        if self.cuts {
            kinds.push(Fault::Cut);
        }
        kinds
    }

    /// Waits for some progress, of which there always is some: any member that is left reads.
    fn go_on(&mut self, most: u64) {
        let commits = self.rng.between(most.div_ceil(16), most);
        self.load.await_progress(commits);
        self.load.assert_no_violation();
    }

    /// A fault from its begin to its end, with another one of another member within it.
    fn strike(
        &mut self,
        fault: Fault,
        member: &Server,
        twice: bool,
    ) -> Result<(), LocalGroupError> {
        self.begin(fault, member)?;
        if self.load.level().writes_without_all() {
            self.go_on(MANY);
        } else {
            self.go_on(HARDLY_ANY);
        }
        if twice {
            let others = self.others(member);
            let other = self.rng.pick(&others);
            let fault = self.rng.pick(&self.kinds());
            self.begin(fault, other)?;
            if self.has_majority_without_two() {
                self.go_on(MANY);
            } else {
                let mut left = others.iter().filter(|m| m.number != other.number);
                left.try_for_each(|m| self.give_up_waiting(m))?;
                self.go_on(FEW);
            }
            self.end(fault, other)?;
        }
        self.end(fault, member)
    }

    fn begin(&mut self, fault: Fault, member: &Server) -> Result<(), LocalGroupError> {
        self.begins(fault.name(), member);
        match fault {
            Fault::Kill => member.kill(),
            Fault::Pause => member.signal_all(Signal::SIGSTOP),
            Fault::Cut => {
                network::cut(self.group, member)?;
                // Half of the cuts may end before anybody has noticed.
                if self.rng.per_mille(500) {
                    self.give_up_waiting(member)?;
                }
                Ok(())
            }
        }
    }

    fn end(&self, fault: Fault, member: &Server) -> Result<(), LocalGroupError> {
        self.ends(fault.name(), member);
        match fault {
            Fault::Kill => self.group.start(member)?,
            Fault::Pause => member.signal_all(Signal::SIGCONT)?,
            Fault::Cut => network::heal(member)?,
        }
        status::wait_online(member, TIMEOUT)
    }

    /// Counts it, and notes it in the history.
    fn begins(&mut self, what: &'static str, member: &Server) {
        *self.done.entry(what).or_default() += 1;
        self.load.recorder().fault(what, member.number);
    }

    fn ends(&self, what: &str, member: &Server) {
        let what = format!("end of {what}");
        self.load.recorder().fault(&what, member.number);
    }

    fn others(&self, member: &Server) -> Vec<&'a Server> {
        let other = |s: &&Server| s.number != member.number;
        self.members.iter().copied().filter(other).collect()
    }

    /// All at once. The others start when the first already waits for them.
    fn kill_all(&mut self) -> Result<(), LocalGroupError> {
        let first = self.rng.pick(&self.members);
        self.begins(KILL_ALL, first);
        std::thread::scope(|scope| {
            let kills: Vec<_> = self
                .members
                .iter()
                .map(|m| scope.spawn(|| m.kill()))
                .collect();
            kills
                .into_iter()
                .try_for_each(|kill| kill.join().expect("a kill"))
        })?;
        self.group.start(first)?;
        let others = self.others(first);
        others
            .iter()
            .try_for_each(|member| self.group.start(member))?;
        self.ends(KILL_ALL, first);
        let mut members = self.members.iter();
        members.try_for_each(|member| status::wait_online(member, TIMEOUT))
    }

    /// Clients of a member that knows that it has no majority cancel what they wait for: a COMMIT
    /// that was sent before ends with an unknown outcome.
    fn give_up_waiting(&self, server: &Server) -> Result<(), LocalGroupError> {
        let alone = || {
            status::group_state(server)
                .is_ok_and(|g| g.state == "no_quorum")
                .then_some(())
        };
        wait_for(TIMEOUT, alone).ok_or_else(|| {
            LocalGroupError::on(server, "waiting until it misses the others", "it does not")
        })?;
        let cancel = format!(
            "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity \
             WHERE backend_type = 'client backend' AND datname = '{}'",
            self.group.database
        );
        query_one::<i64>(server, "postgres", &cancel).map(drop)
    }
}
