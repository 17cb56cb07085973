//! What a process has of a service's keys: the master key, or credentials for a window of periods.
//! The publisher gets the credentials of a period from either, and cannot tell them apart.

use std::sync::Arc;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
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
    /// The master key: credentials for every period.
    Master(MasterKey),
    /// Credentials that were derived elsewhere.
    Credentials(Credentials),
    /// Either of these, which is sealed and not open.
    Locked(Locked),
}

/// What is known of keys that are locked.
#[derive(Clone, Debug)]
pub struct Locked {
    /// The service's address.
    pub address: OnionAddress,
    /// What is sealed.
    pub kind: KeysKind,
    /// Since when.
    pub since: SystemTime,
    /// Whether the credentials of periods that are published now are dropped as well.
    pub all: bool,
    /// Credentials that were kept outside of what is sealed, to publish with meanwhile.
    pub stored: Option<Arc<Credentials>>,
}

/// What a process has of a service's keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeysKind {
    /// The master key.
    #[default]
    Master,
    /// Credentials for a window of time periods.
    Credentials,
}

/// How near the end of the credentials is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    /// The operator wanted to be told from now on.
    Soon,
    /// Fewer than [`CREDENTIALS_PERIODS_NEEDED`] periods are left.
    Near,
    /// It is over: nothing new is published.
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

    /// What there is, or would be if it were not locked.
    pub fn kind(&self) -> KeysKind {
        match self {
            ServiceKeys::Master(_) => KeysKind::Master,
            ServiceKeys::Credentials(_) => KeysKind::Credentials,
            ServiceKeys::Locked(locked) => locked.kind,
        }
    }

    /// The contents of a file of them; `None` where they are locked.
    pub(crate) fn contents(&self) -> Option<Zeroizing<Vec<u8>>> {
        match self {
            ServiceKeys::Master(master) => Some(master.to_tor_file_bytes()),
            ServiceKeys::Credentials(credentials) => {
                Some(Zeroizing::new(credentials.as_bytes().to_vec()))
            }
            ServiceKeys::Locked(_) => None,
        }
    }

    /// Whether a publisher goes on with the credentials that it has of the periods that are live.
    pub fn leaves_live(&self) -> bool {
        matches!(self, ServiceKeys::Locked(Locked { all: false, .. }))
    }

    /// What protects the file that they were read from; `None` for a key that was made here.
    pub fn guard(&self) -> Option<FileProtection> {
        match self {
            ServiceKeys::Master(master) => master.guard(),
            ServiceKeys::Credentials(credentials) => credentials.guard(),
            ServiceKeys::Locked(_) => None,
        }
    }

    /// What keeps others from the keys in memory.
    pub fn protection(&self) -> Protection {
        match self {
            ServiceKeys::Master(master) => master.protection(),
            ServiceKeys::Credentials(credentials) => credentials.protection(),
            ServiceKeys::Locked(_) => Protection::Plain,
        }
    }

    /// Whether a publisher would get nothing new from `other`.
    pub fn is_same(&self, other: &ServiceKeys) -> bool {
        match (self, other) {
            (ServiceKeys::Master(one), ServiceKeys::Master(other)) => {
                one.onion_address() == other.onion_address()
            }
            (ServiceKeys::Credentials(one), ServiceKeys::Credentials(other)) => one.is_same(other),
            (ServiceKeys::Locked(one), ServiceKeys::Locked(other)) => {
                let stored = |locked: &Locked| locked.stored.as_ref().map(Arc::as_ptr);
                (one.since, one.all) == (other.since, other.all) && stored(one) == stored(other)
            }
            _ => false,
        }
    }

    /// The public half of a period.
    ///
    /// # Errors
    /// [`SignError::Blinding`], with a chance of one in 2^250.
    pub fn public_period(&self, time_period: TimePeriod) -> Result<PublicPeriod, SignError> {
        PublicPeriod::of(self.onion_address(), time_period)
    }

    /// The credentials of a period.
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

    /// Credentials of these periods, as far as there are any, to be kept apart from the keys.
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

    /// When the credentials end: of locked keys, those that were kept apart. The master key has no
    /// end.
    pub fn until(&self) -> Option<SystemTime> {
        match self {
            ServiceKeys::Credentials(credentials) => Some(credentials.window().until()),
            ServiceKeys::Locked(locked) => {
                locked.stored.as_ref().map(|stored| stored.window().until())
            }
            ServiceKeys::Master(_) => None,
        }
    }

    /// How near their end is at `now`, and a sentence on it for the operator.
    pub fn ending(&self, now: SystemTime) -> Option<(Ending, String)> {
        let ServiceKeys::Credentials(credentials) = self else { return None };
        let window = credentials.window();
        let until = window.until();
        let left = until.duration_since(now).unwrap_or_default();
        if left.is_zero() {
            return Some((Ending::Over, NoCredentials::Ended { until }.to_string()));
        }
        let near = window.period_length() * CREDENTIALS_PERIODS_NEEDED;
        let ending = match left {
            left if left < near => Ending::Near,
            left if left < credentials.warn_before() => Ending::Soon,
            _ => return None,
        };
        Some((ending, NoCredentials::Ending { until }.to_string()))
    }
}

/// Whole days until `until`.
pub fn days_left(until: SystemTime, now: SystemTime) -> u64 {
    until.duration_since(now).unwrap_or_default().as_secs() / (24 * 3600)
}
