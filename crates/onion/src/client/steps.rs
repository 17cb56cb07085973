//! Gives each step of a visit its time limit, and records its time and its result.

use std::time::{Duration, Instant};

use rustbalance_runtime as runtime;
use rustbalance_tor::circuits::BeginError;
use rustbalance_types::clock;
use rustbalance_types::probe_report::{ProbeStep, ProbeStepKind};
use rustbalance_types::redact::scrub;
use rustbalance_types::sync::Mutex;
use tor_cell::relaycell::hs::IntroduceAckStatus;
use tor_cell::relaycell::msg::EndReason;

use crate::limits;

/// Why a step has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error("no answer within {seconds} s", seconds = limits::CLIENT_PROBE_STEP_SECONDS_MAX)]
    NoAnswer,
    #[error("the probe's time limit has passed")]
    OutOfTime,
    #[error(
        "no answer {seconds} s after another HSDir's",
        seconds = limits::CLIENT_PROBE_LATE_HSDIR_SECONDS_MAX
    )]
    LateHsdir,
    #[error("the consensus names no HSDir for this time period")]
    NoHsdir,
    #[error("the HSDir has no descriptor")]
    NoDescriptor,
    #[error("the service is private; give --client-key")]
    NeedsKey,
    #[error("the service does not authorize this client key")]
    WrongKey,
    #[error("the descriptor is unusable: {0}")]
    Unusable(String),
    #[error("the solver has failed")]
    Unsolved,
    #[error("the relay does not know the point, or limits its rate")]
    UnknownPoint,
    #[error("the relay refuses the introduction: {0}")]
    IntroductionRefused(IntroduceAckStatus),
    #[error("the circuit has closed")]
    CircuitClosed,
    #[error("the service refuses the stream ({0})")]
    StreamRefused(EndReason),
    #[error("the stream has ended without a byte")]
    StreamEnded,
    /// An error of a lower layer, with its causes.
    #[error("{0}")]
    Failed(String),
}

/// A step that has failed.
#[derive(Debug)]
pub(crate) struct StepFailure {
    pub(crate) step: ProbeStepKind,
    pub(crate) error: StepError,
}

/// The result of a step's work; a success comes with the step's detail.
pub(crate) type StepResult<T> = Result<(T, String), StepError>;

/// The steps of one visit so far. Concurrent steps of one task share it.
pub(crate) struct StepLog {
    pub(crate) began: Instant,
    deadline: Instant,
    steps: Mutex<Vec<ProbeStep>>,
}

impl StepLog {
    pub(crate) fn new(began: Instant, time_limit: Duration) -> StepLog {
        StepLog { began, deadline: began + time_limit, steps: Mutex::default() }
    }

    /// Returns an empty log with the same deadline as this log.
    pub(crate) fn with_same_deadline(&self) -> StepLog {
        StepLog { began: self.began, deadline: self.deadline, steps: Mutex::default() }
    }

    /// Whether the probe's time limit has passed.
    pub(crate) fn is_over(&self) -> bool {
        clock::now() >= self.deadline
    }

    /// Runs a step within its time limit, and records it. A puzzle may take all remaining time.
    pub(crate) async fn run<T>(
        &self,
        step: ProbeStepKind,
        number: Option<usize>,
        work: impl Future<Output = StepResult<T>>,
    ) -> Result<T, StepFailure> {
        let began = clock::now();
        let left = self.deadline.saturating_duration_since(began);
        let step_max = Duration::from_secs(limits::CLIENT_PROBE_STEP_SECONDS_MAX);
        let (time_limit, timeout_error) = if step == ProbeStepKind::Puzzle || left < step_max {
            (left, StepError::OutOfTime)
        } else {
            (step_max, StepError::NoAnswer)
        };
        let result = runtime::timeout(time_limit, work).await.unwrap_or(Err(timeout_error));
        self.note(step, number, began, result)
    }

    /// Records a step that has lasted from `began` until now.
    pub(crate) fn note<T>(
        &self,
        step: ProbeStepKind,
        number: Option<usize>,
        began: Instant,
        result: StepResult<T>,
    ) -> Result<T, StepFailure> {
        let detail = match &result {
            Ok((_, detail)) => redacted_ascii(detail),
            Err(error) => redacted_ascii(&error.to_string()),
        };
        let time_ms = milliseconds(clock::since(began));
        let noted = ProbeStep { step, number, ok: result.is_ok(), time_ms, detail };
        self.steps.lock().push(noted);
        result.map(|(value, _)| value).map_err(|error| StepFailure { step, error })
    }

    /// Takes the steps, in the order in which they have ended.
    pub(crate) fn take_steps(&self) -> Vec<ProbeStep> {
        std::mem::take(&mut self.steps.lock())
    }
}

impl From<BeginError> for StepError {
    fn from(error: BeginError) -> StepError {
        match error {
            BeginError::Refused(reason) => StepError::StreamRefused(reason),
            BeginError::Closed => StepError::CircuitClosed,
        }
    }
}

/// Turns an error of a lower layer into the error of a step.
pub(crate) fn failed(error: impl std::error::Error) -> StepError {
    StepError::Failed(rustbalance_tor::config::report(&error))
}

/// Makes a text safe to print or to mail: short, without control characters, and
/// without the identity of a guard or another relay.
pub(crate) fn redacted_ascii(text: &str) -> String {
    let is_plain = |character: char| character == ' ' || character.is_ascii_graphic();
    let scrubbed = scrub(text);
    let characters = scrubbed.chars().take(limits::CLIENT_PROBE_DETAIL_CHARS_MAX);
    characters.map(|character| if is_plain(character) { character } else { '?' }).collect()
}

pub(crate) fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_runtime::Driver;
    use rustbalance_types::clock;

    use super::{ProbeStepKind, StepError, StepLog, StepResult, redacted_ascii};

    #[test]
    fn a_step_that_never_ends_fails_at_the_time_limit_of_the_probe() {
        let log = StepLog::new(clock::now(), Duration::from_millis(10));
        let never = std::future::pending::<StepResult<()>>();
        let driver = Driver::new().expect("a driver can be made");
        let result = driver.block_on(log.run(ProbeStepKind::Rendezvous, Some(2), never));
        let failure = result.expect_err("the step never ends");
        assert!(matches!(failure.error, StepError::OutOfTime), "{failure:?}");
        let steps = log.steps.lock();
        assert_eq!(steps.len(), 1);
        assert_eq!((steps[0].number, steps[0].ok), (Some(2), false));
    }

    #[test]
    fn the_text_of_a_relay_is_short_and_cannot_steer_a_terminal() {
        assert_eq!(redacted_ascii("a\u{1b}[2J\r\nb c\u{202e}"), "a?[2J??b c?");
        assert_eq!(redacted_ascii(&"a ".repeat(1000)).len(), 300);
    }
}
