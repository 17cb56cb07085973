//! Tracks the descriptor of one remote instance (an onion service on another machine), and decides
//! which of its introduction points we may publish. Does no I/O: the parent module reports the
//! results of descriptor fetches and of *probes*, which ask a point's relay whether it still has
//! the point.

use std::num::NonZeroU8;
use std::time::{Duration, Instant};

use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::point_probe::Presence;
use crate::external::foreign::Foreign;
use crate::limits;

/// How long a descriptor is valid.
const LIFETIME: Duration = Duration::from_secs(limits::DESCRIPTOR_LIFETIME_MINUTES as u64 * 60);

/// The results of the fetches and probes for one remote instance.
#[derive(Debug, Default)]
pub(super) struct RemoteView {
    /// The newest descriptor that was fetched.
    descriptor: Option<FetchedDescriptor>,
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
    revision: u64,
    /// The descriptor's points, each with whether it is *present*: `false` once a probe has shown
    /// that the point's relay does not know it.
    points: Vec<(IntroPointDesc, bool)>,
    congestion_control: Option<NonZeroU8>,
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
        let stored = self.descriptor.take().map(|stored| stored.points);
        let find_stored = |point: &IntroPointDesc| {
            stored.iter().flatten().find(|(other, _)| other.ipt_sid_key() == point.ipt_sid_key())
        };
        let has_same_points = stored.as_ref().map(Vec::len) == Some(found.points.len())
            && found.points.iter().all(|point| find_stored(point).is_some());
        // A point keeps the result of its last probe. A new point counts as present.
        let with_presence = |point: IntroPointDesc| {
            let is_present = find_stored(&point).is_none_or(|(_, is_present)| *is_present);
            (point, is_present)
        };
        self.descriptor = Some(FetchedDescriptor {
            period,
            revision: found.revision,
            points: found.points.into_iter().map(with_presence).collect(),
            congestion_control: found.congestion_control,
            fetched_at: now,
        });
        !has_same_points
    }

    /// Records that a fetch has failed, and why.
    pub(super) fn note_failure(&mut self, reason: String) {
        self.fetch_error = Some(reason);
        self.is_confirmed = false;
    }

    /// Returns the revision counter of the stored descriptor, if that belongs to `period`.
    pub(super) fn revision_in(&self, period: u64) -> Option<u64> {
        let stored = self.descriptor.as_ref().filter(|stored| stored.period == period);
        stored.map(|stored| stored.revision)
    }

    /// Returns the next few points to probe. Successive calls cycle through all points.
    pub(super) fn next_points_to_probe(&mut self) -> Vec<IntroPointDesc> {
        let Some(stored) = &self.descriptor else { return Vec::new() };
        let count = stored.points.len();
        let batch_size = count.min(limits::PROBES_AT_ONCE_MAX);
        let first = self.next_probe_index;
        self.next_probe_index = (first + batch_size) % count.max(1);
        (0..batch_size).map(|step| stored.points[(first + step) % count].0.clone()).collect()
    }

    /// Whether the stored descriptor lists `point`, and the point still counts as present.
    pub(super) fn is_present(&self, point: &IntroPointDesc) -> bool {
        let mut points = self.descriptor.iter().flat_map(|stored| &stored.points);
        points.any(|(other, is_present)| *is_present && other.ipt_sid_key() == point.ipt_sid_key())
    }

    /// Records the result of a probe. Returns whether the point was present until now, and is gone.
    pub(super) fn note_presence(&mut self, point: &IntroPointDesc, presence: Presence) -> bool {
        self.is_confirmed |= presence == Presence::There;
        let Some(stored) = &mut self.descriptor else { return false };
        let mut points = stored.points.iter_mut();
        let Some((_, is_present)) =
            points.find(|(other, _)| other.ipt_sid_key() == point.ipt_sid_key())
        else {
            return false;
        };
        match presence {
            Presence::There => {
                *is_present = true;
                false
            }
            Presence::Gone => std::mem::replace(is_present, false),
            Presence::Unknown => false,
        }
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
        let present = stored.points.iter().filter(|(_, is_present)| *is_present);
        let points: Vec<IntroPointDesc> = present.map(|(point, _)| point.clone()).collect();
        if points.is_empty() {
            return Err(
                "the introduction points are gone: the instance has stopped or has new ones",
            );
        }
        if failures >= limits::REMOTE_FAILURES_MAX && !self.is_confirmed {
            return Err(self.fetch_error.as_deref().unwrap_or("the instance cannot be reached"));
        }
        Ok((points, stored.congestion_control))
    }

    pub(super) fn has_descriptor(&self) -> bool {
        self.descriptor.is_some()
    }
}

#[cfg(test)]
mod tests;
