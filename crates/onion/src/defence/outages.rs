//! Detects two kinds of outage: no link to a relay is open, or all circuits to clients fail.
//! `node::network::outages` polls the detector and reports what it finds. Outages matter because an
//! attacker who can cut off a machine or a guard can watch whether the service goes down with it.

use std::time::{Duration, Instant};

use super::DefenceFinding;
use crate::config::DefenceSettings;

/// The state of the process's links and rendezvous circuits at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectivityCounts {
    /// Whether a link to a relay is open.
    pub has_link: bool,
    /// Circuits to clients that were built.
    pub built_total: u64,
    /// Circuits to clients that could not be built.
    pub failed_total: u64,
}

/// A condition that is reported once, when it has lasted long enough.
#[derive(Debug, Default)]
struct Outage {
    /// When the condition began; `None` while it does not hold.
    since: Option<Instant>,
    is_reported: bool,
}

impl Outage {
    /// Records that the condition holds. Returns `true` once, when it has lasted for `threshold`. A
    /// `threshold` of zero turns the report off.
    fn should_report(&mut self, now: Instant, threshold: Duration) -> bool {
        let is_long = !threshold.is_zero() && now >= *self.since.get_or_insert(now) + threshold;
        is_long && !std::mem::replace(&mut self.is_reported, true)
    }
}

/// The outage detector, with the state that it keeps between two polls.
#[derive(Debug, Default)]
pub struct Outages {
    /// The counts at the last poll.
    previous: ConnectivityCounts,
    /// Whether a link was ever open. The time before the first link does not count as an outage.
    had_link: bool,
    no_link: Outage,
    circuits_failing: Outage,
    /// When a circuit last failed, unless a circuit was built since.
    last_failure_at: Option<Instant>,
}

impl Outages {
    /// Returns the outages that have just lasted as long as their thresholds in `settings`. Call it
    /// about once a second.
    pub fn poll(
        &mut self,
        now: Instant,
        counts: ConnectivityCounts,
        settings: &DefenceSettings,
    ) -> Vec<DefenceFinding> {
        let previous = std::mem::replace(&mut self.previous, counts);
        let mut found = Vec::new();
        if counts.has_link {
            self.had_link = true;
            self.no_link = Outage::default();
        } else if self.had_link && self.no_link.should_report(now, settings.no_link) {
            found.push(DefenceFinding::NoLink);
        }
        // A long pause between two failures ends the outage: the second failure begins a new one.
        let has_paused =
            self.last_failure_at.is_some_and(|at| now > at + settings.circuits_failing / 2);
        if counts.built_total != previous.built_total || has_paused {
            self.circuits_failing = Outage::default();
            self.last_failure_at = None;
        }
        if counts.built_total == previous.built_total && counts.failed_total > previous.failed_total
        {
            self.last_failure_at = Some(now);
            if self.circuits_failing.should_report(now, settings.circuits_failing) {
                found.push(DefenceFinding::CircuitsFailing);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use rustbalance_types::clock;

    use super::DefenceFinding::{self, CircuitsFailing, NoLink};
    use super::{ConnectivityCounts, DefenceSettings, Duration, Outages};

    /// What is found in which of 200 seconds, given whether there is a link, and the two totals.
    fn found(counts: impl Fn(u64) -> (bool, u64, u64)) -> Vec<(u64, DefenceFinding)> {
        let (mut outages, begun) = (Outages::default(), clock::now());
        let look = |second| {
            let (has_link, built_total, failed_total) = counts(second);
            let counts = ConnectivityCounts { has_link, built_total, failed_total };
            let now = begun + Duration::from_secs(second);
            let found = outages.poll(now, counts, &DefenceSettings::default());
            found.into_iter().map(move |one| (second, one))
        };
        (0..200).flat_map(look).collect()
    }

    #[test]
    fn each_outage_is_found_once_and_a_start_or_rare_failures_are_none() {
        let link = |second| matches!(second, 40..50 | 60..100 | 150..160);
        assert_eq!(found(|second| (link(second), 0, 0)), [(115, NoLink), (175, NoLink)]);
        assert_eq!(found(|second| (true, second.min(50), second)), [(81, CircuitsFailing)]);
        assert_eq!(found(|second| (true, second / 20, second)), []);
        assert_eq!(found(|second| (true, 0, second / 40)), []);
    }
}
