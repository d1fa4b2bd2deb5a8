//! A network with a delay, within the benchmark's own network namespace.
//!
//! Servers listen at [`NEAR`] and reach each other at [`FAR`]. Packets for that address come to a
//! TUN device, and return with their two addresses exchanged, which leaves all checksums right.
//! Clients use loopback, and have no delay.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::sync::{Arc, RwLock};
use std::time::Duration;
use support::delay_line::{DelayLine, hurry};
use support::links::{open_tun, tool};
use support::rng::Rng;

pub const NEAR: &str = "10.77.0.1";
pub const FAR: &str = "10.77.0.2";
const DEVICE: &str = "wire";
/// Where an IPv4 header has the source and the destination.
const ADDRESSES: std::ops::Range<usize> = 12..20;

/// The round trip of a connection that is far.
const FAR_ROUND_TRIP: Duration = Duration::from_millis(60);
const LOST_PER_MILLE: u64 = 20;

/// The connections that are worse than others, by the ports from which they were made.
#[derive(Default)]
pub struct Flaws {
    /// While there are any, no new connection is made either.
    pub cut: BTreeSet<u16>,
    pub far: BTreeSet<u16>,
    pub lossy: BTreeSet<u16>,
}

pub struct Wire {
    line: DelayLine,
    flaws: Arc<RwLock<Flaws>>,
}

impl Wire {
    /// Enters a new network namespace, and lays the wire in it. Only root may.
    pub fn lay() -> Option<Wire> {
        if !local_group::network::enter_own().unwrap_or_else(|e| panic!("{e}")) {
            return None;
        }
        let device = Arc::new(open_tun(DEVICE));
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
        let (line, far_line, mut rng) = (DelayLine::new(), DelayLine::new(), Rng::new(1));
        far_line.set(FAR_ROUND_TRIP / 2);
        let flaws = Arc::<RwLock<Flaws>>::default();
        let wire = Wire {
            line: line.clone(),
            flaws: Arc::clone(&flaws),
        };
        std::thread::spawn(move || {
            hurry();
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length) = (&*device).read(&mut buffer) {
                if length < ADDRESSES.end || buffer[0] >> 4 != 4 {
                    continue;
                }
                let flaws = flaws.read().expect("no panic");
                let is_among =
                    |ports: &BTreeSet<u16>| ends(&buffer).iter().any(|p| ports.contains(p));
                if is_among(&flaws.cut)
                    || !flaws.cut.is_empty() && is_syn(&buffer)
                    || is_among(&flaws.lossy) && rng.per_mille(LOST_PER_MILLE)
                {
                    continue;
                }
                let line = if is_among(&flaws.far) {
                    &far_line
                } else {
                    &line
                };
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

    #[allow(dead_code, reason = "not every benchmark has faults")]
    pub fn set_flaws(&self, flaws: Flaws) {
        *self.flaws.write().expect("no panic") = flaws;
    }
}

fn tcp_header(packet: &[u8]) -> &[u8] {
    &packet[usize::from(packet[0] & 15) * 4..]
}

/// The ports of a packet.
fn ends(packet: &[u8]) -> [u16; 2] {
    let tcp = tcp_header(packet);
    [0, 2].map(|at| u16::from_be_bytes([tcp[at], tcp[at + 1]]))
}

fn is_syn(packet: &[u8]) -> bool {
    tcp_header(packet)[13] & 2 != 0
}

/// The `replication_gcs` of a member that the others reach over the wire.
pub fn gcs(port: u16) -> String {
    format!("egcs:listen={NEAR}:{port};advertise={FAR}:{port}")
}
