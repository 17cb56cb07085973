//! Builds and parses a *credentials* file. It holds the keys and certificate signatures for a
//! *window*, a range of consecutive time periods. With it a node can publish descriptors in those
//! periods without the master key. `rustbalance key derive` writes the file on the machine that has
//! the master key, and needs no network.
//!
//! Version 1 of the file; numbers are big-endian:
//!
//! | bytes | content |
//! |---|---|
//! | 24 | `rustbalance credentials` and a line feed |
//! | 4 | version |
//! | 32 | public identity key, which is the onion address |
//! | 4, 4 | length of a time period in minutes; start of period 0, in seconds after 1970 |
//! | 8, 4 | number of the first period; count of periods |
//! | varies | one block for each period |
//! | 32 | SHA3-256 of everything before |
//!
//! A period's descriptor signing key has several certificates, one for each hour at which a
//! certificate may expire ([`expiry_hours`]). The period's block holds:
//!
//! | bytes | content |
//! |---|---|
//! | 32, 32 | seed of the descriptor signing key; key of the revision counters |
//! | 64 for each certificate | the certificate's signature |
//!
//! The rest of each certificate can be computed from the file. So can the period's blinded key and
//! subcredential. The digest at the end only detects damage.
//! Against other users, the file is protected in the same way as a key file ([`crate::file`]).

use std::fmt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use digest::Digest as _;
use rustbalance_types::clock::rfc3339;
use rustbalance_types::redact::REDACTED;
use tor_hscrypto::time::TimePeriod;
use tor_llcrypto::d::Sha3_256;
use zeroize::Zeroizing;

use crate::address::OnionAddress;
use crate::error::{CredentialsError, KeyError};
use crate::file;
use crate::file_protection::FileProtection;
use crate::format::CREDENTIALS_MAGIC;
use crate::key::MasterKey;
use crate::limits::{
    CREDENTIALS_PERIODS_MAX, CREDENTIALS_WARN_DAYS_DEFAULT, PERIOD_MINUTES_MAX, PERIOD_MINUTES_MIN,
};
use crate::memory::{Protection, SecretSlice};
use crate::period::{PeriodCredentials, PublicPeriod, SignError, SignatureBytes, expiry_hours};

/// The version that is read and written.
const VERSION: u32 = 1;

const HEADER_BYTES: usize = 80;

/// Bytes of the digest at the end.
const DIGEST_BYTES: usize = 32;

/// Bytes of the two keys that precede each period's signatures.
const KEYS_BYTES: usize = 64;

/// Why there are no credentials for a period.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoCredentials {
    /// The last period of the credentials is over.
    #[error("the credentials ended at {until}: {RENEW}", until = rfc3339(*.until))]
    Ended {
        /// The end of the last period.
        until: SystemTime,
    },
    /// The last period of the credentials ends soon.
    #[error("the credentials end at {until}: {RENEW}", until = rfc3339(*.until))]
    Ending {
        /// The end of the last period.
        until: SystemTime,
    },
    /// The first period of the credentials has not begun.
    #[error(
        "the credentials begin at {from}, after the current time period: wait, or derive others \
         with `--from`", from = rfc3339(*.from)
    )]
    NotYet {
        /// The beginning of the first period.
        from: SystemTime,
    },
    /// The network has periods of another length.
    #[error(
        "the credentials are for time periods of {ours} minutes, and the network's have {theirs}: \
         derive others with `--period-minutes {theirs}`"
    )]
    Length {
        /// The period length in the file, in minutes.
        ours: u32,
        /// The period length in the consensus, in minutes.
        theirs: u32,
    },
    /// The keys are encrypted, and have to be unlocked first.
    #[error(
        "the keys are locked since {since}, so time period {period} is not published: open them \
         with `rustbalance vault unlock`", since = rfc3339(*.since)
    )]
    Locked {
        /// Number of the period.
        period: u64,
        /// The time since which the keys have been locked.
        since: SystemTime,
    },
    /// Deriving or signing with the keys has failed.
    #[error(transparent)]
    Sign(#[from] SignError),
}

/// The advice in the errors about credentials that end.
const RENEW: &str = "derive new ones where the master key is (`rustbalance key derive`), put the \
    file in the place of the old one, and reload (SIGHUP)";

/// A range of consecutive time periods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    first: TimePeriod,
    periods: u32,
}

