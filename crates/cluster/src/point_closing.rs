//! Decides when this member closes the introduction points of another machine, their *owner*.
//! `SharedPoints` keeps one `PointClosing` for each onion address. This module does no I/O.
//!
//! The relays of a machine without power go on acknowledging introductions, so its clients never
//! fetch the new descriptor. Each owner therefore shares the keys that close its published points.
//!
//! ```text
//!             silent for 10 s            a majority reports the same, HSDirs have replaced its
//!   present -----------------> absent    points, and no machine with a lower key offers
//!      ^                         |  +------------------------------------------------> closing
//!      +------- heard again -----+--------------------------------------------------------+
//! ```
//!
//! An owner that has reported for 10 s that it reaches no relay is absent too, and its own word
//! replaces the majority. A side whose own descriptor the HSDirs have needs no majority either: its
//! partition probe has *confirmed* the absence. A side that may be unable to serve closes nothing.

pub mod store;
#[cfg(test)]
mod tests;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustbalance_types::secret::SecretText;

use crate::command::Name32;
use crate::limits;
use crate::protocol::shared_points::ClosingReport;

const ABSENCE: Duration = Duration::from_secs(limits::CLOSING_ABSENCE_SECONDS);
const LEAVING_ABSENCE: Duration = Duration::from_secs(limits::CLOSING_LEAVING_SECONDS);
const WITHDRAWN: Duration = Duration::from_secs(limits::CLOSING_WITHDRAWN_SECONDS);
const POINTS_SILENCE: Duration = Duration::from_millis(limits::CLUSTER_POINTS_SILENCE_MS);
const REPEAT: Duration = Duration::from_secs(limits::CLOSING_REPEAT_SECONDS);

/// An introduction point that is or was published, as its owner shares it.
#[derive(Clone, Debug)]
pub struct SharedPoint {
    /// The first four bytes of the point's public key.
    pub id: u32,
    /// The point's authentication key and relay. Only the crate `onion` parses the text.
    pub text: Arc<SecretText>,
    /// The time from which no descriptor lists the point.
    pub expires: Instant,
}

impl PartialEq for SharedPoint {
    fn eq(&self, other: &SharedPoint) -> bool {
        self.id == other.id && self.expires == other.expires
    }
}

/// The part that this member can take in closing the points of one onion address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClosingRole {
    /// The service's keys are locked: the member keeps no points, and only reports absences.
    Locked,
    /// The member keeps the points, but no member that it hears is sure to serve.
    Unable,
    /// The member keeps the points, but is not published or cannot reach Tor.
    Unpublished,
    /// The member offers to close points.
    Published,
}

/// This member's knowledge of another member.
#[derive(Default)]
pub(crate) struct PeerPresence {
    /// The time since the member was last heard, if it ever was.
    pub(crate) silence: Option<Duration>,
    /// Whether the member's last report has announced an upgrade or a stop.
    pub(crate) is_leaving: bool,
    /// Whether the member answers, and reports that it cannot reach Tor.
    pub(crate) is_offline: bool,
    /// The member's report; `None` if the member is silent, or has sent none yet.
    pub(crate) report: Option<ClosingReport>,
}

/// The input of [`PointClosing::poll`].
pub(crate) struct ClosingView {
    pub(crate) me: Name32,
    pub(crate) role: ClosingRole,
    /// The number of the cluster's machines; `None` in rediscovery, where no members are known.
    pub(crate) machines: Option<usize>,
    /// The other members, by machine.
    pub(crate) peers: BTreeMap<Name32, PeerPresence>,
    /// The IDs of the points that HSDirs have accepted from a member that still answers. Empty
    /// during an upload.
    pub(crate) accepted: BTreeSet<u32>,
}

/// The other machines' points of one onion address.
#[derive(Default)]
pub(crate) struct PointClosing {
    owners: BTreeMap<Name32, OwnerRecord>,
    report: ClosingReport,
}

