//! Turns the results of an address's health checks into a verdict. It does no I/O.
//!
//! ```text
//!   Unchecked --passes--> Passing <--`rise` pass in a row-- Rising
//!       |                    |                                ^
//!   a wrong answer, or     `fall` fail in a row             passes
//!   `fall` fail in a row     |                                |
//!       v                    v                                |
//!     Slow or Hung, if checks connect and time out; else Failing
//! ```
//!
//! After maintenance an address is `Returning`, and its next check decides alone.
//!
//! A check that has timed out is *overdue*, and still waits for its answer. That answer tells a
//! slow backend from one that hangs, and from one that is slow to send a wrong status.

use std::time::Instant;

use crate::config::CheckConfig;

/// What the checks have found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CheckVerdict {
    /// No check has passed yet, and none has got a wrong answer.
    #[default]
    Unchecked,
    Passing,
    /// The last check has passed, and fewer than `rise` in a row have.
    Rising,
    /// Checks connect and time out, and the last overdue one got the right answer.
    Slow,
    /// Checks connect and time out, and no answer follows.
    Hung,
    Failing,
    /// The address has been in maintenance, and no check has ended since.
    Returning,
}

/// How a check has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckOutcome {
    Passed,
    /// The check has connected, and got no answer in time.
    Unanswered,
    /// The check could not connect, or its connection broke.
    Broken,
    /// The answer had a wrong status, or was in another protocol.
    Wrong,
}

/// The recent checks of one address.
#[derive(Debug, Default)]
pub(crate) struct CheckRecord {
    pub(crate) verdict: CheckVerdict,
    /// "ok", or the last check's error.
    pub(crate) last_result: Option<String>,
    /// When a check last got the right answer, in time or late.
    pub(crate) passed_at: Option<Instant>,
    passed_in_a_row: u32,
    failed_in_a_row: u32,
    broken_in_a_row: u32,
    /// Whether the last answer, in time or late, was wrong.
    was_wrong: bool,
    /// Whether the last overdue check got the right answer, and the address has not been up since.
    answers_late: bool,
}

impl CheckVerdict {
    pub(crate) fn from_discriminant(discriminant: u8) -> CheckVerdict {
        let others =
            [Self::Passing, Self::Rising, Self::Slow, Self::Hung, Self::Failing, Self::Returning];
        others.into_iter().find(|verdict| *verdict as u8 == discriminant).unwrap_or_default()
    }

    /// Whether the status shows the address as down.
    pub(crate) fn is_down(self) -> bool {
        !matches!(self, CheckVerdict::Unchecked | CheckVerdict::Passing)
    }
}

impl CheckRecord {
    /// Returns the record of an address that leaves maintenance. Earlier checks say nothing of it.
    pub(crate) fn returning() -> CheckRecord {
        CheckRecord {
            verdict: CheckVerdict::Returning,
            last_result: Some("not checked since its maintenance".to_owned()),
            ..CheckRecord::default()
        }
    }

    /// Records how a check stood at its end, or at its timeout.
    pub(crate) fn note(&mut self, outcome: CheckOutcome, check: &CheckConfig) {
        use CheckVerdict::{Failing, Hung, Passing, Returning, Rising, Slow, Unchecked};
        let in_a_row = |count: u32, goes_on| if goes_on { count.saturating_add(1) } else { 0 };
        let has_passed = outcome == CheckOutcome::Passed;
        let is_broken = outcome == CheckOutcome::Broken;
        self.passed_in_a_row = in_a_row(self.passed_in_a_row, has_passed);
        self.failed_in_a_row = in_a_row(self.failed_in_a_row, !has_passed);
        self.broken_in_a_row = in_a_row(self.broken_in_a_row, is_broken);
        self.was_wrong = outcome == CheckOutcome::Wrong || (self.was_wrong && !has_passed);
        self.verdict = match self.verdict {
            _ if self.passed_in_a_row >= check.rise => Passing,
            Unchecked | Returning | Passing if has_passed => Passing,
            Slow | Hung if has_passed => Slow,
            _ if has_passed => Rising,
            Passing if self.failed_in_a_row < check.fall => Passing,
            _ if self.was_wrong || self.broken_in_a_row >= check.fall => Failing,
            Unchecked if self.failed_in_a_row < check.fall => Unchecked,
            Returning | Rising | Failing if is_broken => Failing,
            // A saturated server breaks a check now and then.
            _ if self.answers_late => Slow,
            _ => Hung,
        };
        self.answers_late &= !(has_passed && self.verdict == Passing);
    }

