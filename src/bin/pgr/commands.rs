//! The commands of `pgr`, one function for each.

use super::{Command, demo, health, members, remote};
use nix::sys::signal::Signal;
use postgres_r::local_group::server::StopMode;
use postgres_r::local_group::{LocalGroup, LocalGroupError, Result, UpOptions, status, verify};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

const START_TIMEOUT: Duration = Duration::from_secs(300);

/// Folder of PostgreSQL's programs: `PGR_BINDIR`, or the folder of this program.
pub fn programs() -> Result<PathBuf> {
    if let Some(dir) = std::env::var_os("PGR_BINDIR") {
        return Ok(dir.into());
    }
    let step = "finding PostgreSQL's programs";
    let me = std::env::current_exe().map_err(|e| LocalGroupError::new(step, e))?;
    me.parent()
        .map(Path::to_path_buf)
        .ok_or_else(|| LocalGroupError::new(step, "this program is in no folder"))
}

/// Returns a function that prints what is being done, with the time since the start.
pub fn progress() -> impl FnMut(&str) {
    let start = Instant::now();
    move |text| println!("[{:6.1} s] {text}", start.elapsed().as_secs_f64())
}

pub fn run(command: Command) -> Result<ExitCode> {
    match command {
        Command::Up {
            members,
            dir,
            port,
            db,
            init,
            pgbench_scale,
            config,
        } => {
            let mut options = UpOptions::new(programs()?);
            options.members = members;
            options.port = port;
            options.group.clone_from(&db);
            options.database = db;
            options.init = init;
            options.pgbench_scale = pgbench_scale;
            options.configuration = config.join("\n");
            let group = LocalGroup::up(&dir.dir, &options, &mut progress())?;
            println!(
                "The group is online. Connect with\n{}",
                group.how_to_connect()
            );
        }
        Command::Join {
            dir,
            from,
            listen,
            port,
        } => match from.zip(listen) {
            Some((from, listen)) => remote::join(&from, &dir.dir, &listen, port)?,
            None => drop(LocalGroup::open(&dir.dir)?.join(&mut progress())?),
        },
        Command::Status {
            dir,
            connection,
            json,
        } => {
            return match connection {
                Some(connection) => remote::status(&connection),
                None => {
                    let group = LocalGroup::open(&dir.unwrap_or_default())?;
                    Ok(print_status(&group, json))
                }
            };
        }
        Command::Leave { connection } => remote::alter(&connection, "STOP REPLICATION")?,
        Command::Remove { connection, member } => {
            remote::alter(&connection, &format!("REMOVE MEMBER NUMBER {member}"))?;
        }
        Command::Verify {
            dir,
            connection,
            timeout,
        } => {
            let timeout = Duration::from_secs(timeout);
            let report = match connection {
                Some(connection) => verify::compare_members(members::reach(&connection)?, timeout)?,
                None => verify::verify(&LocalGroup::open(&dir.unwrap_or_default())?, timeout)?,
            };
            return Ok(print_report(&report));
        }
        Command::Kill(m) => LocalGroup::open(&m.dir.dir)?.member(m.member)?.kill()?,
        Command::Stop(m) => LocalGroup::open(&m.dir.dir)?
            .member(m.member)?
            .stop(StopMode::Fast)?,
        Command::Start(m) => {
            let group = LocalGroup::open(&m.dir.dir)?;
            let server = group.member(m.member)?;
            if server.pid().is_some() {
                println!("member {} is running already", m.member);
            } else {
                server.start(START_TIMEOUT)?;
            }
            status::wait_online(server, START_TIMEOUT)?;
        }
        Command::Pause(m) => LocalGroup::open(&m.dir.dir)?
            .member(m.member)?
            .signal_all(Signal::SIGSTOP)?,
        Command::Resume(m) => LocalGroup::open(&m.dir.dir)?
            .member(m.member)?
            .signal_all(Signal::SIGCONT)?,
        Command::Down { dir, purge } => {
            let group = LocalGroup::open(&dir.dir)?;
            if purge {
                group.purge()?;
            } else {
                group.stop_all(StopMode::Fast)?;
            }
        }
        Command::Demo { time, port, dir } => return demo::run(time, port, dir),
        Command::Health { listen, connection } => health::serve(&listen, &connection)?,
        Command::Log { dir, check } => {
            let mut out = std::io::stdout().lock();
            postgres_r::gcs::egcs::log::inspect(&dir, !check, &mut out)
                .map_err(|e| LocalGroupError::new(format!("checking {}", dir.display()), e))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the result of a comparison. The exit code says whether the members are equal.
pub fn print_report(report: &verify::Report) -> ExitCode {
    for line in &report.differences {
        println!("{line}");
    }
    let what = format!(
        "{} members, {} tables, {} rows, {} sequences, as of GID {}",
        report.members, report.tables, report.rows, report.sequences, report.gid
    );
    for what in &report.unchecked {
        println!("not checked: {what}");
    }
    for member in &report.unreached {
        println!("not compared: {member}");
    }
    if report.differences.is_empty() && !report.unreached.is_empty() {
        println!("identical as far as reached: {what}");
        ExitCode::FAILURE
    } else if report.differences.is_empty() {
        println!("identical: {what}");
        ExitCode::SUCCESS
    } else {
        println!("DIFFERENT: {what}");
        ExitCode::FAILURE
    }
}

/// Prints the state of all members. The exit code says whether all of them were reached.
fn print_status(group: &LocalGroup, json: bool) -> ExitCode {
    let mut rows = Vec::new();
    for server in &group.servers {
        let group = server.pid().map(|_| status::group_state(server));
        let (state, group) = match group {
            None => ("down".to_owned(), None),
            Some(Ok(g)) => (g.state.clone(), Some(g)),
            Some(Err(e)) => (format!("unknown: {}", e.cause), None),
        };
        rows.push((server, state, group));
    }
    let unreached: Vec<String> = (rows.iter())
        .filter(|(_, _, group)| group.is_none())
        .map(|(server, ..)| server.number.to_string())
        .collect();
    let code = if unreached.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    };
    if json {
        let lines: Vec<String> = rows
            .iter()
            .map(|(server, state, group)| {
                let mut text = format!("{{\"member\": {}, \"port\": {}, \"state\": {}", server.number, server.port, json_string(state));
                if let Some(g) = group {
                    text.push_str(&format!(
                        ", \"group\": {}, \"database\": {}, \"member_id\": {}, \"last_committed_gid\": {}, \"last_ordered_gid\": {}, \"apply_queue\": {}, \"members\": {}, \"voters\": {}, \"commits\": {}, \"applied\": {}, \"certification_failures\": {}, \"local_victims\": {}, \"helper_errors\": {}, \"failure\": {}",
                        json_string(&g.group), json_string(&g.database), g.member, g.last_committed_gid, g.last_ordered_gid, g.apply_queue, g.members, g.voters,
                        g.commits, g.applied, g.certification_failures, g.local_victims, g.helper_errors,
                        g.failure.as_deref().map_or("null".into(), json_string)
                    ));
                }
                text.push('}');
                text
            })
            .collect();
        println!("[{}]", lines.join(",\n "));
        return code;
    }
    println!(
        "{:>6} {:>6} {:<11} {:>12} {:>12} {:>6} {:>7} {:>10} {:>10} {:>9} {:>7}",
        "member",
        "port",
        "state",
        "committed",
        "ordered",
        "queue",
        "voters",
        "commits",
        "applied",
        "conflicts",
        "errors"
    );
    for (server, state, group) in rows {
        print!("{:>6} {:>6} {:<11}", server.number, server.port, state);
        if let Some(g) = group {
            print!(
                " {:>12} {:>12} {:>6} {:>7} {:>10} {:>10} {:>9} {:>7}",
                g.last_committed_gid,
                g.last_ordered_gid,
                g.apply_queue,
                format!("{}/{}", g.voters, g.members),
                g.commits,
                g.applied,
                g.certification_failures + g.local_victims,
                g.helper_errors
            );
            if let Some(failure) = g.failure {
                print!("  {failure}");
            }
        }
        println!();
    }
    if !unreached.is_empty() {
        println!("not reached: member {}", unreached.join(", "));
    }
    code
}

fn json_string(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            c if (c as u32) < 0x20 => out.push_str(&format!("\\u{:04x}", c as u32)),
            c => out.push(c),
        }
    }
    out.push('"');
    out
}
