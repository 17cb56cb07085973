//! The pauses between the fetcher's failed downloads, by `[arti.download_schedule]`. The attempts
//! at one kind of document form a *series*, with short pauses. The pause between series grows for
//! as long as they fail.

use std::time::{Duration, Instant};

use tor_basic_utils::retry::RetryDelay;
use tor_dircommon::retry::DownloadSchedule;

#[derive(Default)]
pub(super) struct Retries {
    /// The failures of the current series, and its pauses.
    series: Option<(u32, RetryDelay)>,
    between_series: Option<RetryDelay>,
    pub(super) failed_series: u32,
    /// No download begins before this time.
    pub(super) pause_end: Option<Instant>,
}

impl Retries {
    /// Begins a new series. The pause between series keeps its length.
    pub(super) fn begin_series(&mut self) {
        self.series = None;
    }

    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.pause_end.is_some_and(|end| now < end)
    }

    /// Records a failure, and pauses for at most `pause_max`. Returns whether the series has ended.
    pub(super) fn note_failure(
        &mut self,
        within: DownloadSchedule,
        between: DownloadSchedule,
        pause_max: Duration,
        now: Instant,
    ) -> bool {
        let (failures, pauses) = self.series.get_or_insert_with(|| (0, within.schedule()));
        *failures += 1;
        let has_ended = *failures >= within.n_attempts();
        let pause = if has_ended {
            self.series = None;
            self.failed_series = self.failed_series.saturating_add(1);
            let pauses = self.between_series.get_or_insert_with(|| between.schedule());
            pauses.next_delay(&mut rand::rng())
        } else {
            pauses.next_delay(&mut rand::rng())
        };
        self.pause_end = Some(now + pause.min(pause_max));
        has_ended
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_types::clock;

    use super::{DownloadSchedule, Duration, Retries};

    #[test]
    fn every_third_failure_ends_a_series_and_no_pause_exceeds_its_bound() {
        let (schedule, now) = (DownloadSchedule::default(), clock::now());
        let (least, longest) = (Duration::from_secs(1), Duration::from_secs(30));
        let mut retries = Retries::default();
        let mut pause = Duration::ZERO;
        for failure in 1..=3000 {
            assert_eq!(retries.note_failure(schedule, schedule, longest, now), failure % 3 == 0);
            let next = retries.pause_end.expect("it pauses") - now;
            assert!((least..=longest).contains(&next), "{next:?}");
            pause = pause.max(next);
        }
        assert_eq!(pause, longest);
    }
}
