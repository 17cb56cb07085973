//! The handshake with the `outbound_proxy`: SOCKS4, SOCKS5 (RFC 1928, 1929), or HTTP's CONNECT
//! (RFC 9110) with a Basic login (RFC 7617). [`crate::stream`] makes it for each link.
//!
//! arti is not told of the proxy, and asks for connections to the relays themselves. Its own
//! handshake would send the login `[scrubbed]` to an HTTP proxy (tor-chanmgr 0.47,
//! `transport/proxied.rs`), and would not tell us what a proxy has answered.

use std::net::SocketAddr;
use std::{fmt, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tor_socksproto::{
    Buffer, Handshake as _, NextStep, SocksAddr, SocksAuth, SocksClientHandshake, SocksCmd,
    SocksRequest, SocksStatus, SocksVersion,
};

use crate::limits::{PROXY_ANSWER_BYTES_MAX, PROXY_ANSWER_HEADERS_MAX};

/// The proxy through which all links go.
#[derive(Clone)]
pub struct OutboundProxy {
    /// Where the proxy listens.
    pub address: SocketAddr,
    /// How it is asked for a connection.
    pub scheme: ProxyScheme,
}

/// A proxy's protocol, with the login.
#[derive(Clone)]
pub enum ProxyScheme {
    /// SOCKS4 or SOCKS5.
    Socks(SocksVersion, SocksAuth),
    /// HTTP, with the login as `USER:PASSWORD`.
    Http(Option<String>),
}

/// A proxy that has given no connection to a relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the outbound_proxy {address} {fault}")]
pub struct ProxyFailure {
    /// Where the proxy listens.
    pub address: SocketAddr,
    /// What it has done instead.
    pub fault: ProxyFault,
}

/// The reason of a [`ProxyFailure`]. The text follows the proxy's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyFault {
    /// No TCP connection to the proxy could be made.
    #[error("cannot be reached ({0}); start it, or correct its address")]
    Unreachable(io::ErrorKind),
    /// The connection or the handshake has taken too long.
    #[error("does not answer in time; check the route to it, and its own network")]
    Silent,
    /// The connection has ended within the handshake.
    #[error("closes the connection without an answer; check its scheme, and its own log")]
    Closed,
    /// The answer does not follow the protocol.
    #[error("answers in another protocol; check its scheme and its port")]
    Malformed,
    /// SOCKS cannot carry the login.
    #[error("cannot be sent this login: SOCKS has room for 255 bytes of each part")]
    LoginUnusable,
    /// A SOCKS5 proxy has accepted none of the offered methods.
    #[error("asks for a login, or for another kind than USER:PASSWORD@")]
    LoginWanted,
    /// A SOCKS5 proxy has refused the login.
    #[error("refuses the login; check USER:PASSWORD@")]
    LoginRefused,
    /// A SOCKS proxy has answered the request with this status.
    #[error("answers with the SOCKS status {0}; {REFUSAL_ADVICE}")]
    Socks(SocksStatus),
    /// An HTTP proxy has answered with this status.
    #[error("answers with the HTTP status {}; {}", .0, http_advice(*.0))]
    Http(u16),
}

const REFUSAL_ADVICE: &str = "it has to allow and to reach any address and port";

fn http_advice(status: u16) -> &'static str {
    match status {
        401 | 407 => "it refuses the login, so check USER:PASSWORD@",
        _ => REFUSAL_ADVICE,
    }
}

/// Classifies an error of reading or writing within the handshake.
impl From<io::Error> for ProxyFault {
    fn from(error: io::Error) -> ProxyFault {
        match error.kind() {
            io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => ProxyFault::Silent,
            _ => ProxyFault::Closed,
        }
    }
}

impl From<tor_socksproto::Error> for ProxyFault {
    fn from(error: tor_socksproto::Error) -> ProxyFault {
        match error {
            tor_socksproto::Error::AuthRejected => ProxyFault::LoginRefused,
            tor_socksproto::Error::NotImplemented(_) => ProxyFault::LoginWanted,
            tor_socksproto::Error::UnexpectedEof => ProxyFault::Closed,
            _ => ProxyFault::Malformed,
        }
    }
}

