//! A histogram of durations.
//!
//! Any thread can record a duration without a lock, and status reports read a snapshot
//! ([`Durations`]). Recording costs two relaxed atomic additions. That is cheap enough once per
//! client, but not once per cell.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The inclusive upper bound of each bucket, in milliseconds. The bounds cover everything from a
/// thread's scheduling delay to a slow rendezvous. Longer durations are counted separately.
const BOUNDS_MS: [u64; 14] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000, 30_000];

/// Counts durations in buckets, and keeps their sum.
#[derive(Debug, Default)]
pub struct Histogram {
    /// The number of durations in each bucket.
    counts: [AtomicU64; BOUNDS_MS.len()],
    /// The number of durations above the last bound.
    longer: AtomicU64,
    /// The sum of all durations, in microseconds.
    sum_us: AtomicU64,
}

/// A snapshot of a [`Histogram`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Durations {
    /// The inclusive upper bound of each bucket, in milliseconds.
    pub bounds_ms: Vec<u64>,
    /// The number of durations in each bucket. One extra, last element counts those above all
    /// bounds.
    pub counts: Vec<u64>,
    /// The sum of all durations, in milliseconds.
    pub sum_ms: u64,
}

/// The median and the 99th percentile of some durations. Each is the upper bound of the bucket in
/// which it lies, and `None` if it is above all bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Percentiles {
    /// Half of the durations are at most this many milliseconds.
    pub median_ms: Option<u64>,
    /// 99 % of the durations are at most this many milliseconds.
    pub p99_ms: Option<u64>,
}

impl Histogram {
    /// Count one duration.
    pub fn note(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_MS.iter().position(|bound| micros <= bound * 1000);
        let count = bucket.map_or(&self.longer, |bucket| &self.counts[bucket]);
        count.fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(micros, Ordering::Relaxed);
    }

    /// Counts all durations of `other` too.
    pub(crate) fn add(&self, other: &Histogram) {
        let rest = [(&self.longer, &other.longer), (&self.sum_us, &other.sum_us)];
        for (sum, more) in self.counts.iter().zip(&other.counts).chain(rest) {
            sum.fetch_add(more.load(Ordering::Relaxed), Ordering::Relaxed);
        }
    }

    /// Returns a snapshot of the counts.
    pub fn read(&self) -> Durations {
        let counts = self.counts.iter().chain([&self.longer]);
        Durations {
            bounds_ms: BOUNDS_MS.to_vec(),
            counts: counts.map(|count| count.load(Ordering::Relaxed)).collect(),
            sum_ms: self.sum_us.load(Ordering::Relaxed) / 1000,
        }
    }
}

impl Durations {
    /// How many durations there are.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }
}

/// Returns the percentiles of a histogram with these [`Durations::counts`], or `None` if it is
/// empty.
pub fn percentiles(counts: &[u64]) -> Option<Percentiles> {
    let total: u64 = counts.iter().sum();
    let bound_ms = |percent: u64| {
        let rank = total.saturating_mul(percent).div_ceil(100);
        let mut seen = 0_u64;
        let bucket = counts.iter().position(|count| {
            seen += count;
            seen >= rank
        });
        BOUNDS_MS.get(bucket?).copied()
    };
    (total > 0).then(|| Percentiles { median_ms: bound_ms(50), p99_ms: bound_ms(99) })
}

impl Percentiles {
    /// Formats one of the two values: `<20 ms`, `<2 s` or `>30 s`.
    fn bound_text(bound_ms: Option<u64>) -> String {
        match bound_ms {
            Some(ms @ ..1000) => format!("<{ms} ms"),
            Some(ms) => format!("<{} s", ms / 1000),
            None => format!(">{} s", BOUNDS_MS[BOUNDS_MS.len() - 1] / 1000),
        }
    }
}

/// Writes the median, then the 99th percentile: `<5 ms, 99% <50 ms`.
impl fmt::Display for Percentiles {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let median = Percentiles::bound_text(self.median_ms);
        write!(formatter, "{median}, 99% {}", Percentiles::bound_text(self.p99_ms))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{BOUNDS_MS, Histogram, percentiles};

    #[test]
    fn percentiles_are_the_bounds_of_their_buckets() {
        let text = |durations: &[(u64, usize)]| {
            let histogram = Histogram::default();
            for (ms, count) in durations {
                (0..*count).for_each(|_| histogram.note(Duration::from_millis(*ms)));
            }
            percentiles(&histogram.read().counts).map(|found| found.to_string())
        };
        assert_eq!(text(&[]), None);
        assert_eq!(text(&[(3, 1)]).as_deref(), Some("<5 ms, 99% <5 ms"));
        assert_eq!(text(&[(3, 99), (1500, 1)]).as_deref(), Some("<5 ms, 99% <5 ms"));
        assert_eq!(text(&[(3, 50), (1500, 50)]).as_deref(), Some("<5 ms, 99% <2 s"));
        assert_eq!(text(&[(3, 49), (40_000, 51)]).as_deref(), Some(">30 s, 99% >30 s"));
    }

    #[test]
    fn a_duration_is_counted_in_the_first_range_that_it_fits_into() {
        let histogram = Histogram::default();
        for micros in [0, 1000, 1001, 2000, 30_000_000, 30_000_001, 90_000_000] {
            histogram.note(Duration::from_micros(micros));
        }
        let read = histogram.read();
        assert_eq!(read.bounds_ms.len() + 1, read.counts.len());
        assert_eq!((read.counts[0], read.counts[1]), (2, 2));
        assert_eq!((read.counts[BOUNDS_MS.len() - 1], read.counts[BOUNDS_MS.len()]), (1, 2));
        assert_eq!((read.count(), read.sum_ms), (7, 150_004));
        assert!(BOUNDS_MS.is_sorted());
    }
}
