//! Turns signals into commands for the main loop of `rustbalance run`: stop, reload or upgrade.
//!
//! SIGHUP, SIGTERM, SIGUSR1 and SIGUSR2 end a process by default, so `main` blocks them in its
//! first line. The handlers are installed before any slow step, and pending signals are handled as
//! soon as the main loop runs. So a SIGHUP that arrives during a restart does not kill the new
//! process.

use std::io;

use nix::sys::signal::{SigSet, Signal as SignalNumber};
use rustbalance_node::ReloadRequest;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

/// Keeps signals blocked until it is dropped.
pub(crate) struct BlockedSignals(SigSet);

/// Blocks SIGHUP, SIGTERM, SIGUSR1 and SIGUSR2. Call this before a second thread exists. A thread
/// that starts while the signals are blocked inherits the mask, and never receives them.
pub(crate) fn block() -> BlockedSignals {
    use SignalNumber::{SIGHUP, SIGTERM, SIGUSR1, SIGUSR2};
    let set = SigSet::from_iter([SIGHUP, SIGTERM, SIGUSR1, SIGUSR2]);
    // If blocking fails, the signals keep their default actions.
    let _ = set.thread_block();
    BlockedSignals(set)
}

impl Drop for BlockedSignals {
    fn drop(&mut self) {
        let _ = self.0.thread_unblock();
    }
}

/// The receivers of all signals that the main loop handles.
pub(crate) struct Signals {
    terminate: Signal,
    hangup: Signal,
    upgrade: Signal,
    /// SIGINT; `None` until the main loop runs, so that Ctrl-C aborts the start.
    interrupt: Option<Signal>,
    /// Reload requests from the admin socket and the Tor control port.
    reloads: mpsc::Receiver<ReloadRequest>,
}

pub(crate) enum SignalCommand {
    /// SIGTERM or SIGINT.
    End,
    /// SIGHUP (`None`), or a reload request, which expects an answer.
    Reload(Option<ReloadRequest>),
    /// SIGUSR2.
    Upgrade,
}

impl Signals {
    /// Installs the signal handlers. Must be called inside a tokio runtime. The requests in
    /// `reloads` are treated like SIGHUP.
    ///
    /// # Errors
    /// The error of `sigaction(2)`.
    pub(crate) fn new(reloads: mpsc::Receiver<ReloadRequest>) -> io::Result<Signals> {
        // Two signals get a handler that does nothing. Scripts for tor and for logrotate send
        // SIGUSR1, and the kernel sends SIGXFSZ when a file reaches `RLIMIT_FSIZE`. tokio keeps a
        // handler even after its receiver is dropped. `SIG_IGN` is not used, because the programs
        // that we start would inherit it.
        for ignored in [SignalNumber::SIGUSR1, SignalNumber::SIGXFSZ] {
            drop(signal(SignalKind::from_raw(ignored as i32))?);
        }
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
            upgrade: signal(SignalKind::user_defined2())?,
            interrupt: None,
            reloads,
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

    pub(crate) async fn next(&mut self) -> SignalCommand {
        let interrupt = async { self.interrupt.as_mut()?.recv().await };
        // A reload comes before an upgrade, which would refuse it.
        tokio::select! {
            biased;
            _ = self.terminate.recv() => SignalCommand::End,
            Some(()) = interrupt => SignalCommand::End,
            _ = self.hangup.recv() => SignalCommand::Reload(None),
            Some(request) = self.reloads.recv() => SignalCommand::Reload(Some(request)),
            _ = self.upgrade.recv() => SignalCommand::Upgrade,
        }
    }
}
