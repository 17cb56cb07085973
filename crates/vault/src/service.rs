//! The keys that a process holds for one service: the master key, or *credentials*, which are
//! derived from it and suffice to publish during a range (*window*) of time periods. The publisher
//! of descriptors asks [`ServiceKeys`] for one period's credentials, and need not know the source.
//!
//! Keys are *locked* if their file is *sealed* (encrypted) and they are not decrypted in memory.

use std::sync::Arc;
use std::time::SystemTime;

pub use rustbalance_status::KeysKind;
use tor_hscrypto::time::TimePeriod;
use zeroize::Zeroizing;

use crate::address::OnionAddress;
use crate::credentials::{Credentials, NoCredentials, Window};
use crate::file_protection::FileProtection;
use crate::key::MasterKey;
use crate::limits::CREDENTIALS_PERIODS_NEEDED;
use crate::memory::Protection;
use crate::period::{PeriodCredentials, PublicPeriod, SignError};

/// The keys of one service. `Debug` prints `[redacted]`.
#[derive(Debug)]
pub enum ServiceKeys {
    /// The master key, from which the credentials of any period can be derived.
    Master(MasterKey),
    /// Credentials that were derived elsewhere.
    Credentials(Credentials),
    /// A master key or credentials in a sealed file that is not decrypted.
    Locked(Locked),
}

/// The information that remains available while a service's keys are locked.
#[derive(Clone, Debug)]
pub struct Locked {
    /// The service's address.
    pub address: OnionAddress,
    /// Whether the sealed file holds the master key or credentials.
    pub kind: KeysKind,
    /// When the keys were locked.
    pub since: SystemTime,
    /// Whether the publisher must also drop the credentials of the periods that it is publishing
    /// now (`vault lock --all`).
    pub all: bool,
    /// Credentials that were stored outside the sealed file (`[vault] stored_periods`), or that
    /// another node has sent. The service publishes with them while the keys are locked.
    pub stored: Option<Arc<Credentials>>,
}

/// How close a service's credentials are to their expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    /// They expire within the warning time that the operator has configured.
    Soon,
    /// Fewer than [`CREDENTIALS_PERIODS_NEEDED`] periods are left.
    Near,
    /// They have expired: no new descriptor is published.
    Over,
}

impl From<MasterKey> for ServiceKeys {
    fn from(master: MasterKey) -> ServiceKeys {
        ServiceKeys::Master(master)
    }
}

impl ServiceKeys {
    /// The service's address.
    pub fn onion_address(&self) -> OnionAddress {
        match self {
            ServiceKeys::Master(master) => master.onion_address(),
            ServiceKeys::Credentials(credentials) => credentials.onion_address(),
            ServiceKeys::Locked(locked) => locked.address,
        }
    }

    /// Returns the kind of the keys; for locked keys, the kind that the sealed file holds.
    pub fn kind(&self) -> KeysKind {
        match self {
            ServiceKeys::Master(_) => KeysKind::Master,
            ServiceKeys::Credentials(_) => KeysKind::Credentials,
            ServiceKeys::Locked(locked) => locked.kind,
        }
    }

    /// Returns the keys as the contents of a plain key file; `None` if they are locked.
    pub(crate) fn contents(&self) -> Option<Zeroizing<Vec<u8>>> {
        match self {
            ServiceKeys::Master(master) => Some(master.to_tor_file_bytes()),
            ServiceKeys::Credentials(credentials) => {
                Some(Zeroizing::new(credentials.as_bytes().to_vec()))
            }
            ServiceKeys::Locked(_) => None,
        }
    }

    /// Whether the keys are locked without `--all`. Such a lock leaves the publisher its
    /// credentials for the *live* periods, which are the periods that it is publishing now.
    pub fn leaves_live(&self) -> bool {
        matches!(self, ServiceKeys::Locked(Locked { all: false, .. }))
    }

    /// Whether the keys are locked, but the service has *borrowed* credentials that last beyond
    /// `now`. Such credentials come from another node of the cluster, and are in no file.
    pub fn has_borrowed_credentials(&self, now: SystemTime) -> bool {
        let ServiceKeys::Locked(Locked { stored: Some(stored), .. }) = self else { return false };
        stored.file_protection().is_none() && stored.window().until() > now
    }

