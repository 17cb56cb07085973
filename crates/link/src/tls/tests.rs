//! The handshake and the record layer against rustls's server; [`openssl`] has OpenSSL's, and
//! [`hostile`] the records that neither would send.

mod hostile;
mod openssl;

use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use futures::executor::block_on;
use futures::io::AllowStdIo;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, ServerConnection, SupportedCipherSuite};

use super::{Plaintext, RecordLayer, SealedBytes, TlsSession, connect};

/// The suites of TLS 1.3, and one of TLS 1.2.
pub(crate) const SUITES: [SupportedCipherSuite; 4] = [
    ring::cipher_suite::TLS13_AES_256_GCM_SHA384,
    ring::cipher_suite::TLS13_AES_128_GCM_SHA256,
    ring::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    ring::cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
];

/// Writes `key.pem` and `certificate.pem`.
fn write_certificate(folder: &Path) {
    let arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=relay \
        -keyout key.pem -out certificate.pem";
    let made = Command::new("openssl").args(arguments.split(' ')).current_dir(folder).output();
    assert!(made.expect("openssl is installed").status.success());
}

/// A server with this suite. One that is not `honest` shows the certificate of another key.
pub(crate) fn server(suite: SupportedCipherSuite, honest: bool) -> ServerConnection {
    server_with(suite, honest, |_| {})
}

fn server_with(
    suite: SupportedCipherSuite,
    honest: bool,
    configure: fn(&mut ServerConfig),
) -> ServerConnection {
    let folder = tempfile::tempdir().expect("a temporary directory can be made");
    write_certificate(folder.path());
    let key = PrivateKeyDer::from_pem_file(folder.path().join("key.pem")).expect("it was written");
    let key = ring::sign::any_supported_type(&key).expect("ring has P-256");
    if !honest {
        write_certificate(folder.path());
    }
    let certificate = CertificateDer::from_pem_file(folder.path().join("certificate.pem"));
    let certified = CertifiedKey::new(vec![certificate.expect("it was written")], key);
    let provider =
        CryptoProvider { cipher_suites: vec![suite], ..rustbalance_types::tls::provider() };
    let mut config = ServerConfig::builder_with_provider(provider.into())
        .with_protocol_versions(&[suite.version()])
        .expect("the suite has this version")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    configure(&mut config);
    let mut server = ServerConnection::new(config.into()).expect("the configuration is valid");
    server.set_buffer_limit(None);
    server
}

fn handshake(socket: impl Read + Write) -> io::Result<TlsSession> {
    Ok(block_on(connect(&mut AllowStdIo::new(socket)))?.0)
}

/// Returns a client of the server that has read the server's tickets.
fn client_of(server: &mut ServerConnection) -> io::Result<TlsSession> {
    let (mut ours, mut theirs) = UnixStream::pair()?;
    let mut client = std::thread::scope(|scope| {
        scope.spawn(move || server.complete_io(&mut theirs));
        handshake(&ours)
    })?;
    let mut tickets = Vec::new();
    ours.read_to_end(&mut tickets)?;
    assert_eq!(open(&mut client, &mut tickets)?, (Vec::new(), true));
    Ok(client)
}

fn seal(client: &mut TlsSession, data: &[u8]) -> Vec<u8> {
    let mut sealed = SealedBytes { buffer: data.to_vec(), parts: Vec::new() };
    client.seal(&mut sealed);
    sealed.to_wire()
}

/// Returns the data, and whether more may come.
fn open(client: &mut TlsSession, piece: &mut [u8]) -> io::Result<(Vec<u8>, bool)> {
    let (mut plaintext, mut data): (Plaintext, Vec<u8>) = Default::default();
    let is_open = client.open(piece, &mut plaintext, &mut SealedBytes::default())?;
    plaintext.append_to(&mut data, piece);
    Ok((data, is_open))
}

fn server_seals(server: &mut ServerConnection, data: &[u8]) -> Vec<u8> {
    let mut wire = Vec::new();
    server.writer().write_all(data).expect("the buffer has no limit");
    while let Ok(1..) = server.write_tls(&mut wire) {}
    wire
}

fn server_opens(server: &mut ServerConnection, mut wire: &[u8]) -> Result<Vec<u8>, rustls::Error> {
    let mut data = Vec::new();
    while !wire.is_empty() {
        server.read_tls(&mut wire).expect("the server's buffer was read");
        server.process_new_packets()?;
        let _ = server.reader().read_to_end(&mut data);
    }
    Ok(data)
}

