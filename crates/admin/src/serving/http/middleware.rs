//! Middleware: checks every request before its handler runs, and adds security headers to every
//! answer.
//!
//! A page of another web site can make a browser send requests to this server. Two checks guard
//! against that:
//!
//! - `Host` must be one of this server's names. With DNS rebinding the other site's name resolves
//!   to our address, but the browser still sends that name as `Host`.
//! - A request that changes state is refused if its headers show that another site's page sent it.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};

use super::pages;
use super::refusal::Refusal;
use super::site::Site;
use super::token::LOCAL_NAME;
use crate::limits;

/// The Content-Security-Policy: only files of this server, and nothing inline.
const CSP: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
     connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Headers of every answer.
const HEADERS: [(HeaderName, &str); 5] = [
    (header::CONTENT_SECURITY_POLICY, CSP),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// The listener on which a request arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListenerKind {
    /// The TCP socket at the configured address `[admin] listen`.
    Network,
    /// The unix socket to which the dashboard's onion service forwards.
    Onion,
}

/// Check a request, run its handler within the time limit, and add [`HEADERS`] to the answer.
pub(super) async fn check_and_run(
    State((site, listener)): State<(Arc<Site>, ListenerKind)>,
    request: Request,
    next: Next,
) -> Response {
    let wants_page = wants_page(&request);
    let mut response = match check(&site, listener, &request) {
        Err(refusal) => refusal.into_response(),
        Ok(()) => run_with_timeout(request, next).await,
    };
    if wants_page && let Some(refusal) = response.extensions_mut().remove::<Refusal>() {
        *response.body_mut() = Body::from(pages::refusal(&refusal.detail).into_string());
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
        headers.remove(header::CONTENT_LENGTH);
    }
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Whether a person will read the answer in a browser. The API answers everybody with JSON.
fn wants_page(request: &Request) -> bool {
    let accept = request.headers().get(header::ACCEPT).and_then(|value| value.to_str().ok());
    accept.is_some_and(|accept| accept.starts_with("text/html"))
        && !request.uri().path().starts_with("/api/")
}

/// Run a request within its route's time limit.
pub(super) async fn run_with_timeout(request: Request, next: Next) -> Response {
    let seconds = match request.uri().path() {
        // Queries HSDirs.
        "/api/v1/descriptors/verify" => limits::HTTP_VERIFY_SECONDS_MAX,
        // These wait for the other nodes.
        "/api/v1/cluster/order" | "/api/v1/cluster/vault" => limits::CLUSTER_COMMAND_SECONDS_MAX,
        // Unlocking takes seconds for each key.
        "/api/v1/vault/order" => limits::UNLOCK_SECONDS_MAX,
        _ => limits::HTTP_REQUEST_SECONDS_MAX,
    };
    let answered = tokio::time::timeout(Duration::from_secs(seconds), next.run(request));
    answered.await.unwrap_or_else(|_| {
        let detail = format!("the request took longer than {seconds} s");
        Refusal::new(StatusCode::REQUEST_TIMEOUT, detail).into_response()
    })
}

/// Check a request's host name, its origin and the length of its body.
fn check(site: &Site, listener: ListenerKind, request: &Request) -> Result<(), Refusal> {
    let headers = request.headers();
    // A *probe* is a health check on the TCP listener. A probe may use any host name, because its
    // answer reveals little to a page that uses DNS rebinding. The exception is a `.onion` name: an
    // answer would let a client learn which onion services run here.
    let is_probe_path = ["/healthz", "/readyz"].contains(&request.uri().path())
        && listener == ListenerKind::Network;
    let is_probe = |host: &Authority| {
        is_probe_path && !host.host().to_ascii_lowercase().trim_end_matches('.').ends_with(".onion")
    };
    // HAProxy's health checks send no `Host`; a browser always does.
    let has_no_host = !headers.contains_key(header::HOST) && request.uri().authority().is_none();
    if is_probe_path && has_no_host && request.method().is_safe() {
        return Ok(());
    }
    // A request with a valid bearer token may use any host name: a page of another site does not
    // have the token.
    let host = host(request).filter(|host| {
        site.is_own_host(host, listener) || is_probe(host) || site.has_token(headers)
    });
    let Some(host) = host else {
        let port = site.address.port();
        let detail = format!(
            "unknown name in the Host header; use 127.0.0.1:{port} or localhost:{port}, give an \
             ssh tunnel the same port on both sides, or add the name to [admin] hosts"
        );
        return Err(Refusal::new(StatusCode::MISDIRECTED_REQUEST, detail));
    };
    if !request.method().is_safe() && !is_same_origin(headers, &host) {
        let detail = "a page of another site may not make changes";
        return Err(Refusal::new(StatusCode::FORBIDDEN, detail));
    }
    let length = headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok());
    let length = length.and_then(|length| length.parse::<u64>().ok()).unwrap_or_default();
    if length > limits::HTTP_BODY_BYTES_MAX as u64 {
        let detail = format!("a body has at most {} bytes", limits::HTTP_BODY_BYTES_MAX);
        return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, detail));
    }
    Ok(())
}

