//! Replaces `desk.rs` where the feature `admin` is off: there is no admin socket, so there are no
//! requests, and no process to take over from.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch;

use super::order::Order;
use super::parts::Parts;
use super::running::Progress;
use crate::base::log_book::LogBook;
use crate::base::state_dir::StateDir;
use crate::config::Config;

/// There is none.
pub(super) type Predecessor = Infallible;
/// There is none.
pub(super) type Successor = Infallible;

/// A desk without sockets.
pub(super) struct Desk;

impl Desk {
    /// It needs nothing.
    pub(super) fn new(
        _: &Parts,
        _: &watch::Sender<Order>,
        _: &Arc<StateDir>,
        _: (Option<PathBuf>, Option<PathBuf>),
        _: Option<Arc<dyn LogBook>>,
        _: Option<(SocketAddr, Vec<String>)>,
    ) -> Arc<Desk> {
        Arc::new(Desk)
    }

    /// Does not come back.
    pub(super) async fn serve(&self, _: watch::Receiver<bool>, _: bool) -> String {
        std::future::pending().await
    }

    /// Does not come back.
    pub(super) async fn serve_onionbalance(&self, _: watch::Receiver<bool>, _: bool) {
        std::future::pending().await
    }

    /// Does not come back.
    pub(super) async fn serve_dashboard(&self, _: watch::Receiver<bool>, _: bool) {
        std::future::pending().await
    }

    /// Never called: there is no [`Predecessor`].
    pub(super) async fn begin(&self, predecessor: &Predecessor) {
        match *predecessor {}
    }

    /// Never called: there is no [`Predecessor`].
    pub(super) async fn take_over(&self, predecessor: Predecessor) -> Result<Successor, String> {
        match predecessor {}
    }

    /// Never called: there is no [`Successor`].
    pub(super) async fn settle(&self, successor: Successor, _: &watch::Sender<Progress>) -> String {
        match successor {}
    }
}

/// There is none.
pub(super) fn find_predecessor(_: &Config) -> Result<Option<Predecessor>, String> {
    Ok(None)
}

/// Never called: there is no [`Predecessor`].
pub(super) fn served_by(predecessor: &Predecessor) -> &[String] {
    match *predecessor {}
}

/// Nothing has to be free.
pub(super) fn check_socket(_: &Config) -> Result<(), String> {
    Ok(())
}

/// A configuration with a dashboard wants another build.
pub(super) fn dashboard_problem(config: &Config) -> Option<String> {
    let text = "this program was built without a dashboard: take [admin] listen out, or build it \
                with the feature `admin`";
    config.admin.listen.map(|_| text.to_owned())
}

/// None is needed.
pub(super) fn socket_problem(_: &Config) -> Option<(String, bool)> {
    None
}
