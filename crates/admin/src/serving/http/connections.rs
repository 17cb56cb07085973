//! Accepts HTTP connections, bounds their number and duration, and serves them with hyper.
//!
//! At the connection limit, a new connection evicts the connection that has been idle longest.
//! Thus silent connections cannot lock out a health check. A connection is idle until the head of
//! its first request is complete, and again between an answer and the next request.

use std::future::poll_fn;
use std::io;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustbalance_runtime as runtime;
use rustbalance_runtime::net::next_connection;
use rustbalance_types::clock;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::socket_file::SocketFile;
use rustbalance_types::sync::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_io_timeout::TimeoutStream;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

use crate::limits;

/// A response extension that marks a streaming answer. Its connection never counts as idle.
#[derive(Clone, Copy, Debug)]
pub(super) struct EndlessBody;

/// The answer at the connection limit, if no connection can be evicted.
const BUSY_ANSWER: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nretry-after: 5\r\ncontent-length: 0\r\n\
    cache-control: no-store\r\nconnection: close\r\n\r\n";

/// A listening socket of the HTTP server.
pub(super) enum HttpListener {
    /// The TCP socket at the configured address `[admin] listen`.
    Network(TcpListener),
    /// A unix socket, whose file is removed on drop.
    File { listener: UnixListener, _file: SocketFile },
}

type HttpSocket = Either<TcpStream, UnixStream>;

impl HttpListener {
    async fn accept(&self) -> io::Result<HttpSocket> {
        match self {
            HttpListener::Network(listener) => {
                let (stream, _) = listener.accept().await?;
                // Answers are small, and the client waits for each.
                let _ = stream.set_nodelay(true);
                Ok(Either::Left(stream))
            }
            HttpListener::File { listener, .. } => Ok(Either::Right(listener.accept().await?.0)),
        }
    }
}

/// Serve each accepted connection until the future is dropped, which closes all of them. `open`
/// lists the connections of all listeners, so that one limit applies to them together.
pub(super) async fn serve(listener: &HttpListener, routes: Router, open: &Arc<OpenConnections>) {
    let close_all = CancellationToken::new();
    let _close_all_on_drop = close_all.clone().drop_guard();
    // Keeps repeated `accept` errors from flooding the log.
    let repeats = Repeats::new();
    loop {
        let stream =
            next_connection(|| listener.accept(), "the dashboard's address", &repeats).await;
        let is_reserved = runtime::open_files::is_reserved(match &stream {
            Either::Left(stream) => stream.as_fd(),
            Either::Right(stream) => stream.as_fd(),
        });
        match open.register(clock::now(), is_reserved, &close_all) {
            Some(guard) => {
                runtime::spawn(serve_connection(stream, routes.clone(), guard));
            }
            None => refuse(&stream),
        }
    }
}

/// Answer 503, if that is possible without blocking.
fn refuse(stream: &HttpSocket) {
    // Read the request first: closing with unread bytes would reset the connection and lose the
    // answer.
    let _ = match stream {
        Either::Left(stream) => {
            let _ = stream.try_read(&mut [0; 4096]);
            stream.try_write(BUSY_ANSWER)
        }
        Either::Right(stream) => {
            let _ = stream.try_read(&mut [0; 4096]);
            stream.try_write(BUSY_ANSWER)
        }
    };
}

/// The open connections of all HTTP listeners.
#[derive(Default)]
pub(super) struct OpenConnections(Mutex<Connections>);

#[derive(Default)]
struct Connections {
    list: Vec<Connection>,
    /// The `number` that the next connection gets.
    next_number: u64,
}

struct Connection {
    /// Identifies the connection in the list.
    number: u64,
    /// When the connection became idle; `None` while a request runs.
    idle_since: Option<Instant>,
    /// Whether its file descriptor is of the process's reserve.
    is_reserved: bool,
    /// Cancelled to close the connection.
    close: CancellationToken,
}

impl OpenConnections {
    /// Register a new connection, which closes when `close_all` is cancelled. If the list is full,
    /// the longest-idle connection is evicted. Returns `None` if it is full and none is idle.
    /// The connections that take from the reserve of descriptors have a lower limit of their own.
    fn register(
        self: &Arc<OpenConnections>,
        now: Instant,
        is_reserved: bool,
        close_all: &CancellationToken,
    ) -> Option<ConnectionGuard> {
        let mut connections = self.0.lock();
        let reserved = connections.list.iter().filter(|open| open.is_reserved).count();
        let is_short = is_reserved && reserved >= limits::HTTP_RESERVED_CONNECTIONS_MAX;
        if is_short || connections.list.len() >= limits::HTTP_CONNECTIONS_MAX {
            let numbered = connections.list.iter().enumerate();
            let numbered = numbered.filter(|(_, open)| open.is_reserved || !is_short);
            let idle = numbered.filter(|(_, open)| open.idle_since.is_some());
            let (index, _) = idle.min_by_key(|(_, open)| (open.idle_since, open.number))?;
            connections.list.swap_remove(index).close.cancel();
        }
        let number = connections.next_number;
        let close = close_all.child_token();
        connections.next_number += 1;
        let idle_since = Some(now);
        connections.list.push(Connection { number, idle_since, is_reserved, close: close.clone() });
        Some(ConnectionGuard { number, close, open: Arc::clone(self) })
    }
}

/// Keeps a connection in [`OpenConnections`] until this guard is dropped.
struct ConnectionGuard {
    number: u64,
    /// Cancelled when the connection has to close.
    close: CancellationToken,
    open: Arc<OpenConnections>,
}

