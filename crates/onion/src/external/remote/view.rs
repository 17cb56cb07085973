//! What is known of one remote instance, and which of its points may be published. Synchronous:
//! takes in the results of fetches and probes.

use std::num::NonZeroU8;
use std::time::{Duration, Instant};

use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::probe::Presence;
use crate::external::foreign::Foreign;
use crate::limits;

/// How long a descriptor is valid.
const LIFETIME: Duration = Duration::from_secs(limits::DESCRIPTOR_LIFETIME_MINUTES as u64 * 60);

#[derive(Debug, Default)]
pub(super) struct RemoteView {
    known: Option<FetchedDescriptor>,
    /// Whether a relay has confirmed one of its points since the last failed fetch.
    confirmed: bool,
    /// Why the last fetch failed, if it did.
    failed: Option<String>,
    /// Which point is probed next.
    turn: usize,
}

#[derive(Debug)]
struct FetchedDescriptor {
    period: u64,
    revision: u64,
    /// Its points; `false` for a point that its relay does not know.
    points: Vec<(IntroPointDesc, bool)>,
    congestion_control: Option<NonZeroU8>,
    read_at: Instant,
}

/// Which points may be published, or why none may.
pub(super) type Publishable<'a> = Result<(Vec<IntroPointDesc>, Option<NonZeroU8>), &'a str>;

impl RemoteView {
    /// A descriptor was fetched; returns whether it names other points. A copy that is older than
    /// the known one comes from an HSDir that has not got the newer: it is ignored.
    pub(super) fn note_descriptor(&mut self, period: u64, found: Foreign, now: Instant) -> bool {
        self.failed = None;
        let known = self.known.take();
        if let Some(known) = known {
            if known.period == period && known.revision > found.revision {
                self.known = Some(known);
                return false;
            }
            let before = |point: &IntroPointDesc| {
                let mut points = known.points.iter();
                points.find(|(other, _)| other.ipt_sid_key() == point.ipt_sid_key())
            };
            let same = known.points.len() == found.points.len()
                && found.points.iter().all(|point| before(point).is_some());
            let points = found.points.iter().map(|point| {
                // What a relay said of a point holds until the relay says otherwise.
                (point.clone(), before(point).is_none_or(|(_, there)| *there))
            });
            let points = points.collect();
            self.known = Some(FetchedDescriptor::new(period, &found, points, now));
            return !same;
        }
        let points = found.points.iter().map(|point| (point.clone(), true)).collect();
        self.known = Some(FetchedDescriptor::new(period, &found, points, now));
        true
    }

    pub(super) fn note_failure(&mut self, reason: String) {
        self.failed = Some(reason);
        self.confirmed = false;
    }

    /// The revision that is known in a period: older copies are not used.
    pub(super) fn revision_in(&self, period: u64) -> Option<u64> {
        self.known.as_ref().filter(|known| known.period == period).map(|known| known.revision)
    }

    /// The points to probe now: each in turn, a bounded number at a time.
    pub(super) fn take_probes(&mut self) -> Vec<IntroPointDesc> {
        let Some(known) = &self.known else { return Vec::new() };
        let count = known.points.len();
        let some = count.min(limits::PROBES_AT_ONCE_MAX);
        let first = self.turn;
        self.turn = (first + some) % count.max(1);
        (0..some).map(|step| known.points[(first + step) % count].0.clone()).collect()
    }

    pub(super) fn is_there(&self, point: &IntroPointDesc) -> bool {
        let mut points = self.known.iter().flat_map(|known| &known.points);
        points.any(|(other, there)| *there && other.ipt_sid_key() == point.ipt_sid_key())
    }

    /// A relay was asked for a point; returns whether it has lost a point that it had.
    pub(super) fn note_presence(&mut self, point: &IntroPointDesc, presence: Presence) -> bool {
        self.confirmed |= presence == Presence::There;
        let Some(known) = &mut self.known else { return false };
        let mut points = known.points.iter_mut();
        let Some((_, there)) = points.find(|(other, _)| other.ipt_sid_key() == point.ipt_sid_key())
        else {
            return false;
        };
        match presence {
            Presence::There => {
                *there = true;
                false
            }
            Presence::Gone => std::mem::replace(there, false),
            Presence::Unknown => false,
        }
    }

    /// What may be published, after `failures` fetches that have failed in a row.
    pub(super) fn verdict(&self, failures: u32, now: Instant) -> Publishable<'_> {
        let Some(known) = &self.known else {
            return Err(self.failed.as_deref().unwrap_or("the descriptor is being fetched"));
        };
        if now.saturating_duration_since(known.read_at) >= LIFETIME {
            return Err("the descriptor has expired, and no HSDir has a newer one");
        }
        let there = known.points.iter().filter(|(_, there)| *there);
        let points: Vec<IntroPointDesc> = there.map(|(point, _)| point.clone()).collect();
        if points.is_empty() {
            return Err(
                "the introduction points are gone: the instance has stopped or has new ones",
            );
        }
        if failures >= limits::REMOTE_FAILURES_MAX && !self.confirmed {
            return Err(self.failed.as_deref().unwrap_or("the instance cannot be reached"));
        }
        Ok((points, known.congestion_control))
    }

    pub(super) fn is_known(&self) -> bool {
        self.known.is_some()
    }
}

impl FetchedDescriptor {
    fn new(
        period: u64,
        found: &Foreign,
        points: Vec<(IntroPointDesc, bool)>,
        now: Instant,
    ) -> FetchedDescriptor {
        FetchedDescriptor {
            period,
            revision: found.revision,
            points,
            congestion_control: found.congestion_control,
            read_at: now,
        }
    }
}

#[cfg(test)]
mod tests;
