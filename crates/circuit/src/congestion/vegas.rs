//! Tor's Vegas (proposal 324, section 3.3): the window follows the number of cells that wait in
//! queues on the path, which is the part of the window above the bandwidth-delay product.

use std::time::Duration;

use crate::parameters::VegasParameters;

/// A round trip that differs from the mean by this factor comes from a jump of the clock.
const JUMP_FACTOR: u64 = 5000;

/// What is known when a SENDME comes.
pub(super) struct Signals {
    /// The time since the acknowledged cell was sent.
    pub(super) round_trip: Duration,
    /// Cells of the window that are in use.
    pub(super) used: u32,
    /// Whether the link takes no cells.
    pub(super) is_blocked: bool,
}

/// The sender's state.
pub(super) struct Vegas {
    /// The consensus's parameters.
    parameters: VegasParameters,
    /// The congestion window.
    window: u32,
    /// Whether the window still grows with each SENDME.
    is_slow_start: bool,
    /// Whether the window was used up lately; only then may it grow.
    is_full: bool,
    /// Whether the link was blocked at the last SENDME.
    was_blocked: bool,
    /// SENDMEs until the window changes next.
    until_update: u32,
    /// SENDMEs until a whole window is acknowledged.
    until_window: u32,
    /// The moving mean of the round trips, in microseconds; 0 before the first.
    mean_us: u64,
    /// The least mean.
    least_us: u64,
}

impl Vegas {
    /// In slow start.
    pub(super) fn new(mut parameters: VegasParameters) -> Vegas {
        parameters.sendme_inc = parameters.sendme_inc.max(1);
        parameters.cwnd_inc_rate = parameters.cwnd_inc_rate.max(1);
        // A smaller window would never be acknowledged.
        parameters.cwnd_min = parameters.cwnd_min.max(parameters.sendme_inc);
        Vegas {
            parameters,
            window: parameters.cwnd_init.max(parameters.sendme_inc),
            is_slow_start: true,
            is_full: false,
            was_blocked: false,
            until_update: 1,
            until_window: 0,
            mean_us: 0,
            least_us: 0,
        }
    }

    /// The consensus's parameters.
    pub(super) fn parameters(&self) -> &VegasParameters {
        &self.parameters
    }

    /// The congestion window.
    pub(super) fn window(&self) -> u32 {
        self.window
    }

    /// The least mean of the round trips; 0 before the first.
    pub(super) fn least_round_trip_us(&self) -> u64 {
        self.least_us
    }

    /// A SENDME has come.
    pub(super) fn acknowledge(&mut self, signals: &Signals) {
        self.until_update = self.until_update.saturating_sub(1);
        self.until_window = self.until_window.saturating_sub(1);
        if !self.measure(signals.round_trip) {
            return;
        }
        if std::mem::replace(&mut self.was_blocked, signals.is_blocked) != signals.is_blocked {
            self.until_update = 0;
        }
        let product =
            u128::from(self.window) * u128::from(self.least_us) / u128::from(self.mean_us);
        let product = u32::try_from(product).unwrap_or(u32::MAX).min(self.window);
        self.note_used(signals.used);
        if self.is_slow_start {
            self.start_slowly(product);
        } else if self.until_update == 0 {
            self.steer(product);
        }
        self.window = self.window.min(self.parameters.cwnd_max).max(self.parameters.cwnd_min);
        let is_new_update = self.until_update == 0;
        let is_new_window = self.until_window == 0;
        if is_new_update {
            self.until_update = self.sendmes_per_update();
        }
        if is_new_window {
            self.until_window = self.sendmes_per_window();
        }
        if if self.parameters.cwnd_full_per_cwnd { is_new_window } else { is_new_update } {
            self.is_full = false;
        }
    }

    /// Take a round trip into the means; `false` if the clock has stood still or jumped.
    fn measure(&mut self, round_trip: Duration) -> bool {
        let sample = u64::from(u32::try_from(round_trip.as_micros()).unwrap_or(u32::MAX));
        if sample == 0 || !self.is_slow_start && sample > self.mean_us * JUMP_FACTOR {
            return false;
        }
        if self.mean_us == 0 {
            (self.mean_us, self.least_us) = (sample, sample);
            return true;
        }
        let VegasParameters { ewma_ss, ewma_cwnd_pct, ewma_max, .. } = self.parameters;
        let steady = (self.sendmes_per_update().saturating_mul(ewma_cwnd_pct) / 100).min(ewma_max);
        let count = u64::from(if self.is_slow_start { ewma_ss } else { steady }).clamp(2, 1 << 30);
        self.mean_us = (2 * sample + (count - 1) * self.mean_us) / (count + 1);
        let (least, most) = (self.mean_us.min(self.least_us), self.mean_us.max(self.least_us));
        self.least_us = least;
        // At the smallest window the path has changed, or the least mean was luck.
        if self.window == self.parameters.cwnd_min && !self.is_slow_start {
            self.least_us += (most - least) * u64::from(self.parameters.rtt_reset_pct) / 100;
        }
        true
    }

