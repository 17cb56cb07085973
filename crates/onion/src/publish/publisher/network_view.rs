//! The state of Tor's network, which the publisher's loop passes on with each event.

use std::sync::Arc;

use tor_netdir::NetDir;

/// The state of Tor's network when an event is taken in.
#[derive(Clone, Default)]
pub(super) struct NetworkView {
    pub(super) netdir: Option<Arc<NetDir>>,
    /// How far our clock is off, as relays report: positive when it is behind theirs.
    pub(super) clock_skew_ms: Option<i64>,
    /// The proof that our clock is too fast to publish with, in words, if there is one.
    pub(super) proof_of_fast_clock: Option<String>,
    /// Why no relay can be reached, in words, if none can.
    pub(super) unreachable: Option<String>,
    pub(super) is_refused_circuits: bool,
}

/// A skew of our clock in words; positive when it is behind.
pub(super) fn in_words(skew_ms: i64) -> String {
    let side = if skew_ms > 0 { "slow" } else { "fast" };
    format!("{} s {side}", skew_ms.unsigned_abs() / 1000)
}

impl NetworkView {
    /// Why our clock is too fast to publish with, if it is.
    pub(super) fn fast_clock(&self) -> Option<String> {
        let skew = in_words(self.clock_skew_ms?);
        let proof = self.proof_of_fast_clock.as_ref()?;
        Some(format!(
            "this machine's clock is {skew}, as {proof}: nothing is published until it is set"
        ))
    }

    /// An obstacle, with the reason why no relay can be reached, if there is one.
    pub(super) fn explained(&self, obstacle: &str) -> String {
        match &self.unreachable {
            Some(why) => format!("{obstacle}: {why}"),
            None => obstacle.to_owned(),
        }
    }
}
