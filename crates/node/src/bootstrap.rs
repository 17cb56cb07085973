//! Progress of the first directory download, for which the services wait. The control core writes
//! it; status and [`crate::Progress`] read it.

use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use rustbalance_tor::stack::BootstrapProgress;
use tokio::sync::watch;

use crate::limits;

/// What the start waits for, and why.
pub(crate) struct Bootstrap {
    /// `None` once services can be published.
    waiting_for: watch::Sender<Option<String>>,
    /// Why the directory does not arrive, and the time of the next attempt.
    trouble: Mutex<Option<(String, SystemTime)>>,
}

impl Bootstrap {
    pub(crate) fn new() -> Bootstrap {
        let waiting_for = watch::channel(Some("waiting for the Tor directory".to_owned())).0;
        Bootstrap { waiting_for, trouble: Mutex::default() }
    }

    /// Record the progress of the download.
    pub(crate) fn note(&self, progress: BootstrapProgress) {
        let BootstrapProgress { fraction, text, trouble, next_try } = progress;
        let percent = (fraction * 100.0) as u32;
        let step = format!("{percent} %: {text}");
        let seconds = limits::NETWORK_RETRY_SECONDS;
        let text = match &trouble {
            Some(trouble) => format!("{trouble}; tried again every {seconds} s ({step})"),
            None => step,
        };
        self.set_trouble(trouble.map(|trouble| (trouble, next_try)));
        self.waiting_for.send_if_modified(|before| {
            let changed = before.as_ref() != Some(&text);
            *before = Some(text);
            changed
        });
    }

    /// Record that the directory has arrived.
    pub(crate) fn note_directory(&self) {
        self.set_trouble(None);
    }

    /// Record what the start waits for; `None` once services can be published.
    pub(crate) fn wait_for(&self, what: Option<&str>) {
        self.waiting_for.send_replace(what.map(str::to_owned));
    }

    pub(crate) fn waiting_for(&self) -> Option<String> {
        self.waiting_for.borrow().clone()
    }

    /// Watch what the start waits for.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<String>> {
        self.waiting_for.subscribe()
    }

    /// Why the directory does not arrive, and the time of the next attempt.
    pub(crate) fn trouble(&self) -> Option<(String, SystemTime)> {
        self.trouble.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_trouble(&self, trouble: Option<(String, SystemTime)>) {
        *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = trouble;
    }
}
