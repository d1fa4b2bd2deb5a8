//! What `pgr run` tells its user, and systemd.

use std::io::Write as _;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Mutex, PoisonError};

pub const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

static LAST: Mutex<String> = Mutex::new(String::new());

/// Writes a line, unless it would repeat the last one.
pub fn say(text: &str) {
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    if *last != text {
        text.clone_into(&mut last);
        // One write, because the server shares the stream. The member outlives a lost log.
        let _ = std::io::stderr().write_all(format!("pgr: {text}\n").as_bytes());
        notify(&format!("STATUS={}", text.replace('\n', " ")));
    }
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
