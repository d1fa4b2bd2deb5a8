//! What several commands share: where the programs are, and what they print.

use local_group::{LocalGroupError, Result, report};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::io::Write as _;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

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

/// Ends the process without its exit handlers. OpenSSL's would free what a thread still uses that
/// waits for a slow server, and the process would crash.
#[expect(
    unsafe_code,
    reason = "the standard library always runs those handlers"
)]
pub fn exit(code: ExitCode) -> ! {
    let _ = std::io::stdout().flush();
    // SAFETY: this only makes a system call.
    unsafe { nix::libc::_exit((code != ExitCode::SUCCESS).into()) }
}

/// Lets a command end without a word when its reader has had enough, as in `pgr status | head -1`.
/// The default action of SIGPIPE would also end it when a server or a child goes away.
pub fn end_quietly_without_reader() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let stdout = std::io::stdout();
        let mut watched = [PollFd::new(stdout.as_fd(), PollFlags::empty())];
        // Only the lack of a reader is reported without being asked for.
        if poll(&mut watched, PollTimeout::ZERO) != Ok(1) {
            usual(panic);
        }
    }));
}

/// Returns a function that prints what is being done, with the time since the start.
pub fn progress() -> impl FnMut(&str) {
    let start = Instant::now();
    move |text| println!("[{:6.1} s] {text}", start.elapsed().as_secs_f64())
}

/// Prints the result of a comparison. The exit code says whether the members are equal.
pub fn print_report(report: &report::Report) -> ExitCode {
    for line in &report.differences {
        println!("{line}");
    }
    let what = format!(
        "{} members, {} tables, {} rows, {} sequences, as of GID {}",
        report.members, report.tables, report.rows, report.sequences, report.gid
    );
    for what in &report.local {
        println!("not replicated: {what}");
    }
    for what in &report.unchecked {
        println!("not checked: {what}");
    }
    for member in &report.unreached {
        println!("not compared: {member}");
    }
    if report.differences.is_empty() && !report.unreached.is_empty() {
        println!("identical as far as reached: {what}");
        ExitCode::FAILURE
    } else if report.differences.is_empty() && !report.unchecked.is_empty() {
        println!("identical as far as checked: {what}");
        ExitCode::FAILURE
    } else if report.differences.is_empty() {
        println!("identical: {what}");
        ExitCode::SUCCESS
    } else {
        println!("DIFFERENT: {what}");
        ExitCode::FAILURE
    }
}