struct OwnerRecord {
    heard_at: Instant,
    offline_since: Option<Instant>,
    /// The points in the order in which they are closed.
    points: Vec<SharedPoint>,
    /// When the owner ceased to share some of `points`. Their relays may not know of their end.
    withdrawn_at: BTreeMap<u32, Instant>,
    /// The points that the owner had when it left the cluster. They count as withdrawn once its
    /// next process shares points, since that process may have given them up without reaching Tor.
    left_behind: Vec<SharedPoint>,
    /// The points that were closed within [`REPEAT`], in any absence.
    closed_at: BTreeMap<u32, Instant>,
    absence: Option<Absence>,
}

#[derive(Default)]
struct Absence {
    /// Whether HSDirs have accepted descriptors without the owner's points.
    is_replaced: bool,
    /// Whether this member's partition probe has found that clients no longer get to the owner.
    is_confirmed: bool,
    /// Whether this member closes the points.
    is_closing: bool,
    /// The points that any member has closed.
    closed: BTreeSet<u32>,
    /// The points for which this member is building a circuit.
    under_way: BTreeSet<u32>,
    /// The times of this member's failed attempts, by point.
    failures: BTreeMap<u32, Vec<Instant>>,
}

impl PointClosing {
    /// Replaces the points of `owner`. Ignores them while the keys are locked.
    pub(crate) fn set_points(&mut self, owner: Name32, mut points: Vec<SharedPoint>, now: Instant) {
        if self.report.request.is_some() {
            points.retain(|point| point.text.expose().len() <= limits::CLUSTER_TEXT_BYTES_MAX);
            let record = self.owners.entry(owner).or_insert_with(|| OwnerRecord::new(now));
            record.set_points(points, now);
        }
    }

    /// Updates the absences, and decides whose points this member closes.
    pub(crate) fn poll(&mut self, view: &ClosingView, now: Instant) {
        let is_open = view.role != ClosingRole::Locked;
        let request = is_open.then(|| self.report.request.unwrap_or_else(rand::random));
        self.report = ClosingReport { request, ..ClosingReport::default() };
        for machine in view.peers.keys() {
            self.owners.entry(*machine).or_insert_with(|| OwnerRecord::new(now));
        }
        // A dead machine may be evicted, or the cluster lost, before its points are closed.
        self.owners.retain(|machine, owner| {
            view.peers.contains_key(machine)
                || now < owner.heard_at + REPEAT
                || owner.remaining().next().is_some()
        });
        for (machine, owner) in &mut self.owners {
            for points in [&mut owner.points, &mut owner.left_behind] {
                points.retain(|point| is_open && now < point.expires);
            }
            owner.closed_at.retain(|_, closed_at| now < *closed_at + REPEAT);
            owner.follow_presence(*machine, view, now);
            owner.forget_withdrawn(now);
            let reports = view.peers.values().filter_map(|peer| peer.report.as_ref());
            for closed in reports.filter_map(|report| report.closed.get(machine)) {
                owner.note_closed_by_peer(closed, now);
            }
            owner.decide(*machine, view);
            if view.role == ClosingRole::Published && owner.remaining().next().is_some() {
                self.report.offers.insert(*machine);
            }
            if owner.absence.is_some() {
                self.report.absent.insert(*machine);
            }
            // Reports end well before the records do, so that no report renews a record.
            for (id, _) in owner.closed_at.iter().filter(|(_, at)| now < **at + REPEAT / 2) {
                self.report.closed.entry(*machine).or_default().insert(*id);
            }
        }
    }

    /// Confirms the absences that have begun.
    pub(crate) fn confirm_absences(&mut self) {
        for absence in self.owners.values_mut().filter_map(|owner| owner.absence.as_mut()) {
            absence.is_confirmed = true;
        }
    }

    /// Returns the owner and the text of the point with this ID, if that owner is absent.
    pub(crate) fn text(&self, id: u32) -> Option<(Name32, Arc<SecretText>)> {
        let mut absent = self.owners.iter().filter(|(_, owner)| owner.absence.is_some());
        absent.find_map(|(machine, owner)| {
            let point = owner.points.iter().find(|point| point.id == id)?;
            Some((*machine, Arc::clone(&point.text)))
        })
    }

