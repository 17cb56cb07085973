//! Limits warnings to one line a minute for one cause. When an operation fails again and again (no
//! descriptor is left, a disk is full), the first failure is logged at once, then one line in
//! [`limits::REPEAT_SECONDS`], with the number of lines that were left out.
//!
//! Used wherever a loop can warn. The caller writes the line itself, so that fields and level are
//! those of the caller:
//!
//! ```
//! # use rustbalance_types::repeats::Repeats;
//! static TAKEN: Repeats = Repeats::new();
//! if let Some(more) = TAKEN.say() {
//!     tracing::warn!("cannot accept: no descriptor is left{more}");
//! }
//! ```
//!
//! A line that reports a change of state is never left out: the log would end with the wrong state.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::limits;

/// How long a cause is quiet after it was logged.
const QUIET: Duration = Duration::from_secs(limits::REPEAT_SECONDS);

/// How many lines were left out since the last one. Printed behind the text of the next line; an
/// empty string for 0.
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
    /// `None`: it was never logged.
    logged: Mutex<Option<LastLogged>>,
}

impl Repeats {
    /// A cause that was not logged yet.
    pub const fn new() -> Repeats {
        Repeats { logged: Mutex::new(None) }
    }

    /// Whether to log the cause now, and how many lines were left out before.
    pub fn say(&self) -> Option<LeftOut> {
        self.say_at(Instant::now())
    }

    /// As [`Self::say`], for a caller that was given the time.
    pub fn say_at(&self, now: Instant) -> Option<LeftOut> {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        match &mut *logged {
            Some(logged) => say(logged, now),
            never => {
                *never = Some(LastLogged { at: now, left_out: 0 });
                Some(LeftOut(0))
            }
        }
    }
}

/// Whether to log a cause again.
fn say(logged: &mut LastLogged, now: Instant) -> Option<LeftOut> {
    if now.saturating_duration_since(logged.at) < QUIET {
        logged.left_out += 1;
        return None;
    }
    let left_out = LeftOut(logged.left_out);
    *logged = LastLogged { at: now, left_out: 0 };
    Some(left_out)
}

/// Many causes, each with a name: at most [`limits::REPEAT_CAUSES_MAX`]. A new one takes the place
/// of the one that was logged first.
#[derive(Debug, Default)]
pub struct Causes {
    /// By name.
    logged: Mutex<HashMap<String, LastLogged>>,
}

impl Causes {
    fn list(&self) -> MutexGuard<'_, HashMap<String, LastLogged>> {
        self.logged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether to log this cause now, and how many lines were left out before.
    pub fn say(&self, cause: &str, now: Instant) -> Option<LeftOut> {
        let mut list = self.list();
        if let Some(logged) = list.get_mut(cause) {
            return say(logged, now);
        }
        if list.len() >= limits::REPEAT_CAUSES_MAX {
            let first =
                list.iter().min_by_key(|(_, logged)| logged.at).map(|(name, _)| name.clone());
            first.and_then(|first| list.remove(&first));
        }
        list.insert(cause.to_owned(), LastLogged { at: now, left_out: 0 });
        Some(LeftOut(0))
    }

    /// Forget the causes whose quiet time is over; returns those with unreported left-out lines.
    pub fn take_quiet(&self, now: Instant) -> Vec<(String, LeftOut)> {
        let mut quiet = Vec::new();
        self.list().retain(|cause, logged| {
            let over = now.saturating_duration_since(logged.at) >= QUIET;
            if over && logged.left_out > 0 {
                quiet.push((cause.clone(), LeftOut(logged.left_out)));
            }
            !over
        });
        quiet
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{Causes, LeftOut, Repeats};
    use crate::limits;

    #[test]
    fn a_thousand_lines_within_seconds_are_one_and_the_next_has_their_number() {
        let (repeats, start) = (Repeats::new(), Instant::now());
        assert_eq!(repeats.say_at(start), Some(LeftOut(0)), "the first is told at once");
        let logged = (1..=1000)
            .filter(|number| repeats.say_at(start + Duration::from_millis(number * 10)).is_some());
        assert_eq!(logged.count(), 0);
        let minute = Duration::from_secs(limits::REPEAT_SECONDS);
        assert_eq!(repeats.say_at(start + minute), Some(LeftOut(1000)));
        assert_eq!(repeats.say_at(start + minute * 3 / 2), None);
        assert_eq!(repeats.say_at(start + minute * 10), Some(LeftOut(1)));
        assert_eq!(LeftOut(0).to_string(), "");
        assert_eq!(LeftOut(7).to_string(), " (repeated 7 times since the last report)");
    }

    #[test]
    fn a_cause_that_has_ended_is_told_with_what_was_left_out() {
        let (causes, start) = (Causes::default(), Instant::now());
        let second = Duration::from_secs(1);
        assert_eq!(causes.say("a", start), Some(LeftOut(0)));
        assert_eq!(causes.say("b", start), Some(LeftOut(0)), "another cause is told at once");
        assert_eq!(causes.say("a", start + second), None);
        assert_eq!(causes.say("a", start + second * 2), None);
        assert_eq!(causes.take_quiet(start + second * 3), []);
        let over = start + Duration::from_secs(limits::REPEAT_SECONDS);
        assert_eq!(causes.take_quiet(over), [("a".to_owned(), LeftOut(2))]);
        assert_eq!(causes.take_quiet(over), [], "once");
        assert_eq!(causes.say("a", over), Some(LeftOut(0)));
    }

    #[test]
    fn causes_are_bounded() {
        let (causes, start) = (Causes::default(), Instant::now());
        for number in 0..limits::REPEAT_CAUSES_MAX as u64 + 10 {
            let now = start + Duration::from_millis(number);
            assert!(causes.say(&number.to_string(), now).is_some());
        }
        assert_eq!(causes.list().len(), limits::REPEAT_CAUSES_MAX);
        assert!(!causes.list().contains_key("0"));
    }
}
