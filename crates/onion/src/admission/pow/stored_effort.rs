//! Stores the proof-of-work effort that a service suggests in a file, so that the effort survives a
//! reload or a restart.

use std::io;
use std::path::Path;
use std::time::Duration;

use rustbalance_types::file_version;
use serde::{Deserialize, Serialize};

use crate::limits::{POW_EFFORT_MAX, POW_STORED_SECONDS_MAX};

const FILE_NAME: &str = "effort.json";

/// The content of the file, which exists only while the effort is above 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredEffort {
    pub(super) effort: u32,
    /// The lowest effort that any descriptor with the current introduction points has suggested.
    /// Clients may still hold that descriptor in their caches.
    pub(super) held_effort_min: u32,
    /// The time of writing, in minutes since the epoch.
    pub(super) minute: u64,
    /// When the effort falls unless a flood needs it again, in minutes since the epoch.
    pub(super) until_minute: Option<u64>,
}

impl StoredEffort {
    /// Reads the file in `directory`. Returns effort 0 if the file is missing, damaged or too old.
    pub(super) fn read(directory: &Path, now_seconds: u64) -> StoredEffort {
        let text = file_version::read(&directory.join(FILE_NAME)).unwrap_or_default();
        let is_valid = |stored: &StoredEffort| {
            stored.effort <= POW_EFFORT_MAX
                && stored.minute.abs_diff(now_seconds / 60) <= POW_STORED_SECONDS_MAX / 60
        };
        serde_json::from_slice(&text).ok().filter(is_valid).unwrap_or_default()
    }

    /// Returns how long the effort is still held, if the file says so.
    pub(super) fn time_left(&self, now_seconds: u64) -> Option<Duration> {
        Some(Duration::from_secs(self.until_minute?.saturating_mul(60).saturating_sub(now_seconds)))
    }

    /// Writes the file, or removes it for effort 0.
    pub(super) fn write(&self, directory: &Path) -> io::Result<()> {
        let path = directory.join(FILE_NAME);
        match self.effort {
            0 => file_version::remove(&path),
            _ => file_version::replace(&path, &serde_json::to_vec(self)?),
        }
    }
}
