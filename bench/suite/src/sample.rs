//! The measured figures, and their summary over all rounds.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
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
    /// The suite.
    pub suite: &'static str,
    /// What exactly was done, in words.
    pub case: String,
    /// The subject.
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
    /// Whether a client process was stuck, so that lost visitors say nothing about the subject.
    pub(crate) fn had_stuck_clients(&self) -> bool {
        self.values.get(STUCK).is_some_and(|processes| *processes > 0.0)
    }

    /// Append it to the raw data, as one line.
    ///
    /// # Errors
    /// When it cannot be written.
    pub(crate) fn write(&self, raw: &mut File) -> Result<()> {
        Ok(writeln!(raw, "{}", serde_json::to_string(self)?)?)
    }
}

/// A sample as a line of raw data has it.
#[derive(Deserialize)]
struct Line {
    /// See [`Sample`].
    suite: String,
    /// See [`Sample`].
    case: String,
    /// See [`Sample`].
    subject: String,
    /// See [`Sample`].
    round: usize,
    /// See [`Sample`]; `null` is what JSON has for a value that is no number.
    values: BTreeMap<String, Option<f64>>,
    /// See [`Sample`].
    void: Option<String>,
}

/// Read the raw data of a run.
///
/// # Errors
/// When the file cannot be read, or is none of ours.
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
    /// The least.
    pub least: f64,
    /// The most.
    pub most: f64,
    /// Of how many.
    pub count: usize,
}

impl Summary {
    /// Of these values; `None` when there is none.
    pub(crate) fn of(values: &[f64]) -> Option<Summary> {
        let mut sorted: Vec<f64> = values.iter().copied().filter(|one| one.is_finite()).collect();
        sorted.sort_by(f64::total_cmp);
        let (least, most) = (*sorted.first()?, *sorted.last()?);
        let count = sorted.len();
        let median = f64::midpoint(sorted[(count - 1) / 2], sorted[count / 2]);
        Some(Summary { median, least, most, count })
    }
}

/// The summary of one figure of one subject in one case, over all rounds that count.
pub(crate) fn summary(
    samples: &[Sample],
    suite: &str,
    case: &str,
    subjects: &[&str],
    figure: &str,
) -> Option<Summary> {
    let values: Vec<f64> = samples
        .iter()
        .filter(|one| one.void.is_none() && one.suite == suite && one.case == case)
        .filter(|one| subjects.contains(&one.subject.as_str()))
        .filter_map(|one| one.values.get(figure).copied())
        .collect();
    Summary::of(&values)
}

/// The ratio of a subject's figure to the mean of its `peers`, round by round: the median over the
/// rounds that count.
pub(crate) fn paired_ratio(
    samples: &[Sample],
    case: (&str, &str),
    subjects: (&str, &[&str]),
    figure: &str,
) -> Option<f64> {
    Some(Summary::of(&paired_ratios(samples, case, subjects, figure))?.median)
}

/// The ratios of which [`paired_ratio`] is the median. A round without a peer gives no number.
pub(crate) fn paired_ratios(
    samples: &[Sample],
    (suite, case): (&str, &str),
    (subject, peers): (&str, &[&str]),
    figure: &str,
) -> Vec<f64> {
    let counted = |one: &&Sample| one.void.is_none() && one.suite == suite && one.case == case;
    let samples = Vec::from_iter(samples.iter().filter(counted));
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
    use super::{Sample, Summary, Values, paired_ratio, summary};

    #[test]
    fn the_middle_of_odd_and_even_numbers_of_values() {
        let of = |values: &[f64]| Summary::of(values).map(|summary| summary.median);
        assert_eq!(of(&[3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(of(&[4.0, 1.0, 2.0, 3.0]), Some(2.5));
        assert_eq!(of(&[f64::NAN]), None);
    }

    #[test]
    fn a_ratio_is_taken_within_each_round() {
        let rounds = [[("a", 1.0), ("b", 2.0)], [("a", 3.0), ("b", 6.0)], [("a", 9.0), ("b", 3.0)]];
        let samples = rounds.into_iter().enumerate().flat_map(|(round, subjects)| {
            subjects.map(|(subject, value)| Sample {
                suite: "bytes",
                case: "down".to_owned(),
                subject: subject.to_owned(),
                round,
                values: Values::from([("x", value)]),
                void: None,
            })
        });
        let samples = Vec::from_iter(samples);
        let ratio = |peers| paired_ratio(&samples, ("bytes", "down"), ("a", peers), "x");
        assert_eq!((ratio(&["b"]), ratio(&["c"])), (Some(0.5), None));
    }

    #[test]
    fn what_is_written_is_read_again() {
        let dir = tempfile::tempdir().expect("a directory");
        let raw = dir.path().join("raw.jsonl");
        let sample = Sample {
            suite: "bytes",
            case: "down".to_owned(),
            subject: "C tor".to_owned(),
            round: 3,
            values: Values::from([("x", 1.5), ("y", f64::NAN)]),
            void: Some("why".to_owned()),
        };
        let line = serde_json::to_string(&sample).expect("it is JSON");
        std::fs::write(&raw, format!("{line}\n{line}\n")).expect("there is room");
        let read = super::read(&raw).expect("it is ours");
        assert_eq!(read.len(), 2);
        assert_eq!(serde_json::to_string(&read[1]).expect("it is JSON"), line);
        std::fs::write(&raw, "{}\n").expect("there is room");
        assert!(super::read(&raw).is_err());
    }

    #[test]
    fn void_rounds_do_not_count() {
        let sample = |round: usize, value: f64, void: Option<&str>| Sample {
            suite: "bytes",
            case: "down".to_owned(),
            subject: "C tor".to_owned(),
            round,
            values: Values::from([("x", value)]),
            void: void.map(str::to_owned),
        };
        let samples = [sample(0, 1.0, None), sample(1, 100.0, Some("failed"))];
        let found = summary(&samples, "bytes", "down", &["C tor"], "x");
        assert_eq!(found, Some(Summary { median: 1.0, least: 1.0, most: 1.0, count: 1 }));
        assert_eq!(summary(&samples, "bytes", "up", &["C tor"], "x"), None);
    }
}
