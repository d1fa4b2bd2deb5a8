//! The io_uring backend. It uses one ring and one system call for each turn of the loop.
//!
//! # Ownership of memory that the kernel uses
//!
//! Every operation has a [`Slot`] in [`Uring::slots`]. The slot exists before the operation's entry
//! is pushed, and until all its completions have arrived. It shares the descriptor, and owns the
//! buffers and their descriptions for the kernel (address, io vectors, message header). Each of
//! them has its own memory on the heap, so it doesn't move when the table of slots grows.
//!
//! A slot is never removed earlier. [`Backend::cancel`] only sends a request to the kernel. When
//! the ring is dropped, it waits for all slots, or leaks them.

use super::backend::{Backend, Completion, Flush, Op, Outcome, Token};
use crate::transport::gather::{Gather, PIECES_MAX};
use io_uring::squeue::{Entry, Flags};
use io_uring::types::{Fd, FsyncFlags, SubmitArgs, Timespec};
use io_uring::{EnterFlags, IoUring, Probe, opcode};
use nix::errno::Errno;
use nix::sys::socket::{SockaddrLike, SockaddrStorage};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::rc::Rc;
use std::time::Duration;

/// Size of the submission queue. If it is full, the next operation submits it first.
const ENTRIES: u32 = 256;
/// User data of completions that are ignored, which are those of cancellations.
const NOBODY: u64 = u64::MAX;
/// Lowest bit of the user data. It marks the completion of the linked sync.
const SYNC: u64 = 1;
/// Longest time for which a completion waits for the others that are expected.
const GATHER_WAIT: Duration = Duration::from_micros(400);
/// When the ring is dropped, the kernel gets this many periods of [`LAST_WAIT`] to complete all
/// operations.
const LAST_WAITS: u32 = 50;
const LAST_WAIT: Duration = Duration::from_millis(100);

enum Work {
    Accept(Rc<TcpListener>),
    Connect {
        socket: Rc<TcpStream>,
        address: Box<SockaddrStorage>,
    },
    Recv {
        socket: Rc<TcpStream>,
        buf: Vec<u8>,
    },
    Send {
        socket: Rc<TcpStream>,
        data: Gather,
        iov: Vec<libc::iovec>,
        header: Box<libc::msghdr>,
    },
    Write(Write),
    Readable(Rc<OwnedFd>),
}

struct Write {
    file: Rc<File>,
    offset: u64,
    data: Gather,
    iov: Vec<libc::iovec>,
    flush: Flush,
    /// Results of the write and of the sync in the current round.
    written: Option<i32>,
    synced: Option<i32>,
}

struct Slot {
    token: Token,
    work: Work,
    /// Number of missing completions. The slot stays until it is 0.
    pending: u32,
}

/// The io_uring backend.
pub struct Uring {
    ring: IoUring,
    slots: Vec<Option<Slot>>,
    free: Vec<usize>,
    done: Vec<Completion>,
    /// See [`Backend::expect`].
    expected: usize,
}

impl Uring {
    /// # Errors
    /// If the kernel or the container has no io_uring, or if it lacks a required operation.
    pub fn new() -> io::Result<Uring> {
        let ring = build()?;
        check(&ring)?;
        Ok(Uring {
            ring,
            slots: Vec::new(),
            free: Vec::new(),
            done: Vec::new(),
            expected: 0,
        })
    }
}

