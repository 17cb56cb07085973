//! Gives the new process of an upgrade the commands that are in force in the old one: backends that
//! are taken out, and a tightened admission. The results of health checks and Hydra's baseline
//! come with them.
//!
//! The new process reads them from the old process's status twice: before its first client, and
//! after the old process has released the state directory. From then on the old process refuses
//! such commands, and the new process forwards its own.

use crate::traffic::admission;
use rustbalance_admin::client;

use crate::lifecycle::context::ProcessContext;

/// Copies the commands. Call it only while the admin socket is the old process's. Blocks.
pub(super) fn inherit(process: &ProcessContext) {
    let status = match client::status(&process.config.admin_socket()) {
        Ok(status) => status,
        Err(error) => {
            return tracing::warn!("`backend` and `admission` commands may be lost: {error}");
        }
    };
    for old in &status.services {
        for shared in process.components.registry.generations(&old.onion) {
            for backend in &old.backends {
                shared.proxy.inherit_backend(backend);
            }
            let baselines = old.instances.iter().filter_map(|each| each.baseline_per_second);
            process.components.hydra.inherit_baseline(&shared, baselines.fold(0.0, f64::max));
            // The operator may have reset the admission since the first copy.
            admission::set_limits(&shared, None);
            admission::set_limits(&shared, old.tightened);
        }
    }
}
