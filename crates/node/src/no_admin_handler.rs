//! Stubs that replace `admin_handler.rs` in a build without the feature `admin`. Such a build has
//! no admin socket, so it answers no admin requests.
//! `admin_handler.rs` and its submodules document the real functions.

use std::sync::Arc;

use crate::commands::CommandRunner;
use crate::lifecycle::context::ProcessContext;
use crate::lifecycle::upgrade::OldProcess;

/// A handler without sockets, whose `serve` methods never return.
pub(crate) struct AdminHandler;

impl AdminHandler {
    pub(crate) fn new(
        _: &Arc<ProcessContext>,
        _: &Arc<CommandRunner>,
        _: Option<Arc<OldProcess>>,
    ) -> AdminHandler {
        AdminHandler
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
