//! The signals that `run` handles.
//!
//! From the first line of the program on, signals that would end it by default are blocked. The
//! handlers are set before any step that takes time, and signals that have come by then are served
//! as soon as the main loop runs. So a SIGHUP from a reload that meets a restart ends nothing.

use std::io;

use nix::sys::signal::{SigSet, Signal as Number};
use rustbalance_node::ReloadRequest;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

/// Keeps signals blocked until it is dropped.
pub struct BlockedSignals(SigSet);

/// Block SIGHUP, SIGTERM and SIGUSR2. Called before there is a second thread, as threads that are
/// started meanwhile would never get them.
pub(crate) fn hold() -> BlockedSignals {
    let set: SigSet = [Number::SIGHUP, Number::SIGTERM, Number::SIGUSR2].into_iter().collect();
    // A kernel that refuses this refuses everything: then signals act as by default.
    let _ = set.thread_block();
    BlockedSignals(set)
}

impl Drop for BlockedSignals {
    fn drop(&mut self) {
        let _ = self.0.thread_unblock();
    }
}

pub(crate) struct Signals {
    terminate: Signal,
    hangup: Signal,
    upgrade: Signal,
    /// SIGINT, once the main loop serves it: until then Ctrl-C ends a start.
    interrupt: Option<Signal>,
    /// `SIGNAL RELOAD` at the control port.
    reloads: Option<mpsc::Receiver<ReloadRequest>>,
}

pub(crate) enum SignalCommand {
    /// SIGTERM or SIGINT.
    End,
    /// SIGHUP, or a request of the control port.
    Reload(Option<ReloadRequest>),
    Upgrade,
}

impl Signals {
    /// Install the handlers; needs tokio's context.
    ///
    /// # Errors
    /// What `sigaction(2)` says.
    pub(crate) fn new() -> io::Result<Signals> {
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
            upgrade: signal(SignalKind::user_defined2())?,
            interrupt: None,
            reloads: None,
        })
    }

    /// Listen for SIGINT as well.
    ///
    /// # Errors
    /// See [`Signals::new`].
    pub(crate) fn with_interrupt(self) -> io::Result<Signals> {
        let interrupt = Some(signal(SignalKind::interrupt())?);
        Ok(Signals { interrupt, ..self })
    }

    /// Take these requests of the control port as SIGHUP.
    pub(crate) fn with_reloads(self, reloads: mpsc::Receiver<ReloadRequest>) -> Signals {
        Signals { reloads: Some(reloads), ..self }
    }

    pub(crate) async fn next(&mut self) -> SignalCommand {
        let interrupt = async {
            match &mut self.interrupt {
                Some(interrupt) => interrupt.recv().await,
                None => std::future::pending().await,
            }
        };
        let requested = async { self.reloads.as_mut()?.recv().await };
        tokio::select! {
            _ = self.terminate.recv() => SignalCommand::End,
            _ = interrupt => SignalCommand::End,
            _ = self.hangup.recv() => SignalCommand::Reload(None),
            Some(request) = requested => SignalCommand::Reload(Some(request)),
            _ = self.upgrade.recv() => SignalCommand::Upgrade,
        }
    }
}
