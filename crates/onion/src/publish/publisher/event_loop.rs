//! The publisher's loop: waits for an event, passes it to the publisher with the time and the state
//! of Tor's network, and carries out the resulting actions. The only part of the publisher that
//! reads a clock, draws from the system's random numbers, or builds circuits.
//!
//! Each action, such as an upload, runs in its own task, and its result comes back as an event. In
//! a cluster, a [`Fence`] is the publisher's interface to the other machines. The fence is *open*
//! while this machine may upload.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::StreamExt as _;
use rustbalance_runtime::{self as runtime, Mailbox};
use rustbalance_tor::stack::{CircuitPool, TorStack};
use rustbalance_types::clock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tor_linkspec::OwnedCircTarget;

use super::action::PublisherAction;
use super::announcement::{Announcement, AnnouncementDone};
use super::now::Now;
use super::probe_request::{ProbeRequest, ProbeResult};
use super::queued_upload::QueuedUpload;
use super::round::{DueUpload, Question, UploadDone, UploadEnd};
use super::tor_access::{StackAccess, TorAccess};
use super::verifier::HsdirAnswer;
use super::{Publisher, PublisherEvent};
use crate::descriptor::period::ReadKeys;
use crate::limits;
use crate::probe::take_over;
use crate::publish::fence::{Fence, PartitionRole};
use crate::publish::hsdir::{self, Held, UploadError};
use crate::publish::notice::{DescriptorNotice, UploadNotice, UploadObserver, UploadStep};
use crate::service::Service;

/// The longest that the loop sleeps. Changes of the clock and of the links to relays cause no
/// event, so they have to be polled.
const POLL_INTERVAL: Duration = Duration::from_secs(limits::PUBLISHER_POLL_SECONDS);

impl Now {
    fn read() -> Now {
        Now { instant: clock::now(), wall: clock::wall() }
    }
}

/// The handles with which the loop reaches Tor's network, and the queue for the results.
#[derive(Clone)]
struct Network {
    tor: Arc<dyn TorAccess>,
    /// The service, whose permit to publish is checked again before each upload.
    service: Arc<Service>,
    /// Set if other machines have the key as well.
    fence: Option<Arc<dyn Fence>>,
    observer: Option<UploadObserver>,
    /// The results of the actions. Each action's task pushes, and the loop receives.
    results: Mailbox<PublisherEvent>,
    /// Bounds how many HSDirs are asked at the same time.
    questions: Arc<Semaphore>,
}

impl Publisher {
    /// Publish for as long as the future is polled, with circuits of this `pool`. Call on the
    /// control core.
    pub async fn run(self, stack: Arc<TorStack>, pool: CircuitPool) {
        let spare_pool = self.spare_pool.clone();
        let tor = StackAccess { stack, pool, spare_pool, service: Arc::clone(&self.service) };
        self.run_through(Arc::new(tor)).await;
    }

    pub(crate) async fn run_through(mut self, tor: Arc<dyn TorAccess>) {
        let network = Network {
            tor,
            service: Arc::clone(&self.service),
            fence: self.fence.clone(),
            observer: self.observer.clone(),
            // Announcements, checks and partition probes each add `ANSWERS_WAITING_MAX`.
            results: Mailbox::new(limits::UPLOADS_ENDED_MAX + 3 * limits::ANSWERS_WAITING_MAX),
            questions: Arc::clone(&self.download_slots),
        };
        // Introduction points from before a reload or restart get clients without any new upload.
        // So these two calls first give the data cores the subcredentials and the proof-of-work
        // seeds.
        self.note_directory(&network.tor.view(), clock::now());
        self.follow_puzzles(Now::read());
        // Saves the introduction points, so that they survive a restart.
        let mut writer = self.service.begin_point_writer(self.keys.clone(), self.fence.is_some());
        tokio::join!(self.follow_events(network), writer.run());
    }

    async fn follow_events(&mut self, network: Network) {
        let mut directory_events = network.tor.directory_events();
        let mut event = PublisherEvent::Directory;
        loop {
            network.tor.meet_links().await;
            let sleep_time = self.handle_event(event, &network);
            event = tokio::select! {
                () = self.service.table.points_changed() => PublisherEvent::Points,
                Some(_) = directory_events.next() => PublisherEvent::Directory,
                Ok(()) = self.keys.changed() => PublisherEvent::Keys,
                result = network.results.recv() => result,
                () = self.service.check_requests.added() => PublisherEvent::Tick,
                () = self.service.permit.reason_cleared() => PublisherEvent::Tick,
                () = runtime::sleep(sleep_time) => PublisherEvent::Tick,
            };
        }
    }

    /// Applies an event and starts the resulting actions. Returns how long to sleep if no event
    /// arrives.
    fn handle_event(&mut self, event: PublisherEvent, network: &Network) -> Duration {
        let view = network.tor.view();
        for action in self.apply(event, Now::read(), &view, &mut rand::rng()) {
            network.spawn_action(action);
        }
        let now = clock::now();
        let due = self.next_due(now, &view);
        due.map_or(POLL_INTERVAL, |at| at.saturating_duration_since(now).min(POLL_INTERVAL))
    }
}

