//! Links between the machines of a cluster: TLS 1.3 connections over TCP. Each side identifies its
//! peer only by the peer's Ed25519 key (raw public keys, RFC 7250). There are no certificates, host
//! names or expiry dates.
//!
//! Each message is one frame, with big-endian numbers:
//!
//! ```text
//!   field:  version | cluster | from | to | length | body in JSON
//!   bytes:     1    |   16    |  8   | 8  |   4    | length
//! ```
//!
//! `from` and `to` are the IDs of the sending and the receiving member.
//!
//! A machine with any key may connect. The code that handles its requests has to authorize them by
//! [`Link::peer`]. A frame ends the link if it has another version, is too long, or is addressed to
//! another cluster or member.
//!
//! Each process has a random *token*, which distinguishes it from other processes with the same
//! key. On a link between members, the connecting side sends its token as the TLS server name.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use futures_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use rustbalance_types::tls;
use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme, version,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt as _};
use zeroize::Zeroizing;

use crate::command::{MemberId, Name32};
use crate::limits::{CLUSTER_FRAME_BYTES_MAX, CLUSTER_HANDSHAKE_SECONDS_MAX};
use crate::socket::{self, PeerSocket};

/// The version of the frame format. No other version is accepted.
const VERSION: u8 = 1;

/// Bytes of a frame before its JSON body.
const HEADER_BYTES: usize = 1 + 16 + 8 + 8 + 4;

/// The DER prefix of a 32-byte Ed25519 key in a SubjectPublicKeyInfo (RFC 8410).
const ED25519_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 3, 0x21, 0];

/// A cluster's random identifier. A new cluster gets a new ID, even if it has the same machines.
pub type ClusterId = [u8; 16];

/// Why a link could not be made, or has ended.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// This machine's key is invalid.
    #[error("the machine's key is no Ed25519 key in PKCS#8")]
    Key,
    /// A socket or TLS error.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The other side has not answered in time.
    #[error("the other side does not answer within {CLUSTER_HANDSHAKE_SECONDS_MAX} s")]
    Silent,
    /// The peer's key is not the expected key.
    #[error("another machine answers at this address")]
    OtherMachine,
    /// A frame has an unsupported version.
    #[error("a frame of version {0}: one of the two nodes runs a RustBalance that is too old")]
    Version(u8),
    /// A frame is addressed to another cluster or member.
    #[error("a frame of another cluster, or for another member")]
    Astray,
    /// A frame exceeds the size limit.
    #[error("a frame of {0} bytes, which is too long")]
    TooLong(u32),
    /// A frame's body is invalid. The error's text is escaped, because it quotes the peer's input.
    #[error("a frame that cannot be read: {}", .0.to_string().escape_debug())]
    Text(#[from] serde_json::Error),
}

impl LinkError {
    /// The error for a request that this process cannot answer now. It closes the link, but does
    /// not count as an invalid frame.
    pub(crate) fn not_connected() -> LinkError {
        LinkError::Io(io::ErrorKind::NotConnected.into())
    }

    /// Whether the cause of this error is an invalid or misaddressed frame.
    pub(crate) fn is_of_frame(&self) -> bool {
        use LinkError::{Astray, Text, TooLong, Version};
        matches!(self, Version(_) | Astray | TooLong(_) | Text(_))
    }
}

/// A machine's identity: its Ed25519 key. `Debug` prints the public half.
#[derive(Clone)]
pub struct Identity {
    key: Arc<CertifiedKey>,
    public: Name32,
    /// A random value that is never stored. It distinguishes this process from other processes with
    /// the same key.
    token: Arc<str>,
}

impl Identity {
    /// Creates an identity from a key in PKCS#8.
    ///
    /// # Errors
    /// [`LinkError::Key`].
    pub(crate) fn from_pkcs8(der: &[u8]) -> Result<Identity, LinkError> {
        let der = PrivatePkcs8KeyDer::from(der);
        let key = ring::sign::any_eddsa_type(&der).map_err(|_| LinkError::Key)?;
        let public = key.public_key().ok_or(LinkError::Key)?;
        let certificate = CertificateDer::from(public.to_vec());
        let public = raw_public_key(&certificate).ok_or(LinkError::Key)?;
        // The token is sent as a TLS server name, which may not be all digits: hence the "t".
        let token = format!("t{:032x}", rand::random::<u128>()).into();
        Ok(Identity { key: Arc::new(CertifiedKey::new(vec![certificate], key)), public, token })
    }

    /// Returns the token of this process.
    pub(crate) fn token(&self) -> &str {
        &self.token
    }