    /// Whether the point with this ID is that of an owner which still answers.
    pub(crate) fn has_present_owner(&self, id: u32, now: Instant) -> bool {
        let is_present =
            |owner: &&OwnerRecord| owner.absence.is_none() && now < owner.heard_at + POINTS_SILENCE;
        self.owners
            .values()
            .filter(is_present)
            .flat_map(|owner| &owner.points)
            .any(|point| point.id == id)
    }

    /// Returns the report for the other members, as of the last poll.
    pub(crate) fn report(&self) -> &ClosingReport {
        &self.report
    }

    /// Whether this member may close the points of `owner` now.
    pub(crate) fn is_closing(&self, owner: Name32) -> bool {
        self.owners.get(&owner).is_some_and(OwnerRecord::is_closing)
    }

    /// Returns the number of points that this member still has to close.
    pub(crate) fn remaining(&self) -> usize {
        let closing = self.owners.values().filter(|owner| owner.is_closing());
        closing.map(|owner| owner.remaining().count()).sum()
    }

    /// Begins an attempt for the next point that is due, and returns the point with its owner.
    pub(crate) fn begin(&mut self, now: Instant) -> Option<(Name32, SharedPoint)> {
        self.owners.iter_mut().find_map(|(machine, owner)| {
            let absence = owner.absence.as_ref().filter(|absence| absence.is_closing)?;
            let point = owner.remaining().find(|point| absence.is_due(point.id, now))?.clone();
            owner.absence.as_mut()?.under_way.insert(point.id);
            Some((*machine, point))
        })
    }

    /// Records the end of an attempt.
    pub(crate) fn finish(&mut self, owner: Name32, id: u32, is_closed: bool, now: Instant) {
        let Some(owner) = self.owners.get_mut(&owner) else { return };
        if is_closed {
            owner.closed_at.insert(id, now);
        }
        let Some(absence) = &mut owner.absence else { return };
        absence.under_way.remove(&id);
        if is_closed {
            absence.closed.insert(id);
        } else {
            absence.failures.entry(id).or_default().push(now);
        }
    }
}

impl OwnerRecord {
    fn new(now: Instant) -> OwnerRecord {
        OwnerRecord {
            heard_at: now,
            offline_since: None,
            points: Vec::new(),
            withdrawn_at: BTreeMap::new(),
            left_behind: Vec::new(),
            closed_at: BTreeMap::new(),
            absence: None,
        }
    }

    fn set_points(&mut self, mut points: Vec<SharedPoint>, now: Instant) {
        let shared = BTreeSet::from_iter(points.iter().map(|point| point.id));
        let earlier = self.points.drain(..).chain(self.left_behind.drain(..));
        points.extend(earlier.filter(|point| !shared.contains(&point.id)));
        points.truncate(limits::SHARED_POINTS_PER_SERVICE_MAX);
        let withdrawn = points.iter().map(|point| point.id).filter(|id| !shared.contains(id));
        let since = |id| (id, self.withdrawn_at.get(&id).copied().unwrap_or(now));
        self.withdrawn_at = withdrawn.map(since).collect();
        self.points = points;
    }

    /// Drops the points that the owner has withdrawn a while ago, unless it is absent.
    fn forget_withdrawn(&mut self, now: Instant) {
        if self.absence.is_none() {
            let is_recent = |at: &Instant| now < *at + WITHDRAWN;
            self.points.retain(|point| self.withdrawn_at.get(&point.id).is_none_or(is_recent));
        }
    }

