//! A histogram of durations.
//!
//! Any thread notes durations, without a lock; status reads them ([`Durations`]). One noted
//! duration costs two relaxed atomic additions, so it is for what happens once a client, never once
//! a cell.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The longest duration of each range, in milliseconds: from a core's lag to a slow rendezvous.
/// What took longer is counted behind the last.
const BOUNDS_MS: [u64; 14] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000, 30_000];

/// A count for each range of durations, and their sum.
#[derive(Debug, Default)]
pub struct Histogram {
    /// Durations of each range.
    counts: [AtomicU64; BOUNDS_MS.len()],
    longer: AtomicU64,
    /// All of them together, in microseconds.
    sum_us: AtomicU64,
}

/// What a [`Histogram`] held at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Durations {
    /// The longest duration of each range, in milliseconds.
    pub bounds_ms: Vec<u64>,
    /// Durations of each range, and, as the last number, of longer ones.
    pub counts: Vec<u64>,
    /// All durations together, in milliseconds.
    pub sum_ms: u64,
}

impl Histogram {
    /// Count one duration.
    pub fn note(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let range = BOUNDS_MS.iter().position(|bound| micros <= bound * 1000);
        let count = range.map_or(&self.longer, |range| &self.counts[range]);
        count.fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(micros, Ordering::Relaxed);
    }

    /// What was noted so far.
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{BOUNDS_MS, Histogram};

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