    /// Returns the public key.
    pub fn public(&self) -> Name32 {
        self.public
    }

    /// Signs a message.
    ///
    /// # Errors
    /// If the key cannot sign, which does not happen with an Ed25519 key.
    pub fn sign(&self, message: &[u8]) -> io::Result<Vec<u8>> {
        let signer = self.key.key.choose_scheme(&[SignatureScheme::ED25519]);
        let signer = signer.ok_or(io::ErrorKind::Unsupported)?;
        signer.sign(message).map_err(io::Error::other)
    }
}

/// Encodes an Ed25519 seed as PKCS#8 (RFC 8410, section 7).
pub(crate) fn pkcs8(seed: &[u8; 32]) -> Zeroizing<Vec<u8>> {
    let prefix = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
    Zeroizing::new([&prefix[..], seed].concat())
}

/// Returns the cryptography of a link. With further groups, rustls's server would prefer one for
/// which its client sends no key, and each link would take another round trip.
fn link_provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider { kx_groups: vec![ring::kx_group::X25519], ..tls::provider() })
}

/// Whether `signature` is a valid signature of `message` by the key `machine`.
pub(crate) fn is_signed(machine: Name32, message: &[u8], signature: &[u8]) -> bool {
    let mapping = tls::provider().signature_verification_algorithms.mapping;
    let ed25519 = mapping.iter().filter(|(scheme, _)| *scheme == SignatureScheme::ED25519);
    let mut algorithms = ed25519.flat_map(|(_, algorithms)| algorithms.iter());
    algorithms.any(|algorithm| algorithm.verify_signature(&machine.0, message, signature).is_ok())
}

impl fmt::Debug for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Identity({})", String::from(self.public))
    }
}

/// Returns the raw public key that the peer has presented, or `None` if it is not Ed25519.
fn raw_public_key(certificate: &CertificateDer<'_>) -> Option<Name32> {
    let key = certificate.strip_prefix(&ED25519_PREFIX)?;
    key.try_into().ok().map(Name32)
}

/// A TLS verifier that accepts any Ed25519 key, and checks that the peer has the secret key.
#[derive(Debug)]
struct AnyKeyVerifier(CryptoProvider);

impl AnyKeyVerifier {
    fn new() -> Arc<AnyKeyVerifier> {
        Arc::new(AnyKeyVerifier(tls::provider()))
    }

    /// Checks that the presented key is an Ed25519 key.
    fn check_key(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let refusal = Error::InvalidCertificate(CertificateError::BadEncoding);
        raw_public_key(certificate).map(|_| ()).ok_or(refusal)
    }

    /// Verifies the peer's signature of the handshake.
    fn check_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(certificate.as_ref());
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
    }
}

fn refuse_tls12<T>() -> Result<T, Error> {
    Err(Error::General("TLS 1.2 is not spoken here".to_owned()))
}

impl ServerCertVerifier for AnyKeyVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check_key(certificate).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        refuse_tls12()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for AnyKeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check_key(certificate).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        refuse_tls12()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

/// A link to another machine.
pub(crate) struct Link {
    stream: TlsStream<Compat<PeerSocket>>,
    peer: Name32,
}

/// The addressing fields of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The sender's member ID; 0 for a machine that is not a member yet.
    pub from: MemberId,
    /// The recipient's member ID.
    pub to: MemberId,
}

impl Link {
    /// Connects to `address`, an IP address with a port, and checks that the peer has the public
    /// key `machine`.
    ///
    /// # Errors
    /// [`LinkError`].
    pub(crate) async fn connect(
        address: &str,
        identity: &Identity,
        machine: Name32,
    ) -> Result<Link, LinkError> {
        Link::connect_with_token(address, identity, machine, None).await
    }

