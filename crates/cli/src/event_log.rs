//! Keeps the newest lines of the log, from `info` up, for `rustbalance events` and the dashboard.
//!
//! [`EventLayer`] stores each event on the thread that logs it. Repeated warnings that
//! [`crate::log_repeats`] filters out of the log are not stored either.

use std::fmt::{self, Write as _};

use rustbalance_types::log_book::Entries;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// The newest log lines of this process.
pub(crate) static ENTRIES: Entries = Entries::new();

/// A `tracing` layer that adds each event from `info` up to the given list.
pub(crate) struct EventLayer(pub(super) &'static Entries);

/// Collects the text of one event from its fields.
#[derive(Default)]
struct EventText {
    /// The value of the field `service`, which names an onion service.
    service: Option<String>,
    message: String,
    /// All other fields, each as ` name=value`, as in a line of the log.
    fields: String,
}

impl Visit for EventText {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "service" => self.service = Some(value.to_owned()),
            _ => self.record_debug(field, &format_args!("{value}")),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a `String` never fails.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            // The event has `service = ?name` or `service = %name`; `Debug` adds quotes.
            "service" => {
                self.service = Some(format!("{value:?}").trim_matches('"').to_owned());
                Ok(())
            }
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}

impl<S: Subscriber> Layer<S> for EventLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = *event.metadata().level();
        if level > Level::INFO {
            return;
        }
        let mut parts = EventText::default();
        event.record(&mut parts);
        let text = format!("{}{}", parts.message, parts.fields);
        self.0.add(level, parts.service, text.trim_start());
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::{Entries, EventLayer};
    use crate::log_repeats::RepeatLimiter;

    #[test]
    fn an_event_is_a_sentence_with_its_service_apart_and_repeats_are_left_out_as_in_the_log() {
        let entries: &'static Entries = Box::leak(Box::default());
        let log =
            tracing_subscriber::registry().with(RepeatLimiter::default()).with(EventLayer(entries));
        let address = format!("{}.onion", "b".repeat(56));
        tracing::subscriber::with_default(log, || {
            tracing::info!(service = "main", core = 3, "it {}", "serves");
            tracing::warn!(service = ?"other", at = %address, "a backend is down");
            tracing::debug!("it is {address}");
            for _ in 0..5 {
                tracing::warn!(target: "tor_chanmgr", "no descriptor is left");
            }
            tracing::error!(state = "hung");
        });
        let all = entries.after(0);
        let told: Vec<_> = all
            .iter()
            .map(|one| (one.level.as_str(), one.service.as_deref(), &*one.text))
            .collect();
        assert_eq!(
            told,
            [
                ("INFO", Some("main"), "it serves core=3"),
                ("WARN", Some("other"), "a backend is down at=[redacted].onion"),
                ("WARN", None, "no descriptor is left"),
                ("ERROR", None, "state=hung"),
            ]
        );
    }
}
