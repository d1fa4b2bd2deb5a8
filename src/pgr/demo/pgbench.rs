//! The demo's first act: all members write the same rows.

use local_group::{LocalGroup, LocalGroupError, Result, Server};
use std::process::{Child, Stdio};

const CLIENTS: &str = "4";

/// Runs pgbench on all members at once. No transaction may fail.
pub fn run(group: &LocalGroup, seconds: u32, say: &mut dyn FnMut(&str)) -> Result<()> {
    say(&format!(
        "pgbench, TPC-B-like, {CLIENTS} clients on each of the three members for {seconds} s"
    ));
    let mut running: Vec<(Server, Child)> = Vec::new();
    for server in &group.servers {
        let child = server
            .program("pgbench")
            .args([
                "-n",
                "-c",
                CLIENTS,
                "-T",
                &seconds.to_string(),
                "-h",
                "127.0.0.1",
                "-U",
                "postgres",
            ])
            .args(["-p", &server.port.to_string(), &group.database])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|e| LocalGroupError::on(server, "starting pgbench", e))?;
        running.push((server.clone(), child));
    }
    let mut failed = None;
    for (server, child) in running {
        let output = child
            .wait_with_output()
            .map_err(|e| LocalGroupError::on(&server, "pgbench", e))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let keep = [
            "number of transactions actually",
            "number of failed transactions",
            "latency average",
            "tps =",
        ];
        for line in text
            .lines()
            .filter(|l| keep.iter().any(|k| l.starts_with(k)))
        {
            say(&format!("member {}: {line}", server.number));
        }
        if !text.contains("number of failed transactions: 0 ") || !output.status.success() {
            failed = Some(LocalGroupError::on(
                &server,
                "pgbench",
                format!(
                    "not all transactions have committed\n{}",
                    String::from_utf8_lossy(&output.stderr)
                ),
            ));
        }
    }
    failed.map_or(Ok(()), Err)
}
