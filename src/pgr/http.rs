//! Serves one HTTP request on each connection. No client can make another one wait.

use hyper::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::{task, time};

/// How long a client may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a connection may last.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Further connections are closed at once.
const CONNECTIONS_MAX: usize = 512;
/// Pause after a failed accept, such as for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Nothing in an answer may run or load anything.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'";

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

/// Answers each request by its path, without the query. `answer` may block.
pub fn serve(
    listener: TcpListener,
    answer: impl Fn(&str) -> Response + Send + Sync + 'static,
) -> io::Result<Infallible> {
    let answer = Arc::new(answer);
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        loop {
            match listener.accept().await {
                // A failure concerns only this client, whose connection it closes.
                Ok((stream, _)) if Arc::strong_count(&answer) <= CONNECTIONS_MAX => {
                    let exchange = exchange(stream, Arc::clone(&answer));
                    tokio::spawn(time::timeout(CONNECTION_TIMEOUT, exchange));
                }
                Ok(_) => {}
                Err(_) => time::sleep(ACCEPT_PAUSE).await,
            }
        }
    })
}

async fn exchange(
    stream: TcpStream,
    answer: Arc<impl Fn(&str) -> Response + Send + Sync + 'static>,
) -> hyper::Result<()> {
    let service = service_fn(|request| {
        let (answer, uri) = (Arc::clone(&answer), request.uri().clone());
        async move {
            let answer = task::spawn_blocking(move || answer(uri.path())).await?;
            let response = hyper::Response::builder()
                .status(answer.status)
                .header(
                    CONTENT_TYPE,
                    format!("{}; charset=UTF-8", answer.content_type),
                )
                .header(CONTENT_SECURITY_POLICY, POLICY)
                .header(X_CONTENT_TYPE_OPTIONS, "nosniff")
                .header(CACHE_CONTROL, "no-store");
            response.body(answer.body).map_err(io::Error::other)
        }
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .keep_alive(false)
        .half_close(true)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(stream), service)
        .await
}
