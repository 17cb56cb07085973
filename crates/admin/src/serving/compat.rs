//! Wrappers that keep the signatures which some functions had in earlier releases. The
//! `rustbalance` library re-exports them in `src/compat/`.
//!
//! The `Deref` impls at the end keep the field names of earlier releases working. They are here,
//! and not in `src/compat/`, because Rust allows them only in the crate that defines the type.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::Arc;

use tokio::sync::watch;

use super::client::{self, AskError};
use super::http::{self, HttpError};
use super::upgrade::{HandoverTerms, Predecessor};
use super::{AdminError, PathState, StatusSource, onionbalance, server};
use crate::status::ProcessStatus;

/// Calls [`server::serve`] with a `resumed` channel that never signals. That channel would report a
/// failed upgrade, after which the server binds its socket again if necessary.
pub async fn serve(
    path: &Path,
    path_state: PathState,
    source: Arc<dyn StatusSource>,
) -> Result<(), AdminError> {
    server::serve(path, path_state, source, watch::channel(()).1).await
}

/// Calls [`onionbalance::serve`] with a `resumed` channel that never signals, as [`serve`] does.
pub async fn serve_onionbalance(
    path: &Path,
    path_state: PathState,
    source: &Arc<dyn StatusSource>,
) -> Result<(), AdminError> {
    onionbalance::serve(path, path_state, source, watch::channel(()).1).await
}

/// Calls [`http::serve`] with an empty `hosts`, so the server accepts only its default host names.
pub async fn serve_http(
    address_and_socket: (SocketAddr, &str),
    state_dir: &Path,
    source: Arc<dyn StatusSource>,
    drain_begun: impl Future<Output = ()>,
) -> Result<(), HttpError> {
    http::serve(Vec::new(), None, address_and_socket, state_dir, source, drain_begun).await
}

/// As [`client::status`], but returns only the fields of [`ProcessStatus`].
pub fn status(path: &Path) -> Result<ProcessStatus, AskError> {
    client::get(path, "/api/v1/status")
}

/// Keeps `predecessor.state_dir` working as an alias of `predecessor.offer.state_dir`.
#[doc(hidden)]
impl Deref for Predecessor {
    type Target = HandoverTerms;

    fn deref(&self) -> &HandoverTerms {
        &self.offer
    }
}

#[doc(hidden)]
impl DerefMut for Predecessor {
    fn deref_mut(&mut self) -> &mut HandoverTerms {
        &mut self.offer
    }
}
