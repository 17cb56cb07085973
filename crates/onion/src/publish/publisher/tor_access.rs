//! Everything that the publisher asks of Tor's network. The cluster's simulation replaces the
//! network with a model.

#![cfg_attr(not(feature = "simulation"), expect(unreachable_pub, reason = "for a simulation"))]

use std::sync::Arc;

use async_trait::async_trait;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use rustbalance_runtime::CoreId;
use rustbalance_tor::circuits::RequestError;
use rustbalance_tor::stack::{CircuitPool, TorStack};
use rustbalance_tor::turns::Purpose;
use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::OwnedCircTarget;
use tor_netdir::Timeliness;

use super::SparePool;
use super::network_view::NetworkView;
use crate::descriptor::download::{SizeCheck, download};
use crate::probe::visit::PointAccess;
use crate::publish::hsdir::{self, UploadError};
use crate::service::Service;

/// One process's way to the HSDirs and to introduction points.
#[async_trait]
pub trait TorAccess: Send + Sync {
    /// Returns the current state of the network.
    fn view(&self) -> NetworkView;

    /// Returns a stream with an item for each change of the directory.
    fn directory_events(&self) -> BoxStream<'static, ()>;

    /// Checks the links to relays, and reads the clock skew that new links report.
    async fn meet_links(&self) {}

    /// Returns another way while this one has no guard, with the only core that may use it.
    fn spare(&self) -> Option<(CoreId, Arc<dyn TorAccess>)> {
        None
    }

    /// Waits until the rate limit on new circuits allows an upload.
    async fn wait_for_rate_limit(&self) -> Result<(), UploadError> {
        Ok(())
    }

    /// Uploads a descriptor once.
    async fn upload(&self, hsdir: OwnedCircTarget, text: Arc<str>) -> Result<(), UploadError>;

    /// Downloads the descriptor that `hsdir` holds for a key, if any, without retries.
    async fn download(
        &self,
        hsdir: OwnedCircTarget,
        key: HsBlindId,
    ) -> Result<Option<String>, RequestError>;

    /// Returns the way to introduction points.
    fn points(&self) -> &dyn PointAccess;
}

/// The real network.
#[derive(Clone)]
pub(super) struct StackAccess {
    /// Reports the clock skew, and whether guards refuse circuits.
    pub(super) stack: Arc<TorStack>,
    pub(super) pool: CircuitPool,
    /// Provides circuits of another Tor stack while `stack` has no guard.
    pub(super) spare_pool: Option<SparePool>,
    pub(super) service: Arc<Service>,
}

#[async_trait]
impl TorAccess for StackAccess {
    fn view(&self) -> NetworkView {
        let clock_skew_ms = self.stack.clock_skew_ms();
        let proof = clock_skew_ms.and_then(|_| self.stack.proof_of_fast_clock());
        NetworkView {
            netdir: self.pool.directory().netdir(Timeliness::Timely).ok(),
            clock_skew_ms,
            proof_of_fast_clock: proof.map(|proof| proof.to_string()),
            unreachable: self.stack.why_unreachable(),
            is_refused_circuits: self.stack.is_refused_circuits(),
        }
    }

    fn directory_events(&self) -> BoxStream<'static, ()> {
        self.pool.directory().events().map(drop).boxed()
    }

    async fn meet_links(&self) {
        self.stack.meet_links().await;
    }

    fn spare(&self) -> Option<(CoreId, Arc<dyn TorAccess>)> {
        let (core, pool) = self.spare_pool.as_ref()?()?;
        Some((core, Arc::new(StackAccess { pool, ..self.clone() })))
    }

    async fn wait_for_rate_limit(&self) -> Result<(), UploadError> {
        hsdir::wait_for_rate_limit(&self.pool).await
    }

    async fn upload(&self, hsdir: OwnedCircTarget, text: Arc<str>) -> Result<(), UploadError> {
        hsdir::upload(&self.pool, hsdir, text).await
    }

    async fn download(
        &self,
        hsdir: OwnedCircTarget,
        key: HsBlindId,
    ) -> Result<Option<String>, RequestError> {
        let Service { settings, defence, .. } = &*self.service;
        let check = SizeCheck { defence, bytes_max: settings.defence.hsdir_bytes_max };
        download(&self.pool, Purpose::Poll, hsdir, key, Some(check)).await
    }

    fn points(&self) -> &dyn PointAccess {
        &self.pool
    }
}
