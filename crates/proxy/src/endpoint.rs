//! One address of a backend, and whether it takes streams. A host name has an [`Endpoint`] for each
//! of its addresses, and any other backend has exactly one.
//!
//! | event | effect |
//! |---|---|
//! | a stream fails to connect | a back-off of 1 s begins |
//! | the back-off ends | one stream, the *trial*, may try the address |
//! | the trial fails | the back-off doubles, up to 30 s |
//! | a stream connects, or a check passes | the back-off is cleared |
//! | no backend of the port is up | the back-off is cut to 1 s at most |
//!
//! The back-off and the [`CheckVerdict`] together give the endpoint's [`Preference`].
//!
//! A name server may list only some of a name's addresses in each answer. So with `balance =
//! "circuit"`, an address that answers omit is held for a while:
//!
//! | the address | circuits from before the omission | later circuits |
//! |---|---|---|
//! | is omitted, and may be gone for good | keep it | get it as a last resort |
//! | was listed again: answers are partial | keep it | get it from then on, listed or not |

use std::hash::Hash;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rand::RngExt as _;
use rustbalance_types::sync::Mutex;
use rustbalance_types::{circuit_number, clock};

use crate::activity::now_ms;
use crate::check_record::{CheckRecord, CheckVerdict};
use crate::limits;
use crate::reach::BackendPath;
use crate::select::stable_hash;

/// The order in which streams get endpoints. Streams get those of a later variant only if no
/// endpoint of an earlier one is left to try.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Preference {
    Up,
    /// No check has passed yet.
    Unproven,
    /// A stream has recently failed to connect.
    InBackOff,
    /// Checks are answered late.
    Slow,
    /// Too few checks have passed since a failure.
    Rising,
    /// Checks connect, and are not answered.
    Hung,
}

/// How the results of health checks count for a backend of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckRule {
    /// The backend is not checked.
    None,
    /// An endpoint that is down, and has not given a wrong answer, is the last resort.
    Lenient,
    /// An endpoint that is down gets no stream.
    Strict,
}

/// The state of one address. Streams on all cores and the health checks write it.
#[derive(Debug)]
pub(crate) struct Endpoint {
    pub(crate) path: BackendPath,
    /// A hash of the address, which is the same after a reload.
    pub(crate) key: u64,
    /// Connections that are open or being made.
    pub(crate) open: AtomicU64,
    /// The backend's count of turns when this address was last chosen.
    pub(crate) last_turn: AtomicU64,
    /// Consecutive failures to connect: the failure that began the back-off, plus the failed
    /// trials since.
    failed_in_a_row: AtomicU32,
    /// The end of the back-off, in [`now_ms`]: until then no stream tries the address. 0 means no
    /// back-off. A time in the past means that the next stream is the trial. The trial moves this
    /// time forward, so that other streams keep skipping the address.
    pub(crate) back_off_until_ms: AtomicU64,
    /// Whether the last failure to connect was one that too many clients can cause: a time-out, or
    /// the full backlog of a unix socket.
    pub(crate) was_too_busy: AtomicBool,
    /// When the address last recovered, in [`now_ms`]; 0 if it was never down.
    up_since_ms: AtomicU64,
    was_reached: AtomicBool,
    /// When the address joined its pool, in [`now_ms`], and the number of the next circuit then.
    joined: OnceLock<(u64, u32)>,
    /// The consecutive look-ups whose answers have omitted the address.
    omissions: AtomicU32,
    /// The number of the next circuit when an answer first omitted the address.
    first_omitted: OnceLock<u32>,
    /// As `joined`, for the first answer that listed the address again.
    rejoined: OnceLock<(u64, u32)>,
    checks: Mutex<CheckRecord>,
    /// A copy of the verdict in `checks`, which streams read without the lock.
    verdict: AtomicU8,
}

impl Endpoint {
    pub(crate) fn new(path: BackendPath, address: impl Hash) -> Endpoint {
        Endpoint {
            path,
            key: stable_hash(address),
            open: AtomicU64::new(0),
            last_turn: AtomicU64::new(0),
            failed_in_a_row: AtomicU32::new(0),
            back_off_until_ms: AtomicU64::new(0),
            was_too_busy: AtomicBool::new(false),
            up_since_ms: AtomicU64::new(0),
            was_reached: AtomicBool::new(false),
            joined: OnceLock::new(),
            omissions: AtomicU32::new(0),
            first_omitted: OnceLock::new(),
            rejoined: OnceLock::new(),
            checks: Mutex::default(),
            verdict: AtomicU8::new(CheckVerdict::Unchecked as u8),
        }
    }

