//! Keeps the directory's downloads from taking further guards because our clock is wrong.
//! `downloads.rs` runs each poll of its task through [`GuardBlame::around`].
//!
//! * If our clock is off by more than arti tolerates, every request for a consensus fails. The
//!   task blames the guard, and asks the next one. That blame is undone.
//! * Until it has a consensus, arti spreads its requests over three guards, of which only two are
//!   in use. So the guards that were never used are hidden from it, for a short time and for as
//!   long as the clock is wrong. If the used ones are down, it asks a fallback directory.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use rustbalance_link::open_links;
use rustbalance_link::trusted_time::{self, ClockError};
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use serde::Deserialize as _;
use serde_json::Value;
use tor_dircommon::config::DirTolerance;
use tor_guardmgr::ExternalActivity::DirCache;
use tor_linkspec::RelayIds;

use crate::guards::GuardSupervisor;
use crate::limits::guards as limits;

/// The least change of the wall clock that counts as a *step*.
const STEP_MIN: Duration = Duration::from_secs(limits::CLOCK_STEP_SECONDS_MIN);

pub(crate) struct GuardBlame {
    guards: Arc<GuardSupervisor>,
    tolerance: DirTolerance,
    /// The guards of the stored sample that were never used.
    unused: Vec<RelayIds>,
    /// The date of the boot by our clock, and the time, at the start or when the last step of the
    /// clock was handled. Only the control core uses it.
    settled: Mutex<(SystemTime, Instant)>,
}

impl GuardBlame {
    /// `stored` is arti's file of guards, or `Null`.
    pub(crate) fn new(
        guards: Arc<GuardSupervisor>,
        tolerance: DirTolerance,
        stored: &Value,
    ) -> GuardBlame {
        let settled = Mutex::new((trusted_time::booted_at(), clock::now()));
        GuardBlame { guards, tolerance, unused: unused_guards(stored), settled }
    }

    /// Calls `poll`, which polls the task of the downloads.
    pub(super) fn around<T>(&self, has_consensus: bool, poll: impl FnOnce() -> T) -> T {
        let manager = &self.guards.manager;
        let is_early =
            || clock::since(self.settled.lock().1).as_secs() < limits::UNUSED_GUARDS_HIDDEN_SECONDS;
        let hides = !has_consensus && (is_early() || self.is_clock_at_fault());
        let hidden = if hides { &self.unused[..] } else { &[] };
        hidden.iter().for_each(|guard| manager.note_external_failure(guard, DirCache));
        let polled = poll();
        // A success of this kind only ends the back-off, and confirms no guard.
        hidden.iter().for_each(|guard| manager.note_external_success(guard, DirCache));
        if self.is_clock_at_fault() {
            for relay in open_links().iter().filter_map(|link| link.first_hop().relay) {
                if let Ok(relay) = RelayIds::builder().ed_identity(relay.into()).build() {
                    manager.note_external_success(&relay, DirCache);
                }
            }
        }
        polled
    }

    /// Whether the wall clock was set since the last [`Self::handle_step`].
    pub(crate) fn has_step(&self) -> bool {
        let change = trusted_time::booted_at().duration_since(self.settled.lock().0);
        change.unwrap_or_else(|back| back.duration()) >= STEP_MIN
    }

    /// Closes the links on which arti would go on refusing requests, by the skew of their
    /// handshake. Only a step of our own clock leads here, so no relay can cause it.
    pub(crate) async fn handle_step(&self) {
        let booted_at = trusted_time::booted_at();
        self.guards.close_links_by_skew(|error| is_beyond(&self.tolerance, error)).await;
        *self.settled.lock() = (booted_at, clock::now());
    }

    /// Returns the error of our clock, if it rules out every consensus or every link.
    pub(crate) fn clock_error(&self) -> Option<ClockError> {
        trusted_time::clock_error().filter(|error| {
            is_beyond(&self.tolerance, *error) || trusted_time::has_clock_failed_handshake()
        })
    }

    fn is_clock_at_fault(&self) -> bool {
        self.has_step() || self.clock_error().is_some()
    }
}

/// Whether arti refuses a consensus with this error of our clock, or nearly does.
fn is_beyond(tolerance: &DirTolerance, error: ClockError) -> bool {
    let (error, tolerated) = match error {
        ClockError::Slow(by) => (by, tolerance.pre_valid_tolerance()),
        ClockError::Fast(by) => (by, tolerance.post_valid_tolerance()),
    };
    error > tolerated.saturating_sub(STEP_MIN).max(STEP_MIN)
}

/// Returns the guards in arti's file that no sample has confirmed; none if no guard is confirmed.
fn unused_guards(stored: &Value) -> Vec<RelayIds> {
    let lists = |name: &'static str| {
        let samples = stored.as_object().into_iter().flat_map(|samples| samples.values());
        samples.filter_map(move |sample| sample[name].as_array()).flatten()
    };
    let confirmed = Vec::from_iter(lists("confirmed").map(|id| &id["rsa"]));
    let ids = lists("guards").map(|guard| &guard["id"]);
    let unused = ids.filter(|id| !confirmed.is_empty() && !confirmed.contains(&&id["rsa"]));
    unused.filter_map(|id| RelayIds::deserialize(id).ok()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tor_linkspec::HasRelayIds as _;

    use super::{ClockError, DirTolerance, Duration, Value, is_beyond, unused_guards};

    #[test]
    fn only_an_error_that_arti_does_not_tolerate_excuses_a_guard() {
        let hours = |hours: u64| Duration::from_secs(hours * 3600);
        let is_beyond = |error| is_beyond(&DirTolerance::default(), error);
        assert!(is_beyond(ClockError::Slow(hours(24))) && is_beyond(ClockError::Fast(hours(72))));
        assert!(!is_beyond(ClockError::Slow(hours(23))) && !is_beyond(ClockError::Fast(hours(71))));
    }

    #[test]
    fn guards_are_hidden_only_beside_a_confirmed_one() {
        let id = |relay: u8| json!({ "rsa": format!("{relay:02x}").repeat(20) });
        let hidden = |confirmed: &[u8], restricted: &[u8]| {
            let sample = |guards: &[u8], confirmed: &[u8]| {
                let guards = Vec::from_iter(guards.iter().map(|relay| json!({ "id": id(*relay) })));
                let confirmed = Vec::from_iter(confirmed.iter().map(|relay| id(*relay)));
                json!({ "guards": guards, "confirmed": confirmed })
            };
            let default = sample(&[1, 2, 3, 4], confirmed);
            let stored =
                json!({ "default": default, "restricted": sample(restricted, restricted) });
            let unused = unused_guards(&stored);
            Vec::from_iter(unused.iter().filter_map(|id| Some(id.rsa_identity()?.as_bytes()[0])))
        };
        assert_eq!(hidden(&[1, 2], &[]), [3, 4]);
        assert_eq!(hidden(&[1], &[3]), [2, 4]);
        assert!(hidden(&[], &[]).is_empty() && unused_guards(&Value::Null).is_empty());
    }
}
