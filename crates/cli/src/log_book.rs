//! The binary's log book: what the library may read of the log, and change about it.

use std::sync::Arc;

use rustbalance_types::log_book::{Entry, LevelRefused, LogBook};

use crate::event_log::ENTRIES;
use crate::logging;

/// The event log and the log level of this process.
#[derive(Debug)]
pub(crate) struct OfProcess;

impl LogBook for OfProcess {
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
