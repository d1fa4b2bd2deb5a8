//! A network with a delay, within the benchmark's own network namespace.
//!
//! Servers listen at [`NEAR`] and reach each other at [`FAR`]. Packets for that address come to a
//! TUN device, and return with their two addresses exchanged, which leaves all checksums right.
//! Clients use loopback, and have no delay.

use crate::delay_line::{DelayLine, hurry};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use std::process::Command;
use std::sync::{Arc, RwLock};
use std::time::Duration;

pub const NEAR: &str = "10.77.0.1";
pub const FAR: &str = "10.77.0.2";
const DEVICE: &str = "wire";
/// Where an IPv4 header has the source and the destination.
const ADDRESSES: std::ops::Range<usize> = 12..20;

pub struct Wire {
    line: DelayLine,
    /// The ports from which the connections were made that are cut.
    cut: Arc<RwLock<BTreeSet<u16>>>,
}

impl Wire {
    /// Enters a new network namespace, and lays the wire in it. Only root may.
    pub fn lay() -> Option<Wire> {
        if !local_group::network::enter_own().unwrap_or_else(|e| panic!("{e}")) {
            return None;
        }
        let device = Arc::new(open_device());
        tool("ip", &["address", "add", NEAR, "peer", FAR, "dev", DEVICE]);
        tool(
            "ip",
            &[
                "link",
                "set",
                DEVICE,
                "mtu",
                "9000",
                "txqueuelen",
                "5000",
                "up",
            ],
        );
        let line = DelayLine::new();
        let cut = Arc::<RwLock<BTreeSet<u16>>>::default();
        let wire = Wire {
            line: line.clone(),
            cut: Arc::clone(&cut),
        };
        std::thread::spawn(move || {
            hurry();
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length) = (&*device).read(&mut buffer) {
                if length < ADDRESSES.end
                    || buffer[0] >> 4 != 4
                    || is_cut(&buffer, &cut.read().expect("no panic"))
                {
                    continue;
                }
                let (mut packet, device) = (buffer[..length].to_vec(), Arc::clone(&device));
                packet[ADDRESSES].rotate_left(4);
                // A network may lose a packet.
                line.run(move || drop((&*device).write(&packet)));
            }
        });
        Some(wire)
    }

    pub fn set_round_trip(&self, ms: u32) {
        self.line.set(Duration::from_millis(ms.into()) / 2);
    }

    /// Drops all packets of the connections from these ports. While there are any, no new
    /// connection is made either.
    #[allow(dead_code, reason = "not every benchmark has faults")]
    pub fn cut(&self, ports: BTreeSet<u16>) {
        *self.cut.write().expect("no panic") = ports;
    }
}

fn is_cut(packet: &[u8], ports: &BTreeSet<u16>) -> bool {
    const SYN: u8 = 2;
    let tcp = &packet[usize::from(packet[0] & 15) * 4..];
    let has_port = |at: usize| ports.contains(&u16::from_be_bytes([tcp[at], tcp[at + 1]]));
    !ports.is_empty() && (has_port(0) || has_port(2) || tcp[13] & SYN != 0)
}

/// The `replication_gcs` of a member that the others reach over the wire.
pub fn gcs(port: u16) -> String {
    format!("egcs:listen={NEAR}:{port};advertise={FAR}:{port}")
}

#[allow(unsafe_code, reason = "a TUN device is made by an ioctl")]
fn open_device() -> File {
    let device = File::options().read(true).write(true).open("/dev/net/tun");
    let device = device.expect("/dev/net/tun");
    // SAFETY: all bytes 0 are a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(DEVICE.bytes()) {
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
