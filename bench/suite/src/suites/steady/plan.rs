//! The plan of a trial: the events, nodes and streams that follow from its case and the arguments.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::ValueEnum as _;

use super::case::{Case, Program, Topology};
use super::schedule::{self, Event, Step};
use super::streams::Usage;
use super::{Options, c_tor};

/// The pause after an event that is not drawn.
const PAUSE: Duration = Duration::from_secs(25);
/// Crashes of [`Case::Crash`] by default: each gives only one time.
const CRASHES: usize = 3;

/// One program in one case.
pub(crate) struct Plan<'a> {
    pub case: Case,
    pub program: Program,
    pub options: &'a Options,
    /// The value of `--rounds`.
    pub rounds: Option<usize>,
    /// Whether the trial only shows that the suite works.
    pub is_smoke: bool,
}

impl Plan<'_> {
    /// Returns the number of nodes.
    pub(crate) fn nodes(&self) -> usize {
        if self.case.variant().topology == Topology::ThreeNodes { 3 } else { 1 }
    }

    /// Returns whether the service has guards and vanguards.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.case.variant().topology != Topology::SingleOnion
    }

    /// Returns the events that were asked for and that the program has.
    pub(crate) fn events(&self) -> Vec<Event> {
        let asked: &[Event] = match self.case {
            Case::Upgrade => &[Event::Upgrade],
            Case::Restart => &[Event::Restart],
            Case::Crash => &[Event::Kill],
            Case::Production => &[],
            Case::Scheduled(_) if !self.options.events.is_empty() => &self.options.events,
            Case::Scheduled(_) if self.is_smoke => &[Event::Reload],
            Case::Scheduled(_) => Event::value_variants(),
        };
        let mut events = asked.to_vec();
        events
            .retain(|event| self.program == Program::RustBalance || c_tor::EVENTS.contains(event));
        events
    }

    /// Returns the time after which no step begins, if there is one.
    pub(crate) fn duration(&self) -> Option<Duration> {
        let repeats =
            matches!(self.case, Case::Scheduled(_)) && self.program == Program::RustBalance;
        self.options.minutes.filter(|_| repeats).map(|minutes| Duration::from_secs(60 * minutes))
    }

    /// Returns the steps.
    pub(crate) fn steps(&self) -> Vec<Step> {
        let events = self.events();
        let fixed = |event| Step { event, node: 0, pause: PAUSE };
        match self.case {
            Case::Upgrade | Case::Restart => vec![fixed(events[0]); self.rounds.unwrap_or(1)],
            Case::Crash => vec![fixed(events[0]); self.rounds.unwrap_or(CRASHES)],
            Case::Production => Vec::new(),
            Case::Scheduled(variant) => {
                let count = self.duration().map_or(events.len(), schedule::steps_to_fill);
                let drawn = schedule::seeded(self.options.seed, &events, self.nodes(), count);
                variant.auth.then(|| fixed(Event::Remove)).into_iter().chain(drawn).collect()
            }
        }
    }

    /// Makes the trial's directory below that of `--logs`.
    pub(crate) fn log_directory(&self) -> Result<Option<PathBuf>> {
        let Some(logs) = &self.options.logs else { return Ok(None) };
        let dir = logs.join(format!("{}-{:?}", self.case, self.program));
        std::fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
        Ok(Some(dir.canonicalize()?))
    }

    /// Returns the streams that are kept open beside the new clients.
    pub(crate) fn streams(&self) -> &'static [Usage] {
        match self.case {
            Case::Restart => &[Usage::Idle],
            _ => &[Usage::Download, Usage::Download, Usage::Idle, Usage::Idle, Usage::Idle],
        }
    }
}
