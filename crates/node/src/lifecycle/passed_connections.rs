//! Passes the control port's connections from the old process of an upgrade to the new one.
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

use rustbalance_components::keys::vault::on_own_thread;
use rustbalance_runtime::fd_passing;
use tokio::sync::mpsc;
use zeroize::Zeroizing;

use crate::limits;

/// A paused connection: its socket, and its state as `torcontrol` has encoded it.
pub(crate) struct PassedConnection {
    pub(crate) socket: OwnedFd,
    pub(crate) state: Zeroizing<Vec<u8>>,
}

/// Send each of `connections` to the new process, until no connection is left to pause.
pub(crate) async fn send_all(
    new_process: UnixStream,
    mut connections: mpsc::Receiver<PassedConnection>,
) -> io::Result<()> {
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

/// Wait for the old process's next connection. Returns `None` if there is no further one: the old
/// process has sent all, has died, or is of a release that passes none.
pub(crate) async fn receive(old_process: &Arc<UnixStream>) -> Option<PassedConnection> {
    let old_process = Arc::clone(old_process);
    let received = on_own_thread(move || fd_passing::receive(&old_process)).await;
    let (state, mut sockets) = received.ok()?.ok()?;
    let state = Zeroizing::new(state);
    Some(PassedConnection { socket: sockets.pop()?, state })
}
