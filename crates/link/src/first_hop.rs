//! Records how the relay at the other end of each link answers our CREATE cells ([`FirstHop`]),
//! which links have recently closed or failed to open ([`EndedLinks`]), and which relays were our
//! guards in the last day.
//!
//! `rustbalance_link` updates a link's [`FirstHop`] from the cells on the link. `rustbalance_tor`
//! reads these records to judge whether a guard works; the status report reads them too.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use rustbalance_types::sync::Mutex;

use crate::half_open::HalfOpenLinks;
use crate::limits;

/// A relay's ed25519 identity.
pub type RelayIdentity = [u8; 32];

/// The identity of a link's relay, and how the relay has answered CREATEs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FirstHop {
    /// The relay, once arti has accepted its certificates.
    pub relay: Option<RelayIdentity>,
    /// Whether the relay was asked for a multi-hop circuit.
    pub is_guard: bool,
    /// Whether the relay was asked for a one-hop circuit, as for a directory request.
    pub is_dir_cache: bool,
    /// When the relay last created the first hop of a multi-hop circuit.
    pub created_at: Option<Instant>,
    /// When the relay last answered a CREATE with DESTROY.
    pub refused_at: Option<Instant>,
    /// How many CREATEs the relay has refused since it last created a circuit. A refusal does not
    /// count while an earlier CREATE is unanswered: a relay refuses at once, so it has queued that.
    pub refused_in_a_row: u32,
    /// When bytes last came from the relay, exact to a second.
    pub heard_at: Option<Instant>,
    /// When the oldest unanswered CREATE was sent.
    pub asked_at: Option<Instant>,
    /// When a CREATE was last found to be [overdue](Self::is_late). This remains set after that
    /// CREATE is answered or given up.
    pub late_at: Option<Instant>,
    /// When we sent the first CREATE after the last byte that came from the relay. `None` if we
    /// have sent no CREATE since that byte.
    pub silent_since: Option<Instant>,
}

impl FirstHop {
    /// The relay, if it is a guard.
    pub(crate) fn guard(&self) -> Option<RelayIdentity> {
        self.relay.filter(|_| self.is_guard)
    }

    /// Whether the relay has sent nothing for more than [`limits::GUARD_ANSWER_MS_MAX`] after a
    /// CREATE.
    pub fn is_silent(&self, now: Instant) -> bool {
        let span =
            Duration::from_millis(limits::GUARD_ANSWER_MS_MAX + limits::SILENT_LINK_GRACE_MS);
        is_older(self.silent_since, span, now)
    }

    /// Whether the relay has sent nothing for `CREATE_LATE_MS` after a CREATE, so that our packets
    /// may not reach it.
    pub(crate) fn is_unanswered(&self, now: Instant) -> bool {
        is_older(self.silent_since, Duration::from_millis(limits::CREATE_LATE_MS), now)
    }

    /// Whether a CREATE is *overdue*: unanswered for `CREATE_LATE_MS` or longer.
    pub(crate) fn is_late(&self, now: Instant) -> bool {
        is_older(self.asked_at, Duration::from_millis(limits::CREATE_LATE_MS), now)
    }
}

/// The recently closed links and failed connections of one Tor stack (one set of arti's link, guard
/// and circuit managers).
#[derive(Clone, Debug, Default)]
pub struct EndedLinks {
    /// When a link to a guard last closed.
    pub(crate) closed_at: Option<Instant>,
    /// The addresses at which a link recently failed to open, each with the time of the last
    /// failure.
    failed: BTreeMap<SocketAddr, Instant>,
}

impl EndedLinks {
    pub(crate) fn note_failed(&mut self, address: SocketAddr, now: Instant) {
        let span = Duration::from_millis(limits::GUARD_DOWN_MS);
        self.failed.retain(|_, at| is_within(Some(*at), span, now));
        self.failed.insert(address, now);
    }

    /// Whether a link to a guard has closed shortly before `at`, or at any time after `at`.
    pub fn has_closed_around(&self, at: Instant) -> bool {
        is_within(self.closed_at, Duration::from_millis(limits::GUARD_UNDO_MS_MAX), at)
    }

