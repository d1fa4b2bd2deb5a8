//! What several commands share: where the programs are, and what they print.

use local_group::{LocalGroupError, Result, report};
use std::fmt;
use std::io::{self, Write as _};
use std::panic::{self, AssertUnwindSafe};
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
    let _ = io::stdout().flush();
    // SAFETY: this only makes a system call.
    unsafe { nix::libc::_exit((code != ExitCode::SUCCESS).into()) }
}

/// Like `print!`, but a failure to write ends the command by [`with_output`].
macro_rules! out {
    ($($part:tt)*) => { $crate::console::write(format_args!($($part)*)) };
}

/// Like `out!`, for a line.
macro_rules! outln {
    () => { out!("\n") };
    ($($part:tt)*) => { out!("{}\n", format_args!($($part)*)) };
}

/// What `out!` calls.
pub fn write(text: fmt::Arguments<'_>) {
    check(io::stdout().write_fmt(text));
}

/// Unwinds if a write of output has failed, so that the command stops what it has started.
pub fn check(written: io::Result<()>) {
    if let Err(error) = written {
        panic::resume_unwind(Box::new(error));
    }
}

/// Runs a command. It ends without a word when its reader has had enough, as in
/// `pgr status | head -1`. The default action of SIGPIPE would also end it when a server or a child
/// goes away.
pub fn with_output(command: impl FnOnce() -> Result<ExitCode>) -> Result<ExitCode> {
    panic::catch_unwind(AssertUnwindSafe(command)).unwrap_or_else(|cause| {
        match cause.downcast::<io::Error>() {
            Ok(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(ExitCode::FAILURE),
            Ok(error) => Err(LocalGroupError::new("writing the output", error)),
            Err(cause) => panic::resume_unwind(cause),
        }
    })
}

/// Returns a function that prints what is being done, with the time since the start.
pub fn progress() -> impl FnMut(&str) {
    let start = Instant::now();
    move |text| outln!("[{:6.1} s] {text}", start.elapsed().as_secs_f64())
}

/// Prints the result of a comparison. The exit code says whether the members are equal.
pub fn print_report(report: &report::Report) -> ExitCode {
    for line in &report.differences {
        outln!("{line}");
    }
    let what = format!(
        "{} members, {} tables, {} rows, {} sequences, as of GID {}",
        report.members, report.tables, report.rows, report.sequences, report.gid
    );
    for what in &report.local {
        outln!("not replicated: {what}");
    }
    for what in &report.unchecked {
        outln!("not checked: {what}");
    }
    for member in &report.unreached {
        outln!("not compared: {member}");
    }
    if report.differences.is_empty() && !report.unreached.is_empty() {
        outln!("identical as far as reached: {what}");
        ExitCode::FAILURE
    } else if report.differences.is_empty() && !report.unchecked.is_empty() {
        outln!("identical as far as checked: {what}");
        ExitCode::FAILURE
    } else if report.differences.is_empty() {
        outln!("identical: {what}");
        ExitCode::SUCCESS
    } else {
        outln!("DIFFERENT: {what}");
        ExitCode::FAILURE
    }
}
