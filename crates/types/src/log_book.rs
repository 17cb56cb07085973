//! The log book: the newest events of a program's log, and control of its level.
//!
//! The library sets no logger. The program that runs it may hand over a [`LogBook`]
//! (`Launch::log_book`), from which `rustbalance events`, `rustbalance log` and the dashboard are
//! answered. [`Entries`] is the bounded list that a log book needs: each thread that logs adds to
//! it, and the control core reads it. The binary's own log book is in `rustbalance_cli`.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use crate::limits;
use crate::redact::scrub;

/// A program's log, as `rustbalance events`, `rustbalance log` and the dashboard read and set it.
pub trait LogBook: fmt::Debug + Send + Sync + 'static {
    /// The newest entries whose number is above `after`, the oldest first.
    fn entries(&self, after: u64) -> Vec<Arc<Entry>>;

    /// The directives that choose the log's lines now.
    fn level(&self) -> String;

    /// Apply these directives until the program sets its own again.
    ///
    /// # Errors
    /// [`LevelRefused`]; nothing has changed then.
    fn set_level(&self, directives: &str) -> Result<(), LevelRefused>;
}

/// Why the log's level stays as it is.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LevelRefused {
    /// There is no log book.
    #[error("the program that embeds RustBalance gives no access to its log")]
    NoLogBook,
    /// The directives are wrong.
    #[error(
        "{reason}; write off, error, warn, info or debug, and TARGET=LEVEL for parts of the \
         program, as in info,rustbalance=debug"
    )]
    Directives {
        /// What is wrong with them.
        reason: String,
    },
}

/// One event, at `info` or above.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its number, from 1.
    pub number: u64,
    /// When it happened.
    pub at: SystemTime,
    /// Its severity.
    pub level: tracing::Level,
    /// The service that it is about, if it is about one.
    pub service: Option<String>,
    /// What happened, without identifying values.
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

    fn list(&self) -> MutexGuard<'_, List> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Add an event that happens now. Identifying values in its text are redacted; events below
    /// `info`, which may need them, are not taken.
    pub fn add(&self, level: tracing::Level, service: Option<String>, text: &str) {
        if level > tracing::Level::INFO {
            return;
        }
        let text = scrub(text);
        let text = text[..text.floor_char_boundary(limits::EVENT_TEXT_BYTES_MAX)].to_owned();
        let mut list = self.list();
        list.newest += 1;
        let entry = Entry { number: list.newest, at: SystemTime::now(), level, service, text };
        if list.entries.len() >= limits::EVENTS_MAX {
            list.entries.pop_front();
        }
        list.entries.push_back(Arc::new(entry));
    }

    /// Those whose number is above `number`, the oldest first.
    pub fn after(&self, number: u64) -> Vec<Arc<Entry>> {
        let list = self.list();
        let new = usize::try_from(list.newest.saturating_sub(number)).unwrap_or(usize::MAX);
        let known = list.entries.len().saturating_sub(new);
        list.entries.iter().skip(known).map(Arc::clone).collect()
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
