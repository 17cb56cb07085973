//! Stubs that replace `admin_handler.rs` in a build without the feature `admin`. Such a build has
//! no admin socket, so it answers no admin requests and cannot take part in an upgrade.
//! `admin_handler.rs` and its submodules document the real functions.

use std::convert::Infallible;
use std::sync::Arc;

use rustbalance_components::circuits;
use rustbalance_components::command::RunCommand;
use rustbalance_config::{Config, FullConfig};
use rustbalance_proxy::handler::Handlers;
use rustbalance_types::state_dir::StateDir;
use rustbalance_types::stream::CircuitId;
use tokio::sync::watch;

use crate::added::CheckedService;
use crate::options::Options;
use crate::running::Progress;
use crate::wiring::Components;

/// The old process of an upgrade. No value of this type exists, since there is no upgrade.
pub(crate) type Predecessor = Infallible;
/// The state of the new process of an upgrade. No value of this type exists either.
pub(crate) type Successor = Infallible;

/// A handler without sockets, whose `serve` methods never return.
pub(crate) struct AdminHandler;

impl AdminHandler {
    pub(crate) fn new(
        _: &Components,
        _: &watch::Sender<RunCommand>,
        _: &Arc<StateDir>,
        _: &Options,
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

    pub(crate) async fn serve(&self, _: watch::Receiver<bool>, _: bool) -> String {
        std::future::pending().await
    }

    pub(crate) async fn serve_onionbalance(&self, _: watch::Receiver<bool>, _: bool) {
        std::future::pending().await
    }

    pub(crate) async fn serve_dashboard(&self, _: watch::Receiver<bool>, _: bool) {
        std::future::pending().await
    }

    pub(crate) fn connect_to_old_process(&self, predecessor: &Predecessor) {
        match *predecessor {}
    }

    pub(crate) async fn begin_upgrade(&self, predecessor: &Predecessor) -> Result<(), String> {
        match *predecessor {}
    }

    pub(crate) async fn watch_inherited_links(&self) -> String {
        std::future::pending().await
    }

    pub(crate) async fn take_over(&self, predecessor: Predecessor) -> Result<Successor, String> {
        match predecessor {}
    }

    pub(crate) async fn finish_upgrade(
        &self,
        successor: Successor,
        _: &watch::Sender<Progress>,
    ) -> String {
        match successor {}
    }
}

pub(crate) fn find_predecessor(
    _: &Config,
    _: &rustbalance_tor::ArtiSettings,
    _: u16,
) -> Result<Option<Predecessor>, String> {
    Ok(None)
}

pub(crate) fn served_by(predecessor: &Predecessor) -> &[String] {
    match *predecessor {}
}

pub(crate) fn inherited_services(
    predecessor: &Predecessor,
    _: &FullConfig,
    _: &Handlers,
) -> Result<Vec<CheckedService>, String> {
    match *predecessor {}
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

/// Returns `None`: there is no admin socket whose path could be unusable.
pub(crate) fn socket_problem(_: &Config) -> Option<(String, bool)> {
    None
}
