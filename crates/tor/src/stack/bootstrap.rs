//! Fetches the first stack's directory, reports the progress of that, and keeps the directory
//! current. The control core runs these functions.

use std::time::{Duration, Instant, SystemTime};

use futures::StreamExt as _;
use rustbalance_link::{connect_attempts, open_links};
use rustbalance_runtime as runtime;
use rustbalance_types::clock;
use tor_dirmgr::DirProvider;
use tor_netdir::Timeliness;

use super::TorStack;
use crate::config::report;
use crate::directory::Directory;
use crate::error::StackError;
use crate::limits;
use crate::network::{self, DirectoryReport, StallWatch};

/// The progress of the bootstrap, for display.
#[derive(Clone, Debug, PartialEq)]
pub struct BootstrapProgress {
    /// 0.0 to 1.0.
    pub fraction: f32,
    /// A description of the current step.
    pub text: String,
    /// Why the bootstrap does not advance.
    pub trouble: Option<String>,
    /// The time by which the download will be tried again.
    pub next_try: SystemTime,
}

/// The times of the newest consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsensusTimes {
    /// When the consensus was made.
    pub valid_after: SystemTime,
    /// When it expires. arti goes on using it for three days.
    pub valid_until: SystemTime,
    /// The end of the last time period whose HSDirs follow from this consensus.
    pub periods_end: SystemTime,
}

/// How often a download is retried while there is no directory.
const NETWORK_RETRY: Duration = Duration::from_secs(limits::NETWORK_RETRY_SECONDS);
/// How often a new consensus is asked for while the last one has expired but is still usable.
const DIRECTORY_RENEW: Duration = Duration::from_secs(limits::DIRECTORY_RENEW_SECONDS);
/// Longest time from one replacement of arti's directory manager to the next.
const DIRECTORY_RENEW_MAX: Duration = Duration::from_secs(limits::DIRECTORY_RENEW_SECONDS_MAX);
/// How often the failures of connections are read during a bootstrap.
const NETWORK_POLL: Duration = Duration::from_millis(limits::NETWORK_POLL_MS);
/// How often the wall clock is checked for a step.
const CLOCK_POLL: Duration = Duration::from_secs(limits::DIRECTORY_POLL_SECONDS);

impl TorStack {
    /// Fetch a directory that circuits can be built with, however long it takes. Cancel by
    /// dropping.
    ///
    /// # Errors
    /// When a local problem prevents the download. While another process locks the cache, also when
    /// the download stalls.
    pub async fn bootstrap(&self) -> Result<(), StackError> {
        let Some(fetcher) = &self.fetcher else { return Ok(()) };
        if let Some(download) = &self.locked_cache_download
            && self.bootstrap_from_locked_cache(fetcher, download).await?
        {
            return Ok(());
        }
        loop {
            let manager = fetcher.manager();
            let result = tokio::select! {
                biased;
                result = fetcher.bootstrap(&manager) => result,
                () = follow_clock_step(fetcher) => {
                    fetcher.restart_manager()?;
                    continue;
                }
            };
            match result {
                Ok(()) if self.directory.netdir(Timeliness::Unchecked).is_ok() => return Ok(()),
                // arti gives up at the first document that it cannot store.
                Err(tor_dirmgr::Error::CantAdvanceState) if fetcher.has_unwritable_cache() => {
                    fetcher.use_empty_cache()?;
                }
                // It also gives up when the network is down for long enough: try again.
                Ok(()) | Err(tor_dirmgr::Error::CantAdvanceState) => {
                    runtime::sleep(NETWORK_RETRY).await;
                }
                Err(error) => {
                    if !fetcher.discard_permanent_cache(&error) {
                        return Err(StackError::Bootstrap { problem: report(&error) });
                    }
                    fetcher.use_empty_cache()?;
                }
            }
        }
    }

    /// Call `on_progress` with each step of the bootstrap and any problem, for as long as the
    /// future is polled.
    pub async fn watch_bootstrap(&self, mut on_progress: impl FnMut(BootstrapProgress)) {
        let Some(fetcher) = &self.fetcher else { return std::future::pending().await };
        let mut managers = fetcher.watch_manager();
        let mut directories = fetcher.manager().bootstrap_events();
        let mut links = self.managers.chanmgr.bootstrap_events();
        let mut directory = None;
        let mut reported = DirectoryReport::default();
        let mut stall = StallWatch::new(clock::now());
        let mut refused_at = None;
        // Uses the monotonic clock, because the system time may be changed.
        let mut retry_at = clock::now() + NETWORK_RETRY;
        loop {
            tokio::select! {
                Some(status) = directories.next() => directory = Some(status),
                Ok(()) = managers.changed() => directories = fetcher.manager().bootstrap_events(),
                Some(status) = links.next() => reported.links = status.blockage(),
                // The counters of connections send no events, so they are polled.
                () = runtime::sleep(NETWORK_POLL) => {}
            }
            let now = clock::wall();
            if retry_at <= clock::now() {
                self.retry_directory();
                retry_at = clock::now() + NETWORK_RETRY;
            }
            let next_try = now + retry_at.saturating_duration_since(clock::now());
            let Some(directory) = &directory else { continue };
            reported.clock = fetcher.blame.clock_error();
            reported.directory = directory.blockage(now);
            let fraction = directory.frac_at(now);
            stall.note_progress(fraction, clock::now());
            let open = open_links();
            refused_at =
                open.iter().map(|link| link.first_hop().refused_at).fold(refused_at, Ord::max);
            let attempts = connect_attempts();
            // The new process of an upgrade has links that it has not dialled.
            let dials = attempts.connected_total + attempts.failed_total + open.len() as u64;
            reported.stall = stall.cause(dials, refused_at, clock::now());
            let trouble = network::why_no_directory(attempts.failures, &reported);
            let text = directory.to_string();
            on_progress(BootstrapProgress { fraction, text, trouble, next_try });
        }
    }

