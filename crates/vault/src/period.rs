//! The credentials of one time period: the keys and certificates that are needed to publish the
//! period's descriptors. They do not reveal the master key.
//!
//! The master key is blinded for the period. The blinded secret signs the certificates of a new
//! descriptor signing key, one for each hour at which a certificate may expire. A digest of the
//! blinded secret is the *counter key*, from which revision counters are computed.
//! [`PeriodCredentials`] holds the signing key, the certificates' signatures and the counter key.
//!
//! Credentials are made here, or read from a file by [`crate::credentials`]; the crate `onion` uses
//! them. The blinded secret never leaves [`PeriodCredentials::derive`], because it reveals the
//! master key's scalar: the blinded scalar is the master scalar times a factor that can be computed
//! from the onion address. `vault::tests::offline` demonstrates this. A process with the
//! credentials of a period can publish in that period, and in no other.

use std::fmt;
use std::time::{Duration, SystemTime};

use digest::Digest as _;
use rustbalance_types::redact::REDACTED;
use tor_cert::{CertType, CertifiedKey, Ed25519Cert, EncodedEd25519Cert};
use tor_hscrypto::Subcredential;
use tor_hscrypto::pk::{HsBlindIdKey, HsBlindIdKeypair, HsId, HsIdKey};
use tor_hscrypto::time::TimePeriod;
use tor_llcrypto::d::Sha3_256;
use tor_llcrypto::pk::ed25519;
use tor_netdoc::doc::hsdesc::create_desc_sign_key_cert;
use zeroize::Zeroizing;

use crate::address::OnionAddress;
use crate::counter::CounterKey;
use crate::expanded_key::{Secret, keypair};
use crate::limits::DESCRIPTOR_CERT_LIFETIME_SECONDS;
use crate::memory::SecretBox;
use crate::stack;

/// Why the vault cannot provide a period's keys or certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    /// The key cannot be blinded (a chance of one in 2^250).
    #[error("cannot blind the master key: {0}")]
    Blinding(String),
    /// The certificate could not be made.
    #[error("cannot certify the descriptor's signing key: {0}")]
    Certificate(String),
    /// The certificate is not signed by the period's blinded key: the credentials are damaged.
    #[error("the credentials of this period are damaged; derive them again")]
    Damaged,
}

/// A service's public key material for one time period, which can be computed from the onion
/// address alone.
#[derive(Clone)]
pub struct PublicPeriod {
    /// The period.
    pub time_period: TimePeriod,
    /// The blinded key, under which HSDirs store the descriptor.
    pub blinded: HsBlindIdKey,
    /// An input to the key derivation of every INTRODUCE2.
    pub subcredential: Subcredential,
}

impl PublicPeriod {
    /// Compute the blinded key and the subcredential of `address` for `time_period`.
    ///
    /// # Errors
    /// [`SignError::Blinding`], with a chance of one in 2^250, or if the address is not a valid
    /// public key.
    pub fn of(address: OnionAddress, time_period: TimePeriod) -> Result<PublicPeriod, SignError> {
        let failed = |error: &dyn fmt::Display| SignError::Blinding(error.to_string());
        let id = HsId::from(*address.public_key());
        let public = HsIdKey::try_from(id).map_err(|error| failed(&error))?;
        let (blinded, subcredential) =
            public.compute_blinded_key(time_period).map_err(|error| failed(&error))?;
        Ok(PublicPeriod { time_period, blinded, subcredential })
    }
}

pub(crate) type SignatureBytes = [u8; 64];

/// A period's signing key, certificates and counter key. `Debug` prints `[redacted]`.
pub struct PeriodCredentials {
    public: PublicPeriod,
    /// Signs descriptors (`KS_hs_desc_sign`).
    signing: SecretBox<ed25519::Keypair>,
    counter_key: CounterKey,
    /// The signatures of the signing key's certificates, one for each hour in [`expiry_hours`].
    signatures: Vec<SignatureBytes>,
}

impl PeriodCredentials {
    /// Make the credentials of one period, with a new signing key.
    ///
    /// # Errors
    /// [`SignError`].
    pub(crate) fn derive(
        secret: &Secret,
        public: PublicPeriod,
    ) -> Result<PeriodCredentials, SignError> {
        stack::wiped(|| {
            let signing = SecretBox::new(ed25519::Keypair::generate(&mut rand::rng()));
            let blinded = keypair(secret).compute_blinded_key(public.time_period);
            let (_, pair, _) = blinded.map_err(|error| SignError::Blinding(error.to_string()))?;
            let expanded: &ed25519::ExpandedKeypair = pair.as_ref();
            let counter_key = CounterKey::derive(&Zeroizing::new(expanded.to_secret_key_bytes()));
            let sign = |hour| certify(&signing.verifying_key(), &pair, hour);
            let signatures =
                expiry_hours(public.time_period).map(sign).collect::<Result<_, _>>()?;
            Ok(PeriodCredentials { public, signing, counter_key, signatures })
        })
    }

    /// Credentials that were derived before, from their parts in a file.
    pub(crate) fn from_parts(
        public: PublicPeriod,
        signing: &[u8; 32],
        counter_key: &[u8; 32],
        signatures: Vec<SignatureBytes>,
    ) -> PeriodCredentials {
        let signing = stack::wiped(|| SecretBox::new(ed25519::Keypair::from_bytes(signing)));
        let counter_key = CounterKey::copied_from(counter_key);
        PeriodCredentials { public, signing, counter_key, signatures }
    }

    /// Returns the parts that a file of credentials stores: signing key, counter key and
    /// signatures.
    pub(crate) fn parts(&self) -> (&[u8; 32], &[u8; 32], &[SignatureBytes]) {
        (self.signing.as_bytes(), self.counter_key.expose(), &self.signatures)
    }

