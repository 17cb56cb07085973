//! Types that all steps of the torrc import share.
//!
//! [`TorrcLine`] is one option of the torrc. [`TorrcReport`] collects warnings and problems while
//! the options are converted. If there is a problem, the import fails with a [`TorrcRefusal`].

use std::fmt::Display;

use rustbalance_config::ConfigError;

use crate::importers::escape::printable;
use crate::limits::TORRC_PROBLEMS_MAX;

/// An option of a torrc or of a file that it includes.
pub(super) struct TorrcLine {
    /// The option's location as `FILE:LINE`, escaped for printing.
    pub(crate) place: String,
    /// The name as written: letters, digits and underscores.
    pub(crate) name: String,
    /// The option's full name. It may differ from `name`, because tor accepts abbreviations.
    /// `None` if `name` is unknown or ambiguous.
    pub(crate) option: Option<&'static str>,
    /// The value. It may be a password, and may contain any character.
    pub(crate) value: String,
    /// Whether the name has the prefix `/`, which removes the option's earlier lines.
    pub(crate) clears: bool,
}

/// Why a torrc is not imported. `Display` is one line for each problem.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub(crate) struct TorrcRefusal(Vec<String>);

/// The problems and warnings that an import has found so far. Any problem makes the import fail.
#[derive(Default)]
pub(super) struct TorrcReport {
    /// The first [`TORRC_PROBLEMS_MAX`] problems. Later problems are only counted.
    problems: Vec<String>,
    /// The number of problems that did not fit into `problems`.
    further_problems: usize,
    /// Warnings, which do not stop the import.
    warnings: Vec<String>,
}

impl TorrcLine {
    /// Whether `name` equals the option's full name or its name as written, ignoring case.
    pub(super) fn is(&self, name: &str) -> bool {
        self.option.is_some_and(|option| option.eq_ignore_ascii_case(name))
            || self.name.eq_ignore_ascii_case(name)
    }

    /// Returns a comment for the generated configuration: `# FILE:LINE: Name -> outcome`. `outcome`
    /// describes what the line was converted to.
    pub(super) fn comment(&self, outcome: impl Display) -> String {
        format!("# {}: {} -> {outcome}\n", self.place, printable(&self.name))
    }

    /// Like [`Self::comment`], but includes the value. Use it only for options without secrets.
    pub(super) fn comment_with_value(&self, outcome: impl Display) -> String {
        format!("# {}: {} {}\n#     -> {outcome}\n", self.place, self.name, printable(&self.value))
    }
}

impl TorrcRefusal {
    /// Creates a refusal with one problem at `location`, which is a file or `FILE:LINE`. `problem`
    /// has the form `reason; fix`.
    pub(super) fn at(location: &str, problem: impl Display) -> TorrcRefusal {
        TorrcRefusal(vec![format!("{location}: {problem}")])
    }

    /// Creates a refusal for a generated configuration that fails the configuration check.
    pub(super) fn from_config_error(error: &ConfigError) -> TorrcRefusal {
        TorrcRefusal(vec![error.to_string()])
    }
}

impl TorrcReport {
    /// Records a problem with `line`, so that the import fails. `problem` has the form
    /// `reason; fix`.
    pub(super) fn refuse(&mut self, line: &TorrcLine, problem: impl Display) {
        if self.problems.len() < TORRC_PROBLEMS_MAX {
            self.problems.push(format!("{}: {}: {problem}", line.place, printable(&line.name)));
        } else {
            self.further_problems += 1;
        }
    }

    /// Records a problem for a security-relevant option that cannot be converted. The message
    /// advises the operator to keep tor, or to drop the option with `--without`.
    pub(super) fn refuse_protection(&mut self, line: &TorrcLine, reason: &str) {
        let name = printable(&line.name);
        let full_name = line.option.filter(|option| !option.eq_ignore_ascii_case(&line.name));
        let full_name_note = match full_name {
            Some(option) => format!("tor reads this as {option}, and "),
            None => String::new(),
        };
        let fix = format!("keep tor, or import with `--without {name}`");
        self.refuse(line, format_args!("{full_name_note}{reason}; {fix}"));
    }

    /// Records a warning about `line`.
    pub(super) fn warn(&mut self, line: &TorrcLine, warning: impl Display) {
        self.warnings.push(format!("{}: {}: {warning}", line.place, printable(&line.name)));
    }

    /// Warns that tor skips a line without a value, and returns a TOML comment for the line.
    pub(super) fn warn_no_value(&mut self, line: &TorrcLine) -> String {
        self.warn(line, "it has no value, so tor skips it; write one, or remove the line");
        line.comment("nothing: it has no value")
    }

    /// Returns the warnings, or the refusal if a problem was recorded.
    pub(super) fn finish(mut self) -> Result<Vec<String>, TorrcRefusal> {
        if self.further_problems > 0 {
            self.problems.push(format!("and {} more problems", self.further_problems));
        }
        if self.problems.is_empty() { Ok(self.warnings) } else { Err(TorrcRefusal(self.problems)) }
    }
}
