//! Stubs that replace `admin_handler.rs` in a build without the feature `admin`. Such a build has
//! no admin socket, so it answers no admin requests.
//! `admin_handler.rs` and its submodules document the real functions.

use std::sync::Arc;

use rustbalance_components::circuits;
use rustbalance_config::Config;
use rustbalance_types::state_dir::StateDir;
use rustbalance_types::stream::CircuitId;

use crate::lifecycle::Lifecycle;
use crate::lifecycle::upgrade::TakeOver;
use crate::options::Options;
use crate::wiring::Components;

/// A handler without sockets, whose `serve` methods never return.
pub(crate) struct AdminHandler;

impl AdminHandler {
    pub(crate) fn new(
        _: &Components,
        _: &Lifecycle,
        _: &Arc<StateDir>,
        _: &Options,
        _: Option<&TakeOver>,
    ) -> Arc<AdminHandler> {
        Arc::new(AdminHandler)
    }

    /// Close a client's circuit. The real handler also tries the old process of an upgrade.
    pub(crate) async fn close_in_either_process(
        &self,
        components: &Components,
        circuit: CircuitId,
    ) -> Result<bool, String> {
        Ok(circuits::close(&components.registry, &components.listeners, circuit).await)
    }

    pub(crate) async fn serve(&self) -> String {
        std::future::pending().await
    }

    pub(crate) async fn serve_onionbalance(&self) {
        std::future::pending().await
    }

    pub(crate) async fn serve_dashboard(&self) {
        std::future::pending().await
    }
}

pub(crate) fn check_socket(_: &Config) -> Result<(), String> {
    Ok(())
}

/// Returns an error if the configuration asks for a dashboard, which this build lacks.
pub(crate) fn dashboard_problem(
    config: &Config,
) -> Option<impl std::error::Error + Send + Sync + 'static> {
    let text = "this program was built without a dashboard: take [admin] listen out, or build it \
                with the feature `admin`";
    config.admin.listen.map(|_| std::io::Error::other(text))
}

pub(crate) fn running_process_problem(_: &Config) -> Option<String> {
    None
}
