//! Gets the Tor directory while another process holds the lock on the directory cache.
//! [`TorStack::bootstrap`] calls this module.
//!
//! This process can only read such a cache, which usually has all documents. If some are missing,
//! they are downloaded, and kept in memory until this process has the lock. If that download
//! stalls, the bootstrap fails.
//!
//! The download uses only the links that were inherited from the other process. Without a
//! directory, the stack's own guard manager cannot tell which of its samples is in use, and could
//! dial another relay, or a guard of another stack. So the download has a guard manager of its own,
//! which has no guards, and the inherited links' relays as its fallback directories.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustbalance_link::{CoreRuntime, connect_attempts, open_links};
use rustbalance_runtime as runtime;
use rustbalance_types::clock;
use tor_chanmgr::ChanMgr;
use tor_circmgr::CircMgr;
use tor_dircommon::fallback::FallbackList;
use tor_dirmgr::FallbackDir;
use tor_guardmgr::bridge::BridgeConfig;
use tor_guardmgr::{GuardMgr, GuardMgrConfig};
use tor_linkspec::{HasAddrs as _, HasRelayIds as _, OwnedChanTarget};
use tor_netdir::{NetDirProvider as _, Timeliness};

use super::TorStack;
use crate::config::ArtiSettings;
use crate::directory::Directory;
use crate::directory::downloads::Downloads;
use crate::error::{StackError, cannot};
use crate::stored_files::EmptyStorage;
use crate::{limits, network};

/// How often the progress of the download is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(limits::LOCKED_CACHE_POLL_MS);

/// The settings and relays with which the missing documents are downloaded.
pub(super) struct LockedCacheDownload {
    settings: ArtiSettings,
    /// The relays of the inherited links; empty if the links could not be passed.
    relays: FallbackRelays,
}

/// The configuration of a guard manager that has only fallback directories.
struct FallbackRelays(FallbackList);

/// Why a download was given up.
#[derive(Debug, thiserror::Error)]
enum DownloadError {
    #[error("{0}")]
    Unreachable(String),
    #[error(
        "the relays have sent nothing usable for {} s, for an unknown reason",
        limits::LOCKED_CACHE_STALL_SECONDS_MAX
    )]
    Stalled,
    #[error("the download has not ended within {} s", limits::LOCKED_CACHE_SECONDS_MAX)]
    TooSlow,
}

/// Decides when a download has stalled.
struct DownloadProgress {
    begun: Instant,
    /// When the download last made progress, and the bytes that the links had received by then.
    advanced_at: Instant,
    bytes: u64,
}

impl LockedCacheDownload {
    /// `inherited` are the relays of the first stack's inherited links.
    pub(super) fn new(
        settings: &ArtiSettings,
        inherited: &[OwnedChanTarget],
    ) -> LockedCacheDownload {
        let fallback = |relay: &OwnedChanTarget| {
            let mut fallback = FallbackDir::builder();
            fallback.rsa_identity(*relay.rsa_identity()?).ed_identity(*relay.ed_identity()?);
            fallback.orports().extend(relay.addrs());
            fallback.build().ok()
        };
        let relays = FallbackRelays(inherited.iter().filter_map(fallback).into());
        LockedCacheDownload { settings: settings.clone(), relays }
    }

    /// Returns a circuit manager that uses only the inherited links; `None` without such links.
    fn circuits(
        &self,
        links: &Arc<ChanMgr<CoreRuntime>>,
    ) -> Result<Option<Arc<CircMgr<CoreRuntime>>>, StackError> {
        if self.relays.0.is_empty() {
            return Ok(None);
        }
        let storage = EmptyStorage::default();
        let guards = GuardMgr::new(CoreRuntime, storage.clone(), &self.relays)
            .map_err(cannot("start a guard manager for the download"))?;
        let config = self.settings.config();
        let circuits = CircMgr::new(config, storage, &CoreRuntime, Arc::clone(links), &guards)
            .map_err(cannot("start a circuit manager for the download"))?;
        Ok(Some(Arc::new(circuits)))
    }
}

