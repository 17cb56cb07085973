//! An option with its place, and what an import has to say about options.

use std::fmt::Display;

use crate::import::escape::shown;
use crate::limits::TORRC_PROBLEMS_MAX;

/// An option of a torrc or of a file that it includes.
pub(super) struct TorrcLine {
    /// `FILE:LINE`, fit to be printed.
    pub place: String,
    /// Its name as it is written: letters, digits and underscores.
    pub name: String,
    /// Its value. It may be a password, and may hold any character.
    pub value: String,
    /// Whether a `/` stands before the name, which removes the option's earlier lines.
    pub clears: bool,
}

/// Why a torrc is not imported. `Display` is one line for each problem.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct TorrcRefusal(Vec<String>);

/// The problems and warnings so far.
#[derive(Default)]
pub(super) struct TorrcReport {
    /// The first problems.
    problems: Vec<String>,
    further_problems: usize,
    /// What the operator has to know, though the import goes on.
    warnings: Vec<String>,
}

impl TorrcLine {
    pub(super) fn is(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }

    /// A comment that says what became of the line, without its value.
    pub(super) fn comment(&self, fate: impl Display) -> String {
        format!("# {}: {} -> {fate}\n", self.place, shown(&self.name))
    }

    /// The same with its value, for an option that holds no secret.
    pub(super) fn comment_with_value(&self, fate: impl Display) -> String {
        format!("# {}: {} {}\n#     -> {fate}\n", self.place, self.name, shown(&self.value))
    }
}

impl TorrcRefusal {
    /// One problem: `place: reason; fix`.
    pub(super) fn at(place: &str, problem: impl Display) -> TorrcRefusal {
        TorrcRefusal(vec![format!("{place}: {problem}")])
    }
}

impl TorrcReport {
    /// Note a problem: `reason; fix`.
    pub(super) fn refuse(&mut self, line: &TorrcLine, problem: impl Display) {
        match self.problems.len() < TORRC_PROBLEMS_MAX {
            true => self.problems.push(format!("{}: {}: {problem}", line.place, shown(&line.name))),
            false => self.further_problems += 1,
        }
    }

    /// Note that a line protects the service in a way that is not carried over.
    pub(super) fn refuse_protection(&mut self, line: &TorrcLine, reason: &str) {
        let name = shown(&line.name);
        self.refuse(line, format_args!("{reason}; keep tor, or import with `--without {name}`"));
    }

    pub(super) fn warn(&mut self, line: &TorrcLine, warning: impl Display) {
        self.warnings.push(format!("{}: {}: {warning}", line.place, shown(&line.name)));
    }

    /// The warnings, unless there is a problem.
    pub(super) fn finish(mut self) -> Result<Vec<String>, TorrcRefusal> {
        if self.further_problems > 0 {
            self.problems.push(format!("and {} more problems", self.further_problems));
        }
        if self.problems.is_empty() { Ok(self.warnings) } else { Err(TorrcRefusal(self.problems)) }
    }
}
