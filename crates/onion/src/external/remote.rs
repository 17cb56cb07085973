//! Remote instances: onion services on other machines that also answer for our address (C tor with
//! `HiddenServiceOnionBalanceInstance 1`). Their descriptors are fetched over Tor, and the points
//! in them are merged into ours.
//!
//! | when | action |
//! |---|---|
//! | every `interval_min` | *probe* the instance's points: ask their relays whether they exist |
//! | every `interval_min` to `interval_max`, or when a point is lost | fetch its descriptor again |
//! | at first, when all points are new, and every `interval_max` | check that it answers for us |
//! | after repeated failures to fetch | take the instance out of our descriptor |
//!
//! `interval_min` and `interval_max` are the settings `remote_interval_min_s` and
//! `remote_interval_max_s`.
//!
//! The descriptor of a dead instance stays on its HSDirs for three hours, so only a probe of its
//! introduction points shows whether the instance is alive. A point is *lost* when its relay no
//! longer knows it. A lost point leaves our descriptor at once. The instance's own descriptor is
//! then fetched again, since it may list new points.
//!
//! Runs on the control core, one future for each remote instance, all in one task.

pub(crate) mod address_check;
pub(crate) mod point_probe;
mod timing;
mod view;

use std::sync::Arc;

use futures::future::join_all;
use rand::seq::SliceRandom as _;
use rustbalance_runtime as runtime;
use rustbalance_tor::circuits::RequestError;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::turns::Purpose;
use rustbalance_types::clock;
use rustbalance_vault::client_keys::read_private;
use rustbalance_vault::{KeyError, OnionAddress};
use tokio::sync::Semaphore;
use tor_netdir::Timeliness;

