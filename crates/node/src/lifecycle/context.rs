//! Defines [`ProcessContext`], on which the steps of the life cycle act. The module `start` makes
//! the context, and the tasks of the control thread share it.

use std::sync::Arc;

use rustbalance_config::FullConfig;
use rustbalance_types::log_book::LogBook;
use rustbalance_types::state_dir::StateDir;
use tokio::sync::watch;

use super::Lifecycle;
use super::passed_connections::ConnectionHandOver;
use crate::progress::Progress;
use crate::resources::Resources;
use crate::wiring::Components;

/// A process's components, its life cycle, and the settings that only a restart changes.
///
/// Dropping the context unlocks the state directory. That has to happen when the control thread
/// ends, so no other thread keeps the context.
pub(crate) struct ProcessContext {
    pub(crate) components: Components,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) state_dir: StateDir,
    /// The configuration of the start. `Components::config` has the one in force.
    pub(crate) config: Arc<FullConfig>,
    pub(crate) resources: Resources,
    /// The program's log, if commands may read it.
    pub(crate) log_book: Option<Arc<dyn LogBook>>,
    /// `false` in a program's test, which reaches no Tor network.
    pub(crate) uses_tor: bool,
    /// Reports the process's state, such as readiness, to the `Running` handle.
    pub(crate) progress: watch::Sender<Progress>,
    /// Carries the control port's connections through an upgrade.
    pub(crate) controllers: ConnectionHandOver,
}

impl ProcessContext {
    /// Whether the process is configured as a node of a cluster.
    pub(crate) fn is_node(&self) -> bool {
        self.config.cluster.enabled
    }
}