    /// Like [`Link::connect`], but also presents this process's `token` to the peer.
    pub(crate) async fn connect_with_token(
        address: &str,
        identity: &Identity,
        machine: Name32,
        token: Option<&str>,
    ) -> Result<Link, LinkError> {
        let config = ClientConfig::builder_with_provider(link_provider())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(AnyKeyVerifier::new())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(
                Arc::clone(&identity.key),
            )));
        let connected = async {
            // Host names are not accepted: a DNS lookup would reveal the name to third parties.
            let address: SocketAddr = address.parse().map_err(io::Error::other)?;
            let stream = socket::connect(address).await?;
            let name = match token {
                Some(token) => ServerName::try_from(token.to_owned()).map_err(io::Error::other)?,
                // TLS sends no server name for an IP address.
                None => ServerName::from(std::net::IpAddr::from([0, 0, 0, 0])),
            };
            let connector = TlsConnector::from(Arc::new(config));
            let stream = connector.connect(name, stream.compat()).await?;
            Link::new(TlsStream::Client(stream))
        };
        let link = with_handshake_timeout(connected).await?;
        if link.peer == machine { Ok(link) } else { Err(LinkError::OtherMachine) }
    }

    /// Runs the server's side of the handshake. Accepts a peer with any key.
    pub(crate) async fn accept(stream: PeerSocket, identity: &Identity) -> Result<Link, LinkError> {
        let key = Arc::clone(&identity.key);
        let config = ServerConfig::builder_with_provider(link_provider())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(io::Error::other)?
            .with_client_cert_verifier(AnyKeyVerifier::new())
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(key)));
        let accepted = async {
            let acceptor = TlsAcceptor::from(Arc::new(config));
            Link::new(TlsStream::Server(acceptor.accept(stream.compat()).await?))
        };
        with_handshake_timeout(accepted).await
    }

    /// Creates the link from a stream whose handshake is complete.
    fn new(stream: TlsStream<Compat<PeerSocket>>) -> Result<Link, LinkError> {
        let (_, state) = stream.get_ref();
        let certificate = state.peer_certificates().and_then(|chain| chain.first());
        let peer = certificate.and_then(raw_public_key).ok_or(LinkError::OtherMachine)?;
        Ok(Link { stream, peer })
    }

    /// Returns the key of the machine at the other end.
    pub(crate) fn peer(&self) -> Name32 {
        self.peer
    }

    /// Returns the token that the peer has presented. Always `None` on an outgoing link.
    pub(crate) fn token(&self) -> Option<&str> {
        match &self.stream {
            TlsStream::Server(stream) => stream.get_ref().1.server_name(),
            TlsStream::Client(_) => None,
        }
    }

    /// Writes a frame.
    ///
    /// # Errors
    /// [`LinkError`].
    pub(crate) async fn write(
        &mut self,
        route: Route,
        body: &impl Serialize,
    ) -> Result<(), LinkError> {
        self.stream.write_all(&frame(route, body)?).await?;
        Ok(self.stream.flush().await?)
    }

    /// Reads a frame with a body of at most `bytes_max` bytes. After an error the link is unusable.
    ///
    /// # Errors
    /// [`LinkError`].
    pub(crate) async fn read<T: DeserializeOwned>(
        &mut self,
        bytes_max: u32,
    ) -> Result<(Route, T), LinkError> {
        read_frame(&mut self.stream, bytes_max).await
    }

    /// Like [`Link::read`], but leaves the body's JSON unparsed.
    pub(crate) async fn read_unparsed(&mut self) -> Result<(Route, Vec<u8>), LinkError> {
        read_unparsed(&mut self.stream, CLUSTER_FRAME_BYTES_MAX).await
    }
}

/// Encodes a frame: the header, then `body` as JSON.
pub(crate) fn frame(route: Route, body: &impl Serialize) -> Result<Vec<u8>, LinkError> {
    let body = serde_json::to_vec(body)?;
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
    if length > CLUSTER_FRAME_BYTES_MAX {
        return Err(LinkError::TooLong(length));
    }
    let mut frame = Vec::with_capacity(HEADER_BYTES + body.len());
    frame.push(VERSION);
    frame.extend_from_slice(&route.cluster);
    frame.extend_from_slice(&route.from.to_be_bytes());
    frame.extend_from_slice(&route.to.to_be_bytes());
    frame.extend_from_slice(&length.to_be_bytes());
    frame.extend_from_slice(&body);
    Ok(frame)
}

/// Reads a frame whose body has at most `bytes_max` bytes.
pub(crate) async fn read_frame<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: u32,
) -> Result<(Route, T), LinkError> {
    let (route, body) = read_unparsed(stream, bytes_max).await?;
    Ok((route, serde_json::from_slice(&body)?))
}

async fn read_unparsed(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: u32,
) -> Result<(Route, Vec<u8>), LinkError> {
    let mut header = [0; HEADER_BYTES];
    stream.read_exact(&mut header).await?;
    let (route, length) = parse_header(&header)?;
    if length > bytes_max {
        return Err(LinkError::TooLong(length));
    }
    let mut body = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
    stream.read_exact(&mut body).await?;
    Ok((route, body))
}

