//! Implements [`LogBook`] for the binary. Through that trait the admin socket and the dashboard
//! read the newest log events, and read or change the log level.

use std::sync::Arc;

use rustbalance_types::log_book::{Entry, LevelRefused, LogBook};

use crate::event_log::ENTRIES;
use crate::logging;

/// Gives access to the newest log events and the log level of this process.
#[derive(Debug)]
pub(crate) struct ProcessLogBook;

impl LogBook for ProcessLogBook {
    fn entries(&self, after: u64) -> Vec<Arc<Entry>> {
        ENTRIES.after(after)
    }

    fn level(&self) -> String {
        logging::level()
    }

    fn set_level(&self, directives: &str) -> Result<(), LevelRefused> {
        logging::override_level(directives).map_err(|reason| LevelRefused::Directives { reason })
    }
}
