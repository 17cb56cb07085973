//! A torrc option with its file and line, and the errors and warnings of an import.

use std::fmt::Display;

use crate::ConfigError;
use crate::import::escape::shown;
use crate::limits::TORRC_PROBLEMS_MAX;

/// An option of a torrc or of a file that it includes.
pub(super) struct TorrcLine {
    /// `FILE:LINE`, escaped for printing.
    pub place: String,
    /// The name as written: letters, digits and underscores.
    pub name: String,
    /// The option to which tor resolves the name; `None` if the name is unknown or ambiguous.
    pub option: Option<&'static str>,
    /// The value. It may be a password, and may contain any character.
    pub value: String,
    /// Whether the name has the prefix `/`, which removes the option's earlier lines.
    pub clears: bool,
}

/// Why a torrc is not imported. `Display` is one line for each problem.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct TorrcRefusal(Vec<String>);

/// The problems and warnings so far.
#[derive(Default)]
pub(super) struct TorrcReport {
    /// The first [`TORRC_PROBLEMS_MAX`] problems. Later problems are only counted.
    problems: Vec<String>,
    further_problems: usize,
    /// Warnings, which do not stop the import.
    warnings: Vec<String>,
}

impl TorrcLine {
    /// Whether `name` is the line's resolved option or its written name, ignoring case.
    pub(super) fn is(&self, name: &str) -> bool {
        self.option.is_some_and(|option| option.eq_ignore_ascii_case(name))
            || self.name.eq_ignore_ascii_case(name)
    }

    /// Returns a TOML comment with the line's place and name and the `outcome` of its conversion.
    pub(super) fn comment(&self, outcome: impl Display) -> String {
        format!("# {}: {} -> {outcome}\n", self.place, shown(&self.name))
    }

    /// Like [`Self::comment`], but includes the value. Use it only for options without secrets.
    pub(super) fn comment_with_value(&self, outcome: impl Display) -> String {
        format!("# {}: {} {}\n#     -> {outcome}\n", self.place, self.name, shown(&self.value))
    }
}

impl TorrcRefusal {
    /// Creates a refusal with one problem. `problem` has the form `reason; fix`.
    pub(super) fn at(place: &str, problem: impl Display) -> TorrcRefusal {
        TorrcRefusal(vec![format!("{place}: {problem}")])
    }

    /// Creates a refusal from the problems of the converted configuration.
    pub(super) fn of_result(error: &ConfigError) -> TorrcRefusal {
        TorrcRefusal(vec![error.to_string()])
    }
}

impl TorrcReport {
    /// Records a problem, which has the form `reason; fix`.
    pub(super) fn refuse(&mut self, line: &TorrcLine, problem: impl Display) {
        match self.problems.len() < TORRC_PROBLEMS_MAX {
            true => self.problems.push(format!("{}: {}: {problem}", line.place, shown(&line.name))),
            false => self.further_problems += 1,
        }
    }

    /// Records as a problem that a line protects the service in a way that cannot be converted.
    pub(super) fn refuse_protection(&mut self, line: &TorrcLine, reason: &str) {
        let name = shown(&line.name);
        let reading = match line.option.filter(|option| !option.eq_ignore_ascii_case(&line.name)) {
            Some(option) => format!("tor reads this as {option}, and "),
            None => String::new(),
        };
        let fix = format!("keep tor, or import with `--without {name}`");
        self.refuse(line, format_args!("{reading}{reason}; {fix}"));
    }

    pub(super) fn warn(&mut self, line: &TorrcLine, warning: impl Display) {
        self.warnings.push(format!("{}: {}: {warning}", line.place, shown(&line.name)));
    }

    /// Warns that tor skips a line without a value, and returns a TOML comment for the line.
    pub(super) fn skip(&mut self, line: &TorrcLine) -> String {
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
