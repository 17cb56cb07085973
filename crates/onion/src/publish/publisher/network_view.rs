//! The state of Tor's network, which the publisher's loop passes on with each event.

#![cfg_attr(not(feature = "simulation"), expect(unreachable_pub, reason = "for a simulation"))]

use std::sync::Arc;

use tor_netdir::NetDir;

/// The state of Tor's network at the time of an event.
#[derive(Clone, Default)]
pub struct NetworkView {
    /// Tor's directory; `None` if there is no timely one.
    pub netdir: Option<Arc<NetDir>>,
    /// How far our clock is off, as relays report: positive when it is behind theirs.
    pub clock_skew_ms: Option<i64>,
    /// The evidence, as text, that our clock is too far ahead to publish, if there is any.
    pub proof_of_fast_clock: Option<String>,
    /// If no relay can be reached: the reason, as a message for the operator.
    pub unreachable: Option<String>,
    /// Whether a guard has recently refused several circuits.
    pub is_refused_circuits: bool,
}

/// Formats a skew of our clock, such as "90 s slow". A positive skew means that it is behind.
pub(super) fn format_skew(skew_ms: i64) -> String {
    let side = if skew_ms > 0 { "slow" } else { "fast" };
    format!("{} s {side}", skew_ms.unsigned_abs() / 1000)
}

impl NetworkView {
    /// Returns a message for the operator if our clock is too far ahead to publish.
    pub(super) fn fast_clock_message(&self) -> Option<String> {
        let skew = format_skew(self.clock_skew_ms?);
        let proof = self.proof_of_fast_clock.as_ref()?;
        Some(format!(
            "this machine's clock is {skew}, as {proof}: nothing is published until it is set"
        ))
    }

    /// Returns the message `obstacle`, which says what prevents publishing. If no relay can be
    /// reached, appends the reason for that.
    pub(super) fn with_cause(&self, obstacle: &str) -> String {
        match &self.unreachable {
            Some(why) => format!("{obstacle}: {why}"),
            None => obstacle.to_owned(),
        }
    }
}
