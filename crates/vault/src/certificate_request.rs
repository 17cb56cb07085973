//! Builds the certificate signing request with which an operator proves ownership of an onion
//! address to a certificate authority. Called by `rustbalance key csr`.
//!
//! The request is in PKCS#10 format (RFC 2986), and is signed by the service's master key. It
//! contains one nonce from the authority and one of ours (CA/Browser Forum, Baseline Requirements,
//! appendix B).
//!
//! The request serves only as that proof: no certificate is issued for the master key.

use std::str::FromStr;

use data_encoding::HEXLOWER_PERMISSIVE;
use pkcs8::der::asn1::{AnyRef, BitStringRef, OctetStringRef};
use pkcs8::der::{self, Encode as _, Tag, TagNumber, pem};
use pkcs8::{AlgorithmIdentifierRef, ObjectIdentifier, SubjectPublicKeyInfoRef};

use crate::key::MasterKey;
use crate::limits::{APPLICANT_NONCE_BYTES, CA_NONCE_BYTES_MAX, CA_NONCE_BYTES_MIN};

const CA_SIGNING_NONCE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.23.140.41");
const APPLICANT_SIGNING_NONCE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.23.140.42");
const EXTENSION_REQUEST: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.14");
const SUBJECT_ALT_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.29.17");

/// The algorithm identifier of Ed25519 (RFC 8410, section 3).
const ED25519: AlgorithmIdentifierRef<'static> =
    AlgorithmIdentifierRef { oid: ObjectIdentifier::new_unwrap("1.3.101.112"), parameters: None };

const ATTRIBUTES: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };
const DNS_NAME: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber(2) };

/// The nonce of a certificate authority, parsed from hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaNonce(Vec<u8>);

/// Why a text is not a [`CaNonce`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CaNonceError {
    /// The text has a character that is not hexadecimal, or an odd number of digits.
    #[error("write two hexadecimal digits for each byte of the nonce, and nothing else")]
    NotHex,
    /// Too few or too many bytes.
    #[error(
        "a nonce has {CA_NONCE_BYTES_MIN} to {CA_NONCE_BYTES_MAX} bytes, and this one has {0}; \
         copy it again from the certificate authority"
    )]
    Length(usize),
}

impl FromStr for CaNonce {
    type Err = CaNonceError;

    fn from_str(text: &str) -> Result<CaNonce, CaNonceError> {
        let bytes =
            HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(|_| CaNonceError::NotHex)?;
        match bytes.len() {
            CA_NONCE_BYTES_MIN..=CA_NONCE_BYTES_MAX => Ok(CaNonce(bytes)),
            length => Err(CaNonceError::Length(length)),
        }
    }
}

/// Returns the signed request for the key's address, in PEM.
pub fn sign(key: &MasterKey, nonce: &CaNonce) -> String {
    let signed = || {
        let info = request_info(key, nonce)?;
        let signature = BitStringRef::from_bytes(&key.sign(&info))?.to_der()?;
        let request = element(Tag::Sequence, &[info, ED25519.to_der()?, signature])?;
        Ok::<_, der::Error>(pem::encode_string(
            "CERTIFICATE REQUEST",
            pem::LineEnding::LF,
            &request,
        )?)
    };
    signed().expect("only a length can fail, and every field is short")
}

/// Encode the `CertificationRequestInfo`, with an empty subject and the address as subjectAltName.
fn request_info(key: &MasterKey, nonce: &CaNonce) -> der::Result<Vec<u8>> {
    let address = key.onion_address();
    let subject_public_key = BitStringRef::from_bytes(address.public_key())?;
    let public_key = SubjectPublicKeyInfoRef { algorithm: ED25519, subject_public_key }.to_der()?;

    let names = element(Tag::Sequence, &[element(DNS_NAME, &[address.to_string().into()])?])?;
    // `true` marks the extension as critical, as an empty subject requires (RFC 5280, section
    // 4.2.1.6).
    let extension = [SUBJECT_ALT_NAME.to_der()?, true.to_der()?, octets(&names)?];
    let extensions = element(Tag::Sequence, &[element(Tag::Sequence, &extension)?])?;
    let applicant_nonce: [u8; APPLICANT_NONCE_BYTES] = rand::random();
    let mut attributes = [
        attribute(CA_SIGNING_NONCE, octets(&nonce.0)?)?,
        attribute(APPLICANT_SIGNING_NONCE, octets(&applicant_nonce)?)?,
        attribute(EXTENSION_REQUEST, extensions)?,
    ];
    // DER orders a set by the encodings of its members.
    attributes.sort();

    let version = 0_u8.to_der()?;
    let subject = element(Tag::Sequence, &[])?;
    element(Tag::Sequence, &[version, subject, public_key, element(ATTRIBUTES, &attributes)?])
}

/// Encode an attribute with one value.
fn attribute(name: ObjectIdentifier, value: Vec<u8>) -> der::Result<Vec<u8>> {
    element(Tag::Sequence, &[name.to_der()?, element(Tag::Set, &[value])?])
}

fn octets(bytes: &[u8]) -> der::Result<Vec<u8>> {
    OctetStringRef::new(bytes)?.to_der()
}

/// Encode a DER element whose body is the concatenation of `contents`.
fn element(tag: Tag, contents: &[Vec<u8>]) -> der::Result<Vec<u8>> {
    AnyRef::new(tag, &contents.concat())?.to_der()
}
