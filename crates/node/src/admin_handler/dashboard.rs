//! Runs the dashboard's HTTP server. It starts once this process holds the state directory, and
//! stops when the new process of an upgrade has taken over. That process gets its logins and
//! charts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::run_command::RunCommand;
use rustbalance_admin::http::token::Token;
use rustbalance_admin::http::{self, Dashboard};
use rustbalance_config::DASHBOARD_SOCKET;

use super::AdminHandler;
use crate::lifecycle::context::ProcessContext;
use crate::lifecycle::machine::LifecycleMachine;
use crate::limits;
use crate::preflight::admin_sockets::load_metrics_token;

impl AdminHandler {
    /// Serve the dashboard, and record its charts. Never returns. In the new process of an upgrade,
    /// call it while the admin socket is still the old process's.
    pub(crate) async fn serve_dashboard(&self) {
        let ProcessContext { lifecycle, config, state_dir, .. } = &*self.process;
        let Some(address) = config.admin.listen else {
            return std::future::pending().await;
        };
        let dashboard = Dashboard::new(Arc::clone(&self.commands) as _, state_dir.path());
        let inherit = async {
            if lifecycle.state().is_successor()
                && let Err(error) = dashboard.inherit(&config.admin_socket()).await
            {
                tracing::debug!("the dashboard gets nothing more from the old process: {error}");
            }
        };
        tokio::join!(dashboard.record(), inherit, self.serve_until_replaced(address, &dashboard));
    }

    /// Serve HTTP, once this process owns the state directory. If the address cannot be bound, the
    /// onion services keep running, and the bind is retried. In an upgrade, the old process keeps
    /// the dashboard's port until the new one is ready.
    async fn serve_until_replaced(&self, address: SocketAddr, dashboard: &Dashboard) {
        let ProcessContext { lifecycle, config, .. } = &*self.process;
        lifecycle.wait_until(LifecycleMachine::owns_state_dir).await;
        let shared_token = self.shared_metrics_token();
        let serve_with_retries = async {
            let mut last_logged = (String::new(), false);
            loop {
                let draining = lifecycle.wait_until(|state| state.command() >= RunCommand::Drain);
                let listen = (address, DASHBOARD_SOCKET);
                let hosts = config.admin.hosts.clone();
                let token = shared_token.clone();
                let ended = http::serve(hosts, token, listen, dashboard, draining).await;
                let error = ended.err().map(|error| error.to_string()).unwrap_or_default();
                // While the old process runs, an error is expected and is logged at debug level.
                // If it persists after that process has ended, it is logged again as an error.
                let old_process_runs = lifecycle.state().is_beside_old_process();
                if last_logged != (error.clone(), old_process_runs) {
                    if old_process_runs {
                        tracing::debug!("the old process has the dashboard: {error}");
                    } else {
                        tracing::error!("there is no dashboard: {error}");
                    }
                    last_logged = (error, old_process_runs);
                }
                tokio::time::sleep(Duration::from_millis(limits::HTTP_RETRY_MS)).await;
            }
        };
        let is_replaced = |state: &LifecycleMachine| {
            state.is_handing_over() && state.command() >= RunCommand::HandedOver
        };
        let pass_logins = async {
            lifecycle.wait_until(is_replaced).await;
            let stream = self.hand_over.dashboard_stream.lock().take()?;
            Some(dashboard.pass_logins(&stream).map(|()| stream))
        };
        let passed = tokio::select! {
            () = serve_with_retries => None,
            // Stop serving: the new process is waiting to bind the address.
            passed = pass_logins => passed,
        };
        let Some(stream) = passed else { return };
        if let Err(error) = async { dashboard.pass_counts(stream?).await }.await {
            tracing::debug!("the new process's dashboard gets nothing more: {error}");
        }
    }

    /// Reads the token of `[admin] metrics_token_file`. A bad file is logged as an error, and does
    /// not keep the server from starting.
    fn shared_metrics_token(&self) -> Option<Arc<Token>> {
        let path = self.process.config.admin.metrics_token_file.as_ref()?;
        let token = load_metrics_token(path).inspect_err(|text| tracing::error!("{text}"));
        token.ok().map(Arc::new)
    }
}
