//! Sends this member's published introduction points to the holders of a grant, and passes the
//! other members' points and reports to [`crate::point_closing`]. The points are never stored, and
//! never enter the Raft log.
//!
//! The control core polls and closes; the cluster's thread sends and receives.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rustbalance_types::clock;
use rustbalance_types::secret::SecretText;

use super::Member;
use crate::command::MemberId;
use crate::limits::SERVICES_MAX;
use crate::point_closing::store::{AddressPoints, SharingService};
use crate::point_closing::{ClosingRole, ClosingView, PeerPresence, SharedPoint};
use crate::protocol::shared_points::{ClosingReport, PointOnWire, SharingOnWire};
use crate::protocol::{ServedOnWire, Unable};

/// One member's reports, by onion address.
pub(super) type ClosingReports = BTreeMap<String, ClosingReport>;

/// The message that is due to one member about one onion address. A change makes it due again.
#[derive(PartialEq)]
pub(crate) struct OutgoingSharing {
    report: ClosingReport,
    /// The number of the receiver's request, if it holds a grant.
    granted_request: Option<u32>,
    points: Arc<[SharedPoint]>,
}

impl OutgoingSharing {
    pub(crate) fn for_wire(&self) -> SharingOnWire {
        let for_wire = |point: &SharedPoint| {
            let left = point.expires.saturating_duration_since(clock::now());
            PointOnWire {
                id: point.id,
                text: SecretText::new(point.text.expose().to_owned()),
                seconds_left: u32::try_from(left.as_secs()).unwrap_or(u32::MAX),
            }
        };
        let points = self.granted_request.map(|_| self.points.iter().map(for_wire).collect());
        SharingOnWire { report: self.report.clone(), points }
    }
}

impl Member {
    /// Sets the points that this member shares, and decides whose points it closes. Call it at
    /// every poll, with all services.
    pub fn share_points(&self, services: Vec<SharingService>) {
        self.shared_points.poll(services, |onion, role| self.closing_view(onion, role));
    }

    /// Returns the message for member `id` about each onion address.
    pub(crate) fn sharing_for(&self, id: MemberId) -> BTreeMap<String, OutgoingSharing> {
        let granted = self.granted_onions(id).unwrap_or_default();
        let reports = self.closing_reports.lock().get(&id).cloned().unwrap_or_default();
        let outgoing = |(onion, address): (&String, &AddressPoints)| {
            let request = reports.get(onion).and_then(|report| report.request);
            let outgoing = OutgoingSharing {
                report: address.of_peers.report().clone(),
                granted_request: request.filter(|_| granted.contains(onion)),
                points: Arc::clone(&address.own),
            };
            (onion.clone(), outgoing)
        };
        self.shared_points.0.lock().iter().map(outgoing).collect()
    }

    /// Takes the reports and the points out of the `services` that member `id` has sent.
    pub(crate) fn note_sharing(&self, id: MemberId, services: &mut [ServedOnWire]) {
        let now = clock::now();
        let from_wire = |PointOnWire { id, text, seconds_left }| SharedPoint {
            id,
            text: Arc::new(text),
            expires: now + Duration::from_secs(seconds_left.into()),
        };
        let state = self.current();
        let mut reports = BTreeMap::new();
        for ServedOnWire { served, sharing, .. } in services.iter_mut().take(SERVICES_MAX) {
            let Some(SharingOnWire { report, points }) = sharing.take() else { continue };
            reports.insert(served.onion.clone(), report);
            if let Some(points) = points
                && let Some(owner) = state.members().get(&id)
                && let Some(address) = self.shared_points.0.lock().get_mut(&served.onion)
            {
                let points = points.into_iter().map(from_wire).collect();
                address.of_peers.set_points(owner.machine, points, now);
            }
        }
        self.set_member_entry(&self.closing_reports, id, reports);
    }

    /// Returns the onion addresses for which member `id` holds a grant. A link may go to any
    /// address of the member, so the member must have only the address in the grant.
    fn granted_onions(&self, id: MemberId) -> Option<BTreeSet<String>> {
        let state = self.current();
        let member = state.members().get(&id)?;
        let [address] = &member.addresses[..] else { return None };
        Some(self.host_services.vault()?.granted_onions(member.machine, address.parse().ok()?))
    }

    fn closing_view(&self, onion: &str, role: ClosingRole) -> ClosingView {
        let me = self.machine();
        let live = self.live_reports();
        let last_reports = self.recent_reports(Duration::MAX);
        let mut view = ClosingView {
            me,
            role,
            machines: Some(self.known_machines().len()),
            peers: BTreeMap::new(),
            accepted: BTreeSet::new(),
        };
        // Of two members on one machine, the later one counts.
        for (id, member) in self.current().members() {
            let is_live = *id == self.id() || live.contains_key(id);
            if is_live {
                view.accepted.extend(self.accepted_points(*id).get(onion).into_iter().flatten());
            }
            if member.machine != me {
                let reports = self.closing_reports.lock().get(id).filter(|_| is_live).cloned();
                let unable = last_reports.get(id).and_then(|report| report.cannot_publish);
                let peer = PeerPresence {
                    silence: self.silence(*id),
                    is_leaving: unable == Some(Unable::Leaves),
                    is_offline: is_live && unable == Some(Unable::Offline),
                    report: reports.and_then(|reports| reports.get(onion).cloned()),
                };
                view.peers.insert(member.machine, peer);
            }
        }
        view
    }
}
