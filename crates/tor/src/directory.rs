//! Provides the Tor network's directory (consensus and microdescriptors) to arti's guard, vanguard
//! and circuit managers, and to the rest of the program.
//!
//! ```text
//!   directory caches <--> downloads <--> fetcher --> Directory --> events
//!                                         |   |
//!                                     verify  cache (the disk)
//! ```
//!
//! arti's directory manager is not used, because it parses and stores what a relay sends before it
//! checks that (ADR 0043). Here [`verify`] is the only way in. The directory lives in memory, and
//! the disk only spares the next process a download, so no fault of the disk stops a renewal.
//!
//! The task of arti's vanguard manager ends at the first directory that is not *timely* (arti's
//! word: neither expired nor from the future). So [`Directory`] hides such a directory, and sends a
//! `DirEvent` for it once it is timely.

mod cache;
pub(crate) mod database;
pub(crate) mod downloads;
mod fetcher;
mod guard_blame;
mod requests;
mod retries;
mod verify;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures::StreamExt as _;
use futures::stream::BoxStream;
use rustbalance_link::trusted_time;
use rustbalance_runtime as runtime;
use rustbalance_types::clock;
use rustbalance_types::repeats::Repeats;
use rustbalance_types::sync::{Mutex, RwLock};
use tokio::sync::{broadcast, watch};
use tor_dirmgr::DirMgrConfig;
use tor_netdir::params::NetParameters;
use tor_netdir::{DirEvent, MdReceiver as _, NetDir, NetDirProvider, Timeliness};
use tor_netdoc::doc::netstatus::{NetParams, ProtoStatuses};

pub use self::verify::FalseAnswer;
use crate::create_limit::CreateLimit;
use crate::limits;
use crate::window_cap::RelayQueues;

/// How often to check for what sends no event: the clock, and another process's writes.
const POLL_INTERVAL: Duration = Duration::from_secs(limits::DIRECTORY_POLL_SECONDS);

/// The process's one source of directories. The fetcher writes it, and all cores read it.
pub(crate) struct Directory {
    config: DirMgrConfig,
    netdir: watch::Sender<Option<Arc<NetDir>>>,
    /// The parameters while there is no directory.
    default_params: Arc<NetParameters>,
    /// The subprotocols that the newest verified consensus asks for, and its start.
    protocols: Mutex<Option<(SystemTime, Arc<ProtoStatuses>)>>,
    /// The limits of relays' queues. Written with each consensus, and read by the data cores.
    pub(crate) relay_queues: Arc<RwLock<RelayQueues>>,
    /// The guards' limit on new circuits. Written with each consensus, and read by all stacks.
    create_limit: Arc<RwLock<CreateLimit>>,
    /// What the fetcher lacks, and when its pause after a failed download ends.
    pub(crate) progress: watch::Sender<(FetchStep, Option<Instant>)>,
    refusals: Mutex<RefusedAnswers>,
    refusal_warnings: Repeats,
    /// Announces changes of the directory.
    events: broadcast::Sender<DirEvent>,
}

/// The kind of document that is fetched next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchStep {
    Consensus,
    Certificates,
    Microdescs { missing: usize, listed: usize },
}

/// The record of the answers of directory caches that were refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RefusedAnswers {
    /// How many there were.
    pub total: u64,
    /// The last one, and its time.
    pub last: Option<(FalseAnswer, SystemTime)>,
    /// The last one, unless a new consensus has come into use since.
    pub(crate) unresolved: Option<FalseAnswer>,
}

impl Directory {
    /// Creates a directory that has not been fetched yet. Blocks.
    fn new(config: DirMgrConfig, create_limit: Arc<RwLock<CreateLimit>>) -> Directory {
        Directory {
            netdir: watch::Sender::default(),
            default_params: Arc::new(NetParameters::from_map(&config.override_net_params)),
            protocols: Mutex::new(database::protocol_statuses(&config.cache_dir)),
            relay_queues: Arc::default(),
            create_limit,
            progress: watch::Sender::new((FetchStep::Consensus, None)),
            refusals: Mutex::default(),
            refusal_warnings: Repeats::new(),
            events: broadcast::Sender::new(limits::DIRECTORY_EVENTS_MAX),
            config,
        }
    }

    /// Waits until there is a directory that circuits can be built with.
    pub(crate) async fn wait_until_usable(&self) {
        // Cannot fail: `self` holds the sender.
        let _ = self.netdir.subscribe().wait_for(Option::is_some).await;
    }

    /// Whether there is a timely directory with nearly all of its microdescriptors. arti builds
    /// circuits with fewer, but every missing relay can shift the HSDir ring.
    pub(crate) fn is_complete(&self) -> bool {
        self.netdir(Timeliness::Timely).is_ok_and(|netdir| {
            let relays = netdir.all_relays().count();
            netdir.n_missing() * 100 <= relays * limits::DIRECTORY_MISSING_PERCENT_MAX
        })
    }

    pub(crate) fn refusals(&self) -> RefusedAnswers {
        *self.refusals.lock()
    }

    fn current(&self) -> Option<Arc<NetDir>> {
        self.netdir.borrow().clone()
    }

    fn note_refusal(&self, refusal: FalseAnswer) {
        if let Some(more) = self.refusal_warnings.allow() {
            tracing::warn!("a directory cache has sent {refusal}; another one is asked{more}");
        }
        let mut refusals = self.refusals.lock();
        let last = Some((refusal, clock::wall()));
        *refusals = RefusedAnswers { total: refusals.total + 1, last, unresolved: Some(refusal) };
    }