impl Window {
    /// Returns a window of `periods + 1` periods. The second of them contains the time `from`. The
    /// first is included because its descriptors may still be published at that time.
    /// `offset_minutes` is the start of period 0, counted from 1970. `None` if a number is out of
    /// range.
    pub fn new(
        from: SystemTime,
        periods: u32,
        period_minutes: u32,
        offset_minutes: u32,
    ) -> Option<Window> {
        if period_minutes < PERIOD_MINUTES_MIN {
            return None;
        }
        let minutes = |minutes: u32| Duration::from_secs(u64::from(minutes) * 60);
        let current = TimePeriod::new(minutes(period_minutes), from, minutes(offset_minutes));
        Window::checked(current.ok()?.prev()?, periods.checked_add(1)?)
    }

    /// Returns the window of `periods` periods from `first` on, or `None` if a number is out of
    /// range.
    fn checked(first: TimePeriod, periods: u32) -> Option<Window> {
        let window = Window { first, periods };
        let minutes = first.length().as_minutes();
        let fits = (PERIOD_MINUTES_MIN..=PERIOD_MINUTES_MAX).contains(&minutes)
            && (2..=CREDENTIALS_PERIODS_MAX + 1).contains(&periods)
            // Certificates count hours in 32 bits.
            && first.interval_num() < u64::from(u32::MAX)
            && *expiry_hours(window.last()).end() <= u64::from(u32::MAX);
        fits.then_some(window)
    }

    /// Returns the window of `first` and the `later_periods` periods that follow it.
    pub fn starting(first: TimePeriod, later_periods: u32) -> Option<Window> {
        Window::checked(first, later_periods.checked_add(1)?)
    }

    /// Returns a window with the same first period, followed by `later_periods` periods.
    pub fn lasting(self, later_periods: u32) -> Option<Window> {
        Window::starting(self.first, later_periods)
    }

    /// Returns the periods that are in both windows; `None` if there are fewer than two.
    fn intersection(self, other: Window) -> Option<Window> {
        let first = self.first_number().max(other.first_number());
        let last = self.last_number().min(other.last_number());
        let index = u32::try_from(first - self.first_number()).ok()?;
        Window::starting(self.period(index), u32::try_from(last.checked_sub(first)?).ok()?)
    }

    /// Returns the window's periods, in order.
    pub fn periods(self) -> impl Iterator<Item = TimePeriod> {
        (0..self.periods).map(move |index| self.period(index))
    }

    fn period(self, index: u32) -> TimePeriod {
        let number = self.first.interval_num() + u64::from(index);
        let minutes = self.first.length().as_minutes();
        TimePeriod::from_parts(minutes, number, self.first.epoch_offset_in_sec())
    }

    /// The number of the first period.
    pub fn first_number(self) -> u64 {
        self.first.interval_num()
    }

    fn last(self) -> TimePeriod {
        self.period(self.periods.saturating_sub(1))
    }

    /// The number of the last period.
    pub fn last_number(self) -> u64 {
        self.last().interval_num()
    }

    /// The end of the last period. After it, clients ask for descriptors that the window does not
    /// cover.
    pub fn until(self) -> SystemTime {
        self.last().range().map_or(SystemTime::UNIX_EPOCH, |range| range.end)
    }

    /// How long each period is.
    pub fn period_length(self) -> Duration {
        Duration::from_secs(u64::from(self.first.length().as_minutes()) * 60)
    }

    /// Returns the position of `period` in the window. The two may differ in their offset (the
    /// start of period 0), because key derivation does not use the offset.
    fn index(self, period: TimePeriod) -> Result<u32, NoCredentials> {
        let ours = self.first.length().as_minutes();
        let theirs = period.length().as_minutes();
        if ours != theirs {
            return Err(NoCredentials::Length { ours, theirs });
        }
        let begin = || self.first.range().map_or(SystemTime::UNIX_EPOCH, |range| range.start);
        let position = period.interval_num().checked_sub(self.first_number());
        let position = position.ok_or_else(|| NoCredentials::NotYet { from: begin() })?;
        let index = u32::try_from(position).ok().filter(|index| *index < self.periods);
        index.ok_or_else(|| NoCredentials::Ended { until: self.until() })
    }

    /// The size of one period's keys and signatures in the file.
    fn period_bytes(self, period: TimePeriod) -> usize {
        let hours = expiry_hours(period);
        let count = usize::try_from(hours.end() - hours.start() + 1).unwrap_or(usize::MAX);
        KEYS_BYTES.saturating_add(count.saturating_mul(size_of::<SignatureBytes>()))
    }

    fn file_bytes(self) -> usize {
        let periods = self.periods().map(|period| self.period_bytes(period));
        periods.fold(HEADER_BYTES + DIGEST_BYTES, usize::saturating_add)
    }
}

