//! Stubs that replace `admin_handler.rs` in a build without the feature `admin`. Such a build has
//! no admin socket, so it answers no admin requests.
//! `admin_handler.rs` and its submodules document the real functions.

use std::sync::Arc;

use crate::circuits;
use rustbalance_types::stream::CircuitId;

use crate::lifecycle::context::ProcessContext;
use crate::lifecycle::upgrade::{OldProcess, TakeOver};
use crate::reload_queue::ReloadQueue;

/// A handler without sockets, whose `serve` methods never return.
pub(crate) struct AdminHandler(Arc<ProcessContext>);

impl AdminHandler {
    pub(crate) fn new(
        process: &Arc<ProcessContext>,
        _: Option<&TakeOver>,
        _: &ReloadQueue,
    ) -> AdminHandler {
        AdminHandler(Arc::clone(process))
    }

    pub(crate) fn running_old_process(&self) -> Option<Arc<OldProcess>> {
        None
    }

    /// Close a client's circuit. The real handler also tries the old process of an upgrade.
    pub(crate) async fn close_in_either_process(&self, circuit: CircuitId) -> Result<bool, String> {
        let components = &self.0.components;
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