impl Backend for Uring {
    fn name(&self) -> &'static str {
        "io_uring"
    }

    fn nonblocking_sockets(&self) -> bool {
        // In non-blocking mode the kernel would return EAGAIN instead of waiting.
        false
    }

    fn submit(&mut self, token: Token, op: Op) {
        let work = match op {
            Op::Accept { listener } => Work::Accept(listener),
            Op::Connect { socket, address } => Work::Connect {
                socket,
                address: Box::new(SockaddrStorage::from(address)),
            },
            Op::Recv { socket, buf } => Work::Recv { socket, buf },
            Op::Send { socket, data } => Work::Send {
                socket,
                data,
                iov: Vec::new(),
                header: Box::new(empty_header()),
            },
            Op::Write {
                file,
                offset,
                data,
                flush,
            } => {
                let (data, iov) = (Gather::new(data), Vec::new());
                Work::Write(Write {
                    file,
                    offset,
                    data,
                    iov,
                    flush,
                    written: None,
                    synced: None,
                })
            }
            Op::Readable { fd } => Work::Readable(fd),
        };
        let slot = Slot {
            token,
            work,
            pending: 0,
        };
        let at = match self.free.pop() {
            Some(at) => {
                self.slots[at] = Some(slot);
                at
            }
            None => {
                self.slots.push(Some(slot));
                self.slots.len() - 1
            }
        };
        self.start(at);
    }

    fn cancel(&mut self, token: Token) {
        let at = self
            .slots
            .iter()
            .position(|s| s.as_ref().is_some_and(|s| s.token == token));
        if let Some(at) = at {
            self.push(&[cancel_entry(at)]);
        }
    }

    fn expect(&mut self, completions: usize) {
        self.expected = completions;
    }

    fn wait(&mut self, timeout: Duration, out: &mut Vec<Completion>) -> io::Result<()> {
        self.reap();
        let timeout = if self.done.is_empty() {
            timeout
        } else {
            Duration::ZERO
        };
        let time = Timespec::from(timeout);
        let (mut wanted, mut args) = (1, SubmitArgs::new().timespec(&time));
        let expected = std::mem::take(&mut self.expected);
        // Before Linux 6.12, a wait for several completions has no shorter bound than the timeout.
        if expected > 1 && timeout > GATHER_WAIT && self.ring.params().is_feature_min_timeout() {
            (wanted, args) = (expected, args.min_wait_usec(GATHER_WAIT.as_micros() as u32));
        }
        let mut flags = EnterFlags::GETEVENTS | EnterFlags::EXT_ARG;
        // Receives are always pending, so the kernel would count all idle time as a wait for the
        // disk.
        flags.set(
            EnterFlags::NO_IOWAIT,
            self.ring.params().is_feature_no_iowait(),
        );
        let queued = self.ring.submission().len() as u32;
        // SAFETY: `args` is the argument that EXT_ARG announces. For the entries, see `push`.
        let entered = unsafe {
            (self.ring.submitter()).enter(queued, wanted as u32, flags.bits(), Some(&args))
        };
        match entered {
            Ok(_) => {}
            Err(e) if transient(&e) => {}
            Err(e) => return Err(e),
        }
        self.reap();
        out.append(&mut self.done);
        Ok(())
    }
}

impl Uring {
    /// Submits the remaining work of a slot.
    fn start(&mut self, at: usize) {
        let slot = self.slots[at].as_mut().expect("started work has a slot");
        assert_eq!(slot.pending, 0, "work was started twice");
        let main = (at as u64) << 1;
        let entry = match &mut slot.work {
            Work::Accept(listener) => {
                let (fd, null) = (Fd(listener.as_raw_fd()), std::ptr::null_mut());
                opcode::Accept::new(fd, null, null.cast())
                    .flags(libc::SOCK_CLOEXEC)
                    .build()
            }
            Work::Connect { socket, address } => {
                opcode::Connect::new(Fd(socket.as_raw_fd()), address.as_ptr(), address.len())
                    .build()
            }
            Work::Recv { socket, buf } => {
                let room = u32::try_from(buf.len()).unwrap_or(u32::MAX);
                opcode::Recv::new(Fd(socket.as_raw_fd()), buf.as_mut_ptr(), room).build()
            }
            Work::Send {
                socket,
                data,
                iov,
                header,
            } => {
                describe(data, iov);
                header.msg_iov = iov.as_mut_ptr();
                header.msg_iovlen = iov.len();
                let flags = libc::MSG_NOSIGNAL.unsigned_abs();
                opcode::SendMsg::new(Fd(socket.as_raw_fd()), &raw const **header)
                    .flags(flags)
                    .build()
            }
            Work::Readable(fd) => {
                opcode::PollAdd::new(Fd(fd.as_raw_fd()), libc::POLLIN.unsigned_abs().into()).build()
            }
            Work::Write(write) => {
                let entries = write.entries(main);
                slot.pending = entries.len() as u32;
                self.push(&entries);
                return;
            }
        };
        slot.pending = 1;
        self.push(&[entry.user_data(main)]);
    }

