//! A *round*: one build of a time period's descriptors, and their uploads to every HSDir of the
//! period. If the introduction points do not fit into one descriptor, the round has several, called
//! *variants* or *documents*, and each HSDir gets one of them.
//!
//! In a cluster, a round is *announced* to the other machines before its uploads begin.
//!
//! This module does no network I/O: a round returns the uploads that are due and records their
//! results, and the publisher does the uploads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use rand::{CryptoRng, RngExt as _};
use rustbalance_types::clock::rfc3339;
use rustbalance_vault::NoCredentials;
use tor_hscrypto::pk::HsBlindId;
use tor_linkspec::{HasRelayIds as _, OwnedCircTarget};
use tor_netdir::NetDir;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::announcement::{Announcement, Announcing};
use super::now::Now;
use crate::descriptor::hash_ring::{HsdirName, ring_position};
use crate::descriptor::period::{Period, PeriodError, ReadKeys};
use crate::descriptor::spread::Spread;
use crate::descriptor::{self, Descriptor, DescriptorError, DescriptorTerms, point_id};
use crate::limits;
use crate::publish::history::Digest;
use crate::publish::hsdir::HeldDescriptor;
use crate::publish::revision::{RevisionError, Revisions};
use crate::status::{LiveDescriptor, Position, Share, UploadState, UploadStatus, VariantStatus};

