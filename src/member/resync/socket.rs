//! The socket between the coordinator and the process that reads or writes the files of a new copy.
//! The coordinator never waits on it. Each end learns from it that the other one has ended.

use crate::member::interrupts::serve_interrupts;
use crate::pg::background::Background;
use crate::pg::{databases, shmem};
use pgr_core::datadir::group_file::DIR;
use pgr_core::moving::transfer::CHUNK_BYTES;
use pgr_core::shmem::imsg::wake;
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long the process may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How often it serves interrupts while it waits.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(100);

/// The path is relative, so it fits into a socket's address.
fn path(process: Background, argument: u32) -> PathBuf {
    let kind = match process {
        Background::Sender => "sender",
        Background::Inspector => "inspector",
        _ => "receiver",
    };
    Path::new(DIR).join(format!("{kind}.{argument}"))
}

/// The coordinator's end.
pub struct ToProcess {
    path: PathBuf,
    listener: UnixListener,
    stream: Option<UnixStream>,
    since: Instant,
    answer: Vec<u8>,
}

impl ToProcess {
    /// Starts a process. No other socket to one of its kind, with this argument, may exist.
    pub fn start(process: Background, argument: u32) -> Result<ToProcess, String> {
        let path = path(process, argument);
        // A crash leaves the file behind.
        let _ = std::fs::remove_file(&path);
        let listener = UnixListener::bind(&path)
            .and_then(|listener| listener.set_nonblocking(true).map(|()| listener))
            .map_err(|e| format!("could not create socket \"{}\": {e}", path.display()))?;
        let socket = ToProcess {
            path,
            listener,
            stream: None,
            since: Instant::now(),
            answer: Vec::new(),
        };
        match process.start(argument).map_err(|e| e.to_string())? {
            true => Ok(socket),
            false => Err("\"max_worker_processes\" leaves no room for its process".into()),
        }
    }

    /// The line with which the process ends its work, once that has come.
    pub fn answer(&mut self) -> Result<Option<String>, String> {
        let mut more = Vec::new();
        let read = self.read_to_end(&mut more);
        self.answer.append(&mut more);
        match (self.answer.strip_suffix(b"\n"), read) {
            (Some(line), _) => Ok(Some(String::from_utf8_lossy(line).into_owned())),
            (None, Err(e)) if e.kind() == ErrorKind::WouldBlock => Ok(None),
            (None, _) => Err("its process has ended; see this server's log".into()),
        }
    }

    /// Tells the process that no more bytes come.
    pub fn end_input(&mut self) {
        // This fails only if the process has ended, which the next read shows.
        let _ = self
            .stream()
            .and_then(|stream| stream.shutdown(Shutdown::Write));
    }

    fn stream(&mut self) -> io::Result<&UnixStream> {
        let stream = match self.stream.take() {
            Some(stream) => stream,
            None if self.since.elapsed() > START_TIMEOUT => {
                return Err(io::Error::other("its process did not start"));
            }
            None => {
                let (stream, _) = self.listener.accept()?;
                stream.set_nonblocking(true)?;
                stream
            }
        };
        Ok(self.stream.insert(stream))
    }
}

impl Read for ToProcess {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.stream()?.read(into)
    }
}

impl Write for ToProcess {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream()?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for ToProcess {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

/// The end of the process.
pub struct ToCoordinator(UnixStream);

impl ToCoordinator {
    /// Connects the process of this kind.
    pub fn connect(process: Background) -> io::Result<ToCoordinator> {
        let stream = UnixStream::connect(path(process, databases::of_worker()))?;
        stream.set_read_timeout(Some(INTERRUPT_INTERVAL))?;
        stream.set_write_timeout(Some(INTERRUPT_INTERVAL))?;
        Ok(ToCoordinator(stream))
    }

    fn wait(&self, mut io: impl FnMut(&UnixStream) -> io::Result<usize>) -> io::Result<usize> {
        loop {
            serve_interrupts().map_err(|e| io::Error::other(e.to_string()))?;
            let result = io(&self.0);
            // The coordinator's loop does not watch the socket.
            wake::ring(shmem::bell());
            match result {
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                result => return result,
            }
        }
    }
}

impl Read for ToCoordinator {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.wait(|mut stream| stream.read(into))
    }
}

impl Write for ToCoordinator {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A write that is larger than the socket's buffer would wait before it wakes the
        // coordinator.
        let part = &bytes[..bytes.len().min(CHUNK_BYTES)];
        self.wait(|mut stream| stream.write(part))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
