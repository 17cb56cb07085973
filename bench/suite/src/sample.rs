//! The measured figures, and their summary over all rounds.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

/// Named figures, each with its unit in the name.
pub(crate) type Values = BTreeMap<&'static str, f64>;

/// The figure that counts the client processes which `ClientCheck` has found stuck.
pub(crate) const STUCK: &str = "stuck_client_processes";

/// One measurement of one subject.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Sample {
    pub suite: &'static str,
    /// What exactly was done, in words.
    pub case: String,
    pub subject: String,
    /// In which round, from 0.
    pub round: usize,
    /// The figures; empty when it failed.
    pub values: Values,
    /// Why the round does not count, for any of its subjects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub void: Option<String>,
}

impl Sample {
    /// Returns a sample that counts.
    pub(crate) fn new(
        (suite, case): (&'static str, &str),
        subject: &str,
        round: usize,
        values: impl IntoIterator<Item = (&'static str, f64)>,
    ) -> Sample {
        let (case, subject) = (case.to_owned(), subject.to_owned());
        Sample { suite, case, subject, round, values: Values::from_iter(values), void: None }
    }

    /// Whether a client process was stuck, so that lost visitors say nothing about the subject.
    pub(crate) fn had_stuck_clients(&self) -> bool {
        self.values.get(STUCK).is_some_and(|processes| *processes > 0.0)
    }
}

/// A sample as a line of raw data has it.
#[derive(Deserialize)]
struct Line {
    suite: String,
    case: String,
    subject: String,
    round: usize,
    /// `null` is what JSON has for a value that is no number.
    values: BTreeMap<String, Option<f64>>,
    void: Option<String>,
}

/// Read the raw data of a run.
pub(crate) fn read(raw: &Path) -> Result<Vec<Sample>> {
    let text = std::fs::read_to_string(raw).with_context(|| format!("{}", raw.display()))?;
    // Names of suites and figures live as long as the program, as those that it measures itself do.
    let name = |name: String| -> &'static str { Box::leak(name.into_boxed_str()) };
    let sample = |line: &str| -> Result<Sample> {
        let Line { suite, case, subject, round, values, void } = serde_json::from_str(line)?;
        let values = values.into_iter().map(|(key, value)| (name(key), value.unwrap_or(f64::NAN)));
        Ok(Sample { suite: name(suite), case, subject, round, values: values.collect(), void })
    };
    text.lines().map(sample).collect::<Result<_>>().context("this is no raw data of a run")
}

/// Median and spread of some values.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Summary {
    /// The middle value; the mean of the two middle ones of an even number.
    pub median: f64,
    pub least: f64,
    pub most: f64,
    pub count: usize,
}

impl Summary {
    /// Sums up those of the values that are numbers, if there are any.
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Option<Summary> {
        let values = Vec::from_iter(values.into_iter().filter(|one| one.is_finite()));
        let [least, median, most] = [0, 50, 100].map(|percent| percentile(&values, percent));
        Some(Summary { median: median?, least: least?, most: most?, count: values.len() })
    }
}

/// Returns the value at `percent` of the way from the least to the most. Between two values that
/// is their mean, where [`kit::percentile`] takes the higher one.
pub(crate) fn percentile(values: &[f64], percent: usize) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let place = sorted.len().checked_sub(1)? * percent;
    Some(f64::midpoint(sorted[place / 100], sorted[place.div_ceil(100)]))
}

/// Returns [`Summary::median`] of these values.
pub(crate) fn median_of(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    Some(Summary::of(values)?.median)
}

/// Returns the samples of a suite's case, void ones included.
pub(crate) fn of_case<'a>(
    samples: &'a [Sample],
    (suite, case): (&str, &str),
) -> impl Iterator<Item = &'a Sample> {
    samples.iter().filter(move |one| one.suite == suite && one.case == case)
}

/// Sums up one figure of these subjects in one case, over all rounds that count.
pub(crate) fn summary(
    samples: &[Sample],
    case: (&str, &str),
    subjects: &[&str],
    figure: &str,
) -> Option<Summary> {
    let counts = |one: &&Sample| one.void.is_none() && subjects.contains(&one.subject.as_str());
    let counted = of_case(samples, case).filter(counts);
    Summary::of(counted.filter_map(|one| one.values.get(figure).copied()))
}

