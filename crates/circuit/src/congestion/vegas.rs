//! Tor's Vegas congestion control (proposal 324, section 3.3), for the cells that a circuit sends.
//!
//! At each SENDME, Vegas estimates the path's bandwidth-delay product (BDP) from the round-trip
//! time (RTT). The part of the congestion window above the BDP is the number of cells that wait in
//! queues on the path. The window grows while that number is low, and shrinks while it is high.
//! The parameters have the names that the proposal gives them, without prefixes such as `cc_`.

use std::time::Duration;

use crate::parameters::VegasParameters;

/// An RTT that is more than this many times the smoothed RTT is taken for a jump of the clock.
const CLOCK_JUMP_FACTOR: u64 = 5000;

/// The congestion signals that are measured when a SENDME arrives.
pub(super) struct CongestionSignals {
    /// The time since the acknowledged cell was sent.
    pub(super) round_trip: Duration,
    /// Cells of the window that are in use.
    pub(super) used_cells: u32,
    /// Whether the connection to the guard is blocked: it accepts no cells.
    pub(super) is_blocked: bool,
}

/// The congestion controller of one circuit.
pub(super) struct Vegas {
    /// The congestion control parameters from the consensus.
    parameters: VegasParameters,
    /// The congestion window, in cells.
    window: u32,
    /// Whether the circuit is in slow start, in which the window may grow with each SENDME.
    is_slow_start: bool,
    /// Whether the window was fully used recently. The window grows only if it was.
    is_full: bool,
    /// Whether the connection to the guard was blocked at the last SENDME.
    was_blocked: bool,
    /// SENDMEs that remain until the next update of the window.
    sendmes_until_update: u32,
    /// SENDMEs that remain until a whole window of cells has been acknowledged.
    sendmes_until_window_end: u32,
    /// The exponentially weighted moving average of the RTT; 0 before the first measurement.
    smoothed_rtt_us: u64,
    /// The minimum of `smoothed_rtt_us`: the estimate of the RTT with empty queues.
    min_rtt_us: u64,
}

impl Vegas {
    /// Returns a controller that is in slow start.
    pub(super) fn new(mut parameters: VegasParameters) -> Vegas {
        parameters.sendme_inc = parameters.sendme_inc.max(1);
        parameters.cwnd_inc_rate = parameters.cwnd_inc_rate.max(1);
        // With a window below `sendme_inc` cells, the receiver would never send a SENDME.
        parameters.cwnd_min = parameters.cwnd_min.max(parameters.sendme_inc);
        Vegas {
            parameters,
            window: parameters.cwnd_init.max(parameters.sendme_inc),
            is_slow_start: true,
            is_full: false,
            was_blocked: false,
            sendmes_until_update: 1,
            sendmes_until_window_end: 0,
            smoothed_rtt_us: 0,
            min_rtt_us: 0,
        }
    }

    /// Returns the congestion control parameters.
    pub(super) fn parameters(&self) -> &VegasParameters {
        &self.parameters
    }

    /// Returns the congestion window, in cells.
    pub(super) fn window(&self) -> u32 {
        self.window
    }

    /// Returns the minimum of the smoothed RTT; 0 before the first measurement.
    pub(super) fn min_round_trip_us(&self) -> u64 {
        self.min_rtt_us
    }

    /// Update the RTT estimates and the window for a SENDME that has arrived.
    pub(super) fn acknowledge(&mut self, signals: &CongestionSignals) {
        self.sendmes_until_update = self.sendmes_until_update.saturating_sub(1);
        self.sendmes_until_window_end = self.sendmes_until_window_end.saturating_sub(1);
        if !self.update_rtt(signals.round_trip) {
            return;
        }
        // Update the window at once if the connection has become blocked or unblocked. From here
        // on, `was_blocked` is the state at this SENDME.
        if std::mem::replace(&mut self.was_blocked, signals.is_blocked) != signals.is_blocked {
            self.sendmes_until_update = 0;
        }
        let bdp = u128::from(self.window) * u128::from(self.min_rtt_us)
            / u128::from(self.smoothed_rtt_us);
        let bdp = u32::try_from(bdp).unwrap_or(u32::MAX).min(self.window);
        self.update_is_full(signals.used_cells);
        if self.is_slow_start {
            self.update_in_slow_start(bdp);
        } else if self.sendmes_until_update == 0 {
            self.update_in_steady_state(bdp);
        }
        self.window = self.window.min(self.parameters.cwnd_max).max(self.parameters.cwnd_min);
        let is_new_update = self.sendmes_until_update == 0;
        let is_new_window = self.sendmes_until_window_end == 0;
        if is_new_update {
            self.sendmes_until_update = self.sendmes_per_update();
        }
        if is_new_window {
            self.sendmes_until_window_end = self.sendmes_per_window();
        }
        // `is_full` is cleared periodically: after each window of cells, or after each update.
        let resets_full =
            if self.parameters.cwnd_full_per_cwnd { is_new_window } else { is_new_update };
        if resets_full {
            self.is_full = false;
        }
    }

