//! The HTTP server for the dashboard, the API and the metrics. It listens at the configured address
//! `[admin] listen`, and on a unix socket through which the dashboard can be an onion service.
//!
//! A request passes through three modules. `connections` limits the number and the duration of
//! connections. `middleware` checks `Host`, `Origin` and the body's size, and adds the security
//! headers to the answer. `routes` selects the handler.
//!
//! | paths | who has access |
//! |---|---|
//! | `/healthz`, `/readyz` | every client; the answers have no details |
//! | `/login`, `/session`, `/style.css`, `/script.js` | every client |
//! | `/`, `/turbo`, `/circuits` | a browser that has logged in |
//! | `/actions/..`, `/logout` | a browser that has logged in and sends its CSRF token |
//! | `/api/v1/..`, `/events` | a client with the admin token, or a browser that has logged in |
//! | `/metrics` | a client with the admin or metrics token, or a browser that has logged in |
//!
//! Some requests of the API, such as those about keys, are accepted only on the admin socket.
//!
//! Like the admin socket, the server runs on the control core and uses `Administered`. The data
//! cores, which carry the clients' traffic, do no work for it. While the dashboard is open in a
//! browser, one task renders the status once a second and sends it to all open pages (`live`).

mod access;
mod actions;
mod api;
mod connections;
mod dashboard;
mod guesses;
mod live;
pub(crate) mod local;
mod logins;
mod middleware;
pub(crate) mod pages;
mod refusal;
mod routes;
mod site;
pub mod token;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustbalance_runtime::listen;
use rustbalance_types::socket_file::{self, SocketFile};
use tokio::net::{TcpListener, UnixListener};

use self::connections::{HttpListener, OpenConnections};
pub use self::dashboard::Dashboard;
use self::middleware::ListenerKind;
use self::site::Site;
use self::token::{Token, TokenError};
use crate::limits;

/// The `listen` backlog.
const BACKLOG: i32 = 8 * limits::HTTP_CONNECTIONS_MAX as i32;

/// Why the HTTP server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The address cannot be bound.
    #[error(
        "the dashboard cannot listen at {address}: {source}; {}, or change [admin] listen",
        listen::advice(.source)
    )]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// A token file cannot be used.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The socket for the dashboard's onion service cannot be created.
    #[error("cannot create the socket {path} for the dashboard's onion service: {source}")]
    Socket {
        /// The socket.
        path: PathBuf,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
}

/// Check that this process can listen at `address`. The address is left free.
///
/// # Errors
/// [`HttpError::Listen`].
pub fn check(address: SocketAddr) -> Result<(), HttpError> {
    listen::bound_socket(address).map(drop).map_err(|source| HttpError::Listen { address, source })
}

/// Answer requests until the future is dropped, which closes every connection.
///
/// - `hosts` are additional names that the `Host` header may have.
/// - `shared_metrics_token` opens `/metrics`, as the token in the state directory does.
/// - `address` is the TCP address to listen at.
/// - `socket` is the file name of the unix socket to which the dashboard's onion service forwards.
///   A TCP port would not do: another user could bind the port while it is briefly free.
/// - `dashboard` names the state directory, which this process must have locked.
/// - `drain_begun` completes when the process begins to shut down. The event streams of open pages
///   end then, since they would keep the process from exiting.
///
/// # Errors
/// [`HttpError`], if the server cannot start.
pub async fn serve(
    hosts: Vec<String>,
    shared_metrics_token: Option<Arc<Token>>,
    (address, socket): (SocketAddr, &str),
    dashboard: &Dashboard,
    drain_begun: impl Future<Output = ()>,
) -> Result<(), HttpError> {
    let failed = |source| HttpError::Listen { address, source };
    let bound = listen::bound_socket(address).map_err(failed)?;
    let listener = bound.listen(BACKLOG).and_then(|()| TcpListener::from_std(bound.into()));
    let listener = listener.map_err(failed)?;
    // The system chooses the port where a test asks for port 0.
    let address = listener.local_addr().map_err(failed)?;
    let site = Site::new(address, dashboard)?;
    let site = Arc::new(Site { hosts, shared_metrics_token, ..site });
    let network = HttpListener::Network(listener);
    let onion = listen_for_onion(&dashboard.state_dir.join(socket))?;
    tracing::info!(
        "the dashboard is at http://{address}/; `rustbalance admin token` prints the token"
    );
    tokio::select! {
        () = serve_on(&network, &onion, &site) => {}
        () = async {
            drain_begun.await;
            site.live.shutdown.cancel();
            std::future::pending().await
        } => {}
    }
    Ok(())
}

/// Listen on the unix socket to which the dashboard's onion service forwards. An existing socket is
/// removed: it was left by the process that used this state directory before.
fn listen_for_onion(path: &Path) -> Result<HttpListener, HttpError> {
    let failed = |source| HttpError::Socket { path: path.to_owned(), source };
    if socket_file::is_socket(path).map_err(failed)? == Some(true) {
        std::fs::remove_file(path).map_err(failed)?;
    }
    let (socket, file) = SocketFile::bind(path).map_err(failed)?;
    let listener = socket.listen(BACKLOG).and_then(|()| socket.set_nonblocking(true));
    let listener = listener.and_then(|()| UnixListener::from_std(socket.into()));
    Ok(HttpListener::File { listener: listener.map_err(failed)?, _file: file })
}

/// Serve both listeners, and keep the open dashboard pages up to date.
async fn serve_on(network: &HttpListener, onion: &HttpListener, site: &Arc<Site>) {
    let open = Arc::new(OpenConnections::default());
    tokio::select! {
        () = connections::serve(network, routes::router(site, ListenerKind::Network), &open) => {}
        () = connections::serve(onion, routes::router(site, ListenerKind::Onion), &open) => {}
        () = live::refresh(site) => {}
    }
}

#[cfg(test)]
mod tests;
