//! Ends a run as soon as a member's log shows a fault, or nothing moves. A statement might
//! otherwise wait for ever.

use super::servers::Servers;
use crate::members::{Fault, checks};
use std::fs::File;
use std::io::Read;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use support::TIMEOUT;

/// Watches until the sender of `progress` is gone. On a fault it stops the members, which makes the
/// run fail.
pub fn watch(group: &Servers, progress: &Receiver<()>) -> Option<Fault> {
    let servers = &group.0.servers;
    let mut logs: Vec<File> = servers
        .iter()
        .map(|s| File::open(&s.log).expect("a log"))
        .collect();
    let mut moved = Instant::now();
    let fault = loop {
        let news = progress.recv_timeout(Duration::from_millis(100));
        let alarm = logs.iter_mut().zip(servers).find_map(|(log, server)| {
            let mut bytes = Vec::new();
            log.read_to_end(&mut bytes).expect("a log");
            let text = String::from_utf8_lossy(&bytes);
            let line = checks::alarm(&text)?;
            let after: Vec<&str> = text.split_once(line)?.1.lines().skip(1).take(10).collect();
            Some(format!(
                "{line}\nin the log of member {}:\n{}",
                server.number,
                after.join("\n")
            ))
        });
        match (alarm, news) {
            (Some(alarm), _) => break alarm,
            (_, Ok(())) => moved = Instant::now(),
            (_, Err(RecvTimeoutError::Disconnected)) => return None,
            _ if moved.elapsed() > TIMEOUT => break "a step does not end".to_owned(),
            _ => {}
        }
    };
    group.stop();
    Some(fault)
}