    /// Update the smoothed and the minimum RTT with a measurement. Returns `false`, and ignores the
    /// measurement, if the clock has stood still or jumped.
    fn update_rtt(&mut self, round_trip: Duration) -> bool {
        let sample = u64::from(u32::try_from(round_trip.as_micros()).unwrap_or(u32::MAX));
        if sample == 0 || !self.is_slow_start && sample > self.smoothed_rtt_us * CLOCK_JUMP_FACTOR {
            return false;
        }
        if self.smoothed_rtt_us == 0 {
            self.smoothed_rtt_us = sample;
            self.min_rtt_us = sample;
            return true;
        }
        let VegasParameters { ewma_ss, ewma_cwnd_pct, ewma_max, .. } = self.parameters;
        // `count` is the number of measurements that the average spans (the proposal's N).
        let steady_count =
            (self.sendmes_per_update().saturating_mul(ewma_cwnd_pct) / 100).min(ewma_max);
        let count = if self.is_slow_start { ewma_ss } else { steady_count };
        let count = u64::from(count).clamp(2, 1 << 30);
        self.smoothed_rtt_us = (2 * sample + (count - 1) * self.smoothed_rtt_us) / (count + 1);
        let lower = self.smoothed_rtt_us.min(self.min_rtt_us);
        let higher = self.smoothed_rtt_us.max(self.min_rtt_us);
        self.min_rtt_us = lower;
        // If the window has shrunk to its minimum, the minimum RTT is probably too low: the path
        // has changed, or the measurement was an outlier. So move it towards the smoothed RTT.
        if self.window == self.parameters.cwnd_min && !self.is_slow_start {
            self.min_rtt_us += (higher - lower) * u64::from(self.parameters.rtt_reset_pct) / 100;
        }
        true
    }

    /// Update `is_full` from the number of the window's cells that are in use.
    fn update_is_full(&mut self, used: u32) {
        let VegasParameters { sendme_inc, cwnd_full_gap, cwnd_full_minpct, .. } = self.parameters;
        // The window is full if at most `cwnd_full_gap` SENDMEs' worth of cells is unused. It is no
        // longer full if less than `cwnd_full_minpct` percent is used.
        let used = u64::from(used);
        let window = u64::from(self.window);
        if used + u64::from(sendme_inc) * u64::from(cwnd_full_gap) >= window {
            self.is_full = true;
        } else if 100 * used < u64::from(cwnd_full_minpct) * window {
            self.is_full = false;
        }
    }

    /// Update the window in slow start. Once the window is above `sscap` cells, its growth is
    /// limited as in RFC 3742. Slow start ends if `gamma` cells are queued on the path, if the
    /// connection to the guard is blocked, or if the window reaches `ss_max` cells.
    fn update_in_slow_start(&mut self, bdp: u32) {
        let VegasParameters { sendme_inc, sscap, gamma, ss_max, .. } = self.parameters;
        if self.window - bdp >= gamma || self.was_blocked {
            self.window = bdp.saturating_add(gamma);
            self.is_slow_start = false;
        } else if self.is_full {
            let increment = u64::from(sendme_inc);
            let window = u64::from(self.window);
            // `step` is the growth at this SENDME, in cells. Both divisions round to nearest.
            let step = if self.window <= sscap {
                (u64::from(self.parameters.cwnd_inc_pct_ss) * increment + 50) / 100
            } else {
                ((increment * u64::from(sscap) + window) / (2 * window)).max(1)
            };
            self.window = u32::try_from(window + step).unwrap_or(u32::MAX);
            // Slow start also ends once it grows the window no faster than the steady state would.
            let steady_growth = self.parameters.cwnd_inc * self.parameters.cwnd_inc_rate;
            self.is_slow_start =
                step * u64::from(self.sendmes_per_window()) > u64::from(steady_growth);
        }
        if self.window >= ss_max {
            self.window = ss_max;
            self.is_slow_start = false;
        }
    }

    /// Update the window in the steady state, which follows slow start. `alpha`, `beta` and `delta`
    /// are rising thresholds for the number of cells that are queued on the path.
    fn update_in_steady_state(&mut self, bdp: u32) {
        let VegasParameters { alpha, beta, delta, cwnd_inc, .. } = self.parameters;
        let queued = self.window - bdp;
        if queued > delta {
            self.window = (bdp + delta).saturating_sub(cwnd_inc);
        } else if queued > beta || self.was_blocked {
            self.window = self.window.saturating_sub(cwnd_inc);
        } else if queued < alpha && self.is_full {
            self.window = self.window.saturating_add(cwnd_inc);
        }
    }

    /// Returns the number of SENDMEs from one update of the window to the next.
    fn sendmes_per_update(&self) -> u32 {
        let cells = self.parameters.cwnd_inc_rate * self.parameters.sendme_inc;
        if self.is_slow_start { 1 } else { self.window.saturating_add(cells / 2) / cells }
    }

    /// Returns the number of SENDMEs that acknowledge a whole window of cells.
    fn sendmes_per_window(&self) -> u32 {
        self.window.saturating_add(self.parameters.sendme_inc / 2) / self.parameters.sendme_inc
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{CongestionSignals, Vegas, VegasParameters};

    /// The window after each of so many SENDMEs over a path that holds `product` cells in 100 ms.
    fn windows(vegas: &mut Vegas, product: u32, sendmes: usize) -> Vec<u32> {
        let mut next = || {
            let used = vegas.window();
            let round_trip = Duration::from_millis(100) * used.max(product) / product;
            vegas.acknowledge(&CongestionSignals {
                round_trip,
                used_cells: used,
                is_blocked: false,
            });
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
        let signals = |ms, used, is_blocked| CongestionSignals {
            round_trip: Duration::from_millis(ms),
            used_cells: used,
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
