//! Replaces `admin_sockets.rs` in a build without the feature `admin`. Such a build has neither an
//! admin socket nor a dashboard.

use rustbalance_config::FullConfig;

use crate::error::Cause;
use crate::preflight::compare::RunningServices;

pub(crate) fn check_socket(_: &FullConfig) -> Result<(), String> {
    Ok(())
}

/// Returns an error if the configuration asks for a dashboard, which this build lacks.
pub(crate) fn dashboard_problem(config: &FullConfig) -> Option<Cause> {
    let text = "this program was built without a dashboard: take [admin] listen out, or build it \
                with the feature `admin`";
    config.admin.listen.map(|_| Cause::from(text))
}

pub(crate) fn running_services(_: &FullConfig) -> Option<RunningServices> {
    None
}

pub(crate) fn running_process_problem(_: &FullConfig) -> Option<String> {
    None
}
