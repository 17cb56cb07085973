//! Health checks with TLS, and with an expected status.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;

use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::checks::{check, once};
use super::support::port_80;
use crate::config::{BackendAddress, CheckConfig, CheckRequest, PortConfig};
use crate::{ServiceProxy, health};

/// The bytes before an Ed25519 seed in PKCS #8 (RFC 8410, section 7).
const PKCS8_HEAD: [u8; 16] = [0x30, 46, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 34, 4, 32];

/// Starts a TLS server that answers 401 under the name `app`, and 421 under any other.
fn tls_server() -> BackendAddress {
    let der = PrivatePkcs8KeyDer::from([&PKCS8_HEAD[..], &[7_u8; 32][..]].concat());
    let key = ring::sign::any_eddsa_type(&der).expect("it is an Ed25519 key");
    let key = CertifiedKey::new(vec![CertificateDer::from(b"not verified".to_vec())], key);
    let config = ServerConfig::builder_with_provider(Arc::new(rustbalance_types::tls::provider()))
        .with_safe_default_protocol_versions()
        .expect("ring has them")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    let config = Arc::new(config);
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
    let address = listener.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        for socket in listener.incoming().map_while(Result::ok) {
            let tls = ServerConnection::new(Arc::clone(&config)).expect("the settings are valid");
            let mut stream = StreamOwned::new(tls, socket);
            let head = BufReader::new(&mut stream).lines().map_while(Result::ok);
            if head.take_while(|line| !line.is_empty()).count() > 0 {
                let status = if stream.conn.server_name() == Some("app") { 401 } else { 421 };
                let _ = stream.write_all(format!("HTTP/1.1 {status} No\r\n\r\n").as_bytes());
                let _ = stream.flush();
            }
        }
    });
    BackendAddress::Tcp(address)
}

/// Returns the result of the first check of a new TLS server.
async fn first_result(request: CheckRequest, tls: bool, status: Option<u16>) -> String {
    let timeout = std::time::Duration::from_secs(30);
    let check = Some(CheckConfig { timeout, tls, status, ..check(request) });
    let proxy = ServiceProxy::for_tests(vec![PortConfig { check, ..port_80(vec![tls_server()]) }]);
    tokio::spawn(health::watch(Arc::downgrade(&proxy)));
    once(&proxy, |status| status.check.is_some()).await.check.expect("it was checked")
}

#[tokio::test]
async fn a_check_speaks_tls_and_passes_with_the_expected_status_only() {
    let get = || CheckRequest::Http { path: "/".to_owned(), host: "app:8443".to_owned() };
    assert_eq!(first_result(get(), true, Some(401)).await, "ok");
    assert_eq!(first_result(get(), true, Some(200)).await, "status 401");
    assert_eq!(first_result(get(), true, None).await, "status 401");
    assert_eq!(first_result(CheckRequest::Tcp, true, None).await, "ok");
    assert_ne!(first_result(get(), false, Some(401)).await, "ok");
}
