//! The errors of loading and checking a configuration, or a profile of `rustbalance tune`.
//!
//! A [`ConfigError`] lists every [`Problem`] that was found. Each is printed as one line, with the
//! file, the line number, the key, the reason and a fix.

use std::path::{Path, PathBuf};

use crate::limits::PROBLEMS_PRINTED_MAX;

use crate::text::escape_control;

/// One mistake in a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// The line in the file, counted from 1. `None` if the problem has no line, as for a missing
    /// table or a command-line option.
    pub line: Option<usize>,
    /// The key's path, as in `service[0].port[1].virtual`; empty for the file as a whole.
    pub key: String,
    /// A description of the mistake.
    pub reason: String,
    /// Advice on how the operator can correct the mistake.
    pub fix: String,
}

impl Problem {
    /// Creates a problem in the given line of the file, if that is known.
    pub fn at(
        line: impl Into<Option<usize>>,
        key: &str,
        reason: impl Into<String>,
        fix: impl Into<String>,
    ) -> Problem {
        let reason = reason.into();
        let fix = fix.into();
        Problem { line: line.into(), key: key.to_owned(), reason, fix }
    }

    /// Creates a problem without a line number: a key is missing, or its value does not come from
    /// the file.
    pub fn nowhere(key: &str, reason: impl Into<String>, fix: impl Into<String>) -> Problem {
        Problem::at(None, key, reason, fix)
    }
}

/// Why a configuration was not accepted.
///
/// `Display` prints `file:line: key: reason; fix` for each of the first 50 problems, ready to show
/// to an operator. [`ConfigError::problems`] returns all of them.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("{path}: cannot read the configuration: {source}; give the path of a readable file")]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The file is too large to be a configuration.
    #[error("{path}: it has more than {bytes_max} bytes; give a configuration file")]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// The limit, in bytes.
        bytes_max: usize,
    },
    /// The configuration contains mistakes.
    #[error("{}", problem_lines(file, problems).join("\n"))]
    Wrong {
        /// The file's path, or the text `command line` if the values came from there.
        file: PathBuf,
        /// All problems, in the order of their lines. The list is never empty.
        problems: Vec<Problem>,
    },
}

impl ConfigError {
    /// Returns the problems in the order of their lines, or none if the file could not be read.
    pub fn problems(&self) -> &[Problem] {
        match self {
            ConfigError::Wrong { problems, .. } => problems,
            ConfigError::Read { .. } | ConfigError::TooLarge { .. } => &[],
        }
    }

    /// Returns the messages that `Display` prints, one for each mistake.
    pub fn messages(&self) -> Vec<String> {
        match self {
            ConfigError::Wrong { file, problems } => problem_lines(file, problems),
            ConfigError::Read { .. } | ConfigError::TooLarge { .. } => vec![self.to_string()],
        }
    }
}

/// Creates [`ConfigError::Wrong`]. Sorts the problems by line, and puts those without one last.
pub fn wrong_config(file: &Path, mut problems: Vec<Problem>) -> ConfigError {
    problems.sort_by_key(|problem| problem.line.unwrap_or(usize::MAX));
    ConfigError::Wrong { file: file.to_owned(), problems }
}

/// Formats each problem as `file:line: key: reason; fix`.
fn problem_lines(file: &Path, problems: &[Problem]) -> Vec<String> {
    let file = file.to_string_lossy();
    let file = escape_control(&file);
    let format = |Problem { line, key, reason, fix }: &Problem| {
        let line = line.map(|line| format!("{line}:")).unwrap_or_default();
        let key = if key.is_empty() { String::new() } else { format!(" {}:", escape_control(key)) };
        format!("{file}:{line}{key} {}; {}", escape_control(reason), escape_control(fix))
    };
    let mut lines = Vec::from_iter(problems.iter().take(PROBLEMS_PRINTED_MAX).map(format));
    if let more @ 1.. = problems.len().saturating_sub(PROBLEMS_PRINTED_MAX) {
        lines.push(format!("{file}: and {more} more problems"));
    }
    lines
}
