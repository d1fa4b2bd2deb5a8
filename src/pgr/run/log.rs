//! What `pgr run` tells its user, and systemd.

use std::io::Write as _;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

pub const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// A state that lasts is told again after this time.
const REPETITION: Duration = Duration::from_secs(60);

static LAST: Mutex<Option<(String, Instant)>> = Mutex::new(None);

/// Writes a line about a state, unless it has just done so.
pub fn say(text: &str) {
    let last = LAST.lock().unwrap_or_else(PoisonError::into_inner).clone();
    if last.is_none_or(|(said, at)| said != text || at.elapsed() >= REPETITION) {
        tell(text);
    }
}

/// Writes a line about an event. Its time comes last, because programs match its beginning.
pub fn tell(text: &str) {
    *LAST.lock().unwrap_or_else(PoisonError::into_inner) = Some((text.into(), Instant::now()));
    let now = jiff::Timestamp::now().strftime("%F %T%.3f");
    let line = format!("pgr: {text} [{now} UTC]\n");
    // One write, because the server shares the stream. The member outlives a lost log.
    let _ = std::io::stderr().write_all(line.as_bytes());
    notify(&format!("STATUS={}", text.replace('\n', " ")));
}

/// Sends a message as `sd_notify` does. Nobody needs to listen.
pub fn notify(message: &str) {
    let Some(name) = std::env::var_os(NOTIFY_SOCKET) else {
        return;
    };
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&name),
    };
    let _ = address.and_then(|to| UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &to));
}
