//! The publisher's loop: waits for an event, tells the publisher the time and the state of Tor's
//! network, and carries out what it decides. The only part of the publisher that reads a clock,
//! draws from the system's random numbers, or builds circuits.
//!
//! ```text
//!   points, directory, time ----> event, Now, Outlook, chance ----> apply (synchronous, pure)
//!         ^                                                           |
//!         '---- an upload or a question has ended <---- Deed <--------'
//! ```

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant, SystemTime};

use futures::{StreamExt as _, stream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tor_netdir::{NetDir, Timeliness};

use super::announcing::{Announcement, AnnouncementDone};
use super::round::{DueUpload, UploadDone, UploadEnd};
use super::verification::{HsdirAnswer, Question};
use super::witness::{Inquiry, Testimony};
use super::{Event, Publisher};
use crate::limits;
use crate::onion::fence::Fence;
use crate::onion::hsdir::{self, Held, UploadError};
use crate::onion::remote::probe::{Presence, probe};
use crate::onion::service::Service;
use crate::runtime::{self, Mailbox};
use crate::tor::stack::{CircuitPool, TorStack};

/// Interval of looks at what sends no event: the clock and links.
const LOOK: Duration = Duration::from_secs(limits::PUBLISHER_LOOK_SECONDS);

/// The time, by both clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    /// By the monotonic clock: waits use it.
    pub(super) instant: Instant,
    /// By the wall clock, which the Tor network uses.
    pub(super) wall: SystemTime,
}

impl Now {
    /// Read both clocks.
    fn read() -> Now {
        Now { instant: Instant::now(), wall: SystemTime::now() }
    }

    /// Seconds since the epoch.
    pub(super) fn seconds(self) -> u64 {
        let since = self.wall.duration_since(SystemTime::UNIX_EPOCH);
        since.map_or(0, |since| since.as_secs())
    }
}

/// The state of Tor's network when an event is taken in.
#[derive(Clone, Default)]
pub(super) struct Outlook {
    /// A timely directory, if there is one.
    pub(super) netdir: Option<Arc<NetDir>>,
    /// How far our clock is off, as relays report: positive when it is behind theirs.
    pub(super) clock_skew_ms: Option<i64>,
    /// The proof that our clock is too fast to publish with, in words, if there is one.
    pub(super) proof_of_fast_clock: Option<String>,
    /// Why no relay can be reached, in words, if none can.
    pub(super) unreachable: Option<String>,
    /// Whether a guard refuses circuits.
    pub(super) is_refused_circuits: bool,
}

/// A skew of our clock in words; positive when it is behind.
pub(super) fn in_words(skew_ms: i64) -> String {
    let side = if skew_ms > 0 { "slow" } else { "fast" };
    format!("{} s {side}", skew_ms.unsigned_abs() / 1000)
}

impl Outlook {
    /// Why our clock is too fast to publish with, if it is.
    pub(super) fn fast_clock(&self) -> Option<String> {
        let (skew, proof) = (in_words(self.clock_skew_ms?), self.proof_of_fast_clock.as_ref()?);
        Some(format!(
            "this machine's clock is {skew}, as {proof}: nothing is published until it is set"
        ))
    }

    /// An obstacle, with the reason why no relay can be reached, if there is one.
    pub(super) fn explained(&self, obstacle: &str) -> String {
        match &self.unreachable {
            Some(why) => format!("{obstacle}: {why}"),
            None => obstacle.to_owned(),
        }
    }
}

/// Turns what an HSDir holds into the answer to its question.
pub(super) type ToAnswer = Box<dyn FnOnce(Held) -> HsdirAnswer + Send>;

/// What the publisher has decided to do now; its end comes back as an [`Event`].
pub(super) enum Deed {
    /// Announce a round to other publishers.
    Announce(Announcement),
    /// Ask an HSDir what clients get from it.
    Inquire(Inquiry),
    /// Upload a descriptor to an HSDir. The permit is given back when the upload has ended.
    Upload(Box<DueUpload>, OwnedSemaphorePermit),
    /// Ask an HSDir what it holds. The permit is given back when it has answered.
    Ask(Box<Question>, ToAnswer, OwnedSemaphorePermit),
}

/// Tor's network, as the loop uses it.
#[derive(Clone)]
struct Network {
    /// Asked for clock skew, and for guards that refuse.
    stack: Arc<TorStack>,
    /// Circuits of the control core.
    pool: CircuitPool,
    /// Asked whether an upload is still wanted.
    service: Arc<Service>,
    /// Asked where other machines have the key as well.
    fence: Option<Arc<dyn Fence>>,
    /// Announcements that have ended.
    announced: Mailbox<AnnouncementDone>,
    /// Uploads that have ended.
    done: Mailbox<UploadDone>,
    /// HSDirs that have answered a check.
    answers: Mailbox<HsdirAnswer>,
    /// What HSDirs have said while the cluster did not answer.
    testimonies: Mailbox<Testimony>,
    /// Bounds how many HSDirs are asked at the same time.
    questions: Arc<Semaphore>,
}

