//! A `tracing` layer that rate-limits the warnings and errors of libraries, mainly arti. It lets
//! identical lines through once a minute, and later logs how many it has suppressed.
//!
//! RustBalance's own lines always pass. The code that logs them limits them itself
//! ([`rustbalance_types::repeats`]), because only that code knows which lines report a change of
//! state and so must not be suppressed.
//!
//! The layer runs for every event, on the thread that logs it. Except for a library's warning or
//! error, an event costs at most two comparisons.

use std::fmt::{self, Write as _};

use rustbalance_types::clock;
use rustbalance_types::repeats::Causes;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// Warnings that contain this text count as identical, whatever follows it.
const GUARD_FAILURE: &str = "Could not connect to guard";

/// The layer that suppresses repeated lines.
#[derive(Default)]
pub(crate) struct RepeatLimiter {
    /// For each distinct line: when it was last logged, and how often it was suppressed since.
    causes: Causes,
}

fn is_rustbalance_target(target: &str) -> bool {
    // The name of each of our crates has this prefix.
    target.starts_with("rustbalance")
}

/// Collects an event's fields into one string, by which identical lines are recognized.
struct LineText(String);

impl Visit for LineText {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a `String` never fails.
        let _ = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}

impl<S: Subscriber> Layer<S> for RepeatLimiter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::WARN || is_rustbalance_target(metadata.target()) {
            return true;
        }
        let now = clock::now();
        // Report the suppressed repeats of every line whose minute is over.
        for (line, repeats) in self.causes.take_quiet(now) {
            tracing::warn!(target: "rustbalance", "{line}{repeats}");
        }
        let mut text = LineText(format!("{}:", metadata.target()));
        event.record(&mut text);
        // Without a network, arti warns about dozens of guards. Cut off the guard's name, so that
        // these warnings count as one.
        if let Some(at) = text.0.find(GUARD_FAILURE) {
            text.0.truncate(at + GUARD_FAILURE.len());
        }
        // `say` returns `Some` if the line is to be logged. Otherwise it counts a repeat.
        self.causes.allow(&text.0, now).is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use tracing::{Event, Subscriber};
    use tracing_subscriber::Layer;
    use tracing_subscriber::layer::{Context, SubscriberExt as _};

    use super::RepeatLimiter;

    /// Counts what comes through.
    #[derive(Clone, Default)]
    struct Count(Arc<AtomicU64>);

    impl<S: Subscriber> Layer<S> for Count {
        fn on_event(&self, _: &Event<'_>, _: Context<'_, S>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn equal_warnings_of_others_are_one_and_all_else_comes_through() {
        let count = Count::default();
        let log = tracing_subscriber::registry().with(RepeatLimiter::default()).with(count.clone());
        let so_far = || count.0.swap(0, Ordering::Relaxed);
        tracing::subscriber::with_default(log, || {
            for number in 0..500 {
                tracing::warn!(target: "tor_chanmgr", error = 24, "no descriptor is left");
                if number == 0 {
                    assert_eq!(so_far(), 1, "the first is told at once");
                }
            }
            assert_eq!(so_far(), 0);
            tracing::warn!(target: "tor_chanmgr", error = 25, "no descriptor is left");
            tracing::error!(target: "tor_circmgr", "no descriptor is left");
            assert_eq!(so_far(), 2, "others");
            for _ in 0..3 {
                tracing::info!(target: "tor_chanmgr", "a line");
                tracing::warn!(target: "rustbalance_proxy", "the backend is down");
                tracing::warn!(target: "rustbalance", "the backend is down");
            }
            assert_eq!(so_far(), 9);
            for guard in 0..30 {
                tracing::warn!(target: "tor_guardmgr", "Could not connect to guard {guard}.");
            }
            assert_eq!(so_far(), 1, "one cause");
        });
    }
}