    /// Queues entries that belong together. Linked entries must reach the kernel in one submission.
    fn push(&mut self, entries: &[Entry]) {
        loop {
            // SAFETY: Everything that an entry points to is owned by its slot (see the module's
            // text). It is neither moved nor freed before the completion. Cancellations contain no
            // pointers.
            if unsafe { self.ring.submission().push_multiple(entries) }.is_ok() {
                return;
            }
            // The queue is full, so the kernel must take its entries. If the kernel refuses because
            // of too many completions, those are handled first.
            match self.ring.submitter().submit() {
                Ok(_) => {}
                Err(e) if transient(&e) => self.reap(),
                Err(e) => panic!("io_uring takes no more entries: {e}"),
            }
        }
    }

    /// Handles all completions that have arrived.
    fn reap(&mut self) {
        loop {
            let Some(entry) = self.ring.completion().next() else {
                return;
            };
            if entry.user_data() != NOBODY {
                self.completed(entry.user_data(), entry.result());
            }
        }
    }

    fn completed(&mut self, user_data: u64, result: i32) {
        let at = usize::try_from(user_data >> 1).expect("our own number");
        let slot = self.slots[at].as_mut().expect("a completion has a slot");
        slot.pending -= 1;
        if let Work::Write(write) = &mut slot.work {
            let which = if user_data & SYNC == 0 {
                &mut write.written
            } else {
                &mut write.synced
            };
            *which = Some(result);
        }
        if slot.pending > 0 {
            return;
        }
        // From here on the kernel uses nothing of this slot.
        if slot.work.goes_on(result) {
            self.start(at);
            return;
        }
        let slot = self.slots[at].take().expect("just seen");
        self.free.push(at);
        self.done.push(Completion {
            token: slot.token,
            outcome: slot.work.outcome(result),
        });
    }
}

impl Write {
    /// Returns entries that write as much of the rest as one call takes. If that is everything, the
    /// sync is linked to the write.
    fn entries(&mut self, main: u64) -> Vec<Entry> {
        (self.written, self.synced) = (None, None);
        let fd = Fd(self.file.as_raw_fd());
        let mut entries = Vec::with_capacity(2);
        let sync = self.flush != Flush::No && self.data.fits_one_call();
        if self.data.left() > 0 {
            describe(&self.data, &mut self.iov);
            let count = u32::try_from(self.iov.len()).expect("at most PIECES_MAX");
            let write = opcode::Writev::new(fd, self.iov.as_ptr(), count)
                .offset(self.offset)
                .build();
            entries.push(write.user_data(main).flags(if sync {
                Flags::IO_LINK
            } else {
                Flags::empty()
            }));
        }
        if sync {
            let flags = match self.flush {
                Flush::Whole => FsyncFlags::empty(),
                Flush::No | Flush::Content => FsyncFlags::DATASYNC,
            };
            let sync = opcode::Fsync::new(fd).flags(flags).build();
            entries.push(sync.user_data(main | SYNC));
        }
        if entries.is_empty() {
            // An operation with nothing to write and nothing to sync must also complete.
            entries.push(opcode::Nop::new().build().user_data(main | SYNC));
        }
        entries
    }

    /// Evaluates a round. Returns whether another one is needed.
    fn goes_on(&mut self) -> bool {
        match self.written {
            Some(n) if n > 0 => {
                let n = usize::try_from(n).expect("positive");
                self.data.advance(n);
                self.offset += n as u64;
                // A short write breaks the link. Then the sync was cancelled and has not failed.
                self.data.left() > 0
                    || (self.flush != Flush::No
                        && self.synced.is_none_or(|r| r == -libc::ECANCELED))
            }
            Some(n) => n == -libc::EINTR || n == -libc::EAGAIN,
            None => false,
        }
    }

