//! Tracks which introduction points clients find at the HSDirs. The defence against floods (Hydra)
//! needs this: it closes a flooded point only after HSDirs have descriptors without that point.
//!
//! A point is *accepted* if it is in the latest descriptors that HSDirs have accepted. This process
//! reports the points of its own uploads, and the other nodes of a cluster report theirs.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::{InstanceTable, LocalInstance};
use crate::descriptor::short_point_id;

/// The accepted points, each as its short ID: the first four bytes of its key. A node's list is
/// empty while that node is uploading, or does not publish. Only the control core uses this.
#[derive(Debug, Default)]
pub(super) struct AcceptedPoints(Mutex<AcceptedLists>);

#[derive(Debug, Default)]
struct AcceptedLists {
    /// The points that this process has published.
    own: Vec<u32>,
    /// The points that other nodes have published.
    of_peers: Vec<u32>,
}

impl AcceptedPoints {
    fn lock(&self) -> MutexGuard<'_, AcceptedLists> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl InstanceTable {
    /// Sets the short IDs of the accepted points that this process has published.
    pub(crate) fn set_accepted_points(&self, ids: Vec<u32>) {
        self.accepted.lock().own = ids;
    }

    /// Returns the accepted points of this process's publisher, for reporting to the other nodes.
    #[doc(hidden)]
    pub fn accepted_points(&self) -> Vec<u32> {
        self.accepted.lock().own.clone()
    }

    /// Set the accepted points that the other nodes report.
    #[doc(hidden)]
    pub fn set_accepted_points_of_peers(&self, ids: Vec<u32>) {
        self.accepted.lock().of_peers = ids;
    }

    /// Whether HSDirs have accepted the latest descriptors of a node that still publishes.
    pub(crate) fn is_accepted(&self) -> bool {
        let lists = self.accepted.lock();
        !lists.own.is_empty() || !lists.of_peers.is_empty()
    }

    /// Whether HSDirs have descriptors without the points of this instance.
    #[doc(hidden)]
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
    use crate::descriptor::short_point_id;
    use crate::descriptor::tests::point;
    use crate::service::tests::service;

    #[test]
    fn points_are_replaced_only_when_hsdirs_list_a_successor_and_none_of_them() {
        let service = service(1);
        let points = [0, 1, 2].map(point);
        let [old, new, foreign] =
            points.each_ref().map(|point| short_point_id(point.ipt_sid_key()));
        service.set_points(&service.local_instances()[0], vec![points[1].clone()]);
        let is_replaced = |listed: &[u32]| {
            service.set_accepted_points_of_peers(listed.to_vec());
            service.have_hsdirs_replaced(&[old])
        };
        let lists: [&[u32]; 5] = [&[], &[old], &[old, new], &[foreign], &[new, foreign]];
        assert_eq!(lists.map(is_replaced), [false, false, false, false, true]);
        service.set_named_here(false);
        assert_eq!(lists.map(is_replaced), [false, false, false, true, true]);
        service.set_named_here(true);
        service.set_given_up(&service.local_instances()[0], Some("overloaded"));
        assert_eq!(lists.map(is_replaced), [false, false, false, true, true]);
    }
}