    /// Begins or ends the absence.
    fn follow_presence(&mut self, owner: Name32, view: &ClosingView, now: Instant) {
        let peer = view.peers.get(&owner);
        let has_left = peer.is_none() && view.machines.is_some();
        if let Some(heard_at) = peer.and_then(|peer| now.checked_sub(peer.silence?)) {
            self.heard_at = heard_at;
        }
        let silence = now.saturating_duration_since(self.heard_at);
        // An owner that leaves while it still answers hands its points over, or closes them itself.
        // Closing them too would lose the clients who come while this member holds a point.
        if has_left && silence < POINTS_SILENCE {
            self.left_behind.append(&mut self.points);
        }
        let is_offline = peer.is_some_and(|peer| peer.is_offline);
        self.offline_since = is_offline.then(|| self.offline_since.unwrap_or(now));
        let is_leaving = peer.is_some_and(|peer| peer.is_leaving);
        let silence_max = if is_leaving { LEAVING_ABSENCE } else { ABSENCE };
        if silence >= silence_max || self.offline_since.is_some_and(|at| now >= at + ABSENCE) {
            self.absence.get_or_insert_default();
        } else {
            self.absence = None;
        }
    }

    fn note_closed_by_peer(&mut self, closed: &BTreeSet<u32>, now: Instant) {
        for point in self.points.iter().filter(|point| closed.contains(&point.id)) {
            let Entry::Vacant(closed_at) = self.closed_at.entry(point.id) else { continue };
            closed_at.insert(now);
            if let Some(absence) = &mut self.absence {
                absence.closed.insert(point.id);
            }
        }
    }

    /// Decides whether this member closes the remaining points.
    fn decide(&mut self, owner: Name32, view: &ClosingView) {
        let Some(absence) = &mut self.absence else { return };
        let mut votes = 1;
        let mut is_first = view.role == ClosingRole::Published;
        for (machine, peer) in view.peers.iter().filter(|(machine, _)| **machine != owner) {
            let Some(report) = &peer.report else { continue };
            is_first &= view.me < *machine || !report.offers.contains(&owner);
            // A process reports only on machines that it has known as members.
            votes +=
                usize::from(report.absent.contains(&owner) || !view.peers.contains_key(&owner));
        }
        if !view.accepted.is_empty() {
            absence.is_replaced =
                !self.points.iter().any(|point| view.accepted.contains(&point.id));
        }
        let is_majority = view.machines.is_some_and(|machines| 2 * votes > machines);
        let is_agreed = is_majority || self.offline_since.is_some();
        absence.is_confirmed &= view.role != ClosingRole::Unable;
        absence.is_closing = absence.is_confirmed || (is_first && absence.is_replaced && is_agreed);
    }

    fn is_closing(&self) -> bool {
        self.absence.as_ref().is_some_and(|absence| absence.is_closing)
    }

    /// Returns the points that this member may still close.
    fn remaining(&self) -> impl Iterator<Item = &SharedPoint> {
        self.points.iter().filter(|point| {
            !self.closed_at.contains_key(&point.id)
                && self.absence.as_ref().is_none_or(|absence| !absence.is_settled(point.id))
        })
    }
}

impl Absence {
    fn failures(&self, id: u32) -> &[Instant] {
        self.failures.get(&id).map_or(&[], Vec::as_slice)
    }

    /// Whether a point is closed, or has used up its attempts.
    fn is_settled(&self, id: u32) -> bool {
        self.closed.contains(&id) || self.failures(id).len() >= limits::CLOSING_ATTEMPTS_MAX
    }

    /// Whether an attempt may begin. The back-off is a second, and doubles with each failure.
    fn is_due(&self, id: u32, now: Instant) -> bool {
        let failures = self.failures(id);
        let back_off = Duration::from_secs(1 << failures.len()) / 2;
        !self.under_way.contains(&id) && failures.last().is_none_or(|at| *at + back_off <= now)
    }
}

/// Returns a random pause between two of `points` closings. A relay may hold back a DESTROY that
/// closely follows another. Many points get shorter pauses, because their clients are waiting.
pub fn closing_gap(points: usize) -> Duration {
    let gap_ms = (limits::CLOSING_ALL_MS / points.max(1) as u64)
        .clamp(limits::CLOSING_GAP_MS_MIN, limits::CLOSING_GAP_MS_MAX);
    Duration::from_millis(rand::random_range(gap_ms / 2..=gap_ms))
}
