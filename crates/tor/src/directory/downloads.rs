//! Runs the [fetcher](super::fetcher) as a task: sends its requests to directory caches over arti's
//! one-hop circuits, and tells the guard manager which caches have failed or lied. The first
//! `TorStack` owns it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::StreamExt as _;
use rustbalance_link::CoreRuntime;
use rustbalance_runtime::{self as runtime, supervised};
use rustbalance_types::clock;
use rustbalance_types::sync::Mutex;
use tokio::sync::{Notify, watch};
use tor_circmgr::{CircMgr, DirInfo};
use tor_dirclient::{DirResponse, SourceInfo};
use tor_dirmgr::DirMgrConfig;
use tor_guardmgr::ExternalActivity::DirCache;
use tor_netdir::{NetDirProvider as _, Timeliness};
use tor_persist::StateMgr as _;

use super::fetcher::{FetchTime, Fetcher, RoundEnd};
use super::guard_blame::GuardBlame;
use super::requests::DirRequest;
use super::{Directory, FalseAnswer, POLL_INTERVAL};
use crate::config::report;
use crate::guards::GuardSupervisor;
use crate::state::{GUARDS, StateFiles};

type Circuits = Arc<CircMgr<CoreRuntime>>;

/// Keeps a directory current, from [`Self::start`] until it is dropped.
pub(crate) struct Downloads {
    pub(crate) directory: Arc<Directory>,
    pub(crate) blame: Arc<GuardBlame>,
    task: Arc<DownloadTask>,
    has_started: AtomicBool,
    /// The tasks end when this is dropped.
    alive: watch::Sender<()>,
}

struct DownloadTask {
    directory: Arc<Directory>,
    blame: Arc<GuardBlame>,
    /// The first stack's state. The process that holds its lock downloads, and writes the cache.
    state: StateFiles,
    circuits: Circuits,
    /// See [`Downloads::use_circuits`].
    lent_circuits: Mutex<Option<Circuits>>,
    /// Cancels the current download or pause.
    try_again: Notify,
}

/// The directory caches that have sent the last consensus, and the last answer of any kind.
#[derive(Default)]
struct Senders {
    of_consensus: Option<SourceInfo>,
    last: Option<SourceInfo>,
}

impl Downloads {
    /// Reads only the subprotocols from the cache, and starts nothing.
    pub(crate) fn new(
        config: DirMgrConfig,
        circuits: Circuits,
        guards: Arc<GuardSupervisor>,
        state: StateFiles,
    ) -> Downloads {
        let stored = state.load(GUARDS).ok().flatten().unwrap_or_default();
        let create_limit = Arc::clone(&guards.health.create_limit);
        let blame = Arc::new(GuardBlame::new(guards, config.tolerance.clone(), &stored));
        let directory = Arc::new(Directory::new(config, create_limit));
        let task = Arc::new(DownloadTask {
            directory: Arc::clone(&directory),
            blame: Arc::clone(&blame),
            state,
            circuits,
            lent_circuits: Mutex::default(),
            try_again: Notify::new(),
        });
        let (has_started, alive) = Default::default();
        Downloads { directory, blame, task, has_started, alive }
    }

    /// Loads the cache, and starts the tasks on the calling core. Later calls do nothing. Blocks.
    pub(crate) fn start(&self) {
        if self.has_started.load(Ordering::Relaxed) {
            return;
        }
        let mut fetcher = Fetcher::new(Arc::clone(&self.directory));
        self.task.refresh(&mut fetcher, read_clocks());
        self.has_started.store(true, Ordering::Relaxed);
        let task = Arc::clone(&self.task);
        let mut alive = self.alive.subscribe();
        runtime::spawn(async move {
            let mut first = Some(fetcher);
            let fetch = supervised("directory", || {
                task.run(first.take().unwrap_or_else(|| Fetcher::new(Arc::clone(&task.directory))))
            });
            tokio::select! {
                biased;
                _ = alive.changed() => {}
                () = runtime::when_woken(fetch) => {}
                () = supervised("directory's events", || task.directory.announce_changes()) => {}
                () = supervised("clock", || task.follow_clock()) => {}
            }
        });
    }

    /// Downloads through `circuits`, even while another process holds the lock on the state. That
    /// lasts until this process has the lock and a directory, or until a call with `None`.
    pub(crate) fn use_circuits(&self, circuits: Option<Circuits>) {
        *self.task.lent_circuits.lock() = circuits;
    }
}

impl DownloadTask {
    async fn run(&self, fetcher: Fetcher) {
        let mut fetch = pin!(self.fetch(fetcher));
        poll_fn(|cx| {
            let has_consensus = self.directory.current().is_some();
            self.blame.around(has_consensus, || fetch.as_mut().poll(cx))
        })
        .await;
    }

