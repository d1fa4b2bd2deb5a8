//! Watches this server's disks, tells the other members, and shows the health of all.

use super::collations;
use crate::coordinator::Stats;
use crate::coordinator::vitals::{Monitor, Time, Vitals};
use crate::gcs::Leadership;
use crate::gcs::egcs::kind::{self, ByLibrary};
use crate::group_state::{GroupState, MemberRole};
use crate::ids::{Gid, MemberId};
use crate::pg::guard::{PgError, Result};
use crate::pg::{elog, guc, shmem, sys, two_phase};
use crate::process::{disks, lag_bound};
use crate::runtime::disk_probe::DiskProbe;
use crate::runtime::flush_clock::Flushes;
use crate::runtime::start::Site;
use crate::shmem::clock;
use crate::shmem::health::HealthRow;
use crate::transport::quiet_thread;
use bytes::Bytes;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Folders that a commit needs. Each may be on a disk of its own.
const FOLDERS: [&str; 4] = [shmem::DATA_DIR, "base", "pg_wal", "pg_group/log"];

/// Starts the thread that probes the disks while this server is a member. Called once in the
/// coordinator's process.
pub fn watch_disks() -> Result<()> {
    shmem::reports().disks.probe_since.store(0, Relaxed);
    let work = move || {
        let (mut probe, disks) = (DiskProbe::default(), &shmem::reports().disks);
        loop {
            let _ = disks
                .probe_since
                .compare_exchange(0, clock::now_us(), Relaxed, Relaxed);
            let result = match shmem::group().database.load(Relaxed) {
                0 => Ok(()),
                _ => probe.run(&FOLDERS.map(Path::new)),
            };
            let errno = result.as_ref().err().and_then(std::io::Error::raw_os_error);
            disks
                .errno
                .store(errno.unwrap_or(0).cast_unsigned(), Relaxed);
            if result.is_ok() {
                disks.probe_since.store(0, Relaxed);
            }
            std::thread::sleep(PROBE_INTERVAL);
        }
    };
    quiet_thread::spawn("pgr disks", work)
        .map_err(|e| PgError::new("53000", format!("could not start a thread: {e}")))
}

fn now() -> Time {
    Duration::from_micros(clock::now_us())
}

/// The health of the group during one incarnation.
pub struct Health {
    me: MemberId,
    role: MemberRole,
    collations: ByLibrary<u16>,
    monitor: Monitor,
    leader: Option<MemberId>,
    flushes: Flushes,
    /// A GID for which a helper has found no room, and since when.
    lacks_room: Option<(Gid, Time)>,
    was_stalled: bool,
    /// The other voters that are connected.
    voters: Vec<MemberId>,
    frames: Vec<(MemberId, Bytes)>,
}

impl Health {
    pub fn new(me: MemberId, site: &Site) -> Health {
        Health {
            me,
            role: site.role,
            collations: kind::versions(&site.fingerprint),
            monitor: Monitor::new(me),
            leader: None,
            flushes: Flushes::default(),
            lacks_room: None,
            was_stalled: false,
            voters: Vec::new(),
            frames: Vec::new(),
        }
    }

    pub fn engine(&mut self, leadership: Leadership, flushes: Flushes) {
        (self.leader, self.flushes) = (leadership.leader, flushes);
        if let Some(leader) = self.monitor.led_by(leadership) {
            let term = leadership.term;
            elog::log(
                sys::LOG,
                &format!("replication group: member {leader} is the leader, in term {term}"),
            );
        }
    }

    /// Records that a helper could not apply `gid`, because a disk is full.
    pub fn no_room(&mut self, gid: Gid) {
        self.lacks_room.get_or_insert((gid, now()));
    }

    pub fn wish(&mut self, leader: MemberId) {
        self.monitor.wish(leader, now());
    }

    pub fn wrote(&mut self, origin: MemberId) {
        self.monitor.wrote(origin);
    }

    pub fn frame(&mut self, from: MemberId, frame: Bytes) {
        self.monitor.frame(from, frame, now());
    }

