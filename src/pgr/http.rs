//! Serves one HTTP request on each connection. No client can make another one wait.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a client may take to send its request, and again to take the answer.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Further connections are closed at once.
const CONNECTIONS_MAX: usize = 512;
const HEAD_BYTES_MAX: usize = 64 * 1024;
const HEADERS_MAX: usize = 256;
/// Pause after a failed accept, such as for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Nothing in an answer may run or load anything.
const POLICY: &str = "Content-Security-Policy: default-src 'none'; style-src 'unsafe-inline'\r\nX-Content-Type-Options: nosniff\r\nCache-Control: no-store";

pub struct Response {
    status: u16,
    content_type: &'static str,
    body: String,
}

impl Response {
    /// Plain text, which gets the end of a line.
    pub fn text(status: u16, text: &str) -> Response {
        Response {
            status,
            content_type: "text/plain",
            body: format!("{}\n", text.trim_end()),
        }
    }

    pub fn html(status: u16, body: String) -> Response {
        Response {
            status,
            content_type: "text/html",
            body,
        }
    }
}

/// Answers each request by its path, without the query.
pub fn serve(
    listener: &TcpListener,
    answer: impl Fn(&str) -> Response + Send + Sync + 'static,
) -> ! {
    let answer = Arc::new(answer);
    loop {
        let Ok((stream, _)) = listener.accept() else {
            std::thread::sleep(ACCEPT_PAUSE);
            continue;
        };
        if Arc::strong_count(&answer) <= CONNECTIONS_MAX {
            let answer = Arc::clone(&answer);
            // A failure concerns only this client, whose connection it closes.
            let _ = std::thread::Builder::new().spawn(move || exchange(&stream, &*answer));
        }
    }
}

fn exchange(stream: &TcpStream, answer: &impl Fn(&str) -> Response) -> io::Result<()> {
    let mut client = Timed::new(stream);
    let (mut head, mut length) = (vec![0; HEAD_BYTES_MAX], 0);
    let (response, wants_body) = loop {
        match client.read(&mut head[length..])? {
            0 => return Ok(()),
            read => length += read,
        }
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut request = httparse::Request::new(&mut headers);
        match request.parse(&head[..length]) {
            Ok(httparse::Status::Complete(_)) => {
                let path = request.path.and_then(|target| target.split('?').next());
                break (
                    answer(path.unwrap_or_default()),
                    request.method != Some("HEAD"),
                );
            }
            Ok(httparse::Status::Partial) if length < HEAD_BYTES_MAX => {}
            Ok(httparse::Status::Partial) => {
                break (Response::text(400, "the request is too long"), true);
            }
            Err(error) => break (Response::text(400, &error.to_string()), true),
        }
    };
    let Response {
        status,
        content_type,
        body,
    } = response;
    let reason = match status {
        200 => "OK",
        400 => "Bad Request",
        404 => "Not Found",
        _ => "Service Unavailable",
    };
    let response = format!(
        "HTTP/1.1 {status} {reason}\r\nContent-Type: {content_type}; charset=UTF-8\r\n{POLICY}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{}",
        body.len(),
        if wants_body { &body } else { "" }
    );
    let mut client = Timed::new(stream);
    client.write_all(response.as_bytes())?;
    // Closing with unread input would reset the connection, and the client could lose the answer.
    stream.shutdown(Shutdown::Write)?;
    io::copy(&mut client, &mut io::sink()).map(drop)
}

/// A connection with one deadline for all calls. A timeout of zero is an error, which ends the
/// exchange.
struct Timed<'s> {
    stream: &'s TcpStream,
    deadline: Instant,
}

impl Timed<'_> {
    fn new(stream: &TcpStream) -> Timed<'_> {
        let deadline = Instant::now() + CLIENT_TIMEOUT;
        Timed { stream, deadline }
    }

    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

impl Read for Timed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(self.left()))?;
        self.stream.read(buffer)
    }
}

impl Write for Timed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(Some(self.left()))?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}