impl Network {
    fn spawn_action(&self, action: PublisherAction) {
        let mut network = self.clone();
        let needs_circuits = !matches!(action, PublisherAction::Announce(_));
        let spare = needs_circuits.then(|| self.tor.spare()).flatten();
        let spare_core = spare.map(|(core, tor)| {
            network.tor = tor;
            core
        });
        let task = async move {
            let result = match action {
                PublisherAction::Announce(Announcement { round, key, counter, documents }) => {
                    let Some(fence) = &network.fence else { return };
                    let end = fence.announce(key, counter, documents).await;
                    PublisherEvent::Announced(AnnouncementDone { round, end })
                }
                PublisherAction::Probe(request) => {
                    PublisherEvent::ProbeResult(network.probe(request).await)
                }
                PublisherAction::Upload(queued, slot) => {
                    PublisherEvent::UploadEnded(network.upload(queued, slot).await)
                }
                PublisherAction::Ask(question, id, slot) => {
                    let Question { hsdir, keys, .. } = *question;
                    let held = network.ask_hsdir(hsdir, &keys).await;
                    drop(slot);
                    PublisherEvent::Answer(HsdirAnswer { id, held })
                }
            };
            // The queue is full only when the publisher has stopped and reads no results.
            let _ = network.results.push(result);
        };
        match spare_core {
            // If that core has just ended, the task is lost. The next round then repeats the
            // upload.
            Some(core) => _ = runtime::core::spawn_on(core, task),
            None => runtime::spawn(task),
        }
    }

    /// Downloads the descriptor that `hsdir` holds for the service, without retries.
    async fn ask_hsdir(&self, hsdir: OwnedCircTarget, keys: &ReadKeys) -> Held {
        match self.tor.download(hsdir, keys.blinded).await {
            Ok(Some(text)) => hsdir::read(&text, keys, clock::wall()),
            Ok(None) => Held::Nothing,
            Err(error) => Held::Unreachable(error.to_string()),
        }
    }

    async fn probe(&self, probe_request: ProbeRequest) -> ProbeResult {
        match probe_request {
            ProbeRequest::Hsdir { number, hsdir, keys } => {
                // The semaphore is never closed.
                let _permit = self.questions.acquire().await;
                let asked = Box::pin(self.ask_hsdir(hsdir, &keys));
                let time_max = Duration::from_secs(limits::PARTITION_FETCH_SECONDS_MAX);
                let held = runtime::timeout(time_max, asked).await;
                let held = held.unwrap_or_else(|_| Held::Unreachable("no answer".to_owned()));
                ProbeResult::Hsdir { number, key: keys.blinded, held }
            }
            ProbeRequest::Visits { number, request } => {
                let is_wanted = || {
                    let partition = self.fence.as_ref().and_then(|fence| fence.partition());
                    partition.is_some_and(|side| side.role != PartitionRole::Watcher)
                };
                let result = Box::pin(take_over::run(self.tor.points(), &request, is_wanted)).await;
                ProbeResult::Visits { number, result }
            }
        }
    }

    /// Runs a step of an upload, and fails as soon as the fence forbids uploads. The fence is
    /// checked before each poll of the step, so a process that was suspended, and has lost its
    /// permit meanwhile, sends nothing.
    async fn while_fence_is_open(
        &self,
        step: impl Future<Output = Result<(), UploadError>>,
    ) -> Result<(), UploadError> {
        let is_closed = || self.fence.as_ref().is_some_and(|fence| !fence.is_open());
        let closed = poll_fn(|_| if is_closed() { Poll::Ready(()) } else { Poll::Pending });
        tokio::select! {
            biased;
            () = closed => Err(UploadError::NotWanted),
            result = step => result,
        }
    }

    fn notify(&self, notice: Option<&UploadNotice>, step: UploadStep) {
        if let Some((observer, notice)) = self.observer.as_ref().zip(notice) {
            observer(DescriptorNotice::Upload(UploadNotice { step, ..notice.clone() }));
        }
    }

    /// Makes one attempt to upload a descriptor. After a refusal or a missing response, downloads
    /// the descriptor that the HSDir holds.
    async fn upload(&self, queued: QueuedUpload, slot: OwnedSemaphorePermit) -> UploadDone {
        // Notify before waiting for a circuit: a control port client gives up once all uploads that
        // it knows of have failed.
        let notice = queued.notice();
        self.notify(notice.as_ref(), UploadStep::Begun);
        let rate_limit_wait = self.while_fence_is_open(self.tor.wait_for_rate_limit()).await;
        let DueUpload { id, hsdir, text, keys, .. } = queued.begin();
        let result = match rate_limit_wait {
            // Another process or node has taken over the publishing.
            Ok(()) if self.service.permit.is_elsewhere() => Err(UploadError::NotWanted),
            Ok(()) => self.while_fence_is_open(self.tor.upload(hsdir.clone(), text)).await,
            Err(error) => Err(error),
        };
        // Lets other uploads begin during the download below.
        drop(slot);
        let step = match &result {
            Ok(()) => UploadStep::Taken,
            Err(UploadError::Refused(_)) => UploadStep::Refused,
            Err(_) => UploadStep::Failed,
        };
        self.notify(notice.as_ref(), step);
        if let Err(error) = &result {
            tracing::debug!("upload: {error}");
        }
        // This future is awaited only after a refusal or a missing response.
        let ask_hsdir = async {
            // The semaphore is never closed.
            let _permit = self.questions.acquire().await;
            self.ask_hsdir(hsdir, &keys).await
        };
        let descriptor_in = |held| match held {
            Held::Descriptor(held) => Some((keys.blinded, held)),
            _ => None,
        };
        let end = match &result {
            Ok(()) => UploadEnd::Accepted,
            Err(UploadError::Refused(_)) => UploadEnd::Refused(descriptor_in(ask_hsdir.await)),
            Err(UploadError::NoReceipt(_)) => UploadEnd::NoReceipt(descriptor_in(ask_hsdir.await)),
            Err(_) => UploadEnd::Failed,
        };
        UploadDone { id, end, error: result.err().map(|error| error.to_string()) }
    }
}
