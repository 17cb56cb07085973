//! Detects a flood: an instance gets far more introductions than usual, *and* they do harm. The
//! usual rate is called the *baseline*. *Harm* means invalid, waiting or dropped introductions,
//! failing rendezvous, or an overloaded core with growing queues. The queue of proof of work does
//! not count: a puzzle that works needs no second defence. Nor do the failing rendezvous that it
//! lets through, or invalid introductions while it suggests an effort. A returning client then
//! solves a puzzle for each point that a swap has closed, and an old C tor hangs at the first one.
//! So a swap would cost more visitors than such a flood does.
//!
//! Many clients alone are not a flood. Harm at a usual rate is a fault, which `node::health`
//! handles. `node::hydra` polls one [`Detector`] for each instance.
//!
//! The attacker chooses the input, so two rules bound what little traffic can do:
//!
//! * A flood counts for a time in proportion to its length. So a trickle cannot keep an instance
//!   flooded.
//! * Only served clients raise the baseline, and no faster than a rate at the threshold would. So a
//!   burst cannot hide a later flood.

use std::time::{Duration, Instant};

use rustbalance_types::role::Role;

use crate::hydra::HydraConfig;
use crate::hydra::peers::NodeStanding;
use crate::limits;

/// An instance's cumulative counters for one service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Introductions received, except those that failed through a local fault.
    pub introductions: u64,
    /// Introductions that did not decrypt or were replays; a subset of `introductions`.
    pub useless: u64,
    /// Rendezvous that were built.
    pub rendezvous: u64,
    /// Rendezvous that were tried and could not be built.
    pub failed: u64,
    /// Introductions that were dropped because a queue was full, or after 30 s in a queue.
    pub dropped: u64,
    /// Introductions that are queued now.
    pub waiting: u64,
    /// CPU time of the instance's core.
    pub busy: Duration,
    /// The effort that descriptors suggest now; `None` for a service without proof of work.
    pub suggested_effort: Option<u32>,
}

/// The counters at one poll.
#[derive(Clone, Copy, Debug)]
struct FloodSample {
    at: Instant,
    counts: Counts,
}

/// A stretch of time with a high rate of introductions.
#[derive(Clone, Copy, Debug)]
struct HighRatePeriod {
    /// The sample at which the high rate began.
    start: FloodSample,
    /// When the rate was last seen to be high.
    last_high_at: Instant,
}

/// The flood detector of one instance of one service.
#[derive(Clone, Debug, Default)]
pub struct Detector {
    /// The sample of the previous poll.
    last: Option<FloodSample>,
    /// The usual rate, in introductions per second.
    baseline: f64,
    /// Set while the rate is high. A short pause does not clear it.
    high_period: Option<HighRatePeriod>,
    /// How long the rate has been high, up to [`HydraConfig::hold`], after which a high rate can
    /// count as a flood. A pause reduces this value by only a fraction of the pause's length, so
    /// that an intermittent flood is detected too.
    high_for: Duration,
    /// The first sample of the window in which harm is measured.
    harm_window_start: Option<FloodSample>,
    /// How much longer the instance counts as flooded, if the flood stops now.
    recovery_left: Duration,
}

impl Detector {
    /// A detector with this baseline, in introductions per second.
    pub fn new(baseline: f64) -> Detector {
        Detector { baseline, ..Detector::default() }
    }

    /// The usual rate, in introductions per second.
    pub fn baseline(&self) -> f64 {
        self.baseline
    }

    /// Whether the instance is flooded.
    pub fn is_flooded(&self) -> bool {
        !self.recovery_left.is_zero()
    }

    /// Raise the baseline to at least `baseline`, when this instance takes over another's clients.
    pub fn raise_baseline(&mut self, baseline: f64) {
        self.baseline = self.baseline.max(baseline);
    }

    /// Resets everything but the baseline. Call it when polling resumes after an interruption.
    pub fn reset(&mut self) {
        *self = Detector::new(self.baseline);
    }

    /// Ends a flood early, so that the instance can stand by: if its points have closed, or if the
    /// rate is usual again on a node that is not published.
    pub fn note_role(&mut self, role: Role, standing: NodeStanding) {
        let has_moved_on = !standing.may_be_published() && self.high_for.is_zero();
        if self.is_flooded() && (role == Role::Closed || has_moved_on) {
            self.reset();
        }
    }