/// Returns the request's host, or `None` if it has none or several.
fn host(request: &Request) -> Option<Authority> {
    let mut hosts = request.headers().get_all(header::HOST).iter();
    let host: Authority = hosts.next()?.to_str().ok()?.parse().ok()?;
    let uri_differs = request.uri().authority().is_some_and(|authority| *authority != host);
    (hosts.next().is_none() && !uri_differs).then_some(host)
}

/// Whether a state-changing request comes from one of our pages, or from a client that is not a
/// browser.
///
/// Our pages have the policy `no-referrer`, so by the Fetch standard their forms send
/// `Origin: null`. Pages of other sites can send that value too. For loopback and onion addresses,
/// browsers add `Sec-Fetch-Site`, which tells the two apart. The `SameSite` cookie and the CSRF
/// token cover the remaining cases.
fn is_same_origin(headers: &HeaderMap, host: &Authority) -> bool {
    let text = |name| headers.get(name).map(|value: &HeaderValue| value.to_str().unwrap_or("?"));
    let fetch_site = text(HeaderName::from_static("sec-fetch-site"));
    let origin = text(header::ORIGIN);
    let origin_is_ours = origin.is_none_or(|origin| {
        let name = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        origin == "null" || name.is_some_and(|name| name.eq_ignore_ascii_case(host.as_str()))
    });
    origin_is_ours && fetch_site.is_none_or(|site| ["same-origin", "none"].contains(&site))
}

impl Site {
    /// Whether `host` is a name of this server.
    ///
    /// The TCP listener accepts:
    ///
    /// - The configured names in `self.hosts`, with any port.
    /// - A loopback address, `localhost`, [`LOCAL_NAME`] and the listening address, with our port.
    ///   If the server listens on all addresses, any IP address counts as the listening address.
    ///
    /// By default the TCP listener accepts no onion address, because a client could then learn
    /// which onion services run here.
    ///
    /// The unix socket accepts any onion address, since only our own onion service forwards to it.
    fn is_own_host(&self, host: &Authority, listener: ListenerKind) -> bool {
        // User information before an `@` is not part of a host name.
        if host.as_str().contains('@') {
            return false;
        }
        let name = host.host().trim_start_matches('[').trim_end_matches(']').to_ascii_lowercase();
        if listener == ListenerKind::Onion {
            return name.ends_with(".onion");
        }
        let bound_ip = self.address.ip();
        let is_local = |ip: IpAddr| ip.is_loopback() || ip == bound_ip || bound_ip.is_unspecified();
        let is_localhost = ["localhost", LOCAL_NAME].contains(&name.as_str());
        let is_our_port = host.port_u16().unwrap_or(80) == self.address.port();
        let is_our_address = is_localhost || name.parse().is_ok_and(is_local);
        (is_our_port && is_our_address) || self.hosts.contains(&name)
    }
}
