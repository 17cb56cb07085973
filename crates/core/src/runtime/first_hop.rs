//! What the relay of a link has done as the first hop of circuits, and which relays were guards.
//!
//! The link's stream writes a [`FirstHop`] from the cells that pass (`rtcompat::creates`);
//! `tor::guards`, `tor::load` and status read it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::limits;

/// A relay's ed25519 identity.
pub(crate) type RelayIdentity = [u8; 32];

/// See the module.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FirstHop {
    /// The relay, once arti has accepted its certificates and asked it for a circuit.
    pub(crate) relay: Option<RelayIdentity>,
    /// Whether it was asked for a circuit that leads further: a directory request is none.
    pub(crate) is_guard: bool,
    /// CREATEs that it has not answered yet.
    pub(crate) unanswered: usize,
    /// When it last made a circuit that leads further.
    pub(crate) created_at: Option<Instant>,
    /// When it last answered a CREATE with DESTROY.
    pub(crate) refused_at: Option<Instant>,
}

impl FirstHop {
    /// The relay, if it is a guard.
    pub(super) fn guard(&self) -> Option<RelayIdentity> {
        self.relay.filter(|_| self.is_guard)
    }

    /// Whether the relay has refused a circuit in the last so many milliseconds.
    pub(crate) fn has_refused(&self, ms: u64, now: Instant) -> bool {
        is_within(self.refused_at, Duration::from_millis(ms), now)
    }

    /// Whether the relay is in use as a guard, and makes the circuits that it is asked for.
    pub(crate) fn makes_circuits(&self, now: Instant) -> bool {
        is_within(self.created_at, Duration::from_secs(limits::REFUSED_SLOW_SECONDS), now)
            && !self.has_refused(limits::REFUSED_WINDOW_MS, now)
    }
}

/// Whether something has happened in the last `span`.
fn is_within(at: Option<Instant>, span: Duration, now: Instant) -> bool {
    at.is_some_and(|at| now.saturating_duration_since(at) < span)
}

/// The guards of the last day, each with the last time at which it had a link.
#[derive(Debug, Default)]
pub(super) struct GuardHistory(Mutex<BTreeMap<RelayIdentity, Instant>>);

impl GuardHistory {
    /// The guards that still count at `now`.
    fn counted(&self, now: Instant) -> MutexGuard<'_, BTreeMap<RelayIdentity, Instant>> {
        let mut guards = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let day = Duration::from_secs(limits::GUARD_COUNTED_SECONDS);
        guards.retain(|_, at| is_within(Some(*at), day, now));
        guards
    }

    /// A link to this guard has closed.
    pub(super) fn note_closed(&self, guard: RelayIdentity, now: Instant) {
        let mut guards = self.counted(now);
        if guards.len() < limits::GUARDS_COUNTED_MAX || guards.contains_key(&guard) {
            guards.insert(guard, now);
        }
    }

    /// How many different relays were guards, with those of the `open` links.
    pub(super) fn count(&self, mut open: Vec<RelayIdentity>, now: Instant) -> usize {
        open.extend(self.counted(now).keys());
        open.sort_unstable();
        open.dedup();
        open.len()
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{FirstHop, GuardHistory};
    use crate::limits::{GUARD_COUNTED_SECONDS, REFUSED_SLOW_SECONDS, REFUSED_WINDOW_MS};

    #[test]
    fn a_guard_counts_once_and_for_a_day_after_its_last_link() {
        let (history, start) = (GuardHistory::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        history.note_closed([1; 32], at(0));
        history.note_closed([2; 32], at(0));
        history.note_closed([2; 32], at(10));
        assert_eq!(history.count(vec![[2; 32], [3; 32], [3; 32]], at(10)), 3);
        assert_eq!(history.count(Vec::new(), at(GUARD_COUNTED_SECONDS)), 1);
        assert_eq!(history.count(vec![[3; 32]], at(GUARD_COUNTED_SECONDS + 10)), 1);
    }

    #[test]
    fn a_guard_makes_circuits_while_it_is_used_and_refuses_none() {
        let now = Instant::now();
        assert!(!FirstHop::default().makes_circuits(now), "a link for the directory");
        let used = FirstHop { created_at: Some(now), ..FirstHop::default() };
        assert!(used.makes_circuits(now));
        assert!(!used.makes_circuits(now + Duration::from_secs(REFUSED_SLOW_SECONDS)));
        let refusing = FirstHop { refused_at: Some(now), ..used };
        assert!(!refusing.makes_circuits(now));
        assert!(refusing.makes_circuits(now + Duration::from_millis(REFUSED_WINDOW_MS)));
    }
}