/// The credentials of a window of periods. `Debug` prints `[redacted]`.
pub struct Credentials {
    address: OnionAddress,
    window: Window,
    /// The file's validated contents. There is no other copy of them in memory.
    bytes: SecretSlice,
    /// How the file is protected from other users, if the credentials were read from a file.
    file_protection: Option<FileProtection>,
    /// How long before the credentials end the operator is warned.
    warn_before: Duration,
}

const WARN_BEFORE_DEFAULT: Duration =
    Duration::from_secs(CREDENTIALS_WARN_DAYS_DEFAULT * 24 * 3600);

impl Credentials {
    /// Derive the credentials for the periods of `window` from the master key.
    ///
    /// # Errors
    /// [`SignError`], with a chance of one in 2^250.
    pub fn derive(master: &MasterKey, window: Window) -> Result<Credentials, SignError> {
        Credentials::collect(master.onion_address(), window, |public| master.period(public))
    }

    /// Returns a copy with only the periods that are also in `window`. Returns `None` if the copy
    /// would have fewer than two periods.
    ///
    /// # Errors
    /// [`NoCredentials`], if the file is damaged.
    pub fn excerpt(&self, window: Window) -> Result<Option<Credentials>, NoCredentials> {
        let common = self.window.intersection(window);
        let collect =
            |window| Credentials::collect(self.address, window, |public| self.period(public));
        common.map(collect).transpose()
    }

    /// Build the file's contents, calling `credentials_for` for each period of `window`.
    fn collect<E: From<SignError>>(
        address: OnionAddress,
        window: Window,
        credentials_for: impl Fn(PublicPeriod) -> Result<PeriodCredentials, E>,
    ) -> Result<Credentials, E> {
        // The buffer is never reallocated, so no unwiped copy stays in memory.
        let mut bytes = Zeroizing::new(Vec::with_capacity(window.file_bytes()));
        bytes.extend_from_slice(CREDENTIALS_MAGIC);
        bytes.extend_from_slice(&VERSION.to_be_bytes());
        bytes.extend_from_slice(address.public_key());
        bytes.extend_from_slice(&window.first.length().as_minutes().to_be_bytes());
        bytes.extend_from_slice(&window.first.epoch_offset_in_sec().to_be_bytes());
        bytes.extend_from_slice(&window.first_number().to_be_bytes());
        bytes.extend_from_slice(&window.periods.to_be_bytes());
        for period in window.periods() {
            let credentials = credentials_for(PublicPeriod::of(address, period)?)?;
            let (signing, counter_key, signatures) = credentials.parts();
            bytes.extend_from_slice(signing);
            bytes.extend_from_slice(counter_key);
            signatures.iter().for_each(|signature| bytes.extend_from_slice(signature));
        }
        let digest = Sha3_256::digest(&*bytes);
        bytes.extend_from_slice(&digest);
        Ok(Credentials::new(address, window, bytes))
    }

    /// Parse `bytes`, which were read from the file at `path`. The path is used only in the error.
    ///
    /// # Errors
    /// [`KeyError::Credentials`].
    pub fn parse(
        path: &Path,
        bytes: Zeroizing<Vec<u8>>,
        file_protection: FileProtection,
    ) -> Result<Credentials, KeyError> {
        let credentials = Credentials::from_bytes(bytes)
            .map_err(|source| KeyError::Credentials { path: path.to_owned(), source })?;
        Ok(Credentials { file_protection: Some(file_protection), ..credentials })
    }

    /// Parse the contents of a credentials file.
    ///
    /// # Errors
    /// [`CredentialsError`].
    pub fn from_bytes(bytes: Zeroizing<Vec<u8>>) -> Result<Credentials, CredentialsError> {
        let Some(rest) = bytes.strip_prefix(CREDENTIALS_MAGIC) else {
            return Err(CredentialsError::Unknown);
        };
        let cut_off = CredentialsError::Damaged("the file is cut off");
        // Check the version first: in another version the rest may have another layout.
        let version = rest.first_chunk().ok_or_else(|| cut_off.clone())?;
        match u32::from_be_bytes(*version) {
            VERSION => {}
            0 => return Err(CredentialsError::Damaged("it has no version")),
            later => return Err(CredentialsError::Later(later)),
        }
        let header = bytes.first_chunk::<HEADER_BYTES>().ok_or_else(|| cut_off.clone())?;
        // Reads the 32-bit number at a byte position; see the table at the top of this file.
        let number = |at: usize| {
            let bytes = header[at..].first_chunk().expect("it is within the header");
            u32::from_be_bytes(*bytes)
        };
        let minutes = number(60);
        let offset = number(64);
        let first = u64::from(number(68)) << 32 | u64::from(number(72));
        let periods = number(76);
        let out_of_range = CredentialsError::Damaged("a number is out of range");
        if minutes > PERIOD_MINUTES_MAX || first >= u64::from(u32::MAX) {
            return Err(out_of_range);
        }
        let first = TimePeriod::from_parts(minutes, first, offset);
        let window = Window::checked(first, periods).ok_or(out_of_range)?;
        match bytes.len().cmp(&window.file_bytes()) {
            std::cmp::Ordering::Less => return Err(cut_off),
            std::cmp::Ordering::Greater => {
                return Err(CredentialsError::Damaged("there are bytes after its end"));
            }
            std::cmp::Ordering::Equal => {}
        }
        let (contents, digest) = bytes.split_at(bytes.len() - DIGEST_BYTES);
        if Sha3_256::digest(contents).as_slice() != digest {
            return Err(CredentialsError::Damaged("its digest does not fit its contents"));
        }
        let key: &[u8; 32] = header[28..].first_chunk().expect("it is within the header");
        let address = OnionAddress::from_public_key(*key);
        PublicPeriod::of(address, first).map_err(|_| CredentialsError::Address)?;
        Ok(Credentials::new(address, window, bytes))
    }

