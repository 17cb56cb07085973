//! Reads the introduction points of a managed C tor daemon from the text of its descriptor, so that
//! the publisher can merge them into ours. *Managed* means that this process starts and controls
//! the daemon. The daemon does not publish its own descriptor.
//!
//! The keys that decrypt the descriptor depend on its time period. That is usually a *live* period,
//! one that our consensus has parameters for. While the daemon's consensus differs from ours, it
//! may be the period before or after, so those are tried too. The crate `node` calls this
//! module.

use std::num::NonZeroU8;
use std::time::SystemTime;

use rustbalance_tor::TorStack;
use rustbalance_types::clock;
use rustbalance_vault::OnionAddress;
use tor_checkable::Timebound as _;
use tor_hscrypto::time::TimePeriod;
use tor_netdir::{NetDir, Timeliness};
use tor_netdoc::doc::hsdesc::{HsDesc, IntroPointDesc};

use super::foreign::ForeignKeys;
use crate::descriptor::offered_congestion_control;
use crate::limits;

/// Why a daemon's descriptor cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ManagedError {
    /// There is no Tor directory yet, so the time periods are unknown.
    #[error("no Tor directory yet")]
    NoDirectory,
    /// The address is invalid.
    #[error("the daemon has no address of its own")]
    Address,
    /// The text is not a descriptor of the daemon for any live or neighbouring period.
    #[error("the daemon's descriptor cannot be read: {0}")]
    Descriptor(String),
}

/// The contents of a daemon's descriptor.
#[derive(Clone, Debug, Default)]
pub struct ManagedPoints {
    /// The daemon's introduction points.
    pub points: Vec<IntroPointDesc>,
    /// The SENDME increment (`cc_sendme_inc`), if the descriptor offers congestion control.
    pub congestion_control: Option<NonZeroU8>,
}

/// Reads the descriptors of one daemon.
#[derive(Default)]
pub struct ManagedReader {
    /// The daemon's address, and the keys that decrypted its last descriptor. They usually decrypt
    /// the next descriptor too.
    last_keys: Option<(OnionAddress, ForeignKeys)>,
}

impl ManagedReader {
    /// Returns the points in `text`, a descriptor of the daemon whose own onion address is
    /// `address` (without `.onion`). The list is empty while the daemon has no points.
    ///
    /// # Errors
    /// [`ManagedError`].
    pub fn read(
        &mut self,
        address: &str,
        text: &str,
        stack: &TorStack,
    ) -> Result<ManagedPoints, ManagedError> {
        // An outdated directory is enough to determine the neighbouring periods.
        let netdir = stack.directory().netdir(Timeliness::Unchecked);
        let netdir = netdir.map_err(|_| ManagedError::NoDirectory)?;
        let address: OnionAddress =
            format!("{address}.onion").parse().map_err(|_| ManagedError::Address)?;
        self.read_in_periods(address, text, &candidate_periods(&netdir), clock::wall())
    }

    /// Reads a descriptor whose time period is unknown: tries the keys that worked last, then the
    /// keys of each of `periods`.
    pub(crate) fn read_in_periods(
        &mut self,
        address: OnionAddress,
        text: &str,
        periods: &[TimePeriod],
        now: SystemTime,
    ) -> Result<ManagedPoints, ManagedError> {
        if let Some((last_address, keys)) = &self.last_keys
            && *last_address == address
            && let Ok(points) = read_points(keys, text, now)
        {
            return Ok(points);
        }
        let mut error = ManagedError::Address;
        for period in periods {
            let keys = ForeignKeys::derive(address, *period).map_err(|_| ManagedError::Address)?;
            match read_points(&keys, text, now) {
                Ok(points) => {
                    self.last_keys = Some((address, keys));
                    return Ok(points);
                }
                Err(reason) => error = reason,
            }
        }
        Err(error)
    }
}

/// Verifies and decrypts the descriptor in `text`, and returns its contents.
fn read_points(
    keys: &ForeignKeys,
    text: &str,
    now: SystemTime,
) -> Result<ManagedPoints, ManagedError> {
    let descriptor = HsDesc::parse_decrypt_validate(text, &keys.blinded, &keys.subcredential, None)
        .map_err(|error| ManagedError::Descriptor(error.to_string()))?
        .if_valid_at(&now)
        .map_err(|error| ManagedError::Descriptor(error.to_string()))?;
    let mut points = descriptor.intro_points().to_vec();
    points.truncate(usize::from(limits::INTRO_POINTS_MAX));
    let congestion_control = offered_congestion_control(&descriptor);
    Ok(ManagedPoints { points, congestion_control })
}

/// The live periods and their neighbours.
fn candidate_periods(netdir: &NetDir) -> Vec<TimePeriod> {
    let live = netdir.hs_all_time_periods();
    let mut periods: Vec<TimePeriod> = live.iter().map(|params| params.time_period()).collect();
    for period in periods.clone() {
        for neighbour in [period.prev(), period.next()].into_iter().flatten() {
            if !periods.contains(&neighbour) {
                periods.push(neighbour);
            }
        }
    }
    periods
}