    fn result(&self) -> io::Result<()> {
        match (self.written, self.synced) {
            (Some(0), _) => Err(ErrorKind::WriteZero.into()),
            (Some(n), _) if n < 0 => Err(io::Error::from_raw_os_error(-n)),
            (_, Some(n)) if n < 0 => Err(io::Error::from_raw_os_error(-n)),
            _ => Ok(()),
        }
    }
}

impl Work {
    /// Returns whether the operation needs another round, and prepares it.
    fn goes_on(&mut self, result: i32) -> bool {
        match self {
            Work::Write(write) => write.goes_on(),
            Work::Send { data, .. } if result > 0 => {
                data.advance(usize::try_from(result).expect("positive"));
                data.left() > 0
            }
            // The operation was only interrupted, so it can be repeated. A connect can't be
            // repeated.
            Work::Connect { .. } => false,
            _ => result == -libc::EINTR || result == -libc::EAGAIN,
        }
    }

    fn outcome(self, result: i32) -> Outcome {
        let checked = if result < 0 {
            Err(io::Error::from_raw_os_error(-result))
        } else {
            Ok(result.unsigned_abs() as usize)
        };
        match self {
            Work::Accept(_) => Outcome::Accepted(checked.map(|_| {
                // SAFETY: A successful accept returns a new descriptor that has no other owner.
                let fd = unsafe { OwnedFd::from_raw_fd(result) };
                TcpStream::from(fd)
            })),
            Work::Connect { .. } => Outcome::Connected(checked.map(drop)),
            Work::Recv { buf, .. } => Outcome::Received {
                buf,
                result: checked,
            },
            Work::Send { .. } => Outcome::Sent(checked.map(drop)),
            Work::Write(write) => Outcome::Written(write.result()),
            Work::Readable(_) => Outcome::Readable(checked.map(drop)),
        }
    }
}

impl Drop for Uring {
    fn drop(&mut self) {
        for at in 0..self.slots.len() {
            if self.slots[at].is_some() {
                self.push(&[cancel_entry(at)]);
            }
        }
        let mut ignored = Vec::new();
        for _ in 0..LAST_WAITS {
            if self.slots.iter().all(Option::is_none) {
                return;
            }
            if self.wait(LAST_WAIT, &mut ignored).is_err() {
                break;
            }
            ignored.clear();
        }
        // The kernel still uses some memory, for example because a device doesn't answer. A leak is
        // better than a write into freed memory.
        std::mem::forget(std::mem::take(&mut self.slots));
    }
}

/// Creates a ring with the newest options that the kernel supports, or a plain one.
fn build() -> io::Result<IoUring> {
    let mut newest = IoUring::builder();
    newest
        .dontfork()
        .setup_single_issuer()
        .setup_defer_taskrun()
        .setup_submit_all();
    let mut plain = IoUring::builder();
    plain.dontfork();
    match newest.build(ENTRIES) {
        Err(e) if e.raw_os_error() == Some(libc::EINVAL) => plain.build(ENTRIES),
        other => other,
    }
}

/// Rejects kernels older than 5.11 and rings with forbidden operations. The other backend serves
/// them.
fn check(ring: &IoUring) -> io::Result<()> {
    let lacking = |what: &str| {
        Err(io::Error::new(
            ErrorKind::Unsupported,
            format!("io_uring lacks {what}"),
        ))
    };
    let params = ring.params();
    if !params.is_feature_ext_arg() || !params.is_feature_nodrop() || !params.is_feature_fast_poll()
    {
        return lacking("timeouts, kept completions or fast poll");
    }
    let mut probe = Probe::new();
    ring.submitter().register_probe(&mut probe)?;
    let needed = [
        (opcode::Accept::CODE, "accept"),
        (opcode::Connect::CODE, "connect"),
        (opcode::Recv::CODE, "recv"),
        (opcode::SendMsg::CODE, "sendmsg"),
        (opcode::Writev::CODE, "writev"),
        (opcode::Fsync::CODE, "fsync"),
        (opcode::PollAdd::CODE, "poll"),
        (opcode::AsyncCancel::CODE, "cancel"),
        (opcode::Nop::CODE, "nop"),
    ];
    match needed.iter().find(|(code, _)| !probe.is_supported(*code)) {
        Some((_, name)) => lacking(name),
        None => Ok(()),
    }
}

