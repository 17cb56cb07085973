//! Runs the dashboard's HTTP server. It starts once this process holds the state directory, and
//! stops when the new process of an upgrade has taken over.

use std::sync::Arc;
use std::time::Duration;

use rustbalance_admin::{StatusSource, http};
use rustbalance_components::command::RunCommand;
use rustbalance_config::{Config, DASHBOARD_SOCKET};
use tokio::sync::watch;

use super::AdminHandler;
use crate::limits;

impl AdminHandler {
    /// Serve the dashboard, once `owns_state_dir` is true. Never returns: if the address cannot be
    /// bound, the onion services keep running, and the bind is retried. In an upgrade, the old
    /// process keeps the dashboard's port until the new one is ready.
    pub(crate) async fn serve_dashboard(
        self: &Arc<AdminHandler>,
        mut owns_state_dir: watch::Receiver<bool>,
        is_upgrade: bool,
    ) {
        let Some((address, hosts)) = self.dashboard.clone() else {
            return std::future::pending().await;
        };
        if owns_state_dir.wait_for(|owns| *owns).await.is_err() {
            return std::future::pending().await;
        }
        let serve_with_retries = async {
            let mut last_logged = (String::new(), false);
            loop {
                let source: Arc<dyn StatusSource> = Arc::clone(self) as _;
                let mut command = self.command.subscribe();
                let draining = async {
                    let _ = command.wait_for(|command| *command >= RunCommand::Drain).await;
                };
                let listen = (address, DASHBOARD_SOCKET);
                let state_dir = self.state_dir.path();
                let ended = http::serve(hosts.clone(), listen, state_dir, source, draining).await;
                let error = ended.err().map(|error| error.to_string()).unwrap_or_default();
                // While the old process runs, an error is expected and is logged at debug level.
                // If it persists after that process has ended, it is logged again as an error.
                let old_process_runs = is_upgrade && self.predecessor_runs();
                if last_logged != (error.clone(), old_process_runs) {
                    match old_process_runs {
                        true => tracing::debug!("the old process has the dashboard: {error}"),
                        false => tracing::error!("there is no dashboard: {error}"),
                    }
                    last_logged = (error, old_process_runs);
                }
                tokio::time::sleep(Duration::from_millis(limits::HTTP_RETRY_MS)).await;
            }
        };
        let mut command = self.command.subscribe();
        let hands_over = || self.components.change_lock.is_handing_over();
        tokio::select! {
            () = serve_with_retries => {}
            // Stop serving: the new process is waiting to bind the address.
            _ = command.wait_for(|command| *command >= RunCommand::HandedOver && hands_over()) => {}
        }
        std::future::pending().await
    }
}

/// Returns the reason why the dashboard cannot bind its address, if there is one.
pub(crate) fn dashboard_problem(config: &Config) -> Option<String> {
    http::check(config.admin.listen?).err().map(|error| error.to_string())
}
