//! Checks the addresses of the admin socket and of the dashboard before a start.
//!
//! Compiled with the feature `admin`; otherwise `no_admin_sockets.rs` replaces it.

use std::path::Path;

use rustbalance_admin::http::token::{Token, TokenError};
use rustbalance_admin::{BindFailure, client, http};
use rustbalance_config::FullConfig;
use rustbalance_types::socket_file;
use rustbalance_types::state_dir::StateDirError;

use crate::error::Cause;
use crate::preflight::compare::RunningServices;

fn is_socket_in_state_dir(config: &FullConfig) -> bool {
    config.admin_socket().parent() == Some(&*config.state_dir)
}

/// Check that the admin socket's path is free; the error is a sentence for the operator.
pub(crate) fn check_socket(config: &FullConfig) -> Result<(), String> {
    rustbalance_admin::check(&config.admin_socket(), is_socket_in_state_dir(config))
        .map_err(|error| error.to_string())
}

/// Returns a sentence for the operator if another process listens at the admin socket.
pub(crate) fn running_process_problem(config: &FullConfig) -> Option<String> {
    let socket = config.admin_socket();
    let in_state_dir = is_socket_in_state_dir(config);
    match rustbalance_admin::check(&socket, in_state_dir) {
        Err(error) if matches!(error.failure, BindFailure::InUse) => Some(error.to_string()),
        Ok(()) if in_state_dir && has_listener(&socket) => {
            Some(StateDirError::InUse { path: config.state_dir.clone() }.to_string())
        }
        _ => None,
    }
}

/// Returns the services of the process that answers at the admin socket, if there is one. Blocks.
pub(crate) fn running_services(config: &FullConfig) -> Option<RunningServices> {
    client::status(&config.admin_socket()).ok().as_ref().map(RunningServices::of)
}

/// Whether a process listens at the admin socket. The kernel's list has only the text of a path,
/// which may be that of another container in this network, so a connection confirms it.
fn has_listener(socket: &Path) -> bool {
    socket_file::is_listened_on(socket)
        && socket_file::is_in_use(socket).unwrap_or_else(|_| socket.exists())
}

/// Returns the reason why the dashboard cannot bind its address, if there is one.
pub(crate) fn dashboard_problem(config: &FullConfig) -> Option<Cause> {
    http::check(config.admin.listen?).err().map(Cause::from)
}

/// Reads the token of `[admin] metrics_token_file`.
pub(crate) fn load_metrics_token(path: &std::path::Path) -> Result<Token, String> {
    // The texts of `TokenError` have advice for the files in the state directory.
    let problem = match Token::load_shared(path) {
        Ok(token) => return Ok(token),
        Err(TokenError::Missing { .. }) => "it does not exist".to_owned(),
        Err(TokenError::Open { .. }) => "it is open to others; set its mode to 0440".to_owned(),
        Err(TokenError::Malformed { .. }) => {
            "it holds no token; `rustbalance admin token --metrics` prints one".to_owned()
        }
        Err(TokenError::Io { source, .. }) => source.to_string(),
    };
    Err(format!("cannot use metrics_token_file {}: {problem}", path.display()))
}
