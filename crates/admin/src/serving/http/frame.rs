//! What every request has to pass before its handler sees it, and what every answer carries.
//!
//! A page of another site can have a browser send requests to us. It cannot choose the `Host` that
//! the browser sends, unless that is the site's own name, which then leads to our address (DNS
//! rebinding): so only our own names are answered. Nor can it hide where a change comes from.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};

use super::paths::{CLUSTER, CLUSTER_VAULT, VAULT, VERIFY};
use super::refusal::Refusal;
use super::site::Site;
use super::token::LOCAL_NAME;
use crate::limits;

/// The Content-Security-Policy: only files of this server, and nothing inline.
const CONTENT: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
     connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// Headers of every answer.
const HEADERS: [(HeaderName, &str); 5] = [
    (header::CONTENT_SECURITY_POLICY, CONTENT),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// Where a request has come in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entrance {
    /// At `[admin] listen`.
    Network,
    /// At the socket to which the dashboard's onion service leads.
    Onion,
}

/// Check a request, have it answered in time, and complete the answer.
pub(super) async fn around(
    State((site, entrance)): State<(Arc<Site>, Entrance)>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = match check(&site, entrance, &request) {
        Err(refusal) => refusal.into_response(),
        Ok(()) => in_time(request, next).await,
    };
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Run a request within its route's time limit.
pub(super) async fn in_time(request: Request, next: Next) -> Response {
    let seconds = match request.uri().path() {
        VERIFY => limits::HTTP_VERIFY_SECONDS_MAX,
        CLUSTER | CLUSTER_VAULT => limits::CLUSTER_COMMAND_SECONDS_MAX,
        VAULT => limits::UNLOCK_SECONDS_MAX,
        _ => limits::HTTP_REQUEST_SECONDS_MAX,
    };
    let answered = tokio::time::timeout(Duration::from_secs(seconds), next.run(request));
    answered.await.unwrap_or_else(|_| {
        let detail = format!("the request took longer than {seconds} s");
        Refusal::new(StatusCode::REQUEST_TIMEOUT, detail).into_response()
    })
}

fn check(site: &Site, entrance: Entrance, request: &Request) -> Result<(), Refusal> {
    let headers = request.headers();
    // A page of another site, which DNS rebinding leads here, has no token, and learns little
    // from a probe. But no client shall find out by one which onion services run here.
    let is_probe_path =
        ["/healthz", "/readyz"].contains(&request.uri().path()) && entrance == Entrance::Network;
    let is_probe = |host: &Authority| {
        is_probe_path && !host.host().to_ascii_lowercase().trim_end_matches('.').ends_with(".onion")
    };
    // HAProxy's checks name no host; a browser always does.
    let names_none = !headers.contains_key(header::HOST) && request.uri().authority().is_none();
    if is_probe_path && names_none && request.method().is_safe() {
        return Ok(());
    }
    let host = host(request)
        .filter(|host| site.is_ours(host, entrance) || is_probe(host) || site.has_token(headers));
    let Some(host) = host else {
        let port = site.address.port();
        let detail = format!(
            "unknown name in the Host header; use 127.0.0.1:{port} or localhost:{port}, give an \
             ssh tunnel the same port on both sides, or add the name to [admin] hosts"
        );
        return Err(Refusal::new(StatusCode::MISDIRECTED_REQUEST, detail));
    };
    if !request.method().is_safe() && !is_from_here(headers, &host) {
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

/// The request's host; `None` where it has none, or several.
fn host(request: &Request) -> Option<Authority> {
    let mut hosts = request.headers().get_all(header::HOST).iter();
    let host: Authority = hosts.next()?.to_str().ok()?.parse().ok()?;
    let other = request.uri().authority().is_some_and(|other| *other != host);
    (hosts.next().is_none() && !other).then_some(host)
}

/// Whether a change comes from a page of ours, or from no page at all.
///
/// Our pages forbid the `Referer`, and so their forms say `Origin: null`, as the Fetch standard has
/// it. Pages of other sites can say that as well; browsers add `Sec-Fetch-Site` wherever the
/// address is a loopback or an onion address. The `SameSite` cookie and the CSRF token cover the
/// remaining cases.
fn is_from_here(headers: &HeaderMap, host: &Authority) -> bool {
    let text = |name| headers.get(name).map(|value: &HeaderValue| value.to_str().unwrap_or("?"));
    let site = text(HeaderName::from_static("sec-fetch-site"));
    let origin = text(header::ORIGIN);
    let origin_is_ours = origin.is_none_or(|origin| {
        let name = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        origin == "null" || name.is_some_and(|name| name.eq_ignore_ascii_case(host.as_str()))
    });
    origin_is_ours && site.is_none_or(|site| ["same-origin", "none"].contains(&site))
}

impl Site {
    /// Whether this is a name of ours. On the network: a loopback address, `localhost`, the name
    /// below it, or where we listen, with our port; where we listen at every address of the
    /// machine, each of them. Behind an onion service: any onion address, since only ours leads
    /// there. On the network none is: a client could find out which onion services run here.
    fn is_ours(&self, host: &Authority, entrance: Entrance) -> bool {
        // User information before an `@` is not part of a host name.
        if host.as_str().contains('@') {
            return false;
        }
        let name = host.host().trim_start_matches('[').trim_end_matches(']').to_ascii_lowercase();
        if entrance == Entrance::Onion {
            return name.ends_with(".onion");
        }
        let here = self.address.ip();
        let is_here = |ip: IpAddr| ip.is_loopback() || ip == here || here.is_unspecified();
        let named = ["localhost", LOCAL_NAME].contains(&name.as_str());
        let is_port = host.port_u16().unwrap_or(80) == self.address.port();
        is_port && (named || name.parse().is_ok_and(is_here)) || self.hosts.contains(&name)
    }
}
