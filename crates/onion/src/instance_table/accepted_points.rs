//! Tracks which introduction points clients find at the HSDirs. The defence against floods (Hydra)
//! needs this: it closes a flooded point only after HSDirs have descriptors without that point.
//!
//! A point is *accepted* if it is in the latest descriptors that HSDirs have accepted. This process
//! reports the points of its own uploads, and the other nodes of a cluster report theirs.

use std::time::{Duration, Instant};

use rustbalance_types::clock;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::{InstanceTable, LocalInstance};
use crate::descriptor::short_point_id;
use crate::limits::DESCRIPTOR_LIFETIME_MINUTES;
use crate::status::Engine;

/// The accepted points, each as its short ID: the first four bytes of its key. A node's list is
/// empty while that node is uploading, or does not publish. Only the control core uses this.
#[derive(Debug, Default)]
pub(super) struct AcceptedPoints {
    /// The points that this process has published.
    own: Vec<u32>,
    /// The points that other nodes have published.
    of_peers: Vec<u32>,
    /// The latest non-empty value of `own` or `of_peers`, and when it was first reported. HSDirs
    /// keep those descriptors while an upload is under way, and when no node can publish.
    last: Option<(Vec<u32>, Instant)>,
    /// Whether another node waits for new descriptors, and then closes its points.
    is_peer_stopping: bool,
}

impl InstanceTable {
    /// Sets the short IDs of the accepted points that this process has published.
    pub(crate) fn set_accepted_points(&self, ids: Vec<u32>) {
        let mut lists = self.accepted.lock();
        if !ids.is_empty() && ids != lists.own {
            lists.last = Some((ids.clone(), clock::now()));
        }
        lists.own = ids;
    }

    /// Returns the accepted points of this process's publisher, for reporting to the other nodes.
    pub fn accepted_points(&self) -> Vec<u32> {
        self.accepted.lock().own.clone()
    }

    /// Set the accepted points that the other nodes report.
    pub fn set_accepted_points_of_peers(&self, ids: Vec<u32>) {
        let mut lists = self.accepted.lock();
        if !ids.is_empty() && ids != lists.of_peers {
            lists.last = Some((ids.clone(), clock::now()));
        }
        lists.of_peers = ids;
    }

    /// Records whether another node is about to stop.
    pub fn set_peer_stopping(&self, is_stopping: bool) {
        self.accepted.lock().is_peer_stopping = is_stopping;
    }

    pub(crate) fn is_peer_stopping(&self) -> bool {
        self.accepted.lock().is_peer_stopping
    }

    /// Whether clients find a working point: the most recently accepted descriptors have not
    /// expired, and list a point that an instance still has.
    pub fn do_hsdirs_list_a_point(&self, now: Instant) -> bool {
        let instances = self.instance_points();
        let current = Vec::from_iter(instances.iter().flat_map(|entry| short_ids(&entry.points)));
        let is_accepted = self.is_accepted();
        let lifetime = Duration::from_secs(60 * u64::from(DESCRIPTOR_LIFETIME_MINUTES));
        self.accepted.lock().last.as_ref().is_some_and(|(ids, accepted_at)| {
            (is_accepted || now < *accepted_at + lifetime)
                && ids.iter().any(|id| current.contains(id))
        })
    }

    /// Whether HSDirs have accepted the latest descriptors of a node that still publishes.
    pub(crate) fn is_accepted(&self) -> bool {
        let lists = self.accepted.lock();
        !lists.own.is_empty() || !lists.of_peers.is_empty()
    }

    /// Whether the most recently accepted descriptors list another node that serves every port.
    pub fn do_hsdirs_list_another_node(&self) -> bool {
        let mut others = Vec::new();
        for external in self.external_instances().iter() {
            if external.config.engine != Engine::Ctor
                && !external.leaves()
                && external.percent() == 100
            {
                others.extend(short_ids(&external.points()));
            }
        }
        let lists = self.accepted.lock();
        lists.last.as_ref().is_some_and(|(ids, _)| ids.iter().any(|id| others.contains(id)))
    }

    /// Whether HSDirs have descriptors without the points of this instance.
    pub fn have_hsdirs_dropped(&self, local: &LocalInstance) -> bool {
        self.have_hsdirs_replaced(&short_ids(&local.points()))
    }

