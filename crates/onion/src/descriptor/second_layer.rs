//! Writes the plaintext of a descriptor's second layer: what the service offers, and its
//! introduction points (rend-spec-v3, section 2.5.2.2). Lines, order and dates are as in C tor.

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use digest::{FixedOutput as _, Update as _};
use rustbalance_vault::PeriodCredentials;
use tor_cert::{CertType, CertifiedKey, Ed25519Cert};
use tor_llcrypto::d::Sha3_256;
use tor_llcrypto::pk::ed25519;
use tor_llcrypto::pk::keymanip::convert_curve25519_to_ed25519_public;
use tor_netdoc::doc::hsdesc::IntroPointDesc;
use tor_netdoc::types::Iso8601TimeNoSp;

use super::layers::object;
use super::point_text::write_specifiers;
use crate::limits::DESCRIPTOR_CERT_LIFETIME_SECONDS;
use crate::puzzle::Puzzle;

/// Returns the lines before the points. With a `sendme_increment`, they offer congestion control,
/// which doubles a client's throughput.
pub(super) fn head(
    is_single_onion: bool,
    sendme_increment: Option<u8>,
    puzzle: Option<&Puzzle>,
) -> String {
    let mut text = "create2-formats 2\n".to_owned();
    if is_single_onion {
        text += "single-onion-service\n";
    }
    if let Some(increment) = sendme_increment {
        text += &format!("flow-control 1-2 {increment}\n");
    }
    if let Some(Puzzle { seed, expires_seconds, effort }) = puzzle {
        let expires = SystemTime::UNIX_EPOCH + Duration::from_secs(*expires_seconds);
        let expires = Iso8601TimeNoSp::from(expires);
        text += &format!("pow-params v1 {} {effort} {expires}\n", STANDARD.encode(seed));
    }
    text
}

/// Returns the lines of all points; `None` if a point cannot be encoded.
///
/// C tor lists its points in the order of a hash table with a secret key. Ours are sorted by a
/// digest with a secret of the period. That order is stable too, and reveals nothing about
/// instances.
pub(super) fn points<'a>(
    points: impl Iterator<Item = &'a IntroPointDesc>,
    credentials: &PeriodCredentials,
    now: SystemTime,
) -> Option<String> {
    let keyed = Sha3_256::default().chain("rustbalance order of points 1\n");
    let keyed = keyed.chain(credentials.reader_key());
    let mut points: Vec<&IntroPointDesc> = points.collect();
    points.sort_by_cached_key(|point| -> [u8; 32] {
        keyed.clone().chain(point.ipt_sid_key().as_bytes()).finalize_fixed().into()
    });
    // As in C tor, the lifetime of the points' certificates counts from the last full hour. (That
    // of the signing key's certificate counts from the next full hour.)
    let hour = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs() / 3600;
    let expires = Duration::from_secs(hour * 3600 + DESCRIPTOR_CERT_LIFETIME_SECONDS);
    let expires = SystemTime::UNIX_EPOCH + expires;
    points.into_iter().map(|point| point_lines(point, credentials.signing_key(), expires)).collect()
}

/// Returns the lines of one point, with two certificates that are valid until `expires`.
fn point_lines(
    point: &IntroPointDesc,
    signing_key: &ed25519::Keypair,
    expires: SystemTime,
) -> Option<String> {
    let certify = |kind: CertType, key: ed25519::PublicKey| {
        let certificate = Ed25519Cert::builder()
            .cert_type(kind)
            .expiration(expires)
            .signing_key(signing_key.verifying_key().into())
            .cert_key(CertifiedKey::Ed25519(key.into()))
            .encode_and_sign(signing_key);
        Some(object("ED25519 CERT", &certificate.ok()?))
    };
    let mut specifiers = Vec::new();
    write_specifiers(&mut specifiers, point.link_specifiers())?;
    let encryption_key = convert_curve25519_to_ed25519_public(point.svc_ntor_key(), 0)?;
    Some(format!(
        "introduction-point {}\nonion-key ntor {}\nauth-key\n{}enc-key ntor {}\nenc-key-cert\n{}",
        STANDARD.encode(specifiers),
        STANDARD.encode(point.ipt_ntor_key().as_bytes()),
        certify(CertType::HS_IP_V_SIGNING, **point.ipt_sid_key())?,
        STANDARD.encode(point.svc_ntor_key().as_bytes()),
        certify(CertType::HS_IP_CC_SIGNING, encryption_key)?,
    ))
}
