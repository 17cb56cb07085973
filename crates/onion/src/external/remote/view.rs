//! Tracks the descriptor of one remote instance (an onion service on another machine), and decides
//! which of its introduction points we may publish. Does no I/O: the parent module reports the
//! results of descriptor fetches and of *probes*, which ask a point's relay whether it still has
//! the point.

use std::collections::BTreeSet;
use std::num::NonZeroU8;
use std::time::{Duration, Instant};

use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::point_probe::Presence;
use crate::descriptor::point_id;
use crate::external::foreign::Foreign;
use crate::limits;

/// How long a descriptor is valid.
const LIFETIME: Duration = Duration::from_secs(limits::DESCRIPTOR_LIFETIME_MINUTES as u64 * 60);

/// The results of the fetches and probes for one remote instance.
#[derive(Debug, Default)]
pub(super) struct RemoteView {
    /// The newest descriptor that was fetched.
    descriptor: Option<FetchedDescriptor>,
    /// The IDs of the descriptor's *lost* points: a probe has shown that their relays do not know
    /// them. The other points count as *present*.
    lost: BTreeSet<[u8; 32]>,
    /// Whether a probe has found one of the instance's points since the last failed fetch.
    is_confirmed: bool,
    /// Why the last fetch failed, if it did.
    fetch_error: Option<String>,
    /// The index of the point to probe next.
    next_probe_index: usize,
}

#[derive(Debug)]
struct FetchedDescriptor {
    /// The number of the descriptor's time period.
    period: u64,
    contents: Foreign,
    fetched_at: Instant,
}

/// The points that may be published, with the SENDME increment if the instance offers congestion
/// control; or the reason why no point may be published.
pub(super) type Publishable<'a> = Result<(Vec<IntroPointDesc>, Option<NonZeroU8>), &'a str>;

impl RemoteView {
    /// Records a fetched descriptor, and returns whether its points differ from the stored ones. A
    /// descriptor that is older than the stored one is ignored: it comes from an HSDir that missed
    /// an upload.
    pub(super) fn note_descriptor(&mut self, period: u64, found: Foreign, now: Instant) -> bool {
        self.fetch_error = None;
        if self.revision_in(period).is_some_and(|stored| stored > found.revision) {
            return false;
        }
        let ids: BTreeSet<_> = found.points.iter().map(point_id).collect();
        let stored_ids: BTreeSet<_> = self.points().iter().map(point_id).collect();
        // A point keeps the result of its last probe. A new point counts as present.
        self.lost.retain(|id| ids.contains(id));
        let fetched = FetchedDescriptor { period, contents: found, fetched_at: now };
        let is_first = self.descriptor.replace(fetched).is_none();
        is_first || ids != stored_ids
    }

    /// Records that a fetch has failed, and why.
    pub(super) fn note_failure(&mut self, reason: String) {
        self.fetch_error = Some(reason);
        self.is_confirmed = false;
    }

    /// Returns the revision counter of the stored descriptor, if that belongs to `period`.
    pub(super) fn revision_in(&self, period: u64) -> Option<u64> {
        let stored = self.descriptor.as_ref().filter(|stored| stored.period == period);
        stored.map(|stored| stored.contents.revision)
    }

    /// Returns the next few points to probe. Successive calls cycle through all points.
    pub(super) fn next_points_to_probe(&mut self) -> Vec<IntroPointDesc> {
        let count = self.points().len();
        let batch_size = count.min(limits::PROBES_AT_ONCE_MAX);
        let first = self.next_probe_index;
        self.next_probe_index = (first + batch_size) % count.max(1);
        (0..batch_size).map(|step| self.points()[(first + step) % count].clone()).collect()
    }

    /// Whether the stored descriptor lists `point`, and the point still counts as present.
    pub(super) fn is_present(&self, point: &IntroPointDesc) -> bool {
        let id = point_id(point);
        !self.lost.contains(&id) && self.points().iter().any(|listed| point_id(listed) == id)
    }

    /// Records the result of a probe. Returns whether the point was present until now, and is gone.
    pub(super) fn note_presence(&mut self, point: &IntroPointDesc, presence: Presence) -> bool {
        if presence == Presence::There {
            self.is_confirmed = true;
            self.lost.remove(&point_id(point));
        }
        let is_newly_lost = presence == Presence::Gone && self.is_present(point);
        if is_newly_lost {
            self.lost.insert(point_id(point));
        }
        is_newly_lost
    }

    /// Returns the points that may be published. `failures` is the number of fetches that have
    /// failed in a row.
    pub(super) fn publishable_points(&self, failures: u32, now: Instant) -> Publishable<'_> {
        let Some(stored) = &self.descriptor else {
            return Err(self.fetch_error.as_deref().unwrap_or("the descriptor is being fetched"));
        };
        if now.saturating_duration_since(stored.fetched_at) >= LIFETIME {
            return Err("the descriptor has expired, and no HSDir has a newer one");
        }
        let points = self.present_points();
        if points.is_empty() {
            return Err(
                "the introduction points are gone: the instance has stopped or has new ones",
            );
        }
        if failures >= limits::REMOTE_FAILURES_MAX && !self.is_confirmed {
            return Err(self.fetch_error.as_deref().unwrap_or("the instance cannot be reached"));
        }
        Ok((points, stored.contents.congestion_control))
    }

    /// Returns the points of the stored descriptor that are not lost.
    pub(super) fn present_points(&self) -> Vec<IntroPointDesc> {
        self.points().iter().filter(|point| self.is_present(point)).cloned().collect()
    }

    pub(super) fn has_descriptor(&self) -> bool {
        self.descriptor.is_some()
    }

    /// Returns all points of the stored descriptor, including the lost ones.
    fn points(&self) -> &[IntroPointDesc] {
        self.descriptor.as_ref().map(|stored| stored.contents.points.as_slice()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
