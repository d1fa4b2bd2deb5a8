//! Makes the links between the members of a local group slow, lossy or narrow.
//!
//! Each member has a loopback address of its own. Their packets go through a TUN device in the
//! test's own network namespace. Clients use 127.0.0.1 on both sides, and are not affected.

use crate::delay_line::{DelayLine, hurry};
use crate::rng::Rng;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::process::Command;
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};

const DEVICE: &str = "links";
const MEMBERS: u8 = 5;
/// Where an IPv4 header has the last bytes of its source and its destination.
const SOURCE: usize = 15;
const DESTINATION: usize = 19;
const FAR_ONE_WAY: Duration = Duration::from_millis(60);
const LOST_PER_MILLE: u64 = 20;
const THIN_TIME_OF_BYTE: Duration = Duration::from_nanos(800);
/// A thin link drops packets that would have to wait for longer.
const THIN_QUEUE: Duration = Duration::from_millis(100);
const NARROW_BYTES: usize = 1400;

/// What is wrong with a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trouble {
    /// It is much longer than a loaded test machine could make the others seem.
    Far,
    /// It loses 2 % of its packets.
    Lossy,
    /// It carries 10 Mbit/s in each direction.
    Thin,
    /// It drops large packets, as with a wrong MTU.
    Narrow,
    /// It drops all.
    Cut,
}

/// Whether the way from one member to another has the trouble.
type Ways = Box<dyn Fn(usize, usize) -> bool + Send + Sync>;

/// The links of all groups that this thread starts afterwards.
pub struct Links {
    trouble: Arc<RwLock<Option<(Trouble, Ways)>>>,
    far: DelayLine,
}

impl Links {
    /// Enters a new network namespace. Only root may.
    pub fn lay() -> Option<Links> {
        if !local_group::network::enter_own().unwrap_or_else(|e| panic!("{e}")) {
            eprintln!("skipped: only root can make a network namespace");
            return None;
        }
        let device = Arc::new(open_tun(DEVICE));
        route();
        let (state, line, mut rng) = (Arc::default(), DelayLine::new(), Rng::new(1));
        line.set(FAR_ONE_WAY);
        let links = Links {
            trouble: Arc::clone(&state),
            far: line.clone(),
        };
        std::thread::spawn(move || {
            hurry();
            let mut thin = BTreeMap::new();
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length) = (&*device).read(&mut buffer) {
                let (from, to) = (buffer[SOURCE].into(), buffer[DESTINATION].into());
                let state = state.read().expect("no panic");
                let trouble = state.as_ref().filter(|(_, ways)| ways(from, to));
                let (packet, device) = (buffer[..length].to_vec(), Arc::clone(&device));
                // A network may lose a packet.
                let pass = move || drop((&*device).write(&packet));
                match trouble.map(|(trouble, _)| *trouble) {
                    Some(Trouble::Far) => line.run(pass),
                    Some(Trouble::Thin) => {
                        let new = || (DelayLine::new(), Instant::now());
                        let (line, free) = thin.entry((from, to)).or_insert_with(new);
                        let queued = free.saturating_duration_since(Instant::now());
                        if queued < THIN_QUEUE {
                            let delay = queued + THIN_TIME_OF_BYTE * length as u32;
                            *free = Instant::now() + delay;
                            line.set(delay);
                            line.run(pass);
                        }
                    }
                    Some(Trouble::Lossy) if rng.per_mille(LOST_PER_MILLE) => {}
                    Some(Trouble::Narrow) if length > NARROW_BYTES => {}
                    Some(Trouble::Cut) => {}
                    _ => pass(),
                }
            }
        });
        Some(links)
    }

    /// Gives the trouble to those ways for which `ways(from, to)` holds, and to no others.
    pub fn trouble_ways(
        &self,
        trouble: Trouble,
        ways: impl Fn(usize, usize) -> bool + Send + Sync + 'static,
    ) {
        *self.trouble.write().expect("no panic") = Some((trouble, Box::new(ways)));
    }

    /// Gives it to all ways from and to one member.
    pub fn trouble(&self, trouble: Trouble, member: usize) {
        self.trouble_ways(trouble, move |from, to| from == member || to == member);
    }

    /// Gives all links this round trip, which from now on is also that of [`Trouble::Far`].
    pub fn delay_all(&self, round_trip: Duration) {
        self.far.set(round_trip / 2);
        self.trouble_ways(Trouble::Far, |from, to| from != to);
    }

    /// Ends the trouble.
    pub fn heal(&self) {
        *self.trouble.write().expect("no panic") = None;
    }
}

fn route() {
    let ip = |words: &str| tool("ip", &Vec::from_iter(words.split(' ')));
    ip(&format!("link set {DEVICE} mtu 9000 txqueuelen 5000 up"));
    for scope in ["all", DEVICE] {
        for (name, value) in [
            ("route_localnet", "1"),
            ("accept_local", "1"),
            ("rp_filter", "0"),
        ] {
            let path = format!("/proc/sys/net/ipv4/conf/{scope}/{name}");
            std::fs::write(&path, value).unwrap_or_else(|e| panic!("{path}: {e}"));
        }
    }
    ip(&format!("route add default dev {DEVICE} table 7"));
    ip("rule add pref 100 lookup local");
    ip("rule del pref 0");
    for member in 2..=MEMBERS {
        for side in ["from", "to"] {
            ip(&format!(
                "rule add pref 10 iif lo {side} 127.0.0.{member} ipproto tcp lookup 7"
            ));
        }
    }
}

/// Makes a TUN device with this name.
#[allow(unsafe_code, reason = "a TUN device is made by an ioctl")]
pub fn open_tun(name: &str) -> File {
    let device = File::options().read(true).write(true).open("/dev/net/tun");
    let device = device.expect("/dev/net/tun");
    // SAFETY: all bytes 0 are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = from as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: TUNSETIFF takes an `ifreq`, which lives during the call.
    let result = unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request) };
    nix::errno::Errno::result(result).expect("make a TUN device");
    device
}

/// Runs a program of the system, and returns its output.
pub fn tool(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    let output = output.unwrap_or_else(|e| panic!("{program}: {e}"));
    let problem = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{program} {arguments:?}: {problem}"
    );
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
