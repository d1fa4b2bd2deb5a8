//! `pgr wait`: ends when a member is online.

use crate::patience;
use crate::report::Report;
use crate::target::{Answer, TargetServer};
use local_group::libpq::Connection;
use local_group::{LocalGroupError, Result};
use std::sync::{PoisonError, mpsc};
use std::time::{Duration, Instant};

pub const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The first answer may take this long, however short the timeout is.
const FIRST_ANSWER: Duration = Duration::from_secs(10);
const SILENT: &str = "the server does not answer";

/// Waits until the member is online, and knows so many members in service.
pub fn wait(target: &TargetServer, members: usize, timeout: Duration) -> Result<()> {
    let is_ready = move |session: &mut Connection| {
        let report = online(session)?;
        match report.others_in_service().count() + 1 {
            found if found < members => {
                Err(format!("only {found} of {members} members are in service"))
            }
            _ => Ok(()),
        }
    };
    until(target, timeout, is_ready)
        .map_err(|why| LocalGroupError::new("waiting until the member is online", why))
}

/// The report of a member that is in service, or the reason why it is not.
pub fn online(session: &mut Connection) -> Answer<Report> {
    let report = Report::ask(session)?;
    match (&*report.state, &report.failure) {
        ("online" | "witness", _) => Ok(report),
        (state @ ("draining" | "drained"), _) => Err(format!(
            "the member is {state}; `pgr drain --undo` ends that"
        )),
        (state, None) => Err(format!("the member is {state}")),
        (state, Some(failure)) => Err(format!("the member is {state}: {failure}")),
    }
}

/// Asks until the answer is good, or returns the last bad one. A thread asks, because a server that
/// stands still enforces no timeout.
pub fn until<T: Send + 'static>(
    target: &TargetServer,
    timeout: Duration,
    ask: impl Fn(&mut Connection) -> Answer<T> + Send + 'static,
) -> Answer<T> {
    let (begun, target, (sender, answers)) = (Instant::now(), target.clone(), mpsc::channel());
    std::thread::spawn(move || {
        let session = target.session();
        loop {
            let answer = (session.lock().unwrap_or_else(PoisonError::into_inner))
                .or_open(|| target.open())
                .and_then(&ask);
            let is_good = answer.is_ok();
            if sender.send(answer).is_err() || is_good || timeout.is_zero() {
                return;
            }
            std::thread::sleep(pause_after(begun));
        }
    });
    patience::waits_for(Some(SILENT));
    let first = answers.recv_timeout(timeout.max(FIRST_ANSWER));
    let mut last = first.map_err(|_| SILENT)?;
    while let Err(why) = &last {
        patience::waits_for(Some(why));
        match answers.recv_timeout(timeout.saturating_sub(begun.elapsed())) {
            Ok(answer) => last = answer,
            Err(_) => break,
        }
    }
    patience::waits_for(None);
    last
}

/// A long wait asks less often.
pub fn pause_after(begun: Instant) -> Duration {
    (begun.elapsed() / 10).clamp(POLL_INTERVAL, Duration::from_secs(1))
}