impl Publisher {
    /// Publish for as long as the future is polled, with circuits of this `pool`. Call on the
    /// control core.
    pub async fn run(mut self, stack: Arc<TorStack>, pool: CircuitPool) {
        let network = Network {
            stack,
            pool,
            service: Arc::clone(&self.service),
            fence: self.fence.clone(),
            announced: Mailbox::new(limits::ANSWERS_WAITING_MAX),
            done: Mailbox::new(limits::UPLOADS_ENDED_MAX),
            answers: Mailbox::new(limits::ANSWERS_WAITING_MAX),
            testimonies: Mailbox::new(limits::ANSWERS_WAITING_MAX),
            questions: Arc::clone(&self.questions),
        };
        let mut directory_events = network.pool.directory().events();
        let mut event = Event::Directory;
        loop {
            network.stack.meet_links().await;
            let wake = self.take_in(event, &network);
            event = tokio::select! {
                () = self.service.points_changed() => Event::Points,
                Some(_) = directory_events.next() => Event::Directory,
                Ok(()) = self.keys.changed() => Event::Keys,
                done = network.announced.recv() => Event::Announced(done),
                done = network.done.recv() => Event::Done(done),
                answer = network.answers.recv() => Event::Answer(answer),
                testimony = network.testimonies.recv() => Event::Testimony(testimony),
                () = self.service.check_wanted() => Event::Tick,
                () = self.service.publish_right.given_back() => Event::Tick,
                () = runtime::sleep(wake) => Event::Tick,
            };
        }
    }

    /// Take in an event and begin what is decided; returns how long to sleep if no event comes.
    fn take_in(&mut self, event: Event, network: &Network) -> Duration {
        let outlook = network.look();
        for deed in self.apply(event, Now::read(), &outlook, &mut rand::rng()) {
            network.begin(deed);
        }
        let now = Now::read().instant;
        let due = self.next_due(now, &outlook);
        due.map_or(LOOK, |at| at.saturating_duration_since(now).min(LOOK))
    }
}

impl Network {
    /// The current state of the network.
    fn look(&self) -> Outlook {
        let clock_skew_ms = self.stack.clock_skew_ms();
        let proof = clock_skew_ms.and_then(|_| self.stack.proof_of_fast_clock());
        Outlook {
            netdir: self.pool.directory().netdir(Timeliness::Timely).ok(),
            clock_skew_ms,
            proof_of_fast_clock: proof.map(|proof| proof.to_string()),
            unreachable: self.stack.why_unreachable(),
            is_refused_circuits: self.stack.is_refused_circuits(),
        }
    }

    /// Run a deed as a task of its own.
    fn begin(&self, deed: Deed) {
        let network = self.clone();
        runtime::spawn(async move {
            // A queue is full only when the publisher has stopped and reads no results.
            match deed {
                Deed::Announce(Announcement { round, key, counter, documents }) => {
                    let Some(fence) = &network.fence else { return };
                    let end = fence.announce(key, counter, documents).await;
                    let _ = network.announced.push(AnnouncementDone { round, end });
                }
                Deed::Inquire(inquiry) => {
                    let testimony = network.inquire(inquiry).await;
                    let _ = network.testimonies.push(testimony);
                }
                Deed::Upload(attempt, slot) => {
                    let done = network.upload(*attempt, slot).await;
                    let _ = network.done.push(done);
                }
                Deed::Ask(question, to_answer, slot) => {
                    let Question { hsdir, keys, .. } = *question;
                    let held = hsdir::held(&network.service, &network.pool, hsdir, keys).await;
                    drop(slot);
                    let _ = network.answers.push(to_answer(held));
                }
            }
        });
    }

    /// Ask for a machine that is alone.
    async fn inquire(&self, inquiry: Inquiry) -> Testimony {
        // The semaphore is never closed.
        let _question = self.questions.acquire().await;
        match inquiry {
            Inquiry::Hsdir { look, hsdir, keys } => {
                let held = hsdir::held(&self.service, &self.pool, hsdir, keys).await;
                Testimony::Hsdir { look, key: keys.blinded, held }
            }
            Inquiry::Points { look, points } => {
                // The nodes of a cluster ask their relays for the same limit.
                let may_limit = self.service.settings.intro_dos.is_some();
                let asked = stream::iter(points).map(|point| {
                    let pool = self.pool.clone();
                    async move { probe(&pool, &point, may_limit).await }
                });
                let asked = asked.buffer_unordered(limits::ISLAND_PROBES_MAX);
                // The first one that is there, or does not answer, ends it.
                let are_gone = asked.all(async |presence| presence == Presence::Gone).await;
                Testimony::Points { look, are_gone }
            }
        }
    }

    /// Upload once; after a refusal or a lost receipt, ask the HSDir what it holds.
    async fn upload(&self, attempt: DueUpload, slot: OwnedSemaphorePermit) -> UploadDone {
        let DueUpload { name, hsdir, text, keys } = attempt;
        let wanted = || !self.service.publish_right.is_elsewhere();
        // Looked at each time that the upload goes a step further: a process that was stopped, and
        // has lost its right meanwhile, sends nothing.
        let is_closed = || self.fence.as_ref().is_some_and(|fence| !fence.is_open());
        let closed = poll_fn(|_| if is_closed() { Poll::Ready(()) } else { Poll::Pending });
        let result = tokio::select! {
            biased;
            () = closed => Err(UploadError::NotWanted),
            result = hsdir::upload(&self.pool, hsdir.clone(), text, wanted) => result,
        };
        // Other uploads can begin while this HSDir is asked.
        drop(slot);
        if let Err(error) = &result {
            tracing::debug!("upload: {error}");
        }
        // Polled only after a refusal or a lost receipt.
        let held = async {
            // The semaphore is never closed.
            let _question = self.questions.acquire().await;
            hsdir::held(&self.service, &self.pool, hsdir, keys).await
        };
        let signed = |held| match held {
            Held::Descriptor(held) => Some((keys.blinded, held)),
            _ => None,
        };
        let end = match &result {
            Ok(()) => UploadEnd::Taken,
            Err(UploadError::Refused(_)) => UploadEnd::Refused(signed(held.await)),
            Err(UploadError::NoReceipt(_)) => UploadEnd::NoReceipt(signed(held.await)),
            Err(_) => UploadEnd::Failed,
        };
        UploadDone { name, end, error: result.err().map(|error| error.to_string()) }
    }
}