/// Parses a header into the frame's route and the length of its body.
fn parse_header(header: &[u8; HEADER_BYTES]) -> Result<(Route, u32), LinkError> {
    let [version, rest @ ..] = header;
    if *version != VERSION {
        return Err(LinkError::Version(*version));
    }
    let u64_at = |at: usize| {
        let bytes = rest[at..].first_chunk().copied().unwrap_or_default();
        u64::from_be_bytes(bytes)
    };
    let cluster = rest.first_chunk().copied().unwrap_or_default();
    let length = rest.last_chunk().copied().unwrap_or_default();
    let length = u32::from_be_bytes(length);
    if length > CLUSTER_FRAME_BYTES_MAX {
        return Err(LinkError::TooLong(length));
    }
    Ok((Route { cluster, from: u64_at(16), to: u64_at(24) }, length))
}

/// Runs `work`, and fails with [`LinkError::Silent`] if it exceeds the time limit of a handshake.
async fn with_handshake_timeout<T>(
    work: impl Future<Output = Result<T, LinkError>>,
) -> Result<T, LinkError> {
    let timeout = Duration::from_secs(CLUSTER_HANDSHAKE_SECONDS_MAX);
    tokio::time::timeout(timeout, work).await.unwrap_or(Err(LinkError::Silent))
}

#[cfg(test)]
pub(crate) mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpStream};

    use super::{Identity, Link, LinkError, Route, pkcs8};

    /// The identity of a machine with this number.
    pub(crate) fn identity(number: u8) -> Identity {
        Identity::from_pkcs8(&pkcs8(&[number; 32])).expect("any seed is a key")
    }

    /// Run this with a listener.
    fn run<F: Future<Output = ()>>(test: impl FnOnce(TcpListener) -> F) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("there is a runtime").block_on(async {
            test(TcpListener::bind("127.0.0.1:0").await.expect("loopback has a port")).await;
        });
    }

    const ROUTE: Route = Route { cluster: [7; 16], from: 3, to: 9 };

    #[test]
    fn both_sides_know_each_other_by_their_keys() {
        run(|listener| async move {
            let address = listener.local_addr().expect("it is bound").to_string();
            let (ours, theirs) = (identity(1), identity(2));
            let server = async {
                let (stream, _) = listener.accept().await.expect("it comes");
                let mut link = Link::accept(crate::socket::from_tcp(stream), &theirs)
                    .await
                    .expect("a handshake");
                assert_eq!(link.peer(), ours.public());
                let (route, text): (Route, String) =
                    link.read(u32::MAX).await.expect("a valid frame");
                link.write(route, &format!("{text}!")).await.expect("it reads");
            };
            let client = async {
                let mut link =
                    Link::connect(&address, &ours, theirs.public()).await.expect("the right key");
                link.write(ROUTE, &"hello").await.expect("it reads");
                let (route, text): (Route, String) = link.read(u32::MAX).await.expect("an answer");
                assert_eq!((route, text.as_str()), (ROUTE, "hello!"));
            };
            futures::future::join(server, client).await;
        });
    }

    #[test]
    fn another_machine_at_the_address_is_not_talked_to() {
        run(|listener| async move {
            let address = listener.local_addr().expect("it is bound").to_string();
            let server = async {
                let (stream, _) = listener.accept().await.expect("it comes");
                drop(Link::accept(crate::socket::from_tcp(stream), &identity(3)).await);
            };
            let ours = identity(1);
            let client = Link::connect(&address, &ours, identity(2).public());
            let (_, linked) = futures::future::join(server, client).await;
            assert!(matches!(linked, Err(LinkError::OtherMachine)));
        });
    }

    #[test]
    fn what_is_no_handshake_or_no_frame_ends_the_link() {
        run(|listener| async move {
            let address = listener.local_addr().expect("it is bound");
            let noise = async {
                let mut stream = TcpStream::connect(address).await.expect("it listens");
                stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("it reads");
                stream
            };
            let server = async {
                let (stream, _) = listener.accept().await.expect("it comes");
                Link::accept(crate::socket::from_tcp(stream), &identity(2)).await
            };
            let (_stream, linked) = futures::future::join(noise, server).await;
            assert!(matches!(linked, Err(LinkError::Io(_))));
        });
        let mut header = [0; super::HEADER_BYTES];
        assert!(matches!(super::parse_header(&header), Err(LinkError::Version(0))));
        header[0] = 1;
        header[33..].copy_from_slice(&u32::MAX.to_be_bytes());
        assert!(matches!(super::parse_header(&header), Err(LinkError::TooLong(u32::MAX))));
    }
}