    /// Whether HSDirs have descriptors without the points whose short IDs are in `ids`.
    ///
    /// If any local instance should be published (has a share), the accepted descriptors must also
    /// list a current point of such an instance. Otherwise they are outdated, and this returns
    /// `false`.
    pub(crate) fn have_hsdirs_replaced(&self, ids: &[u32]) -> bool {
        let mut with_share = self.instance_points();
        with_share.retain(|local| local.share > 0 && self.local_instance(local.instance).is_some());
        let current: Vec<u32> =
            with_share.iter().flat_map(|local| short_ids(&local.points)).collect();
        let is_accepted = self.is_accepted();
        let lists = self.accepted.lock();
        let is_listed = |id: &u32| lists.own.contains(id) || lists.of_peers.contains(id);
        is_accepted
            && !ids.iter().any(is_listed)
            && (current.iter().any(is_listed) || with_share.is_empty())
    }
}

fn short_ids(points: &[IntroPointDesc]) -> Vec<u32> {
    points.iter().map(|point| short_point_id(point.ipt_sid_key())).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;

    use crate::descriptor::short_point_id;
    use crate::descriptor::tests::point;
    use crate::instance_table::ExternalConfig;
    use crate::service::tests::service;
    use crate::status::Engine;

    /// A stopping node therefore closes its points without a wait for new descriptors.
    #[test]
    fn hsdirs_list_another_node_even_while_they_list_this_one_too() {
        let service = service(1);
        let points = [0, 1].map(point);
        let [own, theirs] = points.each_ref().map(|point| short_point_id(point.ipt_sid_key()));
        service.table.set_points(&service.table.local_instances()[0], vec![points[0].clone()]);
        let label = "node".to_owned();
        let config = ExternalConfig { engine: Engine::Node, label, address: None, weight: 1 };
        let other = service.table.add_external(config);
        service.table.set_external_points(&other, vec![points[1].clone()], None);
        let lists_other = |listed: &[u32]| {
            service.table.set_accepted_points(listed.to_vec());
            service.table.do_hsdirs_list_another_node()
        };
        let lists: [&[u32]; 3] = [&[own], &[own, theirs], &[theirs]];
        assert_eq!(lists.map(lists_other), [false, true, true]);
        service.table.set_external_percent(&other, 50);
        assert_eq!(lists.map(lists_other), [false; 3], "it does not serve every port");
        service.table.set_external_percent(&other, 100);
        service.table.set_external_leaves(&other, true);
        assert_eq!(lists.map(lists_other), [false; 3], "it stops as well");
    }

    #[test]
    fn hsdirs_list_a_point_after_its_publisher_has_gone_until_it_closes_or_they_drop_it() {
        let service = service(1);
        let local = &service.table.local_instances()[0];
        let after_hours = |hours: u64| clock::now() + Duration::from_secs(3600 * hours);
        let listed = point(0);
        service.table.set_points(local, vec![listed.clone()]);
        assert!(!service.table.do_hsdirs_list_a_point(after_hours(0)));
        service.table.set_accepted_points_of_peers(vec![short_point_id(listed.ipt_sid_key())]);
        service.table.set_accepted_points_of_peers(Vec::new());
        assert!(service.table.do_hsdirs_list_a_point(after_hours(2)));
        assert!(!service.table.do_hsdirs_list_a_point(after_hours(3)));
        service.table.set_points(local, vec![point(1)]);
        assert!(!service.table.do_hsdirs_list_a_point(after_hours(0)));
    }

    #[test]
    fn points_are_replaced_only_when_hsdirs_list_a_successor_and_none_of_them() {
        let service = service(1);
        let points = [0, 1, 2].map(point);
        let [old, new, foreign] =
            points.each_ref().map(|point| short_point_id(point.ipt_sid_key()));
        service.table.set_points(&service.table.local_instances()[0], vec![points[1].clone()]);
        let is_replaced = |listed: &[u32]| {
            service.table.set_accepted_points_of_peers(listed.to_vec());
            service.table.have_hsdirs_replaced(&[old])
        };
        let lists: [&[u32]; 5] = [&[], &[old], &[old, new], &[foreign], &[new, foreign]];
        assert_eq!(lists.map(is_replaced), [false, false, false, false, true]);
        service.table.set_selected_here(false);
        assert_eq!(lists.map(is_replaced), [false, false, false, true, true]);
        service.table.set_selected_here(true);
        service.table.set_given_up(&service.table.local_instances()[0], Some("overloaded"));
        assert_eq!(lists.map(is_replaced), [false, false, false, true, true]);
    }
}
