//! One time period of a service: blinded keys, subcredential, and the responsible HSDirs.
//!
//! See rend-spec-v3, sections 2.2.1 (time periods) and A.2 (key blinding). The control core derives
//! a period's keys from the service's keys in the vault. The data cores, which serve clients, get
//! only the subcredential. A period's *credentials* are the keys that sign its descriptors without
//! the master key.

use std::sync::Arc;
use std::time::SystemTime;

use rustbalance_types::secret::SecretBytes;
use rustbalance_vault::{NoCredentials, PeriodCredentials, PublicPeriod, ServiceKeys, SignError};
use tor_checkable::timed::TimeRangeBound;
use tor_hscrypto::Subcredential;
use tor_hscrypto::pk::{HsBlindId, HsClientDescEncKeypair};
use tor_hscrypto::time::TimePeriod;
use tor_linkspec::OwnedCircTarget;
use tor_llcrypto::pk::curve25519;
use tor_netdir::NetDir;
use tor_netdoc::doc::hsdesc::{HsDesc, HsDescError};

use super::hash_ring::HashRing;
use crate::puzzle::Puzzle;

/// Why a period's keys could not be derived.
#[derive(Debug, thiserror::Error)]
pub enum PeriodError {
    /// The vault cannot blind the key (a probability of one in 2^250).
    #[error(transparent)]
    Vault(#[from] SignError),
    /// The directory does not know the period, or not any more.
    #[error("cannot choose the HSDirs: the directory has no ring for this period")]
    HsDirs,
}

/// One time period: its hash ring of HSDirs, and the service's keys for it.
pub(crate) struct Period {
    pub(crate) ring: HashRing,
    pub(crate) keys: PeriodKeys,
}

/// The keys of one time period.
pub struct PeriodKeys {
    pub(crate) public: PublicPeriod,
    /// The keys that sign the period's descriptors, or why there are none.
    pub(crate) credentials: Result<PeriodCredentials, NoCredentials>,
    /// The puzzle that the period's descriptors announce, if the service uses proof of work.
    pub(crate) puzzle: Option<Puzzle>,
}

/// The keys with which a client reads one period's descriptor: the blinded key for the request to
/// an HSDir, and the subcredential to decrypt the answer.
#[derive(Clone)]
pub struct ReadKeys {
    pub(crate) blinded: HsBlindId,
    pub(crate) subcredential: Subcredential,
    /// Under client authorization, the secret key with which the service decrypts its own
    /// descriptors, as if it were an authorized client. Clones share one copy, and the last one
    /// wipes it.
    pub(crate) reader: Option<Arc<SecretBytes<32>>>,
}

/// Returns the x25519 key pair of the authorized client that has this secret key.
pub(crate) fn client_keypair(secret: [u8; 32]) -> HsClientDescEncKeypair {
    let secret = curve25519::StaticSecret::from(secret);
    HsClientDescEncKeypair::new(curve25519::PublicKey::from(&secret).into(), secret.into())
}

impl ReadKeys {
    /// Decrypt all layers of a descriptor, and check their signatures.
    pub(crate) fn decrypt(&self, text: &str) -> Result<TimeRangeBound<HsDesc>, HsDescError> {
        let reader = self.reader.as_deref().map(|secret| client_keypair(*secret.expose()));
        HsDesc::parse_decrypt_validate(text, &self.blinded, &self.subcredential, reader.as_ref())
    }
}

impl PeriodKeys {
    /// Derive the keys of one period. Without credentials, the result still has the public keys
    /// that are needed to accept introductions.
    ///
    /// # Errors
    /// [`PeriodError::Vault`], with a probability of one in 2^250.
    pub fn derive(keys: &ServiceKeys, time_period: TimePeriod) -> Result<PeriodKeys, PeriodError> {
        let public = keys.public_period(time_period)?;
        let credentials = keys.period(public.clone());
        Ok(PeriodKeys { public, credentials, puzzle: None })
    }

    /// Returns the keys that are needed to fetch and decrypt the period's descriptor.
    pub(crate) fn read_keys(&self) -> ReadKeys {
        let reader = self.credentials.as_ref().ok().map(PeriodCredentials::reader_key);
        ReadKeys {
            blinded: self.public.blinded.id(),
            subcredential: self.public.subcredential,
            reader: reader.map(|secret| Arc::new(SecretBytes::copied_from(&secret))),
        }
    }
}

impl Period {
    /// Derives the service's keys for the time period that `ring` belongs to.
    pub(crate) fn derive(keys: &ServiceKeys, ring: HashRing) -> Result<Period, PeriodError> {
        let keys = PeriodKeys::derive(keys, ring.time_period())?;
        Ok(Period { ring, keys })
    }

    pub(crate) fn time_period(&self) -> TimePeriod {
        self.ring.time_period()
    }

    pub(crate) fn blinded_id(&self) -> HsBlindId {
        self.keys.public.blinded.id()
    }

    /// The revision counter that C tor would use at `now`, computed with the period's credentials.
    /// Returns `None` if `now` is before the run of the shared random protocol that belongs to the
    /// period; then our clock or the consensus is wrong.
    pub(crate) fn counter_at(
        &self,
        now: SystemTime,
        credentials: &PeriodCredentials,
    ) -> Option<u64> {
        self.ring.seconds_into_run(now).map(|seconds| credentials.counter(seconds))
    }

    /// The responsible HSDirs of this period's descriptor, according to the consensus in `netdir`.
    pub(crate) fn hsdirs(&self, netdir: &Arc<NetDir>) -> Result<Vec<OwnedCircTarget>, PeriodError> {
        self.ring.hsdirs(netdir, self.blinded_id()).ok_or(PeriodError::HsDirs)
    }
}