    pub(crate) fn is_among(self: &Arc<Endpoint>, others: &[Arc<Endpoint>]) -> bool {
        others.iter().any(|other| Arc::ptr_eq(self, other))
    }

    /// Returns how readily a stream gets this endpoint; `None` if no stream may get it.
    pub(crate) fn preference(&self, rule: CheckRule) -> Option<Preference> {
        let by_checks = match (self.verdict(), rule) {
            (CheckVerdict::Passing, _) | (_, CheckRule::None) => Preference::Up,
            (CheckVerdict::Unchecked, _) => Preference::Unproven,
            (CheckVerdict::Failing | CheckVerdict::Returning, _) | (_, CheckRule::Strict) => {
                return None;
            }
            (CheckVerdict::Rising, _) => Preference::Rising,
            (CheckVerdict::Slow, _) => Preference::Slow,
            (CheckVerdict::Hung, _) => Preference::Hung,
        };
        let is_in_back_off = self.back_off_until_ms.load(Ordering::Relaxed) > now_ms();
        Some(if is_in_back_off { by_checks.max(Preference::InBackOff) } else { by_checks })
    }

    /// Whether neither the checks nor the last stream have found a fault.
    pub(crate) fn is_up(&self) -> bool {
        !self.verdict().is_down() && !self.has_refused()
    }

    /// Slow start: decides whether a recovered address takes this stream, with a probability that
    /// grows over `slow_start`. The streams of the circuit `sticky` all get the same draw.
    pub(crate) fn passes_slow_start(&self, slow_start: Duration, sticky: Option<u32>) -> bool {
        let up_since = self.up_since_ms.load(Ordering::Relaxed);
        let slow_start_ms = slow_start.as_millis() as u64;
        if up_since == 0 || slow_start_ms == 0 {
            return true;
        }
        let percent = now_ms().saturating_sub(up_since).saturating_mul(100) / slow_start_ms;
        let percent = percent.max(limits::BACKEND_SLOW_START_PERCENT_MIN);
        percent >= 100 || sticky.map_or_else(|| rand::rng().random(), stable_hash) % 100 < percent
    }

    /// Records that the address is offered to circuits that keep their server.
    pub(crate) fn note_joined(&self) {
        self.joined.get_or_init(|| (now_ms(), circuit_number::peek_next()));
    }

    /// Returns when the address joined its pool, in [`now_ms`], if the circuit with this number was
    /// open before that.
    pub(crate) fn joined_after(&self, number: u32) -> Option<u64> {
        let rejoined = self.rejoined.get().filter(|_| self.was_omitted_before(number));
        let &(at_ms, first_circuit) = rejoined.or(self.joined.get())?;
        let is_new = now_ms() < at_ms + limits::BACKEND_NEW_MS;
        (is_new && circuit_number::precedes(number, first_circuit)).then_some(at_ms)
    }

    /// Records a look-up whose answer has this address.
    pub(crate) fn note_listed(&self) {
        if self.omissions.swap(0, Ordering::Relaxed) > 0 {
            self.rejoined.get_or_init(|| (now_ms(), circuit_number::peek_next()));
        }
    }