/// Why a round could not be built; then nothing was published.
#[derive(Debug, thiserror::Error)]
pub(super) enum RoundError {
    #[error(transparent)]
    Descriptor(#[from] DescriptorError),
    #[error(transparent)]
    NoCredentials(#[from] NoCredentials),
    #[error(transparent)]
    Period(#[from] PeriodError),
    #[error(transparent)]
    Revision(#[from] RevisionError),
    /// Our clock is earlier than the start of the period's shared random run, from which revision
    /// counters count the time.
    #[error("this machine's clock is behind the consensus: set it")]
    ClockBehind,
}

/// Identifies one upload by its round and the index of its HSDir.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UploadId {
    round: u64,
    hsdir_index: usize,
}

/// A request to one HSDir for the descriptor that it holds, with what the HSDir should hold.
#[derive(Clone)]
pub(super) struct Question {
    /// The upload to repeat if the HSDir has lost the descriptor.
    pub(super) upload_id: UploadId,
    pub(super) period: u64,
    pub(super) hsdir: OwnedCircTarget,
    pub(super) position: Position,
    /// The keys to request and to decrypt the HSDir's descriptor.
    pub(super) keys: ReadKeys,
    /// The counter that the HSDir should hold. A descriptor of ours with a higher counter is fine.
    pub(super) revision: u64,
    /// Whether the HSDir has accepted our newest descriptor.
    pub(super) has_accepted: bool,
}

/// An upload that is due: the text of a descriptor, and the HSDir that gets it.
#[derive(Clone)]
pub(super) struct DueUpload {
    pub(super) id: UploadId,
    pub(super) hsdir: OwnedCircTarget,
    pub(super) name: Option<Arc<HsdirName>>,
    pub(super) text: Arc<str>,
    /// The keys to request and to decrypt the HSDir's descriptor.
    pub(super) keys: ReadKeys,
}

/// The outcome of one attempt to upload.
#[derive(Clone, Debug)]
pub(super) enum UploadEnd {
    /// The HSDir has accepted the descriptor.
    Accepted,
    /// The HSDir has refused the descriptor, and would refuse it again. The value is the service's
    /// blinded key and the descriptor that the HSDir holds for that key; `None` if no descriptor
    /// was found there.
    Refused(Option<(HsBlindId, HeldDescriptor)>),
    /// The descriptor was sent, and no response arrived. The value is as for `Refused`.
    NoReceipt(Option<(HsBlindId, HeldDescriptor)>),
    /// The descriptor could not be sent.
    Failed,
}

impl UploadEnd {
    /// Returns the descriptor that was found at the HSDir after a failure, if any.
    pub(super) fn held(&self) -> Option<&(HsBlindId, HeldDescriptor)> {
        match self {
            UploadEnd::Refused(held) | UploadEnd::NoReceipt(held) => held.as_ref(),
            UploadEnd::Accepted | UploadEnd::Failed => None,
        }
    }
}

/// The publisher's next step after an upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FollowUp {
    None,
    /// The HSDir may hold a higher counter: check the HSDir later, and publish again if this is the
    /// first refusal of the round.
    HigherCounter {
        /// Whether no other HSDir of the round refused before.
        is_first_refusal: bool,
        /// The relay's identity, as in [`Position`].
        relay: String,
    },
}

#[derive(Clone, Debug)]
pub(super) struct UploadDone {
    pub(super) id: UploadId,
    pub(super) end: UploadEnd,
    pub(super) error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UploadProgress {
    /// To be tried at this time.
    Waiting(Instant),
    Running,
    Done,
}

/// An HSDir of the round, and the state of the upload to it.
struct UploadTarget {
    hsdir: OwnedCircTarget,
    name: Option<Arc<HsdirName>>,
    position: Position,
    /// The index of the document that this HSDir gets.
    variant: usize,
    progress: UploadProgress,
    /// The wait after the next failure.
    backoff_ms: u64,
    attempts: u32,
    uploaded_at: Option<SystemTime>,
    error: Option<String>,
}

impl UploadTarget {
    /// Returns when the upload is due; `None` if it is running or done.
    fn due_at(&self) -> Option<Instant> {
        if let UploadProgress::Waiting(at) = self.progress { Some(at) } else { None }
    }

    fn status(&self) -> UploadStatus {
        UploadStatus {
            hsdir: self.position.clone(),
            variant: self.variant,
            state: match self.progress {
                UploadProgress::Done => UploadState::Ok,
                UploadProgress::Running => UploadState::Running,
                UploadProgress::Waiting(_) if self.error.is_some() => UploadState::Failed,
                UploadProgress::Waiting(_) => UploadState::Waiting,
            },
            attempts: self.attempts,
            uploaded_at: self.uploaded_at.map(rfc3339),
            error: self.error.clone(),
        }
    }
}

/// The descriptors of one period, and the state of their upload to each HSDir.
pub(super) struct Round {
    /// Identifies the round among those of all periods.
    pub(super) number: u64,
    /// The number of the time period.
    pub(super) period: u64,
    /// The keys to request and to decrypt the round's documents.
    keys: ReadKeys,
    /// The revision counter of all documents of the round.
    pub(super) revision: u64,
    /// The round's documents: several, if the points do not fit into one.
    variants: Vec<Descriptor>,
    targets: Vec<UploadTarget>,
    /// The introduction points, divided into one set for each document. Each point is paired with
    /// the number of the instance that owns it.
    spread: Spread<IntroPointDesc>,
    published_at: SystemTime,
    /// The same moment as `published_at`, by the monotonic clock.
    pub(super) built_at: Instant,
    /// Whether an HSDir has refused a document of this round.
    pub(super) was_refused: bool,
    /// The progress of the round's announcement to the cluster. Nothing is uploaded until it is
    /// done.
    pub(super) announcing: Announcing,
    /// Why the cluster last refused the announcement, if it did.
    pub(super) announcement_refusal: Option<String>,
}

/// The number of the next round. Numbers are unique across all periods, so the late result of
/// another round's upload is never mistaken for a result of the current round.
static NEXT_ROUND: AtomicU64 = AtomicU64::new(0);

/// Returns the revision counter for the next descriptor of a period, after writing the counter to
/// disk. With `is_urgent`, a failed write is only logged, and the counter is still returned.
pub(super) fn next_revision(
    period: &Period,
    revisions: &mut Revisions,
    netdir: &NetDir,
    now: Now,
    is_urgent: bool,
) -> Result<u64, RoundError> {
    if now.wall < SystemTime::UNIX_EPOCH {
        return Err(RoundError::ClockBehind);
    }
    // The real time is at least the consensus's `valid_after`. Using that as a lower bound lets a
    // machine with a slow clock publish.
    let at_least = netdir.lifetime().valid_after();
    let credentials = period.keys.credentials.as_ref().map_err(NoCredentials::clone)?;
    let by_time = period.counter_at(now.wall.max(at_least), credentials);
    let by_time = by_time.ok_or(RoundError::ClockBehind)?;
    let revision = revisions.next(period.blinded_id(), by_time, now.seconds());
    let stored = if is_urgent { revisions.store_urgently() } else { revisions.store() };
    match stored {
        // Using the unwritten counter is safe. After a restart, either the time-based counter has
        // passed it, or the publisher learns it from an HSDir.
        Err(error) if is_urgent => tracing::warn!("{error}; publishing anyway"),
        stored => stored?,
    }
    Ok(revision)
}

impl Round {
    /// Builds a period's descriptors, one for each set of points in `spread`.
    pub(super) fn build(
        period: &Period,
        spread: Spread<IntroPointDesc>,
        terms: DescriptorTerms<'_>,
        revision: u64,
        netdir: &Arc<NetDir>,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) -> Result<Round, RoundError> {
        let Now { instant, wall } = now;
        let params = netdir.params();
        let document =
            |set: &Vec<_>| descriptor::build(&period.keys, set, revision, terms, params, wall, rng);
        let variants = spread.sets.iter().map(document).collect::<Result<_, _>>()?;
        let target = |(index, hsdir): (usize, OwnedCircTarget)| {
            let position = ring_position(index, &hsdir, netdir);
            UploadTarget {
                name: period.ring.name(netdir, &hsdir).map(Arc::new),
                hsdir,
                variant: spread.set_for(position.replica.into(), position.position.into()),
                position,
                progress: UploadProgress::Waiting(instant),
                backoff_ms: limits::UPLOAD_BACKOFF_MS_MIN,
                attempts: 0,
                uploaded_at: None,
                error: None,
            }
        };
        Ok(Round {
            number: NEXT_ROUND.fetch_add(1, Ordering::Relaxed),
            period: period.time_period().interval_num(),
            keys: period.keys.read_keys(),
            revision,
            variants,
            targets: period.hsdirs(netdir)?.into_iter().enumerate().map(target).collect(),
            spread,
            published_at: wall,
            built_at: instant,
            was_refused: false,
            announcing: Announcing::Done,
            announcement_refusal: None,
        })
    }

    #[cfg(test)]
    pub(super) fn first_document(&self) -> &str {
        self.variants[0].text()
    }

    pub(super) fn is_done(&self) -> bool {
        self.targets.iter().all(|target| target.progress == UploadProgress::Done)
    }

    pub(super) fn blinded_id(&self) -> HsBlindId {
        self.keys.blinded
    }

    /// Stops the round's uploads, because another machine has replaced the round.
    pub(super) fn give_up(&mut self) {
        // Uploads wait for the announcement, so leaving it `Running` for ever blocks them.
        self.announcing = Announcing::Running;
        self.announcement_refusal = None;
    }

    /// Returns why the cluster refuses the announcement. Returns `None` while the round is younger
    /// than the time that an election of the cluster's leader takes.
    pub(super) fn why_announcement_refused(&self, now: Instant) -> Option<String> {
        let seconds = now.saturating_duration_since(self.built_at).as_secs();
        let has_lasted =
            self.announcing != Announcing::Done && seconds >= limits::ANNOUNCE_REFUSED_SECONDS;
        let why = self.announcement_refusal.as_ref().filter(|_| has_lasted)?;
        Some(format!("the cluster refuses this node's descriptors: {why}"))
    }

    /// Returns the announcement if it is due, and marks it as running.
    pub(super) fn take_announcement(&mut self, now: Instant) -> Option<Announcement> {
        if !matches!(self.announcing, Announcing::Waiting(at) if at <= now) {
            return None;
        }
        self.announcing = Announcing::Running;
        Some(Announcement {
            round: self.number,
            key: *self.keys.blinded.as_ref(),
            counter: self.revision,
            documents: self.digests().map(u128::from).collect(),
        })
    }

    pub(super) fn has_upload(&self, id: UploadId) -> bool {
        id.round == self.number
    }

    pub(super) fn contains(&self, point: &IntroPointDesc) -> bool {
        self.instance_of(point).is_some()
    }

    /// Returns the number of the instance that owns `point`, if the descriptors list the point.
    pub(super) fn instance_of(&self, point: &IntroPointDesc) -> Option<usize> {
        let known =
            |(_, known): &&(usize, IntroPointDesc)| known.ipt_sid_key() == point.ipt_sid_key();
        self.spread.sets.iter().flatten().find(known).map(|(instance, _)| *instance)
    }

    fn variant_statuses(&self) -> Vec<VariantStatus> {
        let documents = self.spread.sets.iter().zip(&self.variants).enumerate();
        let status = documents.map(|(variant, (set, document))| VariantStatus {
            variant,
            size_bytes: document.text().len(),
            points: Share::count(set.iter().map(|(instance, _)| *instance)),
        });
        status.collect()
    }

    /// Returns the digests of the round's documents.
    pub(super) fn digests(&self) -> impl Iterator<Item = Digest> {
        self.variants.iter().map(|document| Digest::of(document.text()))
    }

    /// Returns, for each HSDir, a request to check which descriptor the HSDir holds.
    pub(super) fn questions(&self) -> Vec<Question> {
        let question = |(hsdir_index, target): (usize, &UploadTarget)| Question {
            upload_id: UploadId { round: self.number, hsdir_index },
            period: self.period,
            hsdir: target.hsdir.clone(),
            position: target.position.clone(),
            keys: self.keys.clone(),
            revision: self.revision,
            has_accepted: target.progress == UploadProgress::Done,
        };
        self.targets.iter().enumerate().map(question).collect()
    }

    /// Returns the age of the descriptors, by the wall clock.
    pub(super) fn age(&self, now: SystemTime) -> Duration {
        now.duration_since(self.published_at).unwrap_or_default()
    }

    /// Schedules another upload to an HSDir that has lost the descriptor after accepting it.
    /// Ignores an upload of another round.
    pub(super) fn note_lost(&mut self, id: UploadId, now: Instant) {
        if self.has_upload(id)
            && let Some(target) = self.targets.get_mut(id.hsdir_index)
            && target.progress == UploadProgress::Done
        {
            target.progress = UploadProgress::Waiting(now);
            target.uploaded_at = None;
        }
    }

    pub(super) fn points(&self) -> impl Iterator<Item = &IntroPointDesc> + Clone {
        self.spread.sets.iter().flatten().map(|(_, point)| point)
    }

    /// Returns the instance number of each point in the documents.
    pub(super) fn instances(&self) -> impl Iterator<Item = usize> {
        self.spread.sets.iter().flatten().map(|(instance, _)| *instance)
    }

    /// Whether this round of `period` uploads to all of the period's current HSDirs.
    pub(super) fn covers_hsdirs(&self, period: &Period, netdir: &Arc<NetDir>) -> bool {
        let Ok(current) = period.hsdirs(netdir) else { return true };
        let known = |hsdir: &OwnedCircTarget| {
            self.targets.iter().any(|target| hsdir.same_relay_ids(&target.hsdir))
        };
        current.iter().all(known)
    }

    /// Returns the next upload that is due, and marks it as running.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<DueUpload> {
        self.take_due_where(now, |_| true)
    }

    /// As [`Self::take_due`], but only for the HSDir of `older`, and only if `older` belongs to an
    /// earlier round of this period.
    pub(super) fn take_successor(&mut self, older: &DueUpload, now: Instant) -> Option<DueUpload> {
        if self.has_upload(older.id) || older.keys.blinded != self.keys.blinded {
            return None;
        }
        self.take_due_where(now, |target| older.hsdir.same_relay_ids(&target.hsdir))
    }

    fn take_due_where(
        &mut self,
        now: Instant,
        is_selected: impl Fn(&UploadTarget) -> bool,
    ) -> Option<DueUpload> {
        if self.announcing != Announcing::Done {
            return None;
        }
        let is_due = |target: &UploadTarget| target.due_at().is_some_and(|at| at <= now);
        let mut targets = self.targets.iter_mut().enumerate();
        let (hsdir_index, target) =
            targets.find(|(_, target)| is_due(target) && is_selected(target))?;
        target.progress = UploadProgress::Running;
        target.attempts = target.attempts.saturating_add(1);
        Some(DueUpload {
            id: UploadId { round: self.number, hsdir_index },
            hsdir: target.hsdir.clone(),
            name: target.name.clone(),
            text: Arc::clone(&self.variants[target.variant].text),
            keys: self.keys.clone(),
        })
    }

    /// Returns when the announcement or the next upload is due.
    pub(super) fn next_attempt(&self) -> Option<Instant> {
        match self.announcing {
            Announcing::Waiting(at) => Some(at),
            Announcing::Running => None,
            Announcing::Done => self.targets.iter().filter_map(UploadTarget::due_at).min(),
        }
    }

    /// Records the result of an upload. The result of an older round's upload is ignored.
    pub(super) fn note_done(
        &mut self,
        done: UploadDone,
        now: Now,
        rng: &mut dyn CryptoRng,
    ) -> FollowUp {
        if !self.has_upload(done.id) {
            return FollowUp::None;
        }
        let Some(target) = self.targets.get_mut(done.id.hsdir_index) else { return FollowUp::None };
        // A response may be lost, and an HSDir refuses a descriptor that it already has. So the
        // upload also counts as done if the HSDir holds our descriptor.
        let sent = self.variants[target.variant].text();
        let holds_ours = done.end.held().is_some_and(|(_, held)| held.digest == Digest::of(sent));
        if matches!(done.end, UploadEnd::Accepted) || holds_ours {
            target.progress = UploadProgress::Done;
            target.uploaded_at = Some(now.wall);
            target.error = None;
            return FollowUp::None;
        }
        let jitter_ms = rng.random_range(0..=target.backoff_ms / 2);
        let wait = Duration::from_millis(target.backoff_ms + jitter_ms);
        target.progress = UploadProgress::Waiting(now.instant + wait);
        target.backoff_ms = (target.backoff_ms * 2).min(limits::UPLOAD_BACKOFF_MS_MAX);
        target.error = Some(done.error.unwrap_or_else(|| "the upload failed".to_owned()));
        if !matches!(done.end, UploadEnd::Refused(_)) {
            return FollowUp::None;
        }
        let is_first_refusal = !std::mem::replace(&mut self.was_refused, true);
        FollowUp::HigherCounter { is_first_refusal, relay: target.position.relay.clone() }
    }

    /// Whether the last upload to any HSDir has failed.
    pub(super) fn has_failures(&self) -> bool {
        self.targets.iter().any(|target| target.error.is_some())
    }

    /// Whether the uploads to more than half of the HSDirs have failed. With fewer failures, the
    /// descriptor counts as published once the other uploads have ended.
    pub(super) fn has_mostly_failed(&self) -> bool {
        self.targets.iter().filter(|target| target.error.is_some()).count() * 2 > self.targets.len()
    }

    /// Returns the status, with `next` as the time of the next round.
    pub(super) fn status_with_next_round(&self, next: Option<Instant>) -> LiveDescriptor {
        let time = |at: Instant| self.published_at + at.saturating_duration_since(self.built_at);
        LiveDescriptor { replaced_at: next.map(time), ..self.status() }
    }

    /// Returns the status, without the time of the next round.
    pub(super) fn status(&self) -> LiveDescriptor {
        let done = |target: &&UploadTarget| target.progress == UploadProgress::Done;
        LiveDescriptor {
            period: self.period,
            revision: self.revision,
            intro_points: self.points().map(point_id).collect::<BTreeSet<_>>().len(),
            size_bytes: self.variants.iter().map(|variant| variant.text().len()).max().unwrap_or(0),
            hsdirs_ok: self.targets.iter().filter(done).count(),
            hsdirs_total: self.targets.len(),
            published_at: self.published_at,
            replaced_at: None,
            instances: self.instances().collect::<BTreeSet<_>>().len(),
            variants: self.variant_statuses(),
            uploads: self.targets.iter().map(UploadTarget::status).collect(),
        }
    }
}