    /// Returns how the keys' file is protected on disk; `None` if they are locked or were not read
    /// from a file.
    pub fn file_protection(&self) -> Option<FileProtection> {
        match self {
            ServiceKeys::Master(master) => master.file_protection(),
            ServiceKeys::Credentials(credentials) => credentials.file_protection(),
            ServiceKeys::Locked(_) => None,
        }
    }

    /// Returns how the keys are protected in memory.
    pub fn protection(&self) -> Protection {
        match self {
            ServiceKeys::Master(master) => master.protection(),
            ServiceKeys::Credentials(credentials) => credentials.protection(),
            ServiceKeys::Locked(_) => Protection::Plain,
        }
    }

    /// Whether `other` is equivalent to these keys, so that a publisher need not switch to it.
    pub fn is_same(&self, other: &ServiceKeys) -> bool {
        match (self, other) {
            (ServiceKeys::Master(this), ServiceKeys::Master(other)) => {
                this.onion_address() == other.onion_address()
            }
            (ServiceKeys::Credentials(this), ServiceKeys::Credentials(other)) => {
                this.is_same(other)
            }
            (ServiceKeys::Locked(this), ServiceKeys::Locked(other)) => {
                let stored = |locked: &Locked| locked.stored.as_ref().map(Arc::as_ptr);
                (this.since, this.all) == (other.since, other.all) && stored(this) == stored(other)
            }
            _ => false,
        }
    }

    /// Returns the service's blinded public key and subcredential for a time period.
    ///
    /// # Errors
    /// [`SignError::Blinding`], with a chance of one in 2^250.
    pub fn public_period(&self, time_period: TimePeriod) -> Result<PublicPeriod, SignError> {
        PublicPeriod::of(self.onion_address(), time_period)
    }

    /// Returns the credentials of the time period `public`.
    ///
    /// # Errors
    /// [`NoCredentials`].
    pub fn period(&self, public: PublicPeriod) -> Result<PeriodCredentials, NoCredentials> {
        match self {
            ServiceKeys::Master(master) => Ok(master.period(public)?),
            ServiceKeys::Credentials(credentials) => credentials.period(public),
            ServiceKeys::Locked(Locked { since, stored, .. }) => {
                let period = public.time_period.interval_num();
                let stored = stored.as_ref().and_then(|stored| stored.period(public).ok());
                stored.ok_or(NoCredentials::Locked { period, since: *since })
            }
        }
    }

    /// Returns separate credentials for those periods of `window` that these keys cover; `None` if
    /// they cover none, or are locked.
    ///
    /// # Errors
    /// [`NoCredentials`].
    pub fn excerpt(&self, window: Window) -> Result<Option<Credentials>, NoCredentials> {
        match self {
            ServiceKeys::Master(master) => Ok(Some(Credentials::derive(master, window)?)),
            ServiceKeys::Credentials(credentials) => credentials.excerpt(window),
            ServiceKeys::Locked(_) => Ok(None),
        }
    }

    /// Returns when the credentials expire; for locked keys, when [`Locked::stored`] expires.
    /// `None` for the master key, which never expires, and for locked keys without stored
    /// credentials.
    pub fn until(&self) -> Option<SystemTime> {
        match self {
            ServiceKeys::Credentials(credentials) => Some(credentials.window().until()),
            ServiceKeys::Locked(locked) => {
                locked.stored.as_ref().map(|stored| stored.window().until())
            }
            ServiceKeys::Master(_) => None,
        }
    }

    /// Returns how close the credentials are to their expiry at `now`, with a message for the
    /// operator. `None` if no warning is due, and for a master key or locked keys.
    pub fn ending(&self, now: SystemTime) -> Option<(Ending, String)> {
        let ServiceKeys::Credentials(credentials) = self else { return None };
        let window = credentials.window();
        let until = window.until();
        let time_left = until.duration_since(now).unwrap_or_default();
        if time_left.is_zero() {
            return Some((Ending::Over, NoCredentials::Ended { until }.to_string()));
        }
        let time_needed = window.period_length() * CREDENTIALS_PERIODS_NEEDED;
        let ending = match time_left {
            time_left if time_left < time_needed => Ending::Near,
            time_left if time_left < credentials.warn_before() => Ending::Soon,
            _ => return None,
        };
        Some((ending, NoCredentials::Ending { until }.to_string()))
    }
}

/// Returns the number of whole days from `now` to `until`.
pub fn days_left(until: SystemTime, now: SystemTime) -> u64 {
    until.duration_since(now).unwrap_or_default().as_secs() / (24 * 3600)
}
