//! What became of visitors, and the statistics of any values.

use std::fmt;
use std::ops::{Deref, RangeBounds};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_lab::rough::SLOW;

use crate::clock;

/// A visit that has ended.
#[derive(Clone, Debug)]
pub struct Request {
    /// When it was due.
    pub begun: Instant,
    /// When its last byte arrived, or it failed.
    pub ended: Instant,
    /// From the request on the open stream to the end of its page: a round trip of the circuit.
    pub round_trip: Option<Duration>,
    /// Why it failed, if it did.
    pub result: Result<(), Arc<anyhow::Error>>,
}

/// Visits that have ended. Its text sums them up, and names the failures.
#[derive(Clone, Debug, Default)]
pub struct Tally(pub Vec<Request>);

impl Request {
    /// Makes a visit that was due at `begun`.
    pub fn timed(begun: Instant, visit: impl FnOnce() -> anyhow::Result<()>) -> Request {
        let result = visit().map_err(Arc::new);
        Request { begun, ended: clock::now(), round_trip: None, result }
    }

    /// Returns the time that it took.
    pub fn time(&self) -> Duration {
        self.ended - self.begun
    }

    /// Returns whether its circuit was as slow as one through a relay that is slowed by [`SLOW`].
    /// A round trip enters and leaves that relay twice.
    pub fn is_slow(&self) -> bool {
        self.round_trip.is_some_and(|time| time >= 4 * SLOW)
    }
}

impl Tally {
    /// Returns the visits that began within `span`, of which there has to be one.
    #[must_use]
    #[track_caller]
    pub fn within(&self, span: impl RangeBounds<Instant>) -> Tally {
        let within = Vec::from_iter(self.iter().filter(|one| span.contains(&one.begun)).cloned());
        assert!(!within.is_empty(), "no visit began in that time");
        Tally(within)
    }

    /// Counts the visits that took longer than `patience` as lost.
    #[must_use]
    pub fn with_patience(mut self, patience: Duration) -> Tally {
        for late in self.0.iter_mut().filter(|one| one.result.is_ok() && one.time() > patience) {
            late.result = Err(Arc::new(anyhow::anyhow!("later than {patience:?}")));
        }
        self
    }

    /// Returns the visits that have failed.
    pub fn failures(&self) -> impl Iterator<Item = &Request> {
        self.iter().filter(|one| one.result.is_err())
    }

    /// Returns the number of visits that have failed.
    pub fn lost(&self) -> usize {
        self.failures().count()
    }

    /// Returns the times of the visits that were served.
    pub fn times(&self) -> Vec<Duration> {
        self.iter().filter(|one| one.result.is_ok()).map(Request::time).collect()
    }

    /// Returns the median of [`Tally::times`], or zero.
    pub fn median(&self) -> Duration {
        median(self.times()).unwrap_or_default()
    }
}

impl Deref for Tally {
    type Target = [Request];

    fn deref(&self) -> &[Request] {
        &self.0
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} visits, {} lost, median {:.1?}",
            self.len(),
            self.lost(),
            self.median()
        )?;
        let failures = self.iter().filter_map(|one| Some((one, one.result.as_ref().err()?)));
        for (one, error) in failures.take(5) {
            let after = one.begun.saturating_duration_since(self[0].begun);
            write!(formatter, "\n  from {after:.1?} on, for {:.1?}: {error:#}", one.time())?;
        }
        Ok(())
    }
}

/// Returns the middle value; of two, the higher one.
pub fn median<T: PartialOrd>(values: impl IntoIterator<Item = T>) -> Option<T> {
    percentile(values, 50)
}

/// Returns the lowest value that exceeds `percent` of the values, or else the highest.
pub fn percentile<T: PartialOrd>(values: impl IntoIterator<Item = T>, percent: usize) -> Option<T> {
    let mut values = Vec::from_iter(values);
    values.sort_by(|a, b| a.partial_cmp(b).expect("no value is NaN"));
    let at = (values.len() * percent / 100).min(values.len().checked_sub(1)?);
    Some(values.swap_remove(at))
}