    fn set_protocols(&self, protocols: (SystemTime, Arc<ProtoStatuses>)) {
        *self.protocols.lock() = Some(protocols);
        self.send(DirEvent::NewProtocolRecommendation);
    }

    /// Puts the directory of a new consensus into use. `params` are all parameters of that
    /// consensus: `netdir` has only those that arti knows.
    fn replace(&self, netdir: NetDir, params: &NetParams<i32>) {
        // A guard manager dates its guards by this as soon as it sees the directory.
        trusted_time::note_consensus(netdir.lifetime().valid_after());
        let queues = RelayQueues::from_params(params);
        if std::mem::replace(&mut *self.relay_queues.write(), queues) != queues {
            tracing::debug!(?queues, "the consensus changes the cap on cells in flight");
        }
        let limit = CreateLimit::from_params(params);
        if std::mem::replace(&mut *self.create_limit.write(), limit) != limit {
            tracing::info!(
                per_second = limit.per_second(),
                burst = limit.burst(),
                "the consensus changes the guards' limit on new circuits"
            );
        }
        self.refusals.lock().unresolved = None;
        self.netdir.send_replace(Some(Arc::new(netdir)));
    }

    fn send(&self, event: DirEvent) {
        // The event may have no receiver.
        let _ = self.events.send(event);
    }

    /// Sends an event for each change of the directory. `NewConsensus` is sent only while the
    /// consensus is timely, and again each time that it becomes timely. Never returns.
    async fn announce_changes(&self) {
        let mut changes = self.netdir.subscribe();
        // The start of the consensus that was last announced, and its missing microdescriptors.
        let mut announced = None;
        // The date of the boot by the guard time, when the vanguards' manager was last woken.
        let mut guard_booted_at = SystemTime::UNIX_EPOCH;
        loop {
            let timely = self.netdir(Timeliness::Timely).ok();
            let timely = timely.map(|netdir| (netdir.lifetime().valid_after(), netdir.n_missing()));
            let before = std::mem::replace(&mut announced, timely);
            if let Some((valid_after, _)) = timely {
                if before.is_none_or(|(announced, _)| announced != valid_after) {
                    self.send(DirEvent::NewConsensus);
                }
                // That manager sleeps until the next expiry, which a jump of the guard time brings
                // nearer.
                let booted_at = trusted_time::guard_time() - clock::boot_time();
                let step = Duration::from_secs(limits::guards::CLOCK_STEP_SECONDS_MIN);
                let has_jumped = booted_at >= guard_booted_at + step;
                if has_jumped {
                    guard_booted_at = booted_at;
                }
                if has_jumped || before != timely {
                    self.send(DirEvent::NewDescriptors);
                }
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = runtime::sleep_aligned(POLL_INTERVAL) => {}
            }
        }
    }
}

impl NetDirProvider for Directory {
    fn netdir(&self, timeliness: Timeliness) -> tor_netdir::Result<Arc<NetDir>> {
        let netdir = self.current().ok_or(tor_netdir::Error::NoInfo)?;
        let lifetime = match timeliness {
            Timeliness::Strict => netdir.lifetime().clone(),
            Timeliness::Timely => self.config.tolerance.extend_lifetime(netdir.lifetime()),
            Timeliness::Unchecked => return Ok(netdir),
        };
        lifetime.valid_at(clock::wall()).then_some(netdir).ok_or(tor_netdir::Error::NoInfo)
    }

    fn events(&self) -> BoxStream<'static, DirEvent> {
        use broadcast::error::RecvError;
        let receiver = self.events.subscribe();
        let events = futures::stream::unfold(receiver, |mut receiver| async {
            match receiver.recv().await {
                Ok(event) => Some((event, receiver)),
                // Events were lost. Do not report `NewConsensus` in their place: that event needs a
                // timely consensus, and this stream cannot check for one.
                Err(RecvError::Lagged(_)) => Some((DirEvent::NewDescriptors, receiver)),
                Err(RecvError::Closed) => None,
            }
        });
        events.boxed()
    }

    fn params(&self) -> Arc<dyn AsRef<NetParameters>> {
        match self.current() {
            Some(netdir) => netdir,
            None => Arc::clone(&self.default_params) as _,
        }
    }

    fn protocol_statuses(&self) -> Option<(SystemTime, Arc<ProtoStatuses>)> {
        self.protocols.lock().clone()
    }
}

impl FetchStep {
    /// Returns how far a first download has come at this step, from 0 to 1.
    pub(crate) fn fraction(self) -> f32 {
        match self {
            FetchStep::Consensus => 0.0,
            FetchStep::Certificates => 0.25,
            FetchStep::Microdescs { missing, listed } => {
                1.0 - 0.65 * missing as f32 / listed.max(1) as f32
            }
        }
    }
}

impl fmt::Display for FetchStep {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FetchStep::Consensus => formatter.write_str("fetching the directory's consensus"),
            FetchStep::Certificates => {
                formatter.write_str("fetching the directory authorities' keys")
            }
            FetchStep::Microdescs { missing, listed } => {
                write!(formatter, "fetching {missing} of the directory's {listed} microdescriptors")
            }
        }
    }
}