    /// Returns the times of the newest consensus; `None` without a directory.
    pub fn consensus_times(&self) -> Option<ConsensusTimes> {
        let netdir = self.directory.netdir(Timeliness::Unchecked).ok()?;
        let periods = netdir.hs_all_time_periods();
        let ends = periods.iter().filter_map(|period| Some(period.time_period().range().ok()?.end));
        Some(ConsensusTimes {
            valid_after: netdir.lifetime().valid_after(),
            valid_until: netdir.lifetime().valid_until(),
            periods_end: ends.max()?,
        })
    }

    /// Make arti retry a directory download now. arti's own retry delay doubles without a bound, so
    /// after a long outage it could sleep for hours although the network is back.
    fn retry_directory(&self) {
        let manager = self.fetcher.as_ref().map(|fetcher| fetcher.manager());
        if let Some(task) = manager.as_ref().and_then(DirProvider::download_task_handle) {
            task.fire();
        }
    }

    /// Keep the directory current, for as long as the future is polled. While the consensus has
    /// expired, make arti retry the download. If that does not help, replace arti's directory
    /// manager. Also replace it if its cache would not serve the next process.
    pub async fn keep_directory(&self) {
        let Some(fetcher) = &self.fetcher else { return std::future::pending().await };
        let follow_clock = async {
            // Until there is a directory, the bootstrap follows the clock.
            while self.directory.netdir(Timeliness::Unchecked).is_err() {
                runtime::sleep_aligned(CLOCK_POLL).await;
            }
            loop {
                follow_clock_step(fetcher).await;
                self.retry_directory();
            }
        };
        tokio::join!(follow_clock, self.renew_directory(fetcher));
    }

    async fn renew_directory(&self, fetcher: &Directory) {
        let netdir = |timeliness| self.directory.netdir(timeliness).ok();
        // When this task last made arti retry the download.
        let mut asked_at: Option<Instant> = None;
        // When the consensus was first seen expired. The manager is replaced `replace_after` later.
        let mut expired_at = None;
        let mut replace_after = DIRECTORY_RENEW * 3;
        // When the manager was last replaced. It needs some time to fill an incomplete cache.
        let mut replaced_at: Option<Instant> = None;
        loop {
            // Check periodically, and at once when this process gets the lock on the state.
            let _ = runtime::timeout(NETWORK_RETRY, self.managers.state.wait_for_new_lock()).await;
            let Some(newest) = netdir(Timeliness::Unchecked) else { continue };
            let has_expired = newest.lifetime().valid_until() < clock::wall();
            let is_usable = netdir(Timeliness::Timely).is_some();
            if !has_expired {
                asked_at = None;
                expired_at = None;
                replace_after = DIRECTORY_RENEW * 3;
            }
            let is_retry_due = asked_at.is_none_or(|at| clock::since(at) >= DIRECTORY_RENEW);
            if !is_usable || (has_expired && is_retry_due) {
                asked_at = Some(clock::now());
                self.retry_directory();
            }
            let mut time_since_expiry = || clock::since(*expired_at.get_or_insert_with(clock::now));
            let is_overdue = has_expired
                && (fetcher.has_unwritable_cache() || time_since_expiry() >= replace_after);
            let may_refill = replaced_at.is_none_or(|at| clock::since(at) >= DIRECTORY_RENEW);
            if is_overdue
                || fetcher.can_return_to_permanent_cache()
                || (may_refill && fetcher.has_incomplete_cache())
            {
                replaced_at = Some(clock::now());
                tracing::debug!("another manager asks for a directory");
                if let Ok(Err(error)) =
                    runtime::timeout(DIRECTORY_RENEW, fetcher.replace_manager()).await
                {
                    tracing::warn!("{error}");
                }
                // If the network has no consensus, or the clock is wrong, a new manager does not
                // help: wait longer each time.
                expired_at = None;
                replace_after = (replace_after * 2).min(DIRECTORY_RENEW_MAX);
            }
        }
    }
}

/// Waits until the wall clock is set, and closes the links that are useless for the directory then.
async fn follow_clock_step(fetcher: &Directory) {
    while !fetcher.blame.has_step() {
        runtime::sleep_aligned(CLOCK_POLL).await;
    }
    fetcher.blame.handle_step().await;
}
