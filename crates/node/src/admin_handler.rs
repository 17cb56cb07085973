//! Serves the admin socket, a status socket in OnionBalance's format, and the dashboard, on the
//! control thread. Their commands go to the [`CommandRunner`], and the requests of an upgrade's new
//! process to the [`HandOverHandler`].
//!
//! Compiled with the feature `admin`; otherwise `no_admin_handler.rs` replaces it.

mod dashboard;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use rustbalance_admin::{PathState, onionbalance};

use crate::commands::CommandRunner;
use crate::lifecycle::context::ProcessContext;
use crate::lifecycle::machine::LifecycleMachine;
use crate::lifecycle::upgrade::{HandOverHandler, OldProcess};
use crate::limits;

/// Serves the admin socket, OnionBalance's status socket and the dashboard.
pub(crate) struct AdminHandler {
    process: Arc<ProcessContext>,
    commands: Arc<CommandRunner>,
    hand_over: Arc<HandOverHandler>,
}

impl AdminHandler {
    /// Create the handler. It binds no socket yet.
    pub(crate) fn new(
        process: &Arc<ProcessContext>,
        commands: &Arc<CommandRunner>,
        old_process: Option<Arc<OldProcess>>,
    ) -> AdminHandler {
        AdminHandler {
            process: Arc::clone(process),
            commands: Arc::clone(commands),
            hand_over: Arc::new(HandOverHandler::new(process, old_process)),
        }
    }

    /// Serve the admin socket, once this process owns the state directory. Returns only with an
    /// error.
    pub(crate) async fn serve(&self) -> String {
        let path = &self.process.config.admin_socket();
        self.process.lifecycle.wait_until(LifecycleMachine::owns_state_dir).await;
        let commands = Arc::clone(&self.commands);
        let old = Arc::clone(&self.hand_over);
        let resumed = old.resumptions();
        match rustbalance_admin::serve(path, self.first_path_state(), commands, old, resumed).await
        {
            Ok(()) => pending().await,
            Err(error) => error.to_string(),
        }
    }

    /// Serve the status socket in OnionBalance's format, once this process owns the state
    /// directory. Never returns: as in OnionBalance, a socket that cannot be bound does not stop
    /// the service. The bind is retried, since OnionBalance itself may still hold the socket.
    pub(crate) async fn serve_onionbalance(&self) {
        let Some(path) = &self.process.config.onionbalance_socket() else { return pending().await };
        self.process.lifecycle.wait_until(LifecycleMachine::owns_state_dir).await;
        let mut path_state = self.first_path_state();
        let mut logged_error = String::new();
        loop {
            let resumed = self.hand_over.resumptions();
            let ended = onionbalance::serve(path, path_state, &*self.commands, resumed).await;
            let error = ended.err().map(|error| error.to_string()).unwrap_or_default();
            if error != logged_error {
                tracing::error!("cannot serve the OnionBalance status socket: {error}");
                logged_error = error;
            }
            path_state = PathState::Free;
            tokio::time::sleep(Duration::from_secs(limits::SOCKET_RETRY_SECONDS)).await;
        }
    }

    /// Returns the expected state of a socket's path at the first bind. The new process of an
    /// upgrade replaces the old process's socket.
    fn first_path_state(&self) -> PathState {
        let is_successor = self.process.lifecycle.state().is_successor();
        if is_successor { PathState::Predecessor } else { PathState::Free }
    }
}