use self::address_check::{AddressVerdict, InstanceAccess as _, VisitedAddress};
use self::timing::{Timing, jittered};
use self::view::RemoteView;
use super::foreign::{Foreign, ForeignError, ForeignKeys};
use crate::config::RemoteConfig;
use crate::descriptor::download::{SizeCheck, download};
use crate::descriptor::hash_ring::asked_hsdirs;
use crate::instance_table::external_instance::ExternalInstance;
use crate::limits;
use crate::service::Service;
use crate::status::{Engine, ExternalState};

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("no timely Tor directory")]
    NoDirectory,
    #[error("the directory has no HSDirs for the instance")]
    NoHsDirs,
    #[error("no HSDir has the instance's descriptor")]
    NotFound,
    #[error("no HSDir of the instance answers: {0}")]
    Hsdir(#[source] Box<RequestError>),
    #[error(transparent)]
    Foreign(#[from] ForeignError),
    #[error(transparent)]
    ClientKey(#[from] Box<KeyError>),
    /// An HSDir returned a descriptor older than the one that we already have, and no HSDir
    /// returned a current one.
    #[error("the HSDirs hold only older descriptors of the instance")]
    Stale,
}

/// One remote instance, with everything that is needed to fetch its descriptor and probe it.
struct Remote {
    service: Arc<Service>,
    /// The service's address, for which the instance has to answer.
    address: OnionAddress,
    /// The instance's entry in the service's instance table.
    external: Arc<ExternalInstance>,
    config: RemoteConfig,
    /// Builds the circuits for fetches and probes, on the control core.
    pool: CircuitPool,
    /// Limits the number of concurrent fetches and probes.
    permits: Arc<Semaphore>,
}

/// Keep the points of a service's remote instances up to date, for as long as the future is polled.
/// Run it on the control core.
pub async fn keep(service: &Arc<Service>, address: OnionAddress, pool: &CircuitPool) {
    let permits = Arc::new(Semaphore::new(limits::REMOTE_FETCHES_AT_ONCE_MAX));
    let externals = service.table.external_instances();
    let externals = externals.iter().filter(|external| external.config.engine == Engine::Remote);
    let remotes = externals.zip(&service.settings.remotes).map(|(external, config)| Remote {
        service: Arc::clone(service),
        address,
        external: Arc::clone(external),
        config: config.clone(),
        pool: pool.clone(),
        permits: Arc::clone(&permits),
    });
    join_all(remotes.map(Remote::keep_points_current)).await;
}

impl Remote {
    /// Keep the instance's points up to date, for as long as the future is polled.
    async fn keep_points_current(self) {
        let interval = self.service.settings.remote_interval;
        let mut timing = Timing::new(interval.min, interval.max);
        let mut view = RemoteView::default();
        let mut fetch_at = clock::now();
        // The instance's own keys, for the period of the descriptor that was fetched last.
        let mut instance_keys = None;
        let mut verdict = AddressVerdict::default();
        let mut check_at = clock::now();
        loop {
            let has_lost_point = self.config.probe && self.probe(&mut view).await;
            if has_lost_point {
                self.report(&view, verdict, timing.failures());
            }
            if has_lost_point || fetch_at <= clock::now() {
                let wait = match self.fetch(&view).await {
                    Ok((keys, found)) => {
                        // A C tor that has restarted has only new points, and maybe another torrc.
                        if !found.points.iter().any(|point| view.is_present(point)) {
                            check_at = clock::now();
                        }
                        instance_keys = Some(keys);
                        let period = keys.period.interval_num();
                        let has_changed = view.note_descriptor(period, found, clock::now());
                        timing.note_success(has_changed || has_lost_point)
                    }
                    Err(FetchError::Stale) => timing.note_success(has_lost_point),
                    Err(error) => {
                        tracing::debug!(instance = self.config.name, "fetch: {error}");
                        view.note_failure(error.to_string());
                        timing.note_failure()
                    }
                };
                fetch_at = clock::now() + jittered(wait);
            }
            self.report(&view, verdict, timing.failures());
            if let Some(keys) = instance_keys.filter(|_| check_at <= clock::now()) {
                verdict = self.check_address(&view, &keys, verdict).await;
                let is_published = verdict.objection().is_none();
                let wait = if is_published { interval.max } else { interval.min };
                check_at = clock::now() + jittered(wait);
                self.report(&view, verdict, timing.failures());
            }
            let due_at = if view.has_descriptor() { fetch_at.min(check_at) } else { fetch_at };
            let until_due = due_at.saturating_duration_since(clock::now());
            let pause = if view.has_descriptor() && self.config.probe {
                until_due.min(jittered(interval.min))
            } else {
                until_due
            };
            runtime::sleep(pause).await;
        }
    }

    /// Returns the keys with which clients of our address introduce themselves now.
    fn service_keys(&self) -> Option<ForeignKeys> {
        let netdir = self.pool.directory().netdir(Timeliness::Timely).ok()?;
        ForeignKeys::derive(self.address, netdir.hs_time_period()).ok()
    }

    /// Finds out by visits whether the instance answers for our address.
    async fn check_address(
        &self,
        view: &RemoteView,
        instance_keys: &ForeignKeys,
        previous: AddressVerdict,
    ) -> AddressVerdict {
        let mut points = view.present_points();
        points.shuffle(&mut rand::rng());
        let Some(service_keys) = self.service_keys().filter(|_| !points.is_empty()) else {
            return previous;
        };
        let visit = |address, number: usize| {
            let keys = match address {
                VisitedAddress::Service => &service_keys,
                VisitedAddress::Instance => instance_keys,
            };
            Box::pin(self.pool.visit_instance(keys, &points[number % points.len()]))
        };
        // The semaphore is never closed.
        let _permit = self.permits.acquire().await;
        let verdict = address_check::check(previous, visit).await;
        if let Some(reason) = verdict.objection().filter(|_| verdict != previous) {
            tracing::warn!(
                instance = self.config.name,
                "no client can use the remote instance: {reason}"
            );
        }
        verdict
    }

    /// Probe some of the instance's points; returns whether a point was lost.
    async fn probe(&self, view: &mut RemoteView) -> bool {
        let Some(ForeignKeys { subcredential, .. }) = self.service_keys() else { return false };
        let points = view.next_points_to_probe();
        let answers = join_all(points.iter().map(|point| async {
            // The semaphore is never closed.
            let _permit = self.permits.acquire().await;
            // The relay may refuse a probe because of a rate limit that we do not know. So a
            // refused probe is repeated, unless the point already counts as lost.
            point_probe::probe(&self.pool, point, subcredential, view.is_present(point)).await
        }));
        let answers = answers.await;
        let mut has_lost_point = false;
        for (point, presence) in points.iter().zip(answers) {
            has_lost_point |= view.note_presence(point, presence);
        }
        has_lost_point
    }

    /// Fetches the instance's descriptor for the current time period. Asks one HSDir after the
    /// other, until one returns a descriptor that is not older than the one in `view`. Returns the
    /// instance's keys for that period, and the descriptor's contents.
    async fn fetch(&self, view: &RemoteView) -> Result<(ForeignKeys, Foreign), FetchError> {
        let _permit = self.permits.acquire().await;
        let directory = self.pool.directory();
        let netdir = directory.netdir(Timeliness::Timely).map_err(|_| FetchError::NoDirectory)?;
        let keys = ForeignKeys::derive(self.config.address, netdir.hs_time_period())?;
        let mut hsdirs = asked_hsdirs(&netdir, keys.blinded).ok_or(FetchError::NoHsDirs)?;
        hsdirs.shuffle(&mut rand::rng());
        let known_revision = view.revision_in(keys.period.interval_num());
        let client_key =
            self.config.client_key.as_deref().map(read_private).transpose().map_err(Box::new)?;
        let defence = &self.service.defence;
        let bytes_max = self.service.settings.defence.hsdir_bytes_max;
        let mut failure = FetchError::NoHsDirs;
        for hsdir in hsdirs.into_iter().take(limits::REMOTE_HSDIRS_TRIED_MAX) {
            let check = Some(SizeCheck { defence, bytes_max });
            let error = match download(&self.pool, Purpose::Poll, hsdir, keys.blinded, check).await
            {
                Ok(Some(text)) => {
                    let secret = client_key.as_deref().copied();
                    match keys.read_as(secret, &text, &netdir, clock::wall()) {
                        Ok(found) if known_revision > Some(found.revision) => FetchError::Stale,
                        Ok(found) => return Ok((keys, found)),
                        Err(error) => FetchError::Foreign(error),
                    }
                }
                Ok(None) => FetchError::NotFound,
                Err(error) => FetchError::Hsdir(Box::new(error)),
            };
            // Report the last error, but keep `Stale`: it shows that a descriptor exists, and so
            // does not count as a failed fetch.
            if !matches!(failure, FetchError::Stale) {
                failure = error;
            }
        }
        Err(failure)
    }

    /// Report the instance's publishable points to the service, or the reason why it has none.
    /// `failures` is the number of fetches that have failed in a row.
    fn report(&self, view: &RemoteView, verdict: AddressVerdict, failures: u32) {
        let previous_state = self.external.last_report().state;
        let name = &self.config.name;
        let publishable = view.publishable_points(failures, clock::now());
        let objection = verdict.objection().filter(|_| publishable.is_ok());
        match objection.map_or(publishable, Err) {
            Ok((points, congestion_control)) => {
                if previous_state != ExternalState::Serving {
                    tracing::info!(
                        instance = name,
                        points = points.len(),
                        "the remote instance is serving"
                    );
                }
                self.service.table.set_external_points(&self.external, points, congestion_control);
            }
            Err(reason) => {
                if previous_state == ExternalState::Serving {
                    tracing::warn!(
                        instance = name,
                        "the remote instance leaves the descriptor: {reason}"
                    );
                }
                let state = if view.has_descriptor() || failures >= limits::REMOTE_FAILURES_MAX {
                    ExternalState::Failed
                } else {
                    ExternalState::Starting
                };
                self.service.table.set_external_state(
                    &self.external,
                    state,
                    Some(reason.to_owned()),
                );
            }
        }
    }
}