    /// Records the end of an overdue check.
    pub(crate) fn note_overdue(&mut self, outcome: CheckOutcome) {
        let verdict = match outcome {
            CheckOutcome::Passed => CheckVerdict::Slow,
            CheckOutcome::Wrong => CheckVerdict::Failing,
            CheckOutcome::Unanswered | CheckOutcome::Broken if self.was_wrong => {
                CheckVerdict::Failing
            }
            CheckOutcome::Unanswered | CheckOutcome::Broken => CheckVerdict::Hung,
        };
        self.was_wrong = verdict == CheckVerdict::Failing;
        self.answers_late = verdict == CheckVerdict::Slow;
        if self.verdict != CheckVerdict::Passing {
            self.verdict = verdict;
        }
    }

    /// Takes the verdict of the old process of an upgrade, unless a check has ended here.
    pub(crate) fn inherit(&mut self, verdict: CheckVerdict, last_result: &str) {
        if self.last_result.is_none() {
            self.verdict = verdict;
            self.was_wrong = verdict == CheckVerdict::Failing;
            self.answers_late = verdict == CheckVerdict::Slow;
            self.last_result = Some(last_result.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::CheckOutcome::{Broken, Passed, Unanswered, Wrong};
    use super::CheckVerdict::{Failing, Hung, Passing, Rising, Slow};
    use super::{CheckConfig, CheckOutcome, CheckRecord, CheckVerdict};
    use crate::config::CheckRequest;

    fn after(record: &mut CheckRecord, outcomes: &[CheckOutcome]) -> CheckVerdict {
        let time = Duration::ZERO;
        let check =
            CheckConfig { rise: 2, fall: 3, ..CheckConfig::new(CheckRequest::Tcp, time, time) };
        outcomes.iter().for_each(|outcome| record.note(*outcome, &check));
        CheckVerdict::from_discriminant(record.verdict as u8)
    }

    #[test]
    fn a_first_answer_decides_alone_and_later_ones_by_rise_and_fall() {
        for (outcomes, verdict) in [
            (&[Passed][..], Passing),
            (&[Wrong], Failing),
            (&[Unanswered, Broken], CheckVerdict::Unchecked),
            (&[Broken, Broken, Broken], Failing),
            (&[Passed, Wrong, Wrong], Passing),
            (&[Passed, Unanswered, Unanswered, Broken], Hung),
            (&[Passed, Broken, Broken, Unanswered], Hung),
            (&[Passed, Wrong, Unanswered, Unanswered], Failing),
            (&[Wrong, Passed], Rising),
            (&[Wrong, Passed, Wrong], Failing),
            (&[Wrong, Passed, Passed], Passing),
        ] {
            assert_eq!(after(&mut CheckRecord::default(), outcomes), verdict, "{outcomes:?}");
        }
    }

    #[test]
    fn the_first_check_after_maintenance_decides_alone() {
        for (outcome, verdict) in
            [(Passed, Passing), (Wrong, Failing), (Broken, Failing), (Unanswered, Hung)]
        {
            assert_eq!(after(&mut CheckRecord::returning(), &[outcome]), verdict, "{outcome:?}");
        }
        assert!(after(&mut CheckRecord::returning(), &[]).is_down());
    }

    #[test]
    fn a_late_answer_holds_until_the_next_one() {
        let mut record = CheckRecord::default();
        after(&mut record, &[Unanswered]);
        for (late, verdict) in [
            (Unanswered, Hung),
            (Passed, Slow),
            (Wrong, Failing),
            (Unanswered, Failing),
            (Passed, Slow),
        ] {
            record.note_overdue(late);
            assert_eq!(after(&mut record, &[Unanswered]), verdict, "{late:?}");
        }
    }
}
