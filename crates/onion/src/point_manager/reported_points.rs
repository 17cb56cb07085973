//! Reports an instance's established introduction points to the service's instance table, from
//! which descriptors are built. Only reported points can be published. An instance has a fixed
//! number of *slots*, and each slot has at most one point.

use std::sync::Arc;

use rustbalance_types::sync::Mutex;
use tor_hscrypto::pk::HsIntroPtSessionIdKey;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use crate::descriptor::point_id;
use crate::instance_table::{InstanceTable, LocalInstance};

/// The points that one instance has reported to the table.
pub(super) struct ReportedPoints {
    table: Arc<InstanceTable>,
    /// The instance's entry in `table`.
    local: Arc<LocalInstance>,
    /// The established point of each slot.
    established: Mutex<Vec<Option<IntroPointDesc>>>,
}

impl ReportedPoints {
    pub(super) fn new(
        table: &Arc<InstanceTable>,
        local: &Arc<LocalInstance>,
        slots: usize,
    ) -> ReportedPoints {
        let established = Mutex::new(vec![None; slots]);
        ReportedPoints { table: Arc::clone(table), local: Arc::clone(local), established }
    }

    /// Sets or clears the point of a slot, and updates the table if that is a change.
    pub(super) fn set_point(&self, slot: usize, point: Option<IntroPointDesc>) {
        let points = {
            let mut established = self.established.lock();
            if established[slot].as_ref().map(point_id) == point.as_ref().map(point_id) {
                return;
            }
            established[slot] = point;
            established.iter().flatten().cloned().collect()
        };
        self.table.set_points(&self.local, points);
    }

    /// Takes a slot's point out of the descriptor, unless clients can still use it. `still_answers`
    /// decides that from the point's authentication key.
    pub(super) fn withdraw(
        &self,
        slot: usize,
        still_answers: impl FnOnce(&HsIntroPtSessionIdKey) -> bool,
    ) {
        let point = self.established.lock()[slot].clone();
        if point.is_some_and(|point| !still_answers(point.ipt_sid_key())) {
            self.set_point(slot, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt as _;

    use super::ReportedPoints;
    use crate::Service;
    use crate::descriptor::point_id;
    use crate::descriptor::tests::point;
    use crate::service::tests::service;

    /// Whether the publisher has been woken since the last call.
    fn is_woken(service: &Service) -> bool {
        service.table.points_changed().now_or_never().is_some()
    }

    #[test]
    fn the_publisher_hears_of_what_is_news_and_of_every_slot_that_is_up() {
        let service = service(1);
        let local = Arc::clone(&service.table.local_instances()[0]);
        let reported = ReportedPoints::new(&service.table, &local, 3);
        let names = || local.points().iter().map(point_id).collect::<Vec<_>>();
        let (first, second) = (point(1), point(2));
        reported.set_point(2, None);
        assert!(!is_woken(&service), "nothing was up");
        reported.set_point(2, Some(second.clone()));
        assert!(is_woken(&service));
        reported.set_point(0, Some(first.clone()));
        assert!(is_woken(&service));
        assert_eq!(names(), [point_id(&first), point_id(&second)]);
        reported.set_point(0, Some(first.clone()));
        assert!(!is_woken(&service), "it is back with the same keys");
        let other = point(3);
        reported.set_point(0, Some(other.clone()));
        assert!(is_woken(&service));
        assert_eq!(names(), [point_id(&other), point_id(&second)]);
    }

    #[test]
    fn a_point_leaves_the_descriptor_unless_it_still_answers() {
        let service = service(1);
        let local = Arc::clone(&service.table.local_instances()[0]);
        let reported = ReportedPoints::new(&service.table, &local, 2);
        let old = point(1);
        reported.withdraw(0, |_| panic!("there is nothing to ask about"));
        reported.set_point(0, Some(old.clone()));
        assert!(is_woken(&service));
        reported.withdraw(0, |name| name == old.ipt_sid_key());
        assert!(!is_woken(&service));
        assert_eq!(local.points().len(), 1);
        reported.withdraw(0, |_| false);
        assert!(is_woken(&service));
        assert!(local.points().is_empty());
    }
}
