//! Interrupted networks, for tests. The tests run in a network namespace of their own, which has
//! rules that drop packets.

use super::{LocalGroup, LocalGroupError, Result, Server};
use nix::sched::{CloneFlags, unshare};
use std::process::Command;

/// Moves this thread, and everything that it starts later, into a new network namespace. Only root
/// may do that; for others, this does nothing and returns false.
pub fn enter_own() -> Result<bool> {
    if !nix::unistd::geteuid().is_root() {
        return Ok(false);
    }
    unshare(CloneFlags::CLONE_NEWNET)
        .map_err(|e| LocalGroupError::new("making a network namespace", e))?;
    tool("ip", &["link", "set", "lo", "up"])?;
    Ok(true)
}

/// Drops all group traffic from and to one member, until [`heal`] is called. Clients still reach
/// the member.
pub fn cut(group: &LocalGroup, server: &Server) -> Result<()> {
    // Each member listens on a loopback address of its own, and connects from it. Clients always
    // use 127.0.0.1 on both sides.
    let host = &group.group_host(server);
    let (first, last) = (group.group_port(1), group.group_port(10));
    let ports = format!("{first}-{last}");
    let table = table(server);
    tool("nft", &["add", "table", "inet", &table])?;
    let hook = "{ type filter hook input priority 0; }";
    tool("nft", &["add", "chain", "inet", &table, "in", hook])?;
    for side in ["saddr", "daddr"] {
        // Corosync uses UDP.
        for what in [
            ["tcp", "sport", &ports],
            ["tcp", "dport", &ports],
            ["ip", "protocol", "udp"],
        ] {
            let rule = [&["ip", side, host], &what[..], &["drop"]].concat();
            let add = ["add", "rule", "inet", &table, "in"];
            tool("nft", &[&add[..], &rule[..]].concat())?;
        }
    }
    Ok(())
}

/// Ends the interruption of a member's network.
pub fn heal(server: &Server) -> Result<()> {
    tool("nft", &["delete", "table", "inet", &table(server)])
}

fn table(server: &Server) -> String {
    format!("cut{}", server.number)
}

fn tool(program: &str, arguments: &[&str]) -> Result<()> {
    let step = format!("{program} {}", arguments.join(" "));
    let output = Command::new(program)
        .args(arguments)
        .output()
        .map_err(|e| LocalGroupError::new(&step, e))?;
    if output.status.success() {
        return Ok(());
    }
    Err(LocalGroupError::new(
        step,
        String::from_utf8_lossy(&output.stderr),
    ))
}