    /// Note whether the window is used up.
    fn note_used(&mut self, used: u32) {
        let VegasParameters { sendme_inc, cwnd_full_gap, cwnd_full_minpct, .. } = self.parameters;
        let (used, window) = (u64::from(used), u64::from(self.window));
        if used + u64::from(sendme_inc) * u64::from(cwnd_full_gap) >= window {
            self.is_full = true;
        } else if 100 * used < u64::from(cwnd_full_minpct) * window {
            self.is_full = false;
        }
    }

    /// One step of slow start, which is limited above `sscap` as in RFC 3742.
    fn start_slowly(&mut self, product: u32) {
        let VegasParameters { sendme_inc, sscap, gamma, ss_max, .. } = self.parameters;
        if self.window - product >= gamma || self.was_blocked {
            (self.window, self.is_slow_start) = (product.saturating_add(gamma), false);
        } else if self.is_full {
            let (increment, window) = (u64::from(sendme_inc), u64::from(self.window));
            let step = match self.window <= sscap {
                true => (u64::from(self.parameters.cwnd_inc_pct_ss) * increment + 50) / 100,
                false => ((increment * u64::from(sscap) + window) / (2 * window)).max(1),
            };
            self.window = u32::try_from(window + step).unwrap_or(u32::MAX);
            let steady = self.parameters.cwnd_inc * self.parameters.cwnd_inc_rate;
            self.is_slow_start = step * u64::from(self.sendmes_per_window()) > u64::from(steady);
        }
        if self.window >= ss_max {
            (self.window, self.is_slow_start) = (ss_max, false);
        }
    }

    /// One step after slow start.
    fn steer(&mut self, product: u32) {
        let VegasParameters { alpha, beta, delta, cwnd_inc, .. } = self.parameters;
        let queued = self.window - product;
        if queued > delta {
            self.window = (product + delta).saturating_sub(cwnd_inc);
        } else if queued > beta || self.was_blocked {
            self.window = self.window.saturating_sub(cwnd_inc);
        } else if queued < alpha && self.is_full {
            self.window = self.window.saturating_add(cwnd_inc);
        }
    }

    /// SENDMEs from one change of the window to the next.
    fn sendmes_per_update(&self) -> u32 {
        let cells = self.parameters.cwnd_inc_rate * self.parameters.sendme_inc;
        if self.is_slow_start { 1 } else { self.window.saturating_add(cells / 2) / cells }
    }

    /// SENDMEs for a whole window.
    fn sendmes_per_window(&self) -> u32 {
        self.window.saturating_add(self.parameters.sendme_inc / 2) / self.parameters.sendme_inc
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Signals, Vegas, VegasParameters};

    /// The window after each of so many SENDMEs over a path that holds `product` cells in 100 ms.
    fn windows(vegas: &mut Vegas, product: u32, sendmes: usize) -> Vec<u32> {
        let mut next = || {
            let used = vegas.window();
            let round_trip = Duration::from_millis(100) * used.max(product) / product;
            vegas.acknowledge(&Signals { round_trip, used, is_blocked: false });
            vegas.window()
        };
        (0..sendmes).map(|_| next()).collect()
    }

    #[test]
    fn slow_start_doubles_the_window_up_to_its_cap_and_then_adds_less() {
        let grown = windows(&mut Vegas::new(VegasParameters::PUBLIC_NETWORK), 100_000, 14);
        assert_eq!(grown[..4], [155, 186, 217, 248]);
        assert_eq!(grown[11..], [496, 511, 525]);
    }

    #[test]
    fn the_window_settles_with_a_queue_between_alpha_and_beta_and_follows_the_path() {
        let mut vegas = Vegas::new(VegasParameters::PUBLIC_NETWORK);
        for product in [1000, 300, 2000] {
            let window = windows(&mut vegas, product, 10_000)[9999];
            assert!((185..=373).contains(&(window - product)), "{window} for {product}");
        }
    }

    #[test]
    fn an_unused_window_a_blocked_link_and_a_stopped_clock_let_nothing_grow() {
        let signals = |ms, used, is_blocked| Signals {
            round_trip: Duration::from_millis(ms),
            used,
            is_blocked,
        };
        let mut vegas = Vegas::new(VegasParameters::PUBLIC_NETWORK);
        let grown = windows(&mut vegas, 100_000, 8)[7];
        (0..50).for_each(|_| vegas.acknowledge(&signals(100, 31, false)));
        (0..50).for_each(|_| vegas.acknowledge(&signals(0, grown, false)));
        assert_eq!(vegas.window(), grown);
        (0..1000).for_each(|_| vegas.acknowledge(&signals(100, grown, true)));
        assert_eq!(vegas.window(), 124);
    }
}