    pub fn take_frames(&mut self) -> Vec<(MemberId, Bytes)> {
        std::mem::take(&mut self.frames)
    }

    pub fn role(&self, member: MemberId) -> MemberRole {
        if member == self.me {
            self.role
        } else {
            self.monitor.role(member)
        }
    }

    /// The round trip to the nearest voter.
    pub fn round_trip(&self) -> Duration {
        let of = |id: &MemberId| self.monitor.health(*id, Gid::ZERO, true, now()).round_trip;
        self.voters.iter().filter_map(of).min().unwrap_or_default()
    }

    pub fn successors(&self, is_stopping: bool) -> Vec<MemberId> {
        self.monitor.successors(&self.voters, is_stopping, now())
    }

    pub fn tick(&mut self, stats: &Stats, connected: &dyn Fn(MemberId) -> bool) {
        let (now, committed) = (now(), shmem::order().shown());
        self.watch_work(committed, now);
        let others = stats
            .members
            .iter()
            .map(|m| &m.info)
            .filter(|m| m.id != self.me && connected(m.id));
        self.voters = others.clone().filter(|m| m.voter).map(|m| m.id).collect();
        let own = Vitals {
            state: disks::shown_state(),
            role: self.role,
            priority: guc::leader_priority(),
            ordered: stats.last_ordered,
            committed,
            flush: self.flushes.mean,
            collations: self.collations,
            max_prepared: (self.role != MemberRole::Witness).then(two_phase::limit),
            ..Vitals::default()
        };
        self.frames = self
            .monitor
            .tick(own, &others.map(|m| m.id).collect::<Vec<_>>(), now);
        self.monitor
            .retain(|id| connected(id) || stats.members.iter().any(|m| m.info.id == id));
        let interval = (self.monitor).pace(lag_bound::bound(), stats.passed, &self.voters, now);
        shmem::reports().pacer.set(interval);
        collations::set_differing(self.monitor.differing_collations());
        let lowest = self
            .monitor
            .max_prepared()
            .map_or(0, |max| max.saturating_add(1));
        shmem::reports().others_max_prepared.store(lowest, Relaxed);
        let row = |id: MemberId, reported| {
            let health = self.monitor.health(id, reported, connected(id), now);
            HealthRow {
                id: id.0,
                is_leader: self.leader == Some(id),
                state: health.vitals.map(|v| v.state),
                priority: health.vitals.map(|v| v.priority.into()),
                term: health.vitals.map(|v| v.term),
                elections: health.vitals.map(|v| v.elections),
                lag: health.lag,
                round_trip: health.round_trip,
                flush: health.vitals.and_then(|v| v.flush),
            }
        };
        let rows = stats
            .members
            .iter()
            .map(|m| row(m.info.id, m.last_committed));
        shmem::reports().health.set(&rows.collect::<Vec<_>>());
    }

    /// Publishes since when the group log or a helper has waited for a disk.
    fn watch_work(&mut self, committed: Gid, now: Time) {
        self.lacks_room.take_if(|(gid, _)| *gid <= committed);
        let log_since = self
            .flushes
            .waiting
            .map(|waiting| now.saturating_sub(waiting));
        let since = log_since
            .into_iter()
            .chain(self.lacks_room.map(|(_, since)| since))
            .min();
        shmem::reports()
            .disks
            .work_since
            .store(since.unwrap_or_default().as_micros() as u64, Relaxed);
        let is_stalled = disks::shown_state() == GroupState::Stalled;
        match (
            std::mem::replace(&mut self.was_stalled, is_stalled),
            is_stalled,
        ) {
            (false, true) => elog::log(
                sys::WARNING,
                &format!("replication group: {}", disks::problem()),
            ),
            (true, false) => elog::log(
                sys::LOG,
                "replication group: this server is no longer stalled",
            ),
            _ => {}
        }
    }
}

impl Drop for Health {
    fn drop(&mut self) {
        shmem::reports().health.set(&[]);
        shmem::reports().pacer.set(None);
        shmem::reports().disks.work_since.store(0, Relaxed);
    }
}
