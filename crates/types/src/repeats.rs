//! Limits warnings to one line a minute for each cause. When an operation fails again and again
//! (say, on a full disk), the first failure is logged at once. After that, one line is logged every
//! [`limits::REPEAT_SECONDS`], with the number of lines that were suppressed.
//!
//! Used wherever a loop can warn. [`Repeats::allow`] logs nothing itself; it only decides whether
//! the caller should. So the caller chooses the line's fields and level:
//!
//! ```
//! # use rustbalance_types::repeats::Repeats;
//! static TAKEN: Repeats = Repeats::new();
//! if let Some(more) = TAKEN.allow() {
//!     tracing::warn!("cannot accept: no descriptor is left{more}");
//! }
//! ```
//!
//! Do not use this for a line that reports a change of state: if the last such line were
//! suppressed, the log would show the wrong state.

use std::collections::HashMap;
use std::fmt;
use std::time::{Duration, Instant};

use crate::clock;
use crate::limits;
use crate::sync::Mutex;

/// How long further warnings of a cause are suppressed after one was logged.
const QUIET_TIME: Duration = Duration::from_secs(limits::REPEAT_SECONDS);

/// How many warnings were suppressed since the last one that was logged. Append it to the next
/// warning; 0 prints as an empty string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeftOut(pub u64);

impl fmt::Display for LeftOut {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => Ok(()),
            1 => out.write_str(" (repeated once since the last report)"),
            count => write!(out, " (repeated {count} times since the last report)"),
        }
    }
}

/// When a cause was last logged, and how many lines were left out since.
#[derive(Clone, Copy, Debug)]
struct LastLogged {
    at: Instant,
    /// Lines left out since `at`.
    left_out: u64,
}

/// Limits the warnings of one cause.
#[derive(Debug, Default)]
pub struct Repeats {
    /// `None` until the first warning is logged.
    logged: Mutex<Option<LastLogged>>,
}

impl Repeats {
    /// A limiter that allows its first warning at once.
    pub const fn new() -> Repeats {
        Repeats { logged: Mutex::new(None) }
    }

    /// Decide whether the caller should log its warning now. If so, returns how many were
    /// suppressed since the last one. If not, counts this one as suppressed and returns `None`.
    pub fn allow(&self) -> Option<LeftOut> {
        self.allow_at(clock::now())
    }

    /// As [`Self::allow`], with the current time as an argument.
    pub fn allow_at(&self, now: Instant) -> Option<LeftOut> {
        let mut logged = self.logged.lock();
        if let Some(logged) = &mut *logged {
            return allow_repeat(logged, now);
        }
        *logged = Some(LastLogged { at: now, left_out: 0 });
        Some(LeftOut(0))
    }
}

/// As [`Repeats::allow_at`], for a cause that has been logged before.
fn allow_repeat(logged: &mut LastLogged, now: Instant) -> Option<LeftOut> {
    if now.saturating_duration_since(logged.at) < QUIET_TIME {
        logged.left_out += 1;
        return None;
    }
    let left_out = LeftOut(logged.left_out);
    *logged = LastLogged { at: now, left_out: 0 };
    Some(left_out)
}

/// Like [`Repeats`], for many causes that are told apart by name. At most
/// [`limits::REPEAT_CAUSES_MAX`] are remembered; a new cause replaces the one that was logged
/// longest ago.
#[derive(Debug, Default)]
pub struct Causes {
    /// The key is the cause's name.
    logged: Mutex<HashMap<String, LastLogged>>,
}

impl Causes {
    /// As [`Repeats::allow_at`], for the cause with this name.
    pub fn allow(&self, cause: &str, now: Instant) -> Option<LeftOut> {
        let mut list = self.logged.lock();
        if let Some(logged) = list.get_mut(cause) {
            return allow_repeat(logged, now);
        }
        if list.len() >= limits::REPEAT_CAUSES_MAX {
            let oldest =
                list.iter().min_by_key(|(_, logged)| logged.at).map(|(name, _)| name.clone());
            list.remove(&oldest.unwrap_or_default());
        }
        list.insert(cause.to_owned(), LastLogged { at: now, left_out: 0 });
        Some(LeftOut(0))
    }

    /// Forget the causes that were last logged at least [`limits::REPEAT_SECONDS`] ago. Returns
    /// those among them that have had warnings suppressed since, with the count.
    pub fn take_quiet(&self, now: Instant) -> Vec<(String, LeftOut)> {
        let mut quiet = Vec::new();
        self.logged.lock().retain(|cause, logged| {
            let is_over = now.saturating_duration_since(logged.at) >= QUIET_TIME;
            if is_over && logged.left_out > 0 {
                quiet.push((cause.clone(), LeftOut(logged.left_out)));
            }
            !is_over
        });
        quiet
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Causes, LeftOut, Repeats};
    use crate::clock;
    use crate::limits;

    #[test]
    fn a_thousand_lines_within_seconds_are_one_and_the_next_has_their_number() {
        let (repeats, start) = (Repeats::new(), clock::now());
        assert_eq!(repeats.allow_at(start), Some(LeftOut(0)), "the first is told at once");
        let logged = (1..=1000).filter(|number| {
            repeats.allow_at(start + Duration::from_millis(number * 10)).is_some()
        });
        assert_eq!(logged.count(), 0);
        let minute = Duration::from_secs(limits::REPEAT_SECONDS);
        assert_eq!(repeats.allow_at(start + minute), Some(LeftOut(1000)));
        assert_eq!(repeats.allow_at(start + minute * 3 / 2), None);
        assert_eq!(repeats.allow_at(start + minute * 10), Some(LeftOut(1)));
        assert_eq!(LeftOut(0).to_string(), "");
        assert_eq!(LeftOut(7).to_string(), " (repeated 7 times since the last report)");
    }

    #[test]
    fn a_cause_that_has_ended_is_told_with_what_was_left_out() {
        let (causes, start) = (Causes::default(), clock::now());
        let second = Duration::from_secs(1);
        assert_eq!(causes.allow("a", start), Some(LeftOut(0)));
        assert_eq!(causes.allow("b", start), Some(LeftOut(0)), "another cause is told at once");
        assert_eq!(causes.allow("a", start + second), None);
        assert_eq!(causes.allow("a", start + second * 2), None);
        assert_eq!(causes.take_quiet(start + second * 3), []);
        let over = start + Duration::from_secs(limits::REPEAT_SECONDS);
        assert_eq!(causes.take_quiet(over), [("a".to_owned(), LeftOut(2))]);
        assert_eq!(causes.take_quiet(over), [], "once");
        assert_eq!(causes.allow("a", over), Some(LeftOut(0)));
    }

    #[test]
    fn causes_are_bounded() {
        let (causes, start) = (Causes::default(), clock::now());
        for number in 0..limits::REPEAT_CAUSES_MAX as u64 + 10 {
            let now = start + Duration::from_millis(number);
            assert!(causes.allow(&number.to_string(), now).is_some());
        }
        assert_eq!(causes.logged.lock().len(), limits::REPEAT_CAUSES_MAX);
        assert!(!causes.logged.lock().contains_key("0"));
    }
}
