//! The functions and the error type with which programs for earlier releases start and reload. Each
//! function forwards to its current counterpart. The documentation does not show them.

use rustbalance_admin::status::ProcessStatus;
use rustbalance_admin::{
    ClusterAnswer, ClusterCommand, ClusterRefused, SwapAnswer, SwapRefused, SwapRequest,
};
use rustbalance_config::{Config, FullConfig};
use rustbalance_types::state_dir::StateDir;

use crate::error::Error;
use crate::launch::Launch;
use crate::lifecycle::reload::Changes;
use crate::lifecycle::start::{StartError, prepare};
use crate::notice::Notice;
use crate::options::Options;
use crate::running::Running;

/// An [`Error`] without its kind and its source.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// A permanent error, with one sentence for each problem.
    #[error("{}", .0.join("\n"))]
    Config(Vec<String>),
    /// A transient error: a retry may succeed.
    #[error("{0}")]
    Failed(String),
}

fn launch_error(error: Error) -> LaunchError {
    if error.is_transient() {
        LaunchError::Failed(error.to_string())
    } else {
        LaunchError::Config(error.problems().to_vec())
    }
}

/// Start serving. Returns at once; [`Running::progress`] reports the progress.
///
/// # Errors
/// [`StartError`]; nothing runs then.
pub fn start(state_dir: StateDir, mut options: Options) -> Result<Running, StartError> {
    let wanted = options.take_services();
    if wanted.is_empty() {
        return Err(StartError::NoService);
    }
    let process = prepare(state_dir, options, wanted, Default::default(), None)?;
    Running::spawn(process, None, None, None)
}

/// Install *ring* as the process's default rustls provider, which RustBalance itself does not use.
/// Returns `false`, and changes nothing, if a provider is already installed.
pub fn install_crypto() -> bool {
    rustbalance_types::tls::provider().install_default().is_ok()
}

impl Launch {
    /// As [`Launch::new_full`], with default values for the configuration keys that only a
    /// [`FullConfig`] has.
    #[doc(hidden)]
    pub fn new(config: Config) -> Launch {
        Launch::new_full(config.into())
    }

    /// As [`Launch::spawn`], but fails with a [`LaunchError`].
    #[doc(hidden)]
    pub fn start(self, notify: impl FnMut(Notice)) -> Result<Running, LaunchError> {
        self.spawn(notify).map_err(launch_error)
    }
}

impl Running {
    /// As [`Running::reconfigure`], but fails with a [`LaunchError`].
    #[doc(hidden)]
    pub fn apply_full(
        &self,
        config: &FullConfig,
        notify: impl FnMut(Notice),
    ) -> Result<Changes, LaunchError> {
        self.reconfigure(config, notify).map_err(launch_error)
    }

    /// As [`Running::apply_full`], but takes a [`Config`]. Also fails if the running configuration
    /// sets a key that only a [`FullConfig`] has, since the change would drop that key.
    #[doc(hidden)]
    pub fn apply(
        &self,
        config: &Config,
        notify: impl FnMut(Notice),
    ) -> Result<Changes, LaunchError> {
        let config = FullConfig::from(config.clone());
        if *self.components.extension.borrow() != config.extension {
            let error = "the running configuration has a key that `Config` cannot carry: call \
                         `apply_full` with a `FullConfig`";
            return Err(LaunchError::Config(vec![error.to_owned()]));
        }
        self.apply_full(&config, notify)
    }

    /// As [`Running::swap_instance`], for one service or for all.
    #[doc(hidden)]
    pub fn swap(&self, request: &SwapRequest) -> Result<SwapAnswer, SwapRefused> {
        self.components.hydra.swap(&self.components.registry, request)
    }

    /// As [`Running::found_cluster`] and the other methods about the cluster.
    #[doc(hidden)]
    pub fn cluster(
        &self,
        command: ClusterCommand,
    ) -> impl Future<Output = Result<ClusterAnswer, ClusterRefused>> + Send + use<> {
        self.components.cluster.command(command)
    }

    /// As [`Running::full_status`], without the fields that [`ProcessStatus`] lacks.
    #[doc(hidden)]
    pub fn status(&self) -> ProcessStatus {
        self.full_status().process
    }
}

impl crate::NewService {
    /// Ends the service with the connection of the controller that adds it.
    #[doc(hidden)]
    #[must_use]
    pub fn ends_with_process(self) -> Self {
        self.bound_to_connection()
    }
}
