//! The relays' identities, and the certificates that prove them on a link (tor-spec, "CERTS
//! cells"). All relays share the key of TLS. These keys protect nothing.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use digest::Digest as _;
use rsa::pkcs1::EncodeRsaPublicKey as _;
use rsa::traits::PrivateKeyParts as _;
use rsa::{Pkcs1v15Sign, RsaPrivateKey};
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tor_cert::{CertType, CertifiedKey, Ed25519Cert};
use tor_llcrypto::d::{Sha1, Sha256};
use tor_llcrypto::pk::ed25519::{Ed25519Identity, Keypair};
use tor_llcrypto::pk::rsa::KeyPair;

const LIFETIME: Duration = Duration::from_secs(48 * 3600);

// Tags and object identifiers of DER.
const INTEGER: u8 = 2;
const BIT_STRING: u8 = 3;
const OCTET_STRING: u8 = 4;
const UTC_TIME: u8 = 0x17;
const SEQUENCE: u8 = 0x30;
const EXPLICIT: u8 = 0xa0;
const ED25519: &[u8] = &[6, 3, 0x2b, 0x65, 0x70];
const RSA: &[u8] = &[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1, 5, 0];

/// One relay's keys.
pub(crate) struct Identity {
    rsa: RsaPrivateKey,
    rsa_der: Vec<u8>,
    ed25519: Keypair,
    pub rsa_id: [u8; 20],
    pub ed25519_id: [u8; 32],
}

/// The server's side of TLS.
pub(crate) struct Tls {
    pub config: Arc<ServerConfig>,
    certificate_digest: [u8; 32],
}

impl Identity {
    /// So many, in the order of a consensus. The RSA keys differ in their exponents alone, since
    /// primes for thousands would take minutes.
    pub(crate) fn generate(count: usize) -> Result<Vec<Identity>> {
        let first = KeyPair::generate(&mut rand::rng())?;
        let primes = first.as_key().primes();
        let key = |exponent: u32| {
            RsaPrivateKey::from_p_q(primes[0].clone(), primes[1].clone(), exponent.into()).ok()
        };
        let mut all = Vec::new();
        for rsa in (65_537..u32::MAX).step_by(2).filter_map(key).take(count) {
            let rsa_der = rsa.to_public_key().to_pkcs1_der()?.into_vec();
            let ed25519 = Keypair::generate(&mut rand::rng());
            let ed25519_id = ed25519.verifying_key().to_bytes();
            let rsa_id = Sha1::digest(&rsa_der).into();
            all.push(Identity { rsa, rsa_der, ed25519, rsa_id, ed25519_id });
        }
        all.sort_by_key(|one| one.rsa_id);
        Ok(all)
    }

    /// The body of CERTS. The Ed25519 identity is its own signing key.
    pub(crate) fn certs(&self, tls: &Tls) -> Result<Vec<u8>> {
        let (id, expires) = (Ed25519Identity::new(self.ed25519_id), SystemTime::now() + LIFETIME);
        let signed = |kind: CertType, key: CertifiedKey| {
            let mut builder = Ed25519Cert::builder();
            builder.cert_type(kind).expiration(expires).signing_key(id).cert_key(key);
            builder.encode_and_sign(&self.ed25519).map(|bytes| (kind, Vec::from(bytes)))
        };
        let hours = (expires.duration_since(SystemTime::UNIX_EPOCH)?.as_secs() / 3600) as u32;
        let cross = [&self.ed25519_id[..], &hours.to_be_bytes()].concat();
        let digest = Sha256::new_with_prefix("Tor TLS RSA/Ed25519 cross-certificate");
        let digest = digest.chain_update(&cross).finalize();
        let signature = self.rsa.sign(Pkcs1v15Sign::new_unprefixed(), &digest)?;
        let of_tls = CertifiedKey::X509Sha256Digest(tls.certificate_digest);
        let all = [
            (CertType::RSA_ID_X509, x509(RSA, &self.rsa_der)),
            signed(CertType::IDENTITY_V_SIGNING, CertifiedKey::Ed25519(id))?,
            signed(CertType::SIGNING_V_TLS_CERT, of_tls)?,
            (CertType::RSA_ID_V_IDENTITY, [cross, vec![signature.len() as u8], signature].concat()),
        ];
        let mut body = vec![all.len() as u8];
        for (kind, bytes) in all {
            body.push(kind.into());
            body.extend((bytes.len() as u16).to_be_bytes());
            body.extend(bytes);
        }
        Ok(body)
    }
}

impl Tls {
    pub(crate) fn new() -> Result<Tls> {
        let key = Keypair::generate(&mut rand::rng());
        let certificate = x509(ED25519, key.verifying_key().as_bytes());
        let certificate_digest = Sha256::digest(&certificate).into();
        let secret = der(OCTET_STRING, &[&der(OCTET_STRING, &[key.as_bytes()])]);
        let pkcs8 = der(SEQUENCE, &[&[INTEGER, 1, 0], &der(SEQUENCE, &[ED25519]), &secret]);
        #[expect(deprecated, reason = "RustBalance's links have no post-quantum group")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![certificate.into()], PrivatePkcs8KeyDer::from(pkcs8).into())?;
        Ok(Tls { config: Arc::new(config), certificate_digest })
    }
}

/// An X.509 certificate with a key and nothing else: Tor's clients read only the key. OpenSSL
/// cannot parse one without dates.
fn x509(algorithm: &[u8], key: &[u8]) -> Vec<u8> {
    let (algorithm, empty) = (der(SEQUENCE, &[algorithm]), der(SEQUENCE, &[]));
    let key = der(SEQUENCE, &[&algorithm, &der(BIT_STRING, &[&[0], key])]);
    let (version, serial) = (der(EXPLICIT, &[&[INTEGER, 1, 2]]), [INTEGER, 1, 1]);
    let dates = [b"000101000000Z", b"491231235959Z"].map(|date| der(UTC_TIME, &[date]));
    let validity = der(SEQUENCE, &[&dates[0], &dates[1]]);
    let signed = der(SEQUENCE, &[&version, &serial, &algorithm, &empty, &validity, &empty, &key]);
    der(SEQUENCE, &[&signed, &algorithm, &der(BIT_STRING, &[&[0; 65]])])
}

/// A value of less than 64 KiB.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let head = match (content.len() as u16).to_be_bytes() {
        [0, low @ 0..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [head, content].concat()
}
