//! The progress of the first directory, while the services wait for it. The control core writes it;
//! the status and the progress of a start read it.

use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use tokio::sync::watch;

use crate::limits;
use crate::tor::stack::BootstrapProgress;

/// See the module.
pub(super) struct Bootstrap {
    /// What is waited for; `None` once services can be published.
    waiting_for: watch::Sender<Option<String>>,
    /// What keeps the directory from coming, and when the next attempt is; written with it.
    trouble: Mutex<Option<(String, SystemTime)>>,
}

impl Bootstrap {
    /// Nothing is there yet.
    pub(super) fn new() -> Bootstrap {
        let waiting_for = watch::channel(Some("waiting for the Tor directory".to_owned())).0;
        Bootstrap { waiting_for, trouble: Mutex::default() }
    }

    /// The directory is so far.
    pub(super) fn note(&self, progress: BootstrapProgress) {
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

    /// The directory is there.
    pub(super) fn note_directory(&self) {
        self.set_trouble(None);
    }

    /// What is waited for from now on; `None` once services can be published.
    pub(super) fn wait_for(&self, what: Option<&str>) {
        self.waiting_for.send_replace(what.map(str::to_owned));
    }

    /// What is waited for.
    pub(super) fn waiting_for(&self) -> Option<String> {
        self.waiting_for.borrow().clone()
    }

    /// To see when something else is waited for.
    pub(super) fn subscribe(&self) -> watch::Receiver<Option<String>> {
        self.waiting_for.subscribe()
    }

    /// What keeps the directory from coming, and when the next attempt is.
    pub(super) fn trouble(&self) -> Option<(String, SystemTime)> {
        self.trouble.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// See [`Self::trouble`].
    fn set_trouble(&self, trouble: Option<(String, SystemTime)>) {
        *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = trouble;
    }
}
