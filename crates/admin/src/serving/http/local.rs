//! Serves the HTTP API on the admin socket, a unix socket. The requests and answers are the same as
//! over TCP. No token is needed, because only the user who runs this process can open the socket.
//!
//! ```text
//! curl --unix-socket /var/lib/rustbalance/admin.sock http://localhost/api/v1/status
//! ```
//!
//! The `rustbalance` subcommands use this API. The socket's server calls [`is_http`] and then
//! [`answer`]. Each connection carries one request.

use std::io;
use std::os::fd::AsRawFd as _;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use nix::sys::socket::{MsgFlags, recv};
use tokio::io::Interest;
use tokio::net::UnixStream;

use super::access::LocalRequest;
use super::connections::with_write_timeout;
use super::refusal::Refusal;
use super::site::Site;
use super::{api, middleware, routes};
use crate::{Administered, limits};

/// The routes of the admin socket. Built once, since building them also generates the OpenAPI
/// document.
static ROUTES: LazyLock<Router<Arc<Site>>> = LazyLock::new(|| {
    let mark_local = async |mut request: Request, next: Next| {
        request.extensions_mut().insert(LocalRequest);
        middleware::run_with_timeout(request, next).await
    };
    let not_found = async || Refusal::new(StatusCode::NOT_FOUND, "the API begins with /api/v1/");
    let (routes, _) = api::routes();
    let wrong_method = async || Refusal::new(StatusCode::METHOD_NOT_ALLOWED, routes::WRONG_METHOD);
    routes
        .method_not_allowed_fallback(wrong_method)
        .fallback(not_found)
        .layer(DefaultBodyLimit::max(limits::HTTP_BODY_BYTES_MAX))
        .layer(from_fn(routes::catch_panic))
        .layer(from_fn(mark_local))
});

/// Whether the client speaks HTTP, and not the socket's other protocol of JSON lines. An HTTP
/// request begins with a capital letter, a JSON line with a brace. The byte is only peeked at.
///
/// # Errors
/// When the connection has failed, or the client sends nothing within the time limit.
pub(crate) async fn is_http(stream: &UnixStream) -> io::Result<bool> {
    let starts_with_capital = stream.async_io(Interest::READABLE, || {
        let mut byte = [0];
        let length = recv(stream.as_raw_fd(), &mut byte, MsgFlags::MSG_PEEK)?;
        Ok(length == 1 && byte[0].is_ascii_uppercase())
    });
    let timeout = Duration::from_secs(limits::ADMIN_SECONDS_MAX);
    tokio::time::timeout(timeout, starts_with_capital).await?
}

/// Answer one request of the API.
///
/// # Errors
/// When the connection fails, or takes too long.
pub(crate) async fn answer(stream: UnixStream, process: Arc<dyn Administered>) -> io::Result<()> {
    let routes = ROUTES.clone().with_state(Arc::new(Site::local(process)));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(Duration::from_secs(limits::HTTP_HEAD_SECONDS_MAX))
        .max_buf_size(limits::HTTP_HEAD_BYTES_MAX)
        .keep_alive(false)
        .auto_date_header(false)
        .serve_connection(
            TokioIo::new(with_write_timeout(stream)),
            TowerToHyperService::new(routes),
        );
    let timeout = Duration::from_secs(limits::HTTP_VERIFY_SECONDS_MAX);
    tokio::time::timeout(timeout, connection).await?.map_err(io::Error::other)
}