    /// arti counts a failed circuit against its guard, even if the guard is up. Returns whether the
    /// caller should undo the failures that arti records now. Both of these must hold:
    ///
    /// * A link to a guard has just closed; or on one of the `open` links a CREATE was just refused
    ///   or is overdue.
    /// * No connection attempt has failed recently. Such a failure shows that a guard is down.
    ///
    /// arti tries all addresses of a relay in parallel, and IPv6 fails on many machines. So a
    /// failed connection attempt is ignored if its address belongs to the relay of an open link.
    /// `has_address` returns whether a relay has a given address.
    pub fn should_undo_failures(
        &self,
        open: &[FirstHop],
        has_address: impl Fn(&RelayIdentity, SocketAddr) -> bool,
        now: Instant,
    ) -> bool {
        let is_recent = |at, ms| is_within(at, Duration::from_millis(ms), now);
        let is_up = |address| {
            open.iter().flat_map(|hop| &hop.relay).any(|relay| has_address(relay, address))
        };
        let has_failure = |hop: &FirstHop| {
            is_recent(hop.refused_at.max(hop.late_at), limits::GUARD_UNDO_MS_MAX)
                || hop.is_late(now)
        };
        let may_have_failed_circuits =
            is_recent(self.closed_at, limits::GUARD_UNDO_MS_MAX) || open.iter().any(has_failure);
        let shows_guard_down =
            |peer, at| is_recent(Some(at), limits::GUARD_DOWN_MS) && !is_up(peer);
        may_have_failed_circuits
            && !self.failed.iter().any(|(peer, at)| shows_guard_down(*peer, *at))
    }
}

/// Whether `at` is set, and is less than `span` before `now` or later than `now`.
fn is_within(at: Option<Instant>, span: Duration, now: Instant) -> bool {
    at.is_some_and(|at| now.saturating_duration_since(at) < span)
}

/// Whether `at` is set, and is at least `span` before `now`.
fn is_older(at: Option<Instant>, span: Duration, now: Instant) -> bool {
    at.is_some() && !is_within(at, span, now)
}

/// The history of the links that have ended: the guards to which they led, and when they closed or
/// failed to open.
#[derive(Debug, Default)]
pub(crate) struct GuardHistory {
    /// The guards of the last day, each with the last time at which it had a link.
    guards: Mutex<BTreeMap<RelayIdentity, Instant>>,
    /// The key is the number of the stack.
    ended_links: Mutex<BTreeMap<u16, EndedLinks>>,
    pub(crate) half_open: HalfOpenLinks,
}

impl GuardHistory {
    /// Call `access` with the [`EndedLinks`] of a stack, under their lock.
    pub(crate) fn with_ended_links<T>(
        &self,
        stack: u16,
        access: impl FnOnce(&mut EndedLinks) -> T,
    ) -> T {
        let mut by_stack = self.ended_links.lock();
        access(by_stack.entry(stack).or_default())
    }