fn cancel_entry(at: usize) -> Entry {
    opcode::AsyncCancel::new((at as u64) << 1)
        .build()
        .user_data(NOBODY)
}

/// Fills the io vectors with as much of the rest as one call takes.
fn describe(data: &Gather, iov: &mut Vec<libc::iovec>) {
    iov.clear();
    iov.reserve_exact(PIECES_MAX.min(data.pieces().count()));
    for piece in data.pieces() {
        // The kernel only reads from this memory.
        iov.push(libc::iovec {
            iov_base: piece.as_ptr().cast_mut().cast(),
            iov_len: piece.len(),
        });
    }
}

fn empty_header() -> libc::msghdr {
    // SAFETY: A msghdr has only integers and pointers, for which zero is a valid value.
    unsafe { std::mem::zeroed() }
}

/// Whether an error is harmless: the timeout is over, a signal came, or completions must be handled
/// first.
fn transient(e: &io::Error) -> bool {
    [Errno::ETIME, Errno::EINTR, Errno::EBUSY, Errno::EAGAIN]
        .iter()
        .any(|n| e.raw_os_error() == Some(*n as i32))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::os::unix::net::UnixStream;
    use std::time::Instant;

    const TIMEOUT: Duration = Duration::from_secs(20);
    /// More than other programs have waiting for the disk all the time.
    const RINGS: usize = 32;

    /// Number of threads on this machine that wait for the disk.
    fn blocked() -> usize {
        let stat = std::fs::read_to_string("/proc/stat").unwrap();
        let count = stat
            .lines()
            .find_map(|line| line.strip_prefix("procs_blocked "));
        count.unwrap().parse().unwrap()
    }

    fn sleeps(thread: &std::path::Path) -> bool {
        let stat = std::fs::read_to_string(thread.join("stat")).unwrap();
        stat.rsplit_once(") ").unwrap().1.starts_with('S')
    }

    #[test]
    fn an_idle_ring_does_not_wait_for_the_disk() {
        if !Uring::new().is_ok_and(|uring| uring.ring.params().is_feature_no_iowait()) {
            return eprintln!("skipped: this needs io_uring of Linux 6.15");
        }
        let (mut writer, reader) = UnixStream::pair().unwrap();
        let (tell, threads) = std::sync::mpsc::channel();
        let is_idle = std::thread::scope(|scope| {
            for _ in 0..RINGS {
                scope.spawn(|| {
                    let (mut ring, mut done) = (Uring::new().unwrap(), Vec::new());
                    let fd = Rc::new(reader.try_clone().unwrap().into());
                    ring.submit(Token::Wake, Op::Readable { fd });
                    tell.send(std::fs::canonicalize("/proc/thread-self").unwrap())
                        .unwrap();
                    while done.is_empty() {
                        ring.wait(TIMEOUT, &mut done).unwrap();
                    }
                });
            }
            let threads: Vec<_> = (0..RINGS)
                .map_while(|_| threads.recv_timeout(TIMEOUT).ok())
                .collect();
            let is_idle = || threads.iter().all(|thread| sleeps(thread)) && blocked() < RINGS / 2;
            let deadline = Instant::now() + TIMEOUT;
            let mut looks =
                std::iter::repeat_with(is_idle).take_while(|_| Instant::now() < deadline);
            let is_idle = looks.any(|is_idle| is_idle);
            writer.write_all(b"x").unwrap();
            is_idle
        });
        assert!(is_idle, "{} threads wait for the disk", blocked());
    }
}
