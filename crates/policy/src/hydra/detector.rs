//! Detects a flood: an instance gets far more introductions than usual, *and* they do harm. Many
//! clients alone are no flood, and a fault without many introductions is for `components::health`.

use std::time::{Duration, Instant};

use crate::hydra::Hydra;
use crate::limits;

/// What an instance has counted for one service so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Introductions that came. Without those that failed for a fault of ours.
    pub introductions: u64,
    /// Of these, those that did not decrypt, and replays.
    pub useless: u64,
    /// Rendezvous that were built.
    pub rendezvous: u64,
    /// Rendezvous that were tried and could not be built.
    pub failed: u64,
    /// Introductions that were dropped because a queue was full, or had held them for 30 s.
    pub dropped: u64,
    /// Those that wait now.
    pub waiting: u64,
    /// CPU time of the instance's core.
    pub busy: Duration,
    /// The effort of proof of work that this process asks for. Its queue keeps the others short.
    pub pow_effort: u32,
}

#[derive(Clone, Copy, Debug)]
struct FloodSample {
    at: Instant,
    counts: Counts,
}

/// The flood detector of one instance of one service.
#[derive(Clone, Debug)]
pub struct Detector {
    last: Option<FloodSample>,
    /// The usual rate, in introductions per second.
    baseline: f64,
    /// The sample since which the rate has been high, short pauses aside; and when it was last
    /// high.
    high: Option<(FloodSample, Instant)>,
    /// How long the rate has been high, less a part of the pauses, so that an intermittent flood
    /// counts. At most [`Hydra::hold`].
    lasted: Duration,
    /// The first sample of the window in which harm is measured.
    harm: Option<FloodSample>,
    quiet: Option<Instant>,
    flooded: bool,
}

impl Detector {
    /// A detector with this baseline, in introductions per second.
    pub fn new(baseline: f64) -> Detector {
        Detector {
            last: None,
            baseline,
            high: None,
            lasted: Duration::ZERO,
            harm: None,
            quiet: None,
            flooded: false,
        }
    }

    /// The usual rate, in introductions per second.
    pub fn baseline(&self) -> f64 {
        self.baseline
    }

    /// Whether the instance is flooded.
    pub fn is_flooded(&self) -> bool {
        self.flooded
    }

    /// The instance replaces one with this baseline.
    pub fn expect(&mut self, baseline: f64) {
        self.baseline = self.baseline.max(baseline);
    }

    /// Reset all but the baseline, after a time without polls.
    pub fn forget(&mut self) {
        *self = Detector::new(self.baseline);
    }

    /// Process the current counters.
    pub fn look(&mut self, counts: Counts, now: Instant, rules: &Hydra) {
        let sample = FloodSample { at: now, counts };
        let Some(last) = self.last.replace(sample) else { return };
        let since_last = now.saturating_duration_since(last.at);
        let seconds = since_last.as_secs_f64();
        if seconds <= 0.0 {
            return;
        }
        let rate = counts.introductions.saturating_sub(last.counts.introductions) as f64 / seconds;
        let usual = self.baseline.max(f64::from(rules.rate_floor));
        if rate > usual * f64::from(rules.rate_factor) {
            self.high.get_or_insert((last, now)).1 = now;
            self.lasted = (self.lasted + since_last).min(rules.hold);
        } else {
            let is_short = |at| now.saturating_duration_since(at) < rules.hold / 2;
            self.high = self.high.filter(|(_, at)| is_short(*at));
            // The configuration may have changed.
            let lasted = self.lasted.min(rules.hold);
            self.lasted = lasted.saturating_sub(since_last / limits::HYDRA_PAUSES_PART);
        }
        let harmed = self.is_harmed(sample, last, rules) || self.begins_with_harm(sample, rules);
        self.flooded |= harmed && self.lasted >= rules.hold;
        // What comes without harm is no flood, however much it is.
        if harmed {
            self.quiet = None;
        } else {
            let since = *self.quiet.get_or_insert(now);
            let healed = Duration::from_secs(limits::HYDRA_HEALED_SECONDS);
            self.flooded &= now.saturating_duration_since(since) < healed;
        }
        if !self.flooded {
            let half_lives = since_last.div_duration_f64(rules.half_life);
            self.baseline += (rate - self.baseline) * (1.0 - 0.5_f64.powf(half_lives));
        }
    }

    /// Whether a rise of the rate that has just begun consists of useless or dropped introductions.
    /// A longer window would dilute them with earlier traffic.
    fn begins_with_harm(&self, now: FloodSample, rules: &Hydra) -> bool {
        self.high.as_ref().is_some_and(|(since, _)| {
            let window = now.at.saturating_duration_since(since.at);
            // Other harm needs a longer window: an empty queue grows with any client, and
            // rendezvous fail when a guard has died and all clients return at once.
            let from = Counts { failed: u64::MAX, waiting: u64::MAX, ..since.counts };
            (rules.hold..2 * rules.hold).contains(&window)
                && has_harmed(&from, &now.counts, window, rules)
        })
    }

    /// Whether introductions have done harm in the current window.
    fn is_harmed(&mut self, now: FloodSample, last: FloodSample, rules: &Hydra) -> bool {
        let since = self.harm.get_or_insert(last);
        let window = now.at.saturating_duration_since(since.at);
        let harmed = window >= rules.hold && has_harmed(&since.counts, &now.counts, window, rules);
        if window >= Duration::from_secs(limits::HYDRA_HARM_SECONDS_MAX).max(2 * rules.hold) {
            self.harm = Some(now);
        }
        harmed
    }
}

/// Whether the introductions between two samples have done harm.
fn has_harmed(from: &Counts, to: &Counts, window: Duration, rules: &Hydra) -> bool {
    let more = |of: fn(&Counts) -> u64| of(to).saturating_sub(of(from));
    let is_much = |part: u64, all: u64| {
        part > 0 && part.saturating_mul(100) >= all.saturating_mul(u64::from(rules.harm_percent))
    };
    let introductions = more(|one| one.introductions);
    // Without a floor, a single useless introduction could be 100 %.
    let few = u64::from(rules.rate_floor) * rules.hold.as_secs();
    let useless = introductions >= few && is_much(more(|one| one.useless), introductions);
    let failed = more(|one| one.failed);
    let tried = failed + more(|one| one.rendezvous);
    // A clock that is set may count any time.
    let busy = to.busy.saturating_sub(from.busy).saturating_mul(100);
    let busy = busy >= window.saturating_mul(rules.busy_percent.into());
    // What comes in a quarter of a second may wait at any time.
    let growth = u128::from(to.waiting.saturating_sub(from.waiting));
    let grows = growth * window.as_millis() > u128::from(introductions) * 250;
    // Every core builds rendezvous for this instance's clients, so all cores share failures.
    let fails = tried >= u64::from(rules.rendezvous_floor) && is_much(failed, tried);
    let is_dropping = more(|one| one.dropped) > 0;
    let is_dear = introductions >= few && to.pow_effort > 0;
    useless || introductions >= few && fails || is_dropping || is_dear || busy && grows
}

#[cfg(test)]
mod tests;