    fn new(address: OnionAddress, window: Window, bytes: Zeroizing<Vec<u8>>) -> Credentials {
        let bytes = SecretSlice::copied_from(&bytes);
        let warn_before = WARN_BEFORE_DEFAULT;
        Credentials { address, window, bytes, file_protection: None, warn_before }
    }

    /// How the memory that holds the credentials is protected.
    pub(crate) fn protection(&self) -> Protection {
        self.bytes.protection()
    }

    /// Set how long before the credentials end the operator is warned.
    #[must_use]
    pub(crate) fn with_warning(self, warn_before: Duration) -> Credentials {
        Credentials { warn_before, ..self }
    }

    /// How long before the credentials end the operator is warned.
    pub fn warn_before(&self) -> Duration {
        self.warn_before
    }

    /// Whether `bytes` begin like a credentials file.
    pub fn is_one(bytes: &[u8]) -> bool {
        bytes.starts_with(CREDENTIALS_MAGIC)
    }

    /// Returns the credentials in their file format.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Write the credentials to a new file with mode 0600. The file appears complete or not at all,
    /// and is synced to disk before this returns.
    ///
    /// # Errors
    /// The file exists (it is never overwritten), its directory is not safe, or the system refuses.
    pub fn create_new(&self, path: &Path) -> Result<(), KeyError> {
        file::create_new(path, &self.bytes)
    }

    /// The service's address.
    pub fn onion_address(&self) -> OnionAddress {
        self.address
    }

    /// The time periods that the credentials cover.
    pub fn window(&self) -> Window {
        self.window
    }

    /// How the credentials file is protected from other users; `None` if they were not read from a
    /// file.
    pub fn file_protection(&self) -> Option<FileProtection> {
        self.file_protection
    }

    /// Whether the master key of the address has certified the signing key of every period. The
    /// counter keys cannot be checked. Verifies about 50 signatures for each day.
    pub fn is_authentic(&self) -> bool {
        self.window.periods().all(|period| {
            let Ok(public) = PublicPeriod::of(self.address, period) else { return false };
            self.period(public).is_ok_and(|credentials| credentials.is_authentic())
        })
    }

    /// Whether both have the same contents and the same `warn_before`.
    pub(crate) fn is_same(&self, other: &Credentials) -> bool {
        // The comparison need not take constant time: the caller has both secrets.
        let digest = |file: &Credentials| file.bytes.last_chunk::<DIGEST_BYTES>().copied();
        digest(self) == digest(other) && self.warn_before == other.warn_before
    }

    /// The credentials of one period.
    ///
    /// # Errors
    /// [`NoCredentials`].
    pub(crate) fn period(&self, public: PublicPeriod) -> Result<PeriodCredentials, NoCredentials> {
        let index = self.window.index(public.time_period)?;
        let before = (0..index).map(|index| self.window.period_bytes(self.window.period(index)));
        let begin = HEADER_BYTES + before.sum::<usize>();
        let length = self.window.period_bytes(self.window.period(index));
        let bytes = &self.bytes[begin..begin + length];
        // The caller's period may have another offset (start of period 0) than the file's. Use the
        // file's: the expiry times of the stored certificates depend on the offset.
        let public = PublicPeriod { time_period: self.window.period(index), ..public };
        let (keys, signatures) = bytes.split_at(KEYS_BYTES);
        let key = |at: usize| keys[at..].first_chunk().expect("there are two keys of 32 bytes");
        let signatures = signatures.as_chunks().0.to_vec();
        Ok(PeriodCredentials::from_parts(public, key(0), key(32), signatures))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Credentials({REDACTED})")
    }
}