impl TorStack {
    /// Fetch what the locked cache lacks. If that fails and the other process has ended, the
    /// downloads go on as in any start.
    ///
    /// # Errors
    /// When no usable directory can be had, and the other process still runs.
    pub(super) async fn complete_locked_cache(
        &self,
        downloads: &Downloads,
        download: &LockedCacheDownload,
    ) -> Result<(), StackError> {
        let directory = &downloads.directory;
        if directory.is_complete() {
            return Ok(());
        }
        tracing::info!("the old process's cache lacks a part of the Tor directory: fetching it");
        let circuits = download.circuits(&self.managers.chanmgr)?;
        downloads.use_circuits(circuits.or_else(|| Some(Arc::clone(&self.managers.circmgr))));
        let Err(problem) = wait_until_complete(directory).await else { return Ok(()) };
        if directory.netdir(Timeliness::Timely).is_ok() {
            tracing::warn!("the Tor directory is usable, but incomplete: {problem}");
            return Ok(());
        }
        if self.managers.state.take_lock().await {
            downloads.use_circuits(None);
            return Ok(());
        }
        let problem =
            format!("the old process's cache lacks it, and {problem}. The old process goes on");
        Err(StackError::Bootstrap { problem })
    }
}

async fn wait_until_complete(directory: &Directory) -> Result<(), DownloadError> {
    let mut progress = DownloadProgress::new(received_bytes(), clock::now());
    while !directory.is_complete() {
        if let Some(problem) = progress.check(received_bytes(), clock::now()) {
            let failures = connect_attempts().failures;
            return Err(network::unreachable(failures).map_or(problem, DownloadError::Unreachable));
        }
        runtime::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the bytes that this process has received on its open links.
fn received_bytes() -> u64 {
    open_links().iter().map(|link| link.bytes_in.load(Ordering::Relaxed)).sum()
}

impl DownloadProgress {
    fn new(bytes: u64, now: Instant) -> DownloadProgress {
        DownloadProgress { begun: now, advanced_at: now, bytes }
    }

    /// Record that the open links have received `bytes` in all. Returns the reason to give up, if
    /// there is one.
    fn check(&mut self, bytes: u64, now: Instant) -> Option<DownloadError> {
        // The sum falls when a link closes.
        self.bytes = self.bytes.min(bytes);
        if bytes - self.bytes >= limits::LOCKED_CACHE_PROGRESS_BYTES_MIN {
            self.advanced_at = now;
            self.bytes = bytes;
        }
        let stall_max = limits::LOCKED_CACHE_STALL_SECONDS_MAX;
        let total_max = limits::LOCKED_CACHE_SECONDS_MAX;
        if now.duration_since(self.advanced_at).as_secs() >= stall_max {
            Some(DownloadError::Stalled)
        } else if now.duration_since(self.begun).as_secs() >= total_max {
            Some(DownloadError::TooSlow)
        } else {
            None
        }
    }
}

impl AsRef<FallbackList> for FallbackRelays {
    fn as_ref(&self) -> &FallbackList {
        &self.0
    }
}

impl AsRef<[BridgeConfig]> for FallbackRelays {
    fn as_ref(&self) -> &[BridgeConfig] {
        &[]
    }
}

impl GuardMgrConfig for FallbackRelays {
    fn bridges_enabled(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_types::clock;

    use super::{DownloadError, DownloadProgress, Duration};

    /// Returns the second in which a download is given up, and the reason. `bytes` gives the bytes
    /// that the open links have received by each second.
    fn end(bytes: impl Fn(u64) -> u64) -> (u64, DownloadError) {
        let start = clock::now();
        let mut progress = DownloadProgress::new(bytes(0), start);
        let check = |second| {
            Some((second, progress.check(bytes(second), start + Duration::from_secs(second))?))
        };
        (0..1_000).find_map(check).expect("every download has a time limit")
    }

    #[test]
    fn a_download_is_given_up_when_it_stalls_and_not_while_it_is_merely_slow() {
        // A padding cell in each second is no progress.
        assert_eq!(end(|second| 536 * second).0, 15);
        assert_eq!(end(|second| 100_000 * second.min(40)).0, 55);
        // A link closes in second 100.
        let (second, reason) = end(|second| 10_000 * (second % 100));
        assert!(second == 300 && matches!(reason, DownloadError::TooSlow), "{second}: {reason}");
    }
}
