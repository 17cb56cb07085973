//! Fetches and keeps the descriptor of one backend, for all cores, and chooses among its
//! introduction points. A descriptor is kept with the keys of its own time period, so the two
//! always fit together.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use rand::seq::SliceRandom as _;
use rustbalance_runtime::{self as runtime, blocking, time};
use rustbalance_tor::attempts::CircuitAttempts;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_tor::turns::Purpose;
use rustbalance_types::secret::SecretBytes;
use rustbalance_types::stream::BackendOnion;
use rustbalance_types::sync::Mutex;
use rustbalance_vault::client_keys::read_private;
use tor_hscrypto::time::TimePeriod;
use tor_netdir::Timeliness;
use tor_netdoc::doc::hsdesc::HsDesc;

use crate::client::hsdirs::{ask, locate};
use crate::client::steps::{StepError, failed};
use crate::descriptor::period::ReadKeys;
use crate::limits;

/// A descriptor with at least one introduction point.
pub(super) struct BackendDescriptor {
    pub(super) content: HsDesc,
    pub(super) keys: ReadKeys,
    period: Option<TimePeriod>,
    /// For each point, the attempts through it that have begun since its last success.
    open_attempts: Mutex<Vec<u32>>,
}

/// The lock is held during a fetch, so that one fetch serves all attempts.
#[derive(Default)]
pub(super) struct DescriptorCache(tokio::sync::Mutex<KeptDescriptor>);

#[derive(Default)]
struct KeptDescriptor {
    /// With the time of its fetch.
    kept: Option<(Arc<BackendDescriptor>, Instant)>,
    /// When the last fetch ended, and its error.
    last_fetch: Option<(Instant, Option<StepError>)>,
}

impl BackendDescriptor {
    /// Returns the index of a point through which the fewest attempts have failed or still run.
    pub(super) fn choose_point(&self) -> usize {
        let mut attempts = self.open_attempts.lock();
        let mut order = Vec::from_iter(0..attempts.len());
        order.shuffle(&mut rand::rng());
        let index = order.into_iter().min_by_key(|index| attempts[*index]).expect("it has a point");
        attempts[index] += 1;
        index
    }

    pub(super) fn note_success(&self, index: usize) {
        self.open_attempts.lock()[index] = 0;
    }
}

impl DescriptorCache {
    /// Returns the descriptor, which is fetched if it is missing, old, of another time period, or
    /// `is_doubted`. If that fetch fails, the kept one may still lead to the service.
    pub(super) async fn get(
        &self,
        tor: &CircuitPool,
        target: &BackendOnion,
        is_doubted: bool,
    ) -> Result<Arc<BackendDescriptor>, StepError> {
        let mut cache = self.0.lock().await;
        let now = time::cached_now();
        let age = |at: &Instant| now.saturating_duration_since(*at);
        let period =
            tor.directory().netdir(Timeliness::Timely).ok().map(|dir| dir.hs_time_period());
        cache.kept.take_if(|(_, at)| age(at).as_secs() >= limits::BACKEND_DESCRIPTOR_SECONDS_MAX);
        let is_fresh = cache.kept.as_ref().is_some_and(|(kept, at)| {
            kept.period == period && age(at).as_secs() < limits::BACKEND_DESCRIPTOR_FRESH_SECONDS
        });
        let pause = Duration::from_millis(limits::BACKEND_DESCRIPTOR_MS_MIN);
        let may_fetch = cache.last_fetch.as_ref().is_none_or(|(at, _)| age(at) >= pause);
        if may_fetch && (is_doubted || !is_fresh) {
            cache.note_fetch(fetch(tor, target).boxed_local().await, period);
        }
        match (&cache.kept, &cache.last_fetch) {
            (Some((kept, _)), _) => Ok(Arc::clone(kept)),
            (None, Some((_, Some(error)))) => Err(error.clone()),
            (None, _) => Err(StepError::NoDescriptor),
        }
    }
}

impl KeptDescriptor {
    fn note_fetch(
        &mut self,
        fetched: Result<(HsDesc, ReadKeys), StepError>,
        period: Option<TimePeriod>,
    ) {
        let now = time::cached_now();
        self.last_fetch = Some((now, fetched.as_ref().err().cloned()));
        match (fetched, &mut self.kept) {
            // The same descriptor keeps the record of its points.
            (Ok((content, _)), Some((kept, fetched_at)))
                if kept.period == period && kept.content.revision() == content.revision() =>
            {
                *fetched_at = now;
            }
            (Ok((content, keys)), kept) => {
                let open_attempts = Mutex::new(vec![0; content.intro_points().len()]);
                let descriptor = BackendDescriptor { content, keys, period, open_attempts };
                *kept = Some((Arc::new(descriptor), now));
            }
            (Err(StepError::NeedsKey | StepError::WrongKey), kept) => *kept = None,
            (Err(_), _) => {}
        }
    }
}

/// Asks the HSDirs in random order, as clients do. The next is asked when one fails or is late.
async fn fetch(tor: &CircuitPool, target: &BackendOnion) -> Result<(HsDesc, ReadKeys), StepError> {
    let onion = target.host.parse().map_err(|_| StepError::NoHsdir)?;
    let ((keys, mut hsdirs), _) = locate(tor, onion, read_key(target).await?)?;
    hsdirs.shuffle(&mut rand::rng());
    let time_limit = Duration::from_secs(limits::CLIENT_PROBE_STEP_SECONDS_MAX);
    let attempts = CircuitAttempts {
        retries: hsdirs.len() as u32 - 1,
        late_after: Duration::from_millis(*limits::BACKEND_LATE_MS.start()),
        wait_for_rate_limit: || std::future::ready(Ok(())),
        build: |number: u32| {
            let request = ask(tor, Purpose::Rendezvous, hsdirs[number as usize].clone(), &keys);
            runtime::timeout(time_limit, request.boxed_local()).map(|answer| match answer {
                // Every HSDir would give the same answer.
                Ok(Err(error @ (StepError::NeedsKey | StepError::WrongKey))) => Ok(Err(error)),
                Ok(answer) => answer.map(Ok),
                Err(_) => Err(StepError::NoAnswer),
            })
        },
        is_before_point: |_| false,
    };
    let (content, _) = attempts.first_built().await??;
    Ok((content, keys))
}

/// Reads the key for each fetch, so that a new file needs no restart.
async fn read_key(target: &BackendOnion) -> Result<Option<SecretBytes<32>>, StepError> {
    let Some(path) = target.client_key.clone() else { return Ok(None) };
    let read = move || read_private(&path).map(|key| SecretBytes::copied_from(&key));
    match blocking::spawn(read).await {
        Ok(Ok(key)) => key.map(Some).map_err(failed),
        _ => Err(StepError::Failed("no thread could read `client_key`".to_owned())),
    }
}
