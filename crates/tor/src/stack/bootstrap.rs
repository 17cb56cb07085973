//! Waits for the first stack's directory, and reports the progress of that. The control core runs
//! these functions.

use std::time::{Duration, SystemTime};

use futures::StreamExt as _;
use rustbalance_link::{connect_attempts, open_links};
use rustbalance_runtime as runtime;
use rustbalance_types::clock;
use tor_netdir::Timeliness;

use super::TorStack;
use crate::directory::{FalseAnswer, RefusedAnswers};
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
    /// When it expires. It stays in use for three more days.
    pub valid_until: SystemTime,
    /// The end of the last time period whose HSDirs follow from this consensus.
    pub periods_end: SystemTime,
    /// What a directory cache has last sent in place of a later consensus.
    pub refusal: Option<FalseAnswer>,
}

/// The longest pause between two downloads while there is no directory.
const NETWORK_RETRY: Duration = Duration::from_secs(limits::NETWORK_RETRY_SECONDS);
/// How often the failures of connections are read during a bootstrap.
const NETWORK_POLL: Duration = Duration::from_millis(limits::NETWORK_POLL_MS);

impl TorStack {
    /// Wait for a directory that circuits can be built with, however long it takes. From the first
    /// call on, a task on the calling core keeps the directory current.
    ///
    /// # Errors
    /// Only while another process locks the cache: when the download of what it lacks stalls.
    pub async fn bootstrap(&self) -> Result<(), StackError> {
        let Some(downloads) = &self.downloads else { return Ok(()) };
        downloads.start();
        if let Some(download) = &self.locked_cache_download {
            self.complete_locked_cache(downloads, download).await?;
        }
        downloads.directory.wait_until_usable().await;
        Ok(())
    }

    /// Call `on_progress` with each step of the bootstrap and any problem, for as long as the
    /// future is polled.
    pub async fn watch_bootstrap(&self, mut on_progress: impl FnMut(BootstrapProgress)) {
        let Some(downloads) = &self.downloads else { return std::future::pending().await };
        let mut progress = downloads.directory.progress.subscribe();
        let mut links = self.managers.chanmgr.bootstrap_events();
        let mut reported = DirectoryReport::default();
        let mut stall = StallWatch::new(clock::now());
        let mut refused_at = None;
        loop {
            tokio::select! {
                Ok(()) = progress.changed() => {}
                Some(status) = links.next() => reported.links = status.blockage(),
                // The counters of connections send no events, so they are polled.
                () = runtime::sleep(NETWORK_POLL) => {}
            }
            let (step, pause_end) = *progress.borrow_and_update();
            let pause = pause_end.and_then(|end| end.checked_duration_since(clock::now()));
            let next_try = clock::wall() + pause.unwrap_or(NETWORK_RETRY);
            reported.clock = downloads.blame.clock_error();
            reported.refusal = self.refusals().unresolved;
            let fraction = step.fraction();
            stall.note_progress(fraction, clock::now());
            let open = open_links();
            refused_at =
                open.iter().map(|link| link.first_hop().refused_at).fold(refused_at, Ord::max);
            let attempts = connect_attempts();
            // The new process of an upgrade has links that it has not dialled.
            let dials = attempts.connected_total + attempts.failed_total + open.len() as u64;
            reported.stall = stall.cause(dials, refused_at, clock::now());
            let trouble = network::why_no_directory(attempts.failures, &reported);
            on_progress(BootstrapProgress { fraction, text: step.to_string(), trouble, next_try });
        }
    }

    /// Returns the record of the answers of directory caches that this stack has refused.
    pub fn refusals(&self) -> RefusedAnswers {
        self.downloads.as_ref().map(|downloads| downloads.directory.refusals()).unwrap_or_default()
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
            refusal: self.refusals().unresolved,
        })
    }
}
