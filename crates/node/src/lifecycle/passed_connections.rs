//! Passes the control port and its connections from the old process of an upgrade to the new one.
//!
//! The new process opens the port when it gets the state directory, and the old process stops
//! accepting a moment later. The old process keeps its open connections until the new process has
//! published its descriptors, so a failed upgrade disconnects no controller.
//!
//! The new process gets every added service before it publishes. Once the upgrade has succeeded,
//! the old process pauses each connection, and sends its socket and its state as one message. Then
//! it closes the stream of these messages. The new process removes each service that ends with a
//! connection, unless one of the passed connections owns it.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use crate::keys::vault::on_own_thread;
use crate::run_command::RunCommand;
use rustbalance_runtime::fd_passing;
use rustbalance_types::sync::Mutex;
use tokio::sync::{mpsc, watch};
use zeroize::Zeroizing;

use super::Lifecycle;
use super::machine::LifecycleMachine;
use crate::limits;

/// A paused connection: its socket, and its state as `torcontrol` has encoded it.
pub(crate) struct PassedConnection {
    pub(crate) socket: OwnedFd,
    pub(crate) state: Zeroizing<Vec<u8>>,
}

/// The streams on which the connections pass. The upgrade stores each stream when it opens, and the
/// control port's task takes the stream later.
#[derive(Default)]
pub(crate) struct ConnectionHandOver {
    /// In the new process: the stream on which the old process's connections arrive.
    pub(crate) old_process: Mutex<Option<UnixStream>>,
    /// In the old process: the other end of that stream.
    pub(super) new_process: Mutex<Option<UnixStream>>,
    /// Whether this process may have connections that it has yet to pass on. The control port's
    /// task writes this flag, and the drain reads it.
    pub(crate) has_connections: watch::Sender<bool>,
}

impl ConnectionHandOver {
    /// Send each of `connections` to the new process, until no connection is left to pause. If the
    /// new process has not asked for connections, each connection closes when it pauses.
    pub(crate) async fn send_all(
        &self,
        mut connections: mpsc::Receiver<PassedConnection>,
    ) -> io::Result<()> {
        let new_process = self.new_process.lock().take();
        let Some(new_process) = new_process else { return Ok(()) };
        let time_max = Duration::from_secs(limits::CONTROL_PASS_SECONDS_MAX);
        new_process.set_nonblocking(false)?;
        new_process.set_write_timeout(Some(time_max))?;
        let new_process = Arc::new(new_process);
        let send = async {
            while let Some(PassedConnection { socket, state }) = connections.recv().await {
                let new_process = Arc::clone(&new_process);
                on_own_thread(move || fd_passing::send(&new_process, &state, &[socket])).await??;
            }
            Ok(())
        };
        tokio::time::timeout(time_max, send).await?
    }

    /// Wait until this process has passed its connections on.
    pub(super) async fn wait_until_passed(&self) {
        // Cannot fail: `self` holds the sender.
        let _ = self.has_connections.subscribe().wait_for(|has_any| !has_any).await;
    }
}

/// Wait until this process has to stop accepting controllers. That is a moment after it has
/// released the state directory, so that the new process has time to open the port.
pub(crate) async fn wait_until_port_released(lifecycle: &Lifecycle) {
    lifecycle.wait_until(LifecycleMachine::has_released).await;
    tokio::time::sleep(Duration::from_millis(limits::CONTROL_OVERLAP_MS)).await;
}

/// After the release of the port, wait for the outcome of the upgrade. Returns `true` if the
/// upgrade has failed and the port has to be opened again, and `false` if this process ends.
pub(crate) async fn is_port_returned(lifecycle: &Lifecycle) -> bool {
    tokio::select! {
        biased;
        () = lifecycle.wait_until(LifecycleMachine::owns_state_dir) => true,
        () = lifecycle.wait_until(|state| state.command() >= RunCommand::HandedOver) => false,
    }
}

/// Wait for the old process's next connection. Returns `None` if there is no further one: the old
/// process has sent all, has died, or is of a release that passes none.
pub(crate) async fn receive(old_process: &Arc<UnixStream>) -> Option<PassedConnection> {
    let old_process = Arc::clone(old_process);
    let received = on_own_thread(move || fd_passing::receive(&old_process)).await;
    let (state, mut sockets) = received.ok()?.ok()?;
    let state = Zeroizing::new(state);
    Some(PassedConnection { socket: sockets.pop()?, state })
}
