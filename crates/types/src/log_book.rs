//! [`LogBook`], the trait through which RustBalance reads a program's newest log events and changes
//! its log level.
//!
//! The library installs no logger. The program that embeds it may pass in a [`LogBook`]
//! (`Launch::log_book`), which then serves `rustbalance events`, `rustbalance log` and the
//! dashboard. An implementation can store its events in [`Entries`], a bounded list to which any
//! thread may add. The binary's own implementation is in `rustbalance_cli`.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use crate::clock;
use crate::limits;
use crate::redact::scrub;
use crate::sync::Mutex;

/// Access to a program's log, for `rustbalance events`, `rustbalance log` and the dashboard.
pub trait LogBook: fmt::Debug + Send + Sync + 'static {
    /// The newest entries whose number is above `after`, the oldest first.
    fn entries(&self, after: u64) -> Vec<Arc<Entry>>;

    /// The log's current filter directives, such as `info,rustbalance=debug`.
    fn level(&self) -> String;

    /// Set the log's filter directives. They hold until the program itself sets the filter again,
    /// for example when it reloads its configuration.
    ///
    /// # Errors
    /// [`LevelRefused`]; nothing has changed then.
    fn set_level(&self, directives: &str) -> Result<(), LevelRefused>;
}

/// Why the log's level was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LevelRefused {
    /// There is no log book.
    #[error("the program that embeds RustBalance gives no access to its log")]
    NoLogBook,
    /// The filter directives cannot be parsed.
    #[error(
        "{reason}; write off, error, warn, info or debug, and TARGET=LEVEL for parts of the \
         program, as in info,rustbalance=debug"
    )]
    Directives {
        /// The mistake in the directives.
        reason: String,
    },
}

/// One event, at `info` or above.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// Its sequence number, counted from 1.
    pub number: u64,
    /// When it happened.
    pub at: SystemTime,
    /// Its severity.
    pub level: tracing::Level,
    /// The name of the service that the event concerns, if any.
    pub service: Option<String>,
    /// The message, with onion addresses, relays and client circuits redacted.
    pub text: String,
}

/// The newest [`limits::EVENTS_MAX`] entries.
#[derive(Debug, Default)]
pub struct Entries {
    /// Locked for as long as it takes to add an entry, or to copy pointers.
    list: Mutex<List>,
}

#[derive(Debug, Default)]
struct List {
    /// The number of the newest entry so far.
    newest: u64,
    /// The oldest first.
    entries: VecDeque<Arc<Entry>>,
}

impl Entries {
    /// An empty list.
    pub const fn new() -> Entries {
        Entries { list: Mutex::new(List { newest: 0, entries: VecDeque::new() }) }
    }

    /// Add an event with the current time, and redact identifying values in its text. Events at
    /// `debug` and `trace` level are ignored, because they may show such values on purpose.
    pub fn add(&self, level: tracing::Level, service: Option<String>, text: &str) {
        if level > tracing::Level::INFO {
            return;
        }
        let text = scrub(text);
        let text = text[..text.floor_char_boundary(limits::EVENT_TEXT_BYTES_MAX)].to_owned();
        let mut list = self.list.lock();
        list.newest += 1;
        let entry = Entry { number: list.newest, at: clock::wall(), level, service, text };
        if list.entries.len() >= limits::EVENTS_MAX {
            list.entries.pop_front();
        }
        list.entries.push_back(Arc::new(entry));
    }

    /// Returns the entries whose number is above `number`, the oldest first.
    pub fn after(&self, number: u64) -> Vec<Arc<Entry>> {
        let list = self.list.lock();
        let newer = usize::try_from(list.newest.saturating_sub(number)).unwrap_or(usize::MAX);
        let older = list.entries.len().saturating_sub(newer);
        list.entries.iter().skip(older).map(Arc::clone).collect()
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::Entries;
    use crate::limits;

    #[test]
    fn the_newest_entries_stay_and_are_asked_for_by_number() {
        let entries = Entries::new();
        assert!(entries.after(0).is_empty());
        for number in 1..=limits::EVENTS_MAX + 5 {
            entries.add(Level::INFO, None, &number.to_string());
        }
        let all = entries.after(0);
        assert_eq!(all.len(), limits::EVENTS_MAX);
        assert_eq!((all[0].number, &*all[0].text), (6, "6"));
        let newest = limits::EVENTS_MAX as u64 + 5;
        let last: Vec<u64> = entries.after(newest - 2).iter().map(|one| one.number).collect();
        assert_eq!(last, [newest - 1, newest]);
        assert!(entries.after(newest).is_empty());
        assert!(entries.after(u64::MAX).is_empty());
    }

    #[test]
    fn an_entry_is_short_and_names_nobody() {
        let entries = Entries::new();
        entries.add(Level::DEBUG, None, "details");
        let onion = "a".repeat(56);
        entries.add(Level::WARN, Some("main".to_owned()), &format!("{onion}.onion is down"));
        entries.add(Level::INFO, None, &"é ".repeat(limits::EVENT_TEXT_BYTES_MAX));
        let all = entries.after(0);
        assert_eq!(all.len(), 2, "a line for debugging is no event");
        assert_eq!(all[0].text, "[redacted].onion is down");
        assert_eq!(all[0].service.as_deref(), Some("main"));
        assert!(all[1].text.len() <= limits::EVENT_TEXT_BYTES_MAX);
    }
}
