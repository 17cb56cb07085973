//! Measures subjects at the same time on one CPU, so that they can be compared window by window.
//!
//! The speed of a shared machine changes by up to half from one second to the next. Subjects that
//! take turns meet different speeds; subjects that share a CPU meet the same. Each subject repeats
//! a short *unit* of work without a pause, and a *window* of time is a round.

use std::ops::Range;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use anyhow::{Result, anyhow};

use crate::affinity::Pinned;
use crate::bench::Bench;
use crate::sample::Values;
use crate::site::Site;
use crate::subject::Subject;
use crate::threads::side_by_side;

/// The windows of one measurement.
#[derive(Clone, Debug)]
pub(crate) struct Windows {
    /// The round of each window.
    pub rounds: Range<usize>,
    /// The length of each window.
    pub seconds: f64,
}

/// A unit of work that a subject has done. All units of a case are the same amount of work.
struct Unit {
    /// When it began and ended, in seconds from the beginning of the first window.
    seconds: Range<f64>,
    values: Values,
}

impl Bench {
    /// Has each subject repeat `unit`, which gets the subject's index, and records a sample for
    /// each window. If one subject fails, all windows are void.
    pub(crate) fn measure_together<S: AsRef<Subject>>(
        &mut self,
        case: (&'static str, &str),
        windows: Windows,
        subjects: &[S],
        unit: impl Fn(&Site, usize) -> Result<Values> + Sync,
    ) -> Result<()> {
        let subjects: Vec<&Subject> = subjects.iter().map(S::as_ref).collect();
        let pinned = subjects.iter().map(|subject| Pinned::to_first_cpu(&subject.tree));
        let pinned = pinned.collect::<Result<Vec<_>>>()?;
        let seconds = windows.seconds * windows.rounds.len() as f64;
        let results = repeat(subjects.len(), seconds, |at| unit(&self.site, at));
        drop(pinned);
        let results = subjects.iter().zip(results);
        let results = results.map(|(one, units)| (&*one.name, one.verify_directory().and(units)));
        let results = Vec::from_iter(results);
        for (number, round) in windows.rounds.enumerate() {
            let start = windows.seconds * number as f64;
            let means = results.iter().map(|(subject, units)| match units {
                Ok(units) => (*subject, Ok(mean_within(units, start..start + windows.seconds))),
                Err(error) => (*subject, Err(anyhow!("{error:#}"))),
            });
            self.record_round(case, round, means)?;
        }
        self.step(&format!("{}, {}", case.0, case.1));
        Ok(())
    }
}

/// Repeats the units of `count` subjects for so many `seconds`, each subject on a thread. A subject
/// goes on until all have ended their last unit that counts, so that none runs alone.
fn repeat(
    count: usize,
    seconds: f64,
    unit: impl Fn(usize) -> Result<Values> + Sync,
) -> Vec<Result<Vec<Unit>>> {
    let started = Instant::now();
    let unfinished = AtomicUsize::new(count);
    let counted_units = |at| {
        let mut units = Vec::new();
        let mut start = 0.0;
        while start < seconds {
            let values = unit(at)?;
            let end = started.elapsed().as_secs_f64();
            units.push(Unit { seconds: start..end, values });
            start = end;
        }
        Ok(units)
    };
    side_by_side(0..count, |at| {
        let units = counted_units(at);
        unfinished.fetch_sub(1, Relaxed);
        while units.is_ok() && unfinished.load(Relaxed) > 0 {
            unit(at)?;
        }
        units
    })
}

/// Returns the mean of the units' values. Each unit counts with the part of it that is in `window`.
fn mean_within(units: &[Unit], window: Range<f64>) -> Values {
    let part = |Unit { seconds, .. }: &Unit| {
        let overlap = seconds.end.min(window.end) - seconds.start.max(window.start);
        (overlap / (seconds.end - seconds.start)).max(0.0)
    };
    let parts: f64 = units.iter().map(part).sum();
    let mut means = Values::new();
    for unit in units.iter().filter(|unit| part(unit) > 0.0) {
        for (name, value) in &unit.values {
            *means.entry(name).or_default() += value * part(unit) / parts;
        }
    }
    means
}

#[cfg(test)]
mod tests {
    use anyhow::ensure;

    use super::{Unit, Values, mean_within, repeat};

    #[test]
    fn a_unit_counts_in_each_window_with_its_part() {
        let unit = |seconds, value| Unit { seconds, values: Values::from([("x", value)]) };
        let units = [unit(0.0..2.0, 3.0), unit(2.0..4.0, 9.0), unit(4.0..8.0, 1.0)];
        let means = [0.0..3.0, 4.0..5.0].map(|window| mean_within(&units, window)["x"]);
        assert_eq!(means, [5.0, 1.0]);
    }

    #[test]
    fn the_units_of_each_subject_cover_the_time_also_if_another_fails() {
        let results = repeat(3, 0.01, |at| {
            ensure!(at != 1, "it fails");
            Ok(Values::new())
        });
        assert!(results[1].is_err());
        for units in [&results[0], &results[2]] {
            let units = units.as_ref().expect("these do not fail");
            assert!(units.windows(2).all(|pair| pair[0].seconds.end == pair[1].seconds.start));
            assert!(units.last().is_some_and(|last| last.seconds.end >= 0.01));
        }
    }
}