/// Returns the median of a [`summary`].
pub(crate) fn median(
    samples: &[Sample],
    case: (&str, &str),
    subjects: &[&str],
    figure: &str,
) -> Option<f64> {
    Some(summary(samples, case, subjects, figure)?.median)
}

/// The ratio of a subject's figure to the mean of its `peers`, round by round: the median over the
/// rounds that count.
pub(crate) fn paired_ratio(
    samples: &[Sample],
    case: (&str, &str),
    subjects: (&str, &[&str]),
    figure: &str,
) -> Option<f64> {
    median_of(paired_ratios(samples, case, subjects, figure))
}

/// The ratios of which [`paired_ratio`] is the median. A round without a peer gives no number.
pub(crate) fn paired_ratios(
    samples: &[Sample],
    case: (&str, &str),
    (subject, peers): (&str, &[&str]),
    figure: &str,
) -> Vec<f64> {
    let samples = Vec::from_iter(of_case(samples, case).filter(|one| one.void.is_none()));
    let ratio = |own: &&Sample| {
        let is_peer = |one: &&&Sample| one.round == own.round && peers.contains(&&*one.subject);
        let theirs = samples.iter().filter(is_peer).filter_map(|one| one.values.get(figure));
        let (sum, count) = theirs.fold((0.0, 0.0), |(sum, count), one| (sum + one, count + 1.0));
        Some(own.values.get(figure)? * count / sum)
    };
    samples.iter().filter(|sample| sample.subject == subject).filter_map(ratio).collect()
}

#[cfg(test)]
mod tests {
    use super::{Sample, Summary, median_of, paired_ratio, summary};

    const CASE: (&str, &str) = ("bytes", "down");

    #[test]
    fn the_middle_of_odd_and_even_numbers_of_values() {
        assert_eq!(median_of([3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median_of([4.0, 1.0, 2.0, 3.0]), Some(2.5));
        assert_eq!(median_of([f64::NAN]), None);
    }

    #[test]
    fn a_ratio_is_taken_within_each_round() {
        let rounds = [[("a", 1.0), ("b", 2.0)], [("a", 3.0), ("b", 6.0)], [("a", 9.0), ("b", 3.0)]];
        let samples =
            Vec::from_iter(rounds.into_iter().enumerate().flat_map(|(round, subjects)| {
                subjects.map(|(subject, value)| Sample::new(CASE, subject, round, [("x", value)]))
            }));
        let ratio = |peers| paired_ratio(&samples, CASE, ("a", peers), "x");
        assert_eq!((ratio(&["b"]), ratio(&["c"])), (Some(0.5), None));
    }

    #[test]
    fn what_is_written_is_read_again() {
        let place = kit::Place::new();
        let mut sample = Sample::new(CASE, "C tor", 3, [("x", 1.5), ("y", f64::NAN)]);
        sample.void = Some("why".to_owned());
        let line = serde_json::to_string(&sample).expect("a sample is JSON");
        let raw = place.write("raw.jsonl", format!("{line}\n{line}\n"));
        let read = super::read(&raw).expect("the lines are samples");
        assert_eq!(read.len(), 2);
        assert_eq!(serde_json::to_string(&read[1]).expect("a sample is JSON"), line);
        assert!(super::read(&place.write("raw.jsonl", "{}\n")).is_err());
    }

    #[test]
    fn void_rounds_do_not_count() {
        let sample = |round, value| Sample::new(CASE, "C tor", round, [("x", value)]);
        let samples = [sample(0, 1.0), Sample { void: Some("failed".into()), ..sample(1, 100.0) }];
        let found = summary(&samples, CASE, &["C tor"], "x");
        assert_eq!(found, Some(Summary { median: 1.0, least: 1.0, most: 1.0, count: 1 }));
        assert_eq!(summary(&samples, ("bytes", "up"), &["C tor"], "x"), None);
    }
}
