//! Remote instances: onion services on other machines that also answer for our address (C tor with
//! `HiddenServiceOnionBalanceInstance 1`). Their descriptors are fetched over Tor, and the points
//! in them are merged into ours.
//!
//! ```text
//!                       every `interval_min`: are its points still there?
//!              .-----------------------------------------------------------.
//!   descriptor |                                                           | a relay has lost one,
//!   known -----'   every `interval_min` to `interval_max`: anything new?   | or it is time
//!      ^                                                                   v
//!      '------------------------- fetch from its HSDirs <------------------'
//!                                     | nothing, again and again
//!                                     v
//!                             out of the descriptor
//! ```
//!
//! The descriptor of a dead instance stays on its HSDirs for three hours, so only its points tell
//! whether it lives: [`probe`] asks their relays. Lost points leave our descriptor at once, and the
//! instance's own descriptor is fetched again, since it may name new ones.
//!
//! Runs on the control core, one future for each remote instance, all in one task.

pub(super) mod probe;
mod timing;
mod view;

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use futures::future::join_all;
use rand::seq::SliceRandom as _;
use tokio::sync::Semaphore;
use tor_linkspec::OwnedCircTarget;
use tor_netdir::{NetDir, Timeliness};

use self::timing::{Timing, jittered};
use self::view::RemoteView;
use super::config::RemoteConfig;
use super::foreign::{Foreign, ForeignError, ForeignKeys};
use super::guest::Guest;
use super::hash_ring::asked_hsdirs;
use super::hsdir;
use super::service::Service;
use super::status::{Engine, GuestState};
use crate::limits;
use crate::runtime;
use crate::tor::circuits::RequestError;
use crate::tor::stack::CircuitPool;
use crate::vault::KeyError;
use crate::vault::client_keys::read_private;