    /// The key that signs the period's descriptors.
    pub fn signing_key(&self) -> &ed25519::Keypair {
        &self.signing
    }

    /// The certificate of the signing key for a descriptor that is published at `now`
    /// (rend-spec-v3, section 2.4, `descriptor-signing-key-cert`). It expires one certificate
    /// lifetime after `now`, rounded up to a full hour, as any other publisher's would. If `now` is
    /// outside the time in which the period is published, the certificate with the nearest expiry
    /// is returned.
    ///
    /// # Errors
    /// [`SignError::Damaged`].
    pub fn certificate(&self, now: SystemTime) -> Result<EncodedEd25519Cert, SignError> {
        let hours = expiry_hours(self.public.time_period);
        let hour = expiry_hour(now).clamp(*hours.start(), *hours.end());
        let index = usize::try_from(hour - hours.start()).map_err(|_| SignError::Damaged)?;
        let signature = self.signatures.get(index).ok_or(SignError::Damaged)?;
        let issuer = PrecomputedSigner { public_key: self.public.blinded.as_ref(), signature };
        let certificate = Ed25519Cert::builder()
            .cert_type(CertType::HS_BLINDED_ID_V_SIGNING)
            .expiration(time_of(hour))
            .signing_key(issuer.public_key.into())
            .cert_key(CertifiedKey::Ed25519(self.signing.verifying_key().into()))
            .encode_and_sign(&issuer)
            .map_err(|error| SignError::Certificate(error.to_string()))?;
        let signed = &certificate[..certificate.len() - signature.len()];
        match issuer.public_key.verify(signed, &ed25519::Signature::from(*signature)) {
            Ok(()) => Ok(certificate),
            Err(_) => Err(SignError::Damaged),
        }
    }

    /// Whether the period's blinded key has signed every certificate of the signing key.
    pub(crate) fn is_authentic(&self) -> bool {
        let lifetime = Duration::from_secs(DESCRIPTOR_CERT_LIFETIME_SECONDS);
        expiry_hours(self.public.time_period)
            .all(|hour| self.certificate(time_of(hour) - lifetime).is_ok())
    }

    /// The secret key with which the service reads its own descriptors under client authorization.
    /// Every node derives the same key. The key also seeds the descriptors' `auth-client` lines,
    /// and the order of their introduction points.
    pub fn reader_key(&self) -> [u8; 32] {
        let digest = Sha3_256::new().chain_update("rustbalance descriptor reader 1\n");
        stack::wiped(|| digest.chain_update(self.counter_key.expose()).finalize().into())
    }

    /// The revision counter that C tor would use, `seconds` after the beginning of the period's
    /// shared random run.
    pub fn counter(&self, seconds: u32) -> u64 {
        self.counter_key.at(seconds)
    }

    /// Returns the proof-of-work seed with this number. It is the same on every node that has the
    /// period's credentials.
    pub fn pow_seed(&self, number: u64) -> [u8; 32] {
        stack::wiped(|| self.counter_key.pow_seed(number))
    }
}

impl fmt::Debug for PeriodCredentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "PeriodCredentials({REDACTED})")
    }
}

/// A signer that returns a signature which was computed earlier.
struct PrecomputedSigner<'a> {
    public_key: &'a ed25519::PublicKey,
    signature: &'a SignatureBytes,
}

impl ed25519::Ed25519PublicKey for PrecomputedSigner<'_> {
    fn public_key(&self) -> ed25519::PublicKey {
        *self.public_key
    }
}

impl ed25519::Ed25519SigningKey for PrecomputedSigner<'_> {
    fn sign(&self, _: &[u8]) -> ed25519::Signature {
        ed25519::Signature::from(*self.signature)
    }
}

/// Certify the key `signing` with the key `blinded` until `hour`, counted from 1970. Returns only
/// the certificate's signature.
fn certify(
    signing: &ed25519::PublicKey,
    blinded: &HsBlindIdKeypair,
    hour: u64,
) -> Result<SignatureBytes, SignError> {
    let certificate = create_desc_sign_key_cert(signing, blinded, time_of(hour))
        .map_err(|error| SignError::Certificate(error.to_string()))?;
    let signature = certificate.last_chunk();
    Ok(*signature.expect("a certificate ends with its signature"))
}

/// The hours, counted from 1970, at which certificates of this period's signing key may expire. A
/// period's descriptors are published from half a period before it begins until half a period after
/// it ends. One more hour on both sides allows for clock skew.
pub(crate) fn expiry_hours(time_period: TimePeriod) -> std::ops::RangeInclusive<u64> {
    let length = u64::from(time_period.length().as_minutes()) * 60;
    let begin = u64::from(time_period.epoch_offset_in_sec())
        .saturating_add(length.saturating_mul(time_period.interval_num()));
    let margin = length / 2 + 3600;
    let expiry_at =
        |seconds: u64| seconds.saturating_add(DESCRIPTOR_CERT_LIFETIME_SECONDS).div_ceil(3600);
    expiry_at(begin.saturating_sub(margin))..=expiry_at(begin.saturating_add(length + margin))
}

/// Returns the expiry hour of the certificate in a descriptor that is published at `now`.
fn expiry_hour(now: SystemTime) -> u64 {
    let since = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let seconds = since.as_secs() + u64::from(since.subsec_nanos() > 0);
    seconds.saturating_add(DESCRIPTOR_CERT_LIFETIME_SECONDS).div_ceil(3600)
}

/// Returns the time at which `hour`, counted from 1970, begins.
fn time_of(hour: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(hour * 3600)
}
