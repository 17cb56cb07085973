//! Replaces `upgrade.rs` in a build without the feature `admin`. Such a build has no admin socket,
//! so it never finds an old process, and no value of the types here exists.

use std::sync::Arc;

use crate::services::registry::ServiceRegistry;
use rustbalance_admin::Revocation;
use rustbalance_config::FullConfig;
use rustbalance_proxy::handler::Handlers;
use rustbalance_tor::ArtiSettings;

use super::context::ProcessContext;
use crate::services::added::CheckedService;

pub(crate) enum Predecessor {}

pub(crate) enum OldProcess {}

impl OldProcess {
    pub(crate) fn send_blocking(&self, _: &Revocation) -> Result<bool, !> {
        match *self {}
    }
}

pub(crate) struct TakeOver {
    pub(crate) old_process: Arc<OldProcess>,
}

impl TakeOver {
    pub(crate) fn connect(predecessor: &Predecessor, _: &Arc<ProcessContext>) -> TakeOver {
        match *predecessor {}
    }

    pub(crate) async fn run(&self, predecessor: Predecessor) -> String {
        match predecessor {}
    }
}

pub(crate) fn find_predecessor(
    _: &FullConfig,
    _: &ArtiSettings,
    _: u16,
) -> Result<Option<Predecessor>, String> {
    Ok(None)
}

pub(crate) fn import_services(
    predecessor: &Predecessor,
    _: &FullConfig,
    _: &Handlers,
) -> Result<Vec<CheckedService>, String> {
    match *predecessor {}
}

pub(crate) async fn send_clients(
    old_process: Arc<OldProcess>,
    _: &ServiceRegistry,
    _: &str,
) -> Result<(), !> {
    match *old_process {}
}