impl ConnectionGuard {
    /// Record when the connection became idle, or `None` while a request runs.
    fn set_idle_since(&self, idle_since: Option<Instant>) {
        let mut connections = self.open.0.lock();
        let found = connections.list.iter_mut().find(|connection| connection.number == self.number);
        if let Some(connection) = found {
            connection.idle_since = idle_since;
        }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.open.0.lock().list.retain(|connection| connection.number != self.number);
    }
}

/// Serve one connection until it ends or is evicted.
async fn serve_connection(stream: HttpSocket, routes: Router, guard: ConnectionGuard) {
    let guard = Arc::new(guard);
    let served = answer_requests(stream, routes, Arc::clone(&guard));
    tokio::select! {
        () = guard.close.cancelled() => tracing::debug!("dashboard: a connection makes room"),
        served = served => if let Err(error) = served {
            tracing::debug!("dashboard: {error}");
        },
    }
}

/// Answer requests until the client closes the connection, an error occurs, or the connection
/// reaches its maximum age.
async fn answer_requests(
    stream: HttpSocket,
    routes: Router,
    guard: Arc<ConnectionGuard>,
) -> io::Result<()> {
    let routes = TowerToHyperService::new(routes);
    let answer = move |request: Request<Incoming>| {
        // A client at the login page is not authenticated yet, so its connection stays evictable.
        let is_login = request.uri().path() == "/login";
        let response_future = routes.call(request);
        let guard = Arc::clone(&guard);
        if !is_login {
            guard.set_idle_since(None);
        }
        let answer = async move {
            let Ok::<Response, !>(response) = response_future.await;
            if response.extensions().get::<EndlessBody>().is_none() {
                guard.set_idle_since(Some(clock::now()));
            }
            Ok::<_, !>(response)
        };
        Box::pin(answer) as Pin<Box<dyn Future<Output = _> + Send>>
    };
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(Duration::from_secs(limits::HTTP_HEAD_SECONDS_MAX))
        .max_buf_size(limits::HTTP_HEAD_BYTES_MAX)
        // A `Date` header would reveal this machine's clock, even to a client that knows only the
        // onion address.
        .auto_date_header(false)
        .serve_connection(TokioIo::new(with_write_timeout(stream)), service_fn(answer));
    let lifetime = Duration::from_secs(limits::HTTP_CONNECTION_SECONDS_MAX);
    let ended = poll_fn(|context| connection.poll_without_shutdown(context));
    let mut ended = tokio::time::timeout(lifetime, ended).await;
    // An error here is the time-out: the connection has reached its maximum age. A request that is
    // still running may finish.
    if ended.is_err() {
        Pin::new(&mut connection).graceful_shutdown();
        let grace = Duration::from_secs(limits::HTTP_REQUEST_SECONDS_MAX);
        let finished = poll_fn(|context| connection.poll_without_shutdown(context));
        ended = tokio::time::timeout(grace, finished).await;
    }
    ended?.map_err(io::Error::other)?;
    linger(connection.into_parts().io.into_inner()).await
}

/// Wrap `stream` so that a write fails if the client reads nothing for too long: unread answers
/// would fill the memory.
pub(super) fn with_write_timeout<S: AsyncRead + AsyncWrite>(
    stream: S,
) -> Pin<Box<TimeoutStream<S>>> {
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(Duration::from_secs(limits::HTTP_UNREAD_SECONDS_MAX)));
    Box::pin(stream)
}

/// Close a connection so that the client gets the last answer, even if it is still sending.
async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    stream.shutdown().await?;
    let mut unread = stream.take(limits::HTTP_LINGER_BYTES_MAX);
    let mut sink = tokio::io::sink();
    let discard = tokio::io::copy(&mut unread, &mut sink);
    let timeout = Duration::from_millis(limits::HTTP_LINGER_MS_MAX);
    tokio::time::timeout(timeout, discard).await.unwrap_or(Ok(0)).map(drop)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use rustbalance_types::clock;
    use tokio_util::sync::CancellationToken;

    use super::{ConnectionGuard, OpenConnections};
    use crate::limits;

    #[test]
    fn few_connections_take_from_the_reserve_of_descriptors() {
        let (open, end) = (Arc::new(OpenConnections::default()), CancellationToken::new());
        let enter = |n| open.register(clock::now(), n > 0, &end).expect("one is idle");
        let all = Vec::from_iter((0..limits::HTTP_RESERVED_CONNECTIONS_MAX + 2).map(enter));
        assert!((0..all.len()).filter(|n| all[*n].close.is_cancelled()).eq([1]));
    }

    #[test]
    fn the_longest_idle_connection_makes_room_and_one_with_a_request_never() {
        let open = Arc::new(OpenConnections::default());
        let end = CancellationToken::new();
        let start = clock::now();
        let at = |n: usize| start + Duration::from_millis(n as u64);
        let enter = |n| open.register(at(n), false, &end);
        let connections: Vec<ConnectionGuard> =
            (0..limits::HTTP_CONNECTIONS_MAX).map(|n| enter(n).expect("there is room")).collect();
        connections[0].set_idle_since(None);
        connections[1].set_idle_since(Some(at(5000)));
        let one_more = enter(6000).expect("an idle connection is evicted");
        let ended: Vec<usize> =
            (0..connections.len()).filter(|n| connections[*n].close.is_cancelled()).collect();
        assert_eq!(ended, [2]);
        drop(one_more);
        connections.iter().for_each(|guard| guard.set_idle_since(None));
        let _last = enter(7000).expect("a connection has ended");
        connections[0].set_idle_since(None);
        let _in_its_place = enter(8000).expect("the last connection is idle");
        assert_eq!(open.0.lock().list.len(), limits::HTTP_CONNECTIONS_MAX);
        open.0.lock().list.iter_mut().for_each(|connection| connection.idle_since = None);
        assert!(enter(9000).is_none(), "requests run on all of them");
    }
}
