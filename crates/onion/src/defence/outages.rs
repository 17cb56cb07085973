//! Finds outages in the counts of links and circuits. An attacker who can cut off a machine or a
//! guard can watch whether the service goes down with it.

use std::time::{Duration, Instant};

use super::DefenceFinding;
use crate::config::DefenceSettings;

/// The counts at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConnectivityCounts {
    /// Whether a link to a relay is open.
    pub has_link: bool,
    /// Circuits to clients that were built.
    pub built_total: u64,
    /// Those that failed.
    pub failed_total: u64,
}

/// A condition that is reported once, when it has lasted long enough.
#[derive(Debug, Default)]
struct Outage {
    since: Option<Instant>,
    is_reported: bool,
}

impl Outage {
    /// The condition holds; returns whether to report it now. Never for a `bound` of zero.
    fn lasts(&mut self, now: Instant, bound: Duration) -> bool {
        let is_long = !bound.is_zero() && now >= *self.since.get_or_insert(now) + bound;
        is_long && !std::mem::replace(&mut self.is_reported, true)
    }
}

/// What was seen so far.
#[derive(Debug, Default)]
pub struct Outages {
    /// The counts at the last poll.
    before: ConnectivityCounts,
    /// Whether a link was ever open: a start is no outage.
    had_link: bool,
    no_link: Outage,
    failing: Outage,
    failed_at: Option<Instant>,
}

impl Outages {
    /// The outages that have just reached their bound. To be called about once a second.
    pub fn look(
        &mut self,
        now: Instant,
        counts: ConnectivityCounts,
        settings: &DefenceSettings,
    ) -> Vec<DefenceFinding> {
        let (before, mut found) = (std::mem::replace(&mut self.before, counts), Vec::new());
        if counts.has_link {
            (self.had_link, self.no_link) = (true, Outage::default());
        } else if self.had_link && self.no_link.lasts(now, settings.no_link) {
            found.push(DefenceFinding::NoLink);
        }
        // Two failures with a long pause between them are no outage of that length.
        let has_paused = self.failed_at.is_some_and(|at| now > at + settings.circuits_failing / 2);
        if counts.built_total != before.built_total || has_paused {
            (self.failing, self.failed_at) = (Outage::default(), None);
        }
        if counts.built_total == before.built_total && counts.failed_total > before.failed_total {
            self.failed_at = Some(now);
            if self.failing.lasts(now, settings.circuits_failing) {
                found.push(DefenceFinding::CircuitsFailing);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::DefenceFinding::{self, CircuitsFailing, NoLink};
    use super::{ConnectivityCounts, DefenceSettings, Duration, Instant, Outages};

    /// What is found in which of 200 seconds, given whether there is a link, and the two totals.
    fn found(counts: impl Fn(u64) -> (bool, u64, u64)) -> Vec<(u64, DefenceFinding)> {
        let (mut outages, begun) = (Outages::default(), Instant::now());
        let look = |second| {
            let (has_link, built_total, failed_total) = counts(second);
            let counts = ConnectivityCounts { has_link, built_total, failed_total };
            let now = begun + Duration::from_secs(second);
            let found = outages.look(now, counts, &DefenceSettings::default());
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