/// Returns where each record lies.
pub(crate) fn records(wire: &[u8]) -> Vec<Range<usize>> {
    let record = |at: usize| {
        let length = u16::from_be_bytes(*wire.get(at + 3..)?.first_chunk()?);
        Some(at..at + 5 + usize::from(length))
    };
    std::iter::successors(record(0), |last| record(last.end)).collect()
}

/// Returns the session as another process would have it.
fn handed_over(session: TlsSession) -> TlsSession {
    let TlsSession::InPlace(layer) = session else { return session };
    let state = layer.export().expect("the connection is open");
    assert!(RecordLayer::import(&state[..state.len() - 1]).is_none());
    TlsSession::InPlace(RecordLayer::import(&state).expect("the state is whole").into())
}

#[test]
fn data_passes_both_ways_in_records_of_c_tors_lengths() {
    for suite in SUITES {
        let mut server = server(suite, true);
        let mut client = client_of(&mut server).expect("the handshake succeeds");
        assert_eq!(matches!(client, TlsSession::InPlace(_)), suite.tls13().is_some());
        for length in [1, 514, 4047, 4048, 4049, 16_384, 16_449, 100_000] {
            let data: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let ours = seal(&mut client, &data);
            assert!(server_opens(&mut server, &ours) == Ok(data.clone()), "{suite:?}, {length}");
            let mut theirs = server_seals(&mut server, &data);
            let overhead = if suite.tls13().is_some() { 22 } else { 29 };
            let lengths = records(&ours).into_iter().map(|place| place.len() - overhead);
            assert!(lengths.eq(super::lengths::records(length).map(|data| data.len())));
            assert!(open(&mut client, &mut theirs).ok() == Some((data, true)));
        }
        server.send_close_notify();
        let closed = open(&mut client, &mut server_seals(&mut server, b""));
        assert_eq!(closed.ok(), Some((Vec::new(), false)));
    }
}

#[test]
fn key_updates_are_followed_and_answered_across_hand_overs_at_any_byte() {
    for suite in &SUITES[..3] {
        let mut server = server(*suite, true);
        let mut client = client_of(&mut server).expect("the handshake succeeds");
        for piece_bytes in 1..90 {
            let mut wire = server_seals(&mut server, b"before, ");
            server.refresh_traffic_keys().expect("TLS 1.3 has key updates");
            wire.extend(server_seals(&mut server, b"after"));
            let mut data = Vec::new();
            for piece in wire.chunks_mut(piece_bytes) {
                data.extend(open(&mut client, piece).expect("the records are authentic").0);
                client = handed_over(client);
            }
            assert_eq!(data, b"before, after");
            let answer = seal(&mut client, b"answer");
            assert_eq!(records(&answer).len(), 2, "a KeyUpdate goes first");
            assert_eq!(server_opens(&mut server, &answer), Ok(b"answer".to_vec()));
        }
    }
}

#[test]
fn a_forged_record_gets_the_alert_bad_record_mac() {
    for suite in SUITES {
        let mut server = server(suite, true);
        let mut client = client_of(&mut server).expect("the handshake succeeds");
        let mut wire = server_seals(&mut server, b"some data of the relay");
        wire[20] ^= 1;
        let mut alert = SealedBytes::default();
        assert!(client.open(&mut wire, &mut Plaintext::default(), &mut alert).is_err());
        let expected = rustls::Error::AlertReceived(rustls::AlertDescription::BadRecordMac);
        assert_eq!(server_opens(&mut server, &alert.to_wire()), Err(expected));
    }
}

#[test]
fn a_relay_has_to_hold_the_key_of_its_certificate() {
    for suite in SUITES {
        let error = client_of(&mut server(suite, false)).err().map(|error| error.to_string());
        assert!(error.as_ref().is_some_and(|error| error.contains("bad signature")), "{error:?}");
    }
}

#[test]
fn a_ticket_may_come_with_the_relays_finished_but_no_data() {
    for data in [&b""[..], b"early"] {
        let mut server = server_with(SUITES[0], true, |config| config.send_half_rtt_data = true);
        server.writer().write_all(data).expect("the buffer has no limit");
        let client = client_of(&mut server);
        assert_eq!(client.is_ok(), data.is_empty());
        if let Ok(mut client) = client {
            let opened = open(&mut client, &mut server_seals(&mut server, b"late"));
            assert_eq!(opened.ok(), Some((b"late".to_vec(), true)));
        }
    }
}
