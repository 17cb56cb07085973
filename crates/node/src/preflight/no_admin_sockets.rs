//! Replaces `admin_sockets.rs` in a build without the feature `admin`. Such a build has neither an
//! admin socket nor a dashboard.

use rustbalance_config::Config;

use crate::error::Cause;

pub(crate) fn check_socket(_: &Config) -> Result<(), String> {
    Ok(())
}

/// Returns an error if the configuration asks for a dashboard, which this build lacks.
pub(crate) fn dashboard_problem(config: &Config) -> Option<Cause> {
    let text = "this program was built without a dashboard: take [admin] listen out, or build it \
                with the feature `admin`";
    config.admin.listen.map(|_| Cause::from(text))
}

pub(crate) fn running_process_problem(_: &Config) -> Option<String> {
    None
}
