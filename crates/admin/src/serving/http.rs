//! The admin interface over HTTP: the dashboard, the API and the metrics, at `[admin] listen`.
//!
//! ```text
//!   connections   bounded; the head, the request and the whole connection have a time limit
//!     -> frame    Host and Origin are ours? the body small enough? headers of every answer
//!       -> routes
//!            /healthz /readyz                 for every client, without details
//!            /login /style.css /script.js     for every client
//!            / /watch /events /logout         a browser that has logged in
//!            /actions/..                      the same, with its CSRF token
//!            /api/v1/..                       the token, or such a browser; parts of it are taken
//!                                             on the admin socket alone
//!            /metrics                         these, or the token for metrics alone
//! ```
//!
//! Runs on the control core, like the admin socket, and uses the same [`StatusSource`]. The data
//! cores do no work for it. One task renders the status once a second while a page is open, and all
//! pages share that snapshot (`live`).

mod access;
mod actions;
mod api;
mod connections;
mod frame;
mod guesses;
mod live;
mod live_view;
pub(crate) mod local;
mod logins;
pub mod pages;
mod paths;
mod refusal;
mod routes;
mod site;
pub mod token;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustbalance_types::socket_file::{self, SocketFile};
use tokio::net::{TcpListener, UnixListener};

use self::connections::{HttpListener, OpenConnections};
use self::frame::Entrance;
use self::site::Site;
use self::token::TokenError;
use super::StatusSource;
use crate::limits;

/// Why the HTTP server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The address cannot be bound.
    #[error(
        "the dashboard cannot listen at {address}: {source}; free the address, or change \
         [admin] listen"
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
    let listener = std::net::TcpListener::bind(address);
    listener.map(drop).map_err(|source| HttpError::Listen { address, source })
}

/// Answer requests until the future is dropped, which closes every connection. `address` is the TCP
/// address. `socket` is the file name of the unix socket behind the dashboard's onion service;
/// unlike a TCP port, it cannot be taken by another user while it is briefly free. The socket and
/// the tokens are in `state_dir`, which this process has to own. The event streams of open pages
/// end when `drains` completes, since they would keep the process from exiting. `hosts` are
/// additional names that the `Host` header may have.
///
/// # Errors
/// [`HttpError`], at the start.
pub async fn serve(
    hosts: Vec<String>,
    (address, socket): (SocketAddr, &str),
    state_dir: &Path,
    source: Arc<dyn StatusSource>,
    drains: impl Future<Output = ()>,
) -> Result<(), HttpError> {
    let failed = |source| HttpError::Listen { address, source };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    // The system chooses the port where a test asks for port 0.
    let address = listener.local_addr().map_err(failed)?;
    let site = Arc::new(Site { hosts, ..Site::new(address, state_dir, source)? });
    let network = HttpListener::Network(listener);
    let onion = listen_for_onion(&state_dir.join(socket))?;
    tracing::info!(
        "the dashboard is at http://{address}/; `rustbalance admin token` prints the token"
    );
    tokio::select! {
        () = serve_on(&network, &onion, &site) => {}
        () = async { drains.await; site.live.end(); std::future::pending().await } => {}
    }
    Ok(())
}

/// Listen on the unix socket behind the dashboard's onion service. An existing socket is removed:
/// it was left by the previous owner of this state directory.
fn listen_for_onion(path: &Path) -> Result<HttpListener, HttpError> {
    let failed = |source| HttpError::Socket { path: path.to_owned(), source };
    if socket_file::is_socket(path).map_err(failed)? == Some(true) {
        std::fs::remove_file(path).map_err(failed)?;
    }
    let (socket, file) = SocketFile::bind(path).map_err(failed)?;
    let backlog = i32::try_from(limits::HTTP_CONNECTIONS_MAX).unwrap_or(i32::MAX);
    let listener = socket.listen(backlog).and_then(|()| socket.set_nonblocking(true));
    let listener = listener.and_then(|()| UnixListener::from_std(socket.into()));
    Ok(HttpListener::File { listener: listener.map_err(failed)?, _file: file })
}

async fn serve_on(network: &HttpListener, onion: &HttpListener, site: &Arc<Site>) {
    let open = Arc::new(OpenConnections::default());
    tokio::select! {
        () = connections::serve(network, routes::all(site, Entrance::Network), &open) => {}
        () = connections::serve(onion, routes::all(site, Entrance::Onion), &open) => {}
        () = live::refresh(site) => {}
    }
}

#[cfg(test)]
mod tests;
