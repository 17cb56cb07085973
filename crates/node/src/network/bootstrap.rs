//! Records why a starting process cannot publish its services yet. Usually it is waiting for its
//! first download of the Tor directory. The control thread writes this state; the status report and
//! `node`'s `Progress` read it.

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use rustbalance_tor::limits::NETWORK_RETRY_SECONDS;
use rustbalance_tor::protocols::MissingProtocols;
use rustbalance_tor::stack::{BootstrapProgress, RefusedAnswers, TorStack};
use rustbalance_types::sync::Mutex;
use tokio::sync::watch;

/// The progress of the process's start.
pub(crate) struct Bootstrap {
    /// A text for the operator about the current step; `None` once services can be published.
    waiting_for: watch::Sender<Option<String>>,
    /// How far the directory download has come.
    download_percent: AtomicU8,
    /// Why the directory download is failing, and the time of the next attempt.
    trouble: Mutex<Option<(String, SystemTime)>>,
    /// The subprotocols that the consensus asks for, and that this program lacks.
    missing_protocols: Mutex<Option<MissingProtocols>>,
    /// The stack that fetches the directory. The other components get it only once it has one.
    stack: Mutex<Weak<TorStack>>,
}

impl Default for Bootstrap {
    fn default() -> Bootstrap {
        let waiting_for = watch::channel(Some("waiting for the Tor directory".to_owned())).0;
        Bootstrap {
            waiting_for,
            download_percent: AtomicU8::new(0),
            trouble: Mutex::default(),
            missing_protocols: Mutex::default(),
            stack: Mutex::default(),
        }
    }
}

impl Bootstrap {
    /// Record which stack fetches the directory.
    pub(crate) fn note_stack(&self, stack: &Arc<TorStack>) {
        *self.stack.lock() = Arc::downgrade(stack);
    }

    /// Returns the record of the answers of directory caches that were refused.
    pub(crate) fn refusals(&self) -> RefusedAnswers {
        self.stack.lock().upgrade().map(|stack| stack.refusals()).unwrap_or_default()
    }

    /// Record the progress of the download.
    pub(crate) fn note_progress(&self, progress: BootstrapProgress) {
        let BootstrapProgress { fraction, text, trouble, next_try } = progress;
        let percent = (fraction * 100.0) as u8;
        self.download_percent.store(percent, Ordering::Relaxed);
        let step = format!("{percent} %: {text}");
        let seconds = NETWORK_RETRY_SECONDS;
        let text = match &trouble {
            Some(trouble) => format!("{trouble}; tried again every {seconds} s ({step})"),
            None => step,
        };
        *self.trouble.lock() = trouble.map(|trouble| (trouble, next_try));
        self.waiting_for.send_if_modified(|before| {
            let changed = before.as_ref() != Some(&text);
            *before = Some(text);
            changed
        });
    }

    /// Record which subprotocols this program lacks, and warn when they change.
    pub(crate) fn note_protocols(&self, missing: Option<MissingProtocols>) {
        let before = std::mem::replace(&mut *self.missing_protocols.lock(), missing.clone());
        if let Some(missing) = missing.filter(|missing| before.as_ref() != Some(missing)) {
            tracing::warn!("{missing}");
        }
    }

    /// Returns the subprotocols that the consensus asks for, and that this program lacks.
    pub(crate) fn missing_protocols(&self) -> Option<MissingProtocols> {
        self.missing_protocols.lock().clone()
    }

    /// Record that the directory has arrived.
    pub(crate) fn note_directory(&self) {
        *self.trouble.lock() = None;
    }

    /// Record what the process is waiting for; `None` once services can be published.
    pub(crate) fn set_waiting_for(&self, step: Option<&str>) {
        self.waiting_for.send_replace(step.map(str::to_owned));
    }

    /// Returns the current step, in words for the operator; `None` once services can be published.
    pub(crate) fn waiting_for(&self) -> Option<String> {
        self.waiting_for.borrow().clone()
    }

    /// Returns how far the start has come; 100 only once services can be published.
    pub(crate) fn percent(&self) -> u8 {
        match *self.waiting_for.borrow() {
            Some(_) => self.download_percent.load(Ordering::Relaxed).min(99),
            None => 100,
        }
    }

    /// Watch for changes of [`Self::waiting_for`].
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<String>> {
        self.waiting_for.subscribe()
    }

    /// Why the directory download is failing, and the time of the next attempt.
    pub(crate) fn trouble(&self) -> Option<(String, SystemTime)> {
        self.trouble.lock().clone()
    }
}