impl fmt::Debug for OutboundProxy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "OutboundProxy({})", self.address)
    }
}

impl OutboundProxy {
    /// Asks the proxy, to which `stream` is connected, for a connection to `relay`. A relay sends
    /// nothing before its client does, so no byte may follow the proxy's answer.
    pub(crate) async fn request(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        relay: SocketAddr,
    ) -> Result<(), ProxyFault> {
        match &self.scheme {
            ProxyScheme::Http(login) => request_by_http(stream, relay, login.as_deref()).await,
            ProxyScheme::Socks(version, login) => {
                let (ip, port) = (SocksAddr::Ip(relay.ip()), relay.port());
                let request =
                    SocksRequest::new(*version, SocksCmd::CONNECT, ip, port, login.clone());
                request_by_socks(stream, request.map_err(|_| ProxyFault::LoginUnusable)?).await
            }
        }
    }
}

async fn request_by_socks(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    request: SocksRequest,
) -> Result<(), ProxyFault> {
    let mut handshake = SocksClientHandshake::new(request);
    let mut buffer = Buffer::new();
    loop {
        match handshake.step(&mut buffer)? {
            NextStep::Send(message) => stream.write_all(&message).await?,
            NextStep::Recv(mut step) => {
                let length = stream.read(step.buf()).await?;
                step.note_received(length)?;
            }
            NextStep::Finished(end) => {
                let status = end.into_output_forbid_pipelining()?.status();
                let is_granted = status == SocksStatus::SUCCEEDED;
                return is_granted.then_some(()).ok_or(ProxyFault::Socks(status));
            }
        }
    }
}

async fn request_by_http(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    relay: SocketAddr,
    login: Option<&str>,
) -> Result<(), ProxyFault> {
    let header = |login| format!("Proxy-Authorization: Basic {}\r\n", STANDARD.encode(login));
    let login = login.map(header).unwrap_or_default();
    let request = format!("CONNECT {relay} HTTP/1.1\r\nHost: {relay}\r\n{login}\r\n");
    stream.write_all(request.as_bytes()).await?;
    let (mut answer, mut length) = (vec![0; PROXY_ANSWER_BYTES_MAX], 0);
    while length < answer.len() {
        match stream.read(&mut answer[length..]).await? {
            0 => return Err(ProxyFault::Closed),
            more => length += more,
        }
        if let Some(result) = judge_http_answer(&answer[..length]) {
            return result;
        }
    }
    Err(ProxyFault::Malformed)
}

/// Returns `None` while more of the answer is needed.
fn judge_http_answer(answer: &[u8]) -> Option<Result<(), ProxyFault>> {
    let mut headers = [httparse::EMPTY_HEADER; PROXY_ANSWER_HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let parsed = response.parse(answer);
    match (response.code, parsed) {
        (Some(status), _) if status / 100 != 2 => Some(Err(ProxyFault::Http(status))),
        (_, Ok(httparse::Status::Partial)) => None,
        (_, Ok(httparse::Status::Complete(length))) if length == answer.len() => Some(Ok(())),
        _ => Some(Err(ProxyFault::Malformed)),
    }
}

#[cfg(test)]
mod tests {
    use super::{ProxyFault, judge_http_answer};

    #[test]
    fn an_http_answer_counts_once_its_head_is_whole_and_a_refusal_at_once() {
        let granted = b"HTTP/1.0 200 Connection established\r\nVia: a\r\n\r\n";
        assert!((0..granted.len()).all(|end| judge_http_answer(&granted[..end]).is_none()));
        assert_eq!(judge_http_answer(granted), Some(Ok(())));
        let fault = |answer: &[u8]| judge_http_answer(answer)?.err();
        assert_eq!(fault(b"HTTP/1.1 403 No\r\n\r\n<html>"), Some(ProxyFault::Http(403)));
        assert_eq!(fault(b"HTTP/1.1 200 OK\r\n\r\n<html>"), Some(ProxyFault::Malformed));
        assert_eq!(fault(&[5, 255]), Some(ProxyFault::Malformed));
    }
}