    /// Records a look-up whose answer lacks this address.
    pub(crate) fn note_omitted(&self) {
        self.first_omitted.get_or_init(circuit_number::peek_next);
        self.omissions.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether an omitted address stays, for the circuits that keep their server.
    pub(crate) fn is_held(&self) -> bool {
        let omissions = self.omissions.load(Ordering::Relaxed);
        self.joined.get().is_some() && self.is_up() && omissions <= limits::NAME_OMISSIONS_MAX
    }

    /// Whether the address is held only for other streams than those of the circuit `sticky`, which
    /// is `None` at a port whose circuits do not keep their server.
    pub(crate) fn is_obsolete_for(&self, sticky: Option<u32>) -> bool {
        let may_be_gone = |number| self.rejoined.get().is_none() && self.was_omitted_before(number);
        self.omissions.load(Ordering::Relaxed) > 0 && sticky.is_none_or(may_be_gone)
    }

    fn was_omitted_before(&self, number: u32) -> bool {
        self.first_omitted.get().is_some_and(|first| !circuit_number::precedes(number, *first))
    }

    /// Whether a stream has ever connected, or a check has ever passed.
    pub(crate) fn was_reached(&self) -> bool {
        self.was_reached.load(Ordering::Relaxed)
    }

    /// Makes the calling stream the trial, if the back-off that ends at `until` is over and no
    /// other stream has become the trial. Returns the time until which other streams skip the
    /// backend.
    pub(crate) fn claim_trial(&self, until: u64) -> Option<u64> {
        let now = now_ms();
        let new_until = now + self.back_off_ms();
        (until <= now && self.replace_back_off(until, new_until)).then_some(new_until)
    }

    /// Moves the end of the back-off to `new_until`, if it is still `until`. Returns whether it was
    /// moved.
    fn replace_back_off(&self, until: u64, new_until: u64) -> bool {
        let until_ms = &self.back_off_until_ms;
        until_ms.compare_exchange(until, new_until, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    /// Ends the back-off now, so that the next stream becomes the trial. Does nothing if the
    /// back-off no longer ends at `until`, because another core has changed it.
    pub(crate) fn end_back_off(&self, until: u64) {
        self.replace_back_off(until, now_ms());
    }

    /// Shortens the back-off to its initial length. Called when no backend of the port is up.
    /// Without this, the first backend to recover would carry all streams while the others are
    /// still in a long back-off.
    pub(crate) fn shorten_back_off(&self) {
        self.failed_in_a_row.fetch_min(1, Ordering::Relaxed);
        let soon = now_ms() + limits::BACKEND_ALL_DOWN_MS_MAX;
        self.back_off_until_ms.fetch_min(soon, Ordering::Relaxed);
    }

    /// Returns the length of the back-off, which doubles with each consecutive refusal.
    pub(crate) fn back_off_ms(&self) -> u64 {
        let doublings = self.failed_in_a_row.load(Ordering::Relaxed).saturating_sub(1).min(16);
        (limits::BACKEND_BACK_OFF_MS_MIN << doublings).min(limits::BACKEND_BACK_OFF_MS_MAX)
    }

    /// Records that a stream failed to connect. The first failure starts a back-off, and only a
    /// failed trial lengthens it. Other failures add no information: such a stream began before the
    /// back-off, or used the backend as a last resort.
    pub(crate) fn note_refused(&self, in_trial: bool) {
        if in_trial {
            self.failed_in_a_row.fetch_add(1, Ordering::Relaxed);
            self.back_off_until_ms.store(now_ms() + self.back_off_ms(), Ordering::Relaxed);
        } else if self.replace_back_off(0, now_ms() + limits::BACKEND_BACK_OFF_MS_MIN) {
            self.failed_in_a_row.store(1, Ordering::Relaxed);
        }
    }

    /// Whether the backend refused the last stream that tried it.
    pub(crate) fn has_refused(&self) -> bool {
        self.failed_in_a_row.load(Ordering::Relaxed) != 0
    }

    /// Records an accepted connection or a passed check, which ends the back-off. Returns whether
    /// there was one.
    pub(crate) fn note_healthy(&self) -> bool {
        self.was_reached.store(true, Ordering::Relaxed);
        // Reset both the count and the back-off: another core may have set only one of them so far.
        let failed = self.failed_in_a_row.swap(0, Ordering::Relaxed);
        let has_recovered = self.back_off_until_ms.swap(0, Ordering::Relaxed) != 0 || failed != 0;
        if has_recovered {
            self.up_since_ms.store(now_ms(), Ordering::Relaxed);
        }
        has_recovered
    }

    pub(crate) fn verdict(&self) -> CheckVerdict {
        CheckVerdict::from_discriminant(self.verdict.load(Ordering::Relaxed))
    }

    /// Returns the last check's result, "ok" or the error; `None` without a check.
    pub(crate) fn last_check(&self) -> Option<String> {
        self.checks.lock().last_result.clone()
    }

    /// Whether a check has passed within the last `span`.
    pub(crate) fn has_passed_within(&self, span: Duration) -> bool {
        self.checks.lock().passed_at.is_some_and(|at| clock::since(at) <= span)
    }

    /// Changes the record of the checks.
    pub(crate) fn update_checks(&self, update: impl FnOnce(&mut CheckRecord)) {
        let mut checks = self.checks.lock();
        let before = checks.verdict;
        update(&mut checks);
        if checks.verdict == CheckVerdict::Passing && before.is_down() {
            self.up_since_ms.store(now_ms(), Ordering::Relaxed);
        }
        self.verdict.store(checks.verdict as u8, Ordering::Relaxed);
    }
}