/// Why a descriptor was not fetched.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    /// There is no timely directory.
    #[error("no timely Tor directory")]
    NoDirectory,
    /// The HSDirs could not be chosen.
    #[error("the directory has no HSDirs for it")]
    NoHsDirs,
    /// The last HSDir that was asked had no descriptor.
    #[error("none of its HSDirs has its descriptor")]
    NotFound,
    /// The last HSDir that was asked did not answer.
    #[error("none of its HSDirs answers: {0}")]
    Hsdir(#[source] Box<RequestError>),
    /// The descriptor that was found cannot be used.
    #[error(transparent)]
    Foreign(#[from] ForeignError),
    /// The file of `client_key`.
    #[error(transparent)]
    ClientKey(#[from] Box<KeyError>),
    /// An HSDir had an older copy than the known one, and none had a newer.
    #[error("its HSDirs hold older descriptors than the one that is known")]
    Stale,
}

/// One remote instance.
struct Remote {
    /// The service that it belongs to.
    service: Arc<Service>,
    /// The guest that it reports to.
    guest: Arc<Guest>,
    /// What was configured.
    config: RemoteConfig,
    /// Circuits of the control core.
    pool: CircuitPool,
    /// Bounds what is fetched at the same time.
    slots: Arc<Semaphore>,
}

/// Keep the points of a service's remote instances up to date, for as long as the future is polled.
/// On the control core.
pub async fn keep(service: &Arc<Service>, pool: &CircuitPool) {
    let slots = Arc::new(Semaphore::new(limits::REMOTE_FETCHES_AT_ONCE_MAX));
    let guests = service.guests();
    let guests = guests.iter().filter(|guest| guest.config.engine == Engine::Remote);
    let remotes = guests.zip(&service.settings.remotes).map(|(guest, config)| Remote {
        service: Arc::clone(service),
        guest: Arc::clone(guest),
        config: config.clone(),
        pool: pool.clone(),
        slots: Arc::clone(&slots),
    });
    join_all(remotes.map(Remote::keep)).await;
}

impl Remote {
    /// Keep the guest's points up to date, for as long as the future is polled.
    async fn keep(self) {
        let bounds = self.service.settings.remote_interval;
        let mut timing = Timing::new(bounds.min, bounds.max);
        let mut view = RemoteView::default();
        let mut fetch_at = Instant::now();
        loop {
            let lost = self.config.probe && self.probe(&mut view).await;
            if lost {
                self.tell(&view, timing.failures());
            }
            if lost || fetch_at <= Instant::now() {
                let wait = match self.fetch(&view).await {
                    Ok((period, found)) => {
                        let news = view.note_descriptor(period, found, Instant::now());
                        timing.fetched(news || lost)
                    }
                    Err(FetchError::Stale) => timing.fetched(lost),
                    Err(error) => {
                        tracing::debug!(instance = self.config.name, "fetch: {error}");
                        view.note_failure(error.to_string());
                        timing.failed()
                    }
                };
                fetch_at = Instant::now() + jittered(wait);
            }
            self.tell(&view, timing.failures());
            let until_fetch = fetch_at.saturating_duration_since(Instant::now());
            let pause = match view.is_known() && self.config.probe {
                true => until_fetch.min(jittered(timing.look())),
                false => until_fetch,
            };
            runtime::sleep(pause).await;
        }
    }

    /// Ask whether some of the points are still there; returns whether one is gone.
    async fn probe(&self, view: &mut RemoteView) -> bool {
        let points = view.take_probes();
        let answers = join_all(points.iter().map(|point| async {
            // The semaphore is never closed.
            let _slot = self.slots.acquire().await;
            // Its limits are not known here. One refusal is enough for a point that was gone.
            probe::probe(&self.pool, point, view.is_there(point)).await
        }));
        let answers = answers.await;
        let mut lost = false;
        for (point, presence) in points.iter().zip(answers) {
            lost |= view.note_presence(point, presence);
        }
        lost
    }

    /// Fetch the descriptor of the current period, from one HSDir after the other until one has a
    /// copy that is not older than the known one.
    async fn fetch(&self, view: &RemoteView) -> Result<(u64, Foreign), FetchError> {
        let _slot = self.slots.acquire().await;
        let directory = self.pool.directory();
        let netdir = directory.netdir(Timeliness::Timely).map_err(|_| FetchError::NoDirectory)?;
        let keys = ForeignKeys::derive(self.config.address, netdir.hs_time_period())?;
        let hsdirs = hsdirs(&netdir, &keys)?;
        let known = view.revision_in(keys.period.interval_num());
        let client =
            self.config.client_key.as_deref().map(read_private).transpose().map_err(Box::new)?;
        let mut failed = FetchError::NoHsDirs;
        for hsdir in hsdirs.into_iter().take(limits::REMOTE_HSDIRS_TRIED_MAX) {
            let text = match hsdir::download(&self.service, &self.pool, hsdir, keys.blinded).await {
                Ok(Some(text)) => text,
                Ok(None) => {
                    failed = worse(failed, FetchError::NotFound);
                    continue;
                }
                Err(error) => {
                    failed = worse(failed, FetchError::Hsdir(Box::new(error)));
                    continue;
                }
            };
            match keys.read_as(client.as_deref().copied(), &text, &netdir, SystemTime::now()) {
                Ok(found) if known.is_some_and(|known| known > found.revision) => {
                    failed = FetchError::Stale;
                }
                Ok(found) => return Ok((keys.period.interval_num(), found)),
                Err(error) => failed = worse(failed, error.into()),
            }
        }
        Err(failed)
    }

    /// Tell the service what may be published.
    fn tell(&self, view: &RemoteView, failures: u32) {
        let before = self.guest.now().state;
        let name = &self.config.name;
        match view.verdict(failures, Instant::now()) {
            Ok((points, congestion_control)) => {
                if before != GuestState::Serving {
                    tracing::info!(instance = name, points = points.len(), "it serves");
                }
                self.service.set_guest_points(&self.guest, points, congestion_control);
            }
            Err(reason) => {
                if before == GuestState::Serving {
                    tracing::warn!(instance = name, "it leaves the descriptor: {reason}");
                }
                let state = match view.is_known() || failures >= limits::REMOTE_FAILURES_MAX {
                    true => GuestState::Failed,
                    false => GuestState::Starting,
                };
                self.service.set_guest_state(&self.guest, state, Some(reason.to_owned()));
            }
        }
    }
}

/// The HSDirs that clients fetch from, in random order.
fn hsdirs(netdir: &Arc<NetDir>, keys: &ForeignKeys) -> Result<Vec<OwnedCircTarget>, FetchError> {
    let mut hsdirs = asked_hsdirs(netdir, keys.blinded).ok_or(FetchError::NoHsDirs)?;
    hsdirs.shuffle(&mut rand::rng());
    Ok(hsdirs)
}

/// Of two failures the later, unless the earlier is [`FetchError::Stale`]: an HSDir with an older
/// copy is no failure.
fn worse(before: FetchError, now: FetchError) -> FetchError {
    match before {
        FetchError::Stale => before,
        _ => now,
    }
}