    /// Updates the baseline and [`Self::is_flooded`] from the instance's current counters.
    pub fn poll(&mut self, counts: Counts, now: Instant, rules: &HydraConfig) {
        let sample = FloodSample { at: now, counts };
        let Some(last) = self.last.replace(sample) else { return };
        let since_last = now.saturating_duration_since(last.at);
        let seconds = since_last.as_secs_f64();
        if seconds <= 0.0 {
            return;
        }
        let rate = counts.introductions.saturating_sub(last.counts.introductions) as f64 / seconds;
        let usual = self.baseline.max(f64::from(rules.rate_floor));
        let threshold = usual * f64::from(rules.rate_factor);
        if rate > threshold {
            let start = self.high_period.map_or(last, |period| period.start);
            self.high_period = Some(HighRatePeriod { start, last_high_at: now });
            self.high_for = (self.high_for + since_last).min(rules.hold);
        } else {
            let is_short_pause = |at| now.saturating_duration_since(at) < rules.hold / 2;
            self.high_period =
                self.high_period.filter(|period| is_short_pause(period.last_high_at));
            // A reload may have shortened `rules.hold`.
            let high_for = self.high_for.min(rules.hold);
            self.high_for = high_for.saturating_sub(since_last / limits::HYDRA_PAUSE_DIVISOR);
        }
        let harmed =
            self.is_harmed(sample, last, rules) || self.is_harmed_since_rise(sample, rules);
        self.recovery_left = if harmed && self.high_for >= rules.hold {
            (self.recovery_left + since_last * limits::HYDRA_PAUSE_DIVISOR).clamp(
                Duration::from_secs(limits::HYDRA_RECOVERY_SECONDS_MIN),
                Duration::from_secs(limits::HYDRA_RECOVERY_SECONDS),
            )
        } else {
            self.recovery_left.saturating_sub(since_last)
        };
        if !self.is_flooded() {
            // Introductions that are not served still keep the baseline from falling. Otherwise a
            // long fault would make the usual rate look like a flood.
            let served = served_between(&last.counts, &counts) as f64 / seconds;
            let credible = rate.min(served.max(usual)).min(threshold);
            let half_lives = since_last.div_duration_f64(rules.half_life);
            self.baseline += (credible - self.baseline) * (1.0 - 0.5_f64.powf(half_lives));
        }
    }

    /// Whether the rate has just become high, and the introductions since then have done harm.
    /// [`Self::is_harmed`] measures a longer window, in which earlier, harmless traffic could hide
    /// that harm.
    fn is_harmed_since_rise(&self, now: FloodSample, rules: &HydraConfig) -> bool {
        self.high_period.as_ref().is_some_and(|HighRatePeriod { start, .. }| {
            let window = now.at.saturating_duration_since(start.at);
            // Starting `failed` and `waiting` at `u64::MAX` makes their increase zero, so they are
            // ignored. Both mislead in so short a window. `waiting` grows with a single client, if
            // the queue was empty. `failed` grows briefly when a guard has died and all clients
            // that used that guard return at once.
            let from = Counts { failed: u64::MAX, waiting: u64::MAX, ..start.counts };
            (rules.hold..2 * rules.hold).contains(&window)
                && has_harmed(&from, &now.counts, window, rules)
        })
    }

    /// Whether introductions have done harm since `harm_window_start`. Starts a new window when the
    /// current one has reached its maximum length.
    fn is_harmed(&mut self, now: FloodSample, last: FloodSample, rules: &HydraConfig) -> bool {
        let since = self.harm_window_start.get_or_insert(last);
        let window = now.at.saturating_duration_since(since.at);
        let harmed = window >= rules.hold && has_harmed(&since.counts, &now.counts, window, rules);
        if window >= Duration::from_secs(limits::HYDRA_HARM_SECONDS_MAX).max(2 * rules.hold) {
            self.harm_window_start = Some(now);
        }
        harmed
    }
}

/// Returns an upper bound of the instance's clients that were served between two samples. The count
/// of rendezvous covers all instances.
fn served_between(from: &Counts, to: &Counts) -> u64 {
    let introductions = to.introductions.saturating_sub(from.introductions);
    let valid = introductions.saturating_sub(to.useless.saturating_sub(from.useless));
    valid.min(to.rendezvous.saturating_sub(from.rendezvous))
}

/// Whether the introductions between two samples have done harm.
fn has_harmed(from: &Counts, to: &Counts, window: Duration, rules: &HydraConfig) -> bool {
    let delta = |counter: fn(&Counts) -> u64| counter(to).saturating_sub(counter(from));
    let is_harmful = |part: u64, total: u64| {
        part > 0 && part.saturating_mul(100) >= total.saturating_mul(u64::from(rules.harm_percent))
    };
    let introductions = delta(|counts| counts.introductions);
    // Without a minimum, a single useless introduction could be 100 %.
    let introductions_min = u64::from(rules.rate_floor) * rules.hold.as_secs();
    let are_many_useless = introductions >= introductions_min
        && is_harmful(delta(|counts| counts.useless), introductions);
    let failed = delta(|counts| counts.failed);
    let tried = failed + delta(|counts| counts.rendezvous);
    // The arithmetic saturates, because the CPU time may have any value after the clock was set.
    let cpu_time_x100 = to.busy.saturating_sub(from.busy).saturating_mul(100);
    let is_overloaded = cpu_time_x100 >= window.saturating_mul(rules.busy_percent.into());
    // The queue counts as growing only if it has gained more introductions than arrive in 250 ms.
    let growth = u128::from(to.waiting.saturating_sub(from.waiting));
    let is_queue_growing = growth * window.as_millis() > u128::from(introductions) * 250;
    // A core under a CPU quota never looks overloaded, but it leaves introductions waiting.
    let are_many_waiting = introductions >= introductions_min
        && is_harmful(delta(|counts| counts.waiting), introductions);
    // This instance's clients may be served by any core, so `failed` covers all cores.
    let are_rendezvous_failing =
        tried >= u64::from(rules.rendezvous_floor) && is_harmful(failed, tried);
    let is_dropping = delta(|counts| counts.dropped) > 0;
    (are_many_useless && to.suggested_effort.is_none_or(|effort| effort == 0))
        || (introductions >= introductions_min
            && are_rendezvous_failing
            && to.suggested_effort.is_none())
        || are_many_waiting
        || is_dropping
        || (is_overloaded && is_queue_growing)
}

#[cfg(test)]
mod tests;