    /// Forgets the guards that had no link in the last day, and returns the others.
    fn recent_guards(&self, now: Instant) -> MutexGuard<'_, BTreeMap<RelayIdentity, Instant>> {
        let mut guards = self.guards.lock();
        let day = Duration::from_secs(limits::GUARD_COUNTED_SECONDS);
        guards.retain(|_, at| is_within(Some(*at), day, now));
        guards
    }

    /// Record that a link to this guard has closed.
    pub(crate) fn note_closed(&self, guard: RelayIdentity, now: Instant) {
        let mut guards = self.recent_guards(now);
        if guards.len() < limits::GUARDS_COUNTED_MAX || guards.contains_key(&guard) {
            guards.insert(guard, now);
        }
    }

    /// Counts the distinct guards of the last day, including the guards of the `open` links.
    pub(crate) fn count(&self, mut open: Vec<RelayIdentity>, now: Instant) -> usize {
        open.extend(self.recent_guards(now).keys());
        open.sort_unstable();
        open.dedup();
        open.len()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use super::{EndedLinks, FirstHop, GuardHistory};
    use crate::limits::{
        GUARD_ANSWER_MS_MAX, GUARD_COUNTED_SECONDS, GUARD_DOWN_MS, GUARD_UNDO_MS_MAX,
        SILENT_LINK_GRACE_MS,
    };

    #[test]
    fn a_guard_counts_once_and_for_a_day_after_its_last_link() {
        let (history, start) = (GuardHistory::default(), clock::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        history.note_closed([1; 32], at(0));
        history.note_closed([2; 32], at(0));
        history.note_closed([2; 32], at(10));
        assert_eq!(history.count(vec![[2; 32], [3; 32], [3; 32]], at(10)), 3);
        assert_eq!(history.count(Vec::new(), at(GUARD_COUNTED_SECONDS)), 1);
        assert_eq!(history.count(vec![[3; 32]], at(GUARD_COUNTED_SECONDS + 10)), 1);
    }

    #[test]
    fn a_refusal_and_a_closed_link_excuse_guards_unless_one_is_down() {
        let start = clock::now();
        let at = |ms| start + Duration::from_millis(ms);
        let excused = |closed: Option<u64>, failed: Option<u64>, refused: Option<u64>, now| {
            let open = [FirstHop { refused_at: refused.map(at), ..FirstHop::default() }];
            let mut ends = EndedLinks { closed_at: closed.map(at), ..EndedLinks::default() };
            failed.inspect(|ms| ends.note_failed(([192, 0, 2, 1], 443).into(), at(*ms)));
            ends.should_undo_failures(&open, |_, _| false, at(now))
        };
        assert!(!excused(None, None, None, 0));
        assert!(excused(Some(0), None, None, 100) && excused(None, None, Some(0), 100));
        assert!(!excused(Some(0), None, Some(0), GUARD_UNDO_MS_MAX));
        assert!(!excused(Some(0), Some(50), Some(100), 100), "the guard is really gone");
        assert!(excused(None, Some(0), Some(GUARD_DOWN_MS), GUARD_DOWN_MS));
    }

    #[test]
    fn a_create_without_an_answer_excuses_guards_and_silence_ends_a_link() {
        let start = clock::now();
        let at = |ms| start + Duration::from_millis(ms);
        let excused =
            |hop, ms| EndedLinks::default().should_undo_failures(&[hop], |_, _| false, at(ms));
        let asked = FirstHop { asked_at: Some(start), ..FirstHop::default() };
        assert!(!excused(asked, 100));
        assert!(excused(asked, GUARD_ANSWER_MS_MAX / 6) && excused(asked, GUARD_ANSWER_MS_MAX));
        let given_up = FirstHop { late_at: Some(start), ..FirstHop::default() };
        assert!(excused(given_up, 100) && !excused(given_up, GUARD_UNDO_MS_MAX));
        assert!(!asked.is_silent(at(2 * GUARD_ANSWER_MS_MAX)), "other cells have come");
        let silent = FirstHop { silent_since: Some(start), ..asked };
        assert!(!silent.is_silent(at(GUARD_ANSWER_MS_MAX)));
        assert!(silent.is_silent(at(GUARD_ANSWER_MS_MAX + SILENT_LINK_GRACE_MS)));
    }

    #[test]
    fn a_guard_that_is_open_at_one_address_is_not_down_for_another() {
        let now = clock::now();
        let open =
            [FirstHop { relay: Some([1; 32]), refused_at: Some(now), ..FirstHop::default() }];
        let [own, other] = ["[2001:db8::1]:443", "[2001:db8::2]:443"].map(|text| text.parse());
        let has_address = |relay: &[u8; 32], address| *relay == [1; 32] && Ok(address) == own;
        let mut ends = EndedLinks::default();
        ends.note_failed(own.clone().expect("a valid address"), now);
        assert!(ends.should_undo_failures(&open, has_address, now));
        ends.note_failed(other.expect("a valid address"), now);
        assert!(!ends.should_undo_failures(&open, has_address, now));
    }
}
