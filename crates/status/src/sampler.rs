//! Turns counters, which count from a start, into increases and rates. The figures of the last five
//! minutes, the bottleneck, the dashboard's charts, a node's traffic and `top` each keep a
//! [`Sampler`]. It reads no clock: the caller gives each sample its time.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// The values of some counters at one time, or their increases.
pub trait Counters: Clone {
    /// Returns the increase since the values were `before`.
    #[must_use]
    fn since(&self, before: &Self) -> Self;

    /// Adds `more`.
    fn add(&mut self, more: &Self);
}

/// The time of a sample.
pub trait SampleTime: Copy {
    /// Returns the time that has passed since `before`, or zero if that is later.
    fn after(self, before: Self) -> Duration;
}

/// The latest samples of something that has counters: at least one, and at most `SAMPLES_MAX`.
#[derive(Clone, Debug, Default)]
pub struct Sampler<S, const SAMPLES_MAX: usize = 2, T = Instant> {
    /// The newest sample.
    pub latest: S,
    /// Its time.
    pub latest_at: T,
    /// The others, the newest first.
    earlier: VecDeque<(T, S)>,
}

impl<S, const SAMPLES_MAX: usize, T: SampleTime> Sampler<S, SAMPLES_MAX, T> {
    /// Begins with one sample.
    pub fn new(at: T, first: S) -> Self {
        Sampler { latest: first, latest_at: at, earlier: VecDeque::new() }
    }

    /// Adds a sample, and forgets the oldest if there is no room.
    pub fn note(&mut self, at: T, sample: S) {
        self.earlier.truncate(const { SAMPLES_MAX - 2 });
        self.earlier.push_front((self.latest_at, std::mem::replace(&mut self.latest, sample)));
        self.latest_at = at;
    }

    /// Returns the samples with their times, the newest first.
    pub fn samples(&self) -> impl Iterator<Item = (T, &S)> {
        let earlier = self.earlier.iter().map(|(at, sample)| (*at, sample));
        std::iter::once((self.latest_at, &self.latest)).chain(earlier)
    }

    /// Returns the increase a second of one counter between the last two samples. It is `None` if
    /// one of them lacks the counter, or if no time has passed.
    pub fn rate(&self, read: impl Fn(&S) -> Option<u64>) -> Option<f64> {
        let (at, previous) = self.earlier.front()?;
        let increase = read(&self.latest)?.since(&read(previous)?);
        let elapsed = self.latest_at.after(*at);
        (!elapsed.is_zero()).then(|| increase as f64 / elapsed.as_secs_f64())
    }

    /// As [`Self::rate`], but `None` also if the counter has fallen.
    pub fn rate_unless_fallen(&self, read: impl Fn(&S) -> Option<u64>) -> Option<f64> {
        let (_, previous) = self.earlier.front()?;
        self.rate(&read).filter(|_| read(&self.latest) >= read(previous))
    }
}

impl<S: Counters, const SAMPLES_MAX: usize, T: SampleTime> Sampler<S, SAMPLES_MAX, T> {
    /// As [`Self::note`], and returns the increase since the previous sample.
    pub fn advance(&mut self, at: T, sample: S) -> S {
        let increase = sample.since(&self.latest);
        self.note(at, sample);
        increase
    }

    /// Returns the length and the increase of each interval between two samples, the newest first.
    pub fn intervals(&self) -> impl Iterator<Item = (Duration, S)> {
        let ends = self.samples().zip(&self.earlier);
        ends.map(|((end, after), (start, before))| (end.after(*start), after.since(before)))
    }
}

/// A sum falls when one of its parts is removed. That interval then counts too little, or 0.
impl Counters for u64 {
    fn since(&self, before: &u64) -> u64 {
        self.saturating_sub(*before)
    }

    fn add(&mut self, more: &u64) {
        *self = self.saturating_add(*more);
    }
}

/// The counts of one thing, such as a histogram. If any has fallen, all have begun again at 0.
impl Counters for Vec<u64> {
    fn since(&self, before: &Vec<u64>) -> Vec<u64> {
        let mut increase = self.clone();
        if self.iter().zip(before).all(|(count, before)| count >= before) {
            increase.iter_mut().zip(before).for_each(|(count, before)| *count -= before);
        }
        increase
    }

    fn add(&mut self, more: &Vec<u64>) {
        self.resize(self.len().max(more.len()), 0);
        self.iter_mut().zip(more).for_each(|(count, more)| count.add(more));
    }
}

/// Counters that come and go. One that `before` lacks has begun at 0.
impl<K: Clone + Ord, V: Counters + Default> Counters for BTreeMap<K, V> {
    fn since(&self, before: &Self) -> Self {
        let zero = V::default();
        let increase = |key: &K, value: &V| value.since(before.get(key).unwrap_or(&zero));
        self.iter().map(|(key, value)| (key.clone(), increase(key, value))).collect()
    }

    fn add(&mut self, more: &Self) {
        more.iter().for_each(|(key, more)| self.entry(key.clone()).or_default().add(more));
    }
}

impl SampleTime for Instant {
    fn after(self, before: Instant) -> Duration {
        self.saturating_duration_since(before)
    }
}

/// The time since some origin, such as the Unix epoch.
impl SampleTime for Duration {
    fn after(self, before: Duration) -> Duration {
        self.saturating_sub(before)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use super::Sampler;

    #[test]
    fn counters_may_come_go_and_fall_and_only_the_latest_samples_stay() {
        let mut sampler = Sampler::<BTreeMap<char, u64>, 3, Duration>::default();
        let mut advance = |seconds, sample: &[(char, u64)]| {
            sampler.advance(Duration::from_secs(seconds), sample.iter().copied().collect())
        };
        assert_eq!(advance(1, &[('a', 5), ('b', 9)]), [('a', 5), ('b', 9)].into());
        assert_eq!(advance(2, &[('a', 7), ('c', 1)]), [('a', 2), ('c', 1)].into());
        assert_eq!(advance(4, &[('a', 3), ('b', 4), ('c', 7)])[&'b'], 4);
        let intervals = sampler.intervals().map(|(span, counts)| (span.as_secs(), counts[&'a']));
        assert_eq!(Vec::from_iter(intervals), [(2, 0), (1, 2)]);
        let read = |key| move |sample: &BTreeMap<char, u64>| sample.get(&key).copied();
        assert_eq!(['a', 'b', 'c'].map(|key| sampler.rate(read(key))), [Some(0.), None, Some(3.)]);
        assert_eq!(['a', 'c'].map(|key| sampler.rate_unless_fallen(read(key))), [None, Some(3.)]);
    }
}
