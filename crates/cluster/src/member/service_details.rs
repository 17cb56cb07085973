//! Keeps the details that each member reports beside its list of services.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustbalance_types::sync::Mutex;

use super::Member;
use crate::command::MemberId;
use crate::limits::CLUSTER_PORT_RANGES_MAX;
use crate::protections::ServiceProtections;
use crate::protocol::{AcceptedPointNames, ServicePorts};

impl Member {
    /// Returns the protections that member `id`, which may be this member, has reported last.
    pub fn protections(&self, id: MemberId) -> Arc<ServiceProtections> {
        self.protections.lock().get(&id).cloned().unwrap_or_default()
    }

    /// Records a member's protections. Returns whether they have changed.
    pub(crate) fn note_protections(&self, id: MemberId, protections: ServiceProtections) -> bool {
        self.set_member_entry(&self.protections, id, protections)
    }

    /// Returns the introduction points that HSDirs have accepted from member `id`, which may be
    /// this member.
    pub fn accepted_points(&self, id: MemberId) -> Arc<AcceptedPointNames> {
        self.accepted_points.lock().get(&id).cloned().unwrap_or_default()
    }

    /// Records a member's [`Member::accepted_points`]. Returns whether they have changed.
    pub(crate) fn note_accepted_points(&self, id: MemberId, names: AcceptedPointNames) -> bool {
        self.set_member_entry(&self.accepted_points, id, names)
    }

    /// Returns the ports of the configured services of member `id`, which may be this member.
    pub fn ports(&self, id: MemberId) -> Arc<ServicePorts> {
        self.ports.lock().get(&id).cloned().unwrap_or_default()
    }

    /// Records a member's [`Member::ports`]. Returns whether they have changed.
    pub(crate) fn note_ports(&self, id: MemberId, mut ports: ServicePorts) -> bool {
        for ranges in ports.values_mut() {
            ranges.sort_unstable();
            ranges.truncate(CLUSTER_PORT_RANGES_MAX);
        }
        self.set_member_entry(&self.ports, id, ports)
    }

    /// Sets a member's entry, and drops the entries of removed members. Returns whether the entry
    /// has changed.
    pub(super) fn set_member_entry<T: Default + PartialEq>(
        &self,
        entries: &Mutex<BTreeMap<MemberId, Arc<T>>>,
        id: MemberId,
        value: T,
    ) -> bool {
        let state = self.log.current();
        let mut entries = entries.lock();
        entries.retain(|id, _| !state.has_removed(*id));
        let value = Arc::new(value);
        entries.insert(id, Arc::clone(&value)).unwrap_or_default() != value
    }
}
