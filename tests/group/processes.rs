//! Processes of a member: which there are, and some that stand still.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use support::{TIMEOUT, watch};

use local_group::server::{Server, wait_for};

/// The process that a member shows by this PID.
pub fn process_of(pid: i32) -> Pid {
    Pid::from_raw(pid % (1 << 22))
}

/// The processes of a kind that a member has, once it has one.
pub fn processes(server: &Server, kind: &str) -> Vec<Pid> {
    let sql = format!(
        "SELECT string_agg(pid::text, ' ') FROM pg_stat_activity WHERE backend_type = '{kind}'"
    );
    let pids = wait_for(TIMEOUT, || {
        let row = watch(server, "postgres").ok()?.query_one(&sql, &[]);
        row.ok()?.get::<_, Option<String>>(0)
    })
    .expect(kind);
    let pid = |p: &str| process_of(p.parse().expect("a number"));
    pids.split(' ').map(pid).collect()
}

pub fn signal(pid: &Pid, signal: Signal) {
    kill(*pid, signal).expect("the process is there");
}

/// Goes on when dropped, also by a panic: a server with a process that is stopped does not end.
pub struct Stopped(Pid);

impl Stopped {
    pub fn new(pid: Pid) -> Stopped {
        signal(&pid, Signal::SIGSTOP);
        Stopped(pid)
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        let _ = kill(self.0, Signal::SIGCONT);
    }
}