    async fn fetch(&self, mut fetcher: Fetcher) {
        let mut senders = Senders::default();
        loop {
            let work = async {
                let now = read_clocks();
                if let Some(circuits) = self.circuits()
                    && let requests = fetcher.begin_round(now)
                    && !requests.is_empty()
                {
                    return self.download(&mut fetcher, &requests, &circuits, &mut senders).await;
                }
                let wait = fetcher.time_to_wait(now).filter(|wait| *wait < POLL_INTERVAL);
                let wait =
                    wait.map_or_else(|| runtime::sleep_aligned(POLL_INTERVAL), runtime::sleep);
                tokio::select! {
                    () = wait => {}
                    () = self.state.wait_for_new_lock() => {}
                }
            };
            tokio::select! {
                () = work => {}
                () = self.try_again.notified() => fetcher.try_again(),
            }
            self.refresh(&mut fetcher, read_clocks());
        }
    }

    fn refresh(&self, fetcher: &mut Fetcher, now: FetchTime) {
        let circuits = self.circuits().unwrap_or_else(|| Arc::clone(&self.circuits));
        fetcher.refresh(self.state.holds_own_lock(), |it| circuits.netdir_is_sufficient(it), now);
    }

    /// Returns the circuit manager to download with; `None` while another process downloads.
    fn circuits(&self) -> Option<Circuits> {
        let has_lock = self.state.holds_own_lock();
        let mut lent = self.lent_circuits.lock();
        lent.take_if(|_| has_lock && self.directory.current().is_some());
        lent.clone().or_else(|| has_lock.then(|| Arc::clone(&self.circuits)))
    }

    /// Makes one round of requests.
    async fn download(
        &self,
        fetcher: &mut Fetcher,
        requests: &[DirRequest],
        circuits: &Circuits,
        senders: &mut Senders,
    ) {
        // Without a timely directory, arti may ask the fallback directories.
        let netdir = self.directory.netdir(Timeliness::Timely).ok();
        let known = netdir.as_deref().map_or(DirInfo::Nothing, DirInfo::from);
        let asked = Vec::from_iter(requests.iter().map(|request| ask(request, known, circuits)));
        let parallelism = self.directory.config.schedule.retry_microdescs().parallelism();
        let mut answers = futures::stream::iter(asked).buffer_unordered(parallelism.into());
        while let Some((request, answer)) = answers.next().await {
            match answer {
                Ok(answer) => self.apply(fetcher, request, &answer, circuits, senders),
                Err(error) => {
                    tracing::debug!("a request for the directory has failed: {}", report(&error));
                    if let tor_dirclient::Error::RequestFailed(failed) = error {
                        avoid(failed.source.as_ref(), circuits);
                    }
                }
            }
        }
        match (fetcher.end_round(read_clocks()), &senders.last) {
            (RoundEnd::Refuse(refusal), _) => self.refuse(refusal, circuits, senders),
            (RoundEnd::Leave, Some(last)) => circuits.retire_circ(last.unique_circ_id()),
            _ => {}
        }
    }

    fn apply(
        &self,
        fetcher: &mut Fetcher,
        request: &DirRequest,
        answer: &DirResponse,
        circuits: &Circuits,
        senders: &mut Senders,
    ) {
        senders.last = answer.source().cloned();
        if answer.status_code() != 200 {
            return tracing::debug!("a directory cache has answered {}", answer.status_code());
        }
        if matches!(request, DirRequest::Consensus { .. }) {
            senders.of_consensus.clone_from(&senders.last);
        }
        let applied = fetcher.apply(request, answer.output_unchecked(), clock::wall());
        match (applied, answer.source()) {
            // The last document of an answer that broke off is no lie.
            (_, source) if answer.is_partial() => avoid(source, circuits),
            (Err(refusal), _) => self.refuse(refusal, circuits, senders),
            (Ok(()), Some(source)) => circuits.note_external_success(source.cache_id(), DirCache),
            (Ok(()), None) => {}
        }
    }

    /// Records a refusal, and holds it against the cache that has sent the document. A consensus
    /// may be refused only when another cache has sent the certificates.
    fn refuse(&self, refusal: FalseAnswer, circuits: &Circuits, senders: &Senders) {
        self.directory.note_refusal(refusal);
        let sender = match refusal {
            FalseAnswer::Certificate | FalseAnswer::Microdescs => &senders.last,
            _ => &senders.of_consensus,
        };
        avoid(sender.as_ref(), circuits);
    }

    /// After each step of the wall clock, closes the links that are useless for the directory then,
    /// and tries again. Never returns.
    async fn follow_clock(&self) {
        loop {
            if self.blame.has_step() {
                self.blame.handle_step().await;
                self.try_again.notify_one();
            }
            runtime::sleep_aligned(POLL_INTERVAL).await;
        }
    }
}

async fn ask<'a>(
    request: &'a DirRequest,
    known: DirInfo<'_>,
    circuits: &Circuits,
) -> (&'a DirRequest, tor_dirclient::Result<DirResponse>) {
    let circuits = Arc::clone(circuits);
    let asked =
        tor_dirclient::get_resource(request.as_requestable(), known, &CoreRuntime, circuits);
    (request, Box::pin(asked).await)
}

/// Makes the next requests go to another directory cache. A guard stays a guard.
fn avoid(cache: Option<&SourceInfo>, circuits: &Circuits) {
    if let Some(cache) = cache {
        circuits.note_external_failure(cache.cache_id(), DirCache);
        circuits.retire_circ(cache.unique_circ_id());
    }
}

fn read_clocks() -> FetchTime {
    FetchTime { wall: clock::wall(), instant: clock::now() }
}
