//! The *essential* points, which a service sets up first: as many as fit into one descriptor.
//!
//! Every instance serves the clients that other instances hand to it, so these points can keep
//! all cores busy. The order matters while circuit builds are rate-limited: in an upgrade a point
//! takes 1.4 s, and 127 instances have 381 points.

use std::sync::Arc;

use rustbalance_types::role::Role;

use super::{InstanceTable, LocalInstance};

impl InstanceTable {
    /// Returns the local instances that should have points, published instances first.
    fn instances_by_need(&self) -> Vec<Arc<LocalInstance>> {
        let mut locals = self.local_instances().to_vec();
        locals.retain(|local| !local.is_draining() && local.role() != Role::Closed);
        locals.sort_by_key(|local| (local.role() != Role::Named, local.number()));
        locals
    }

    /// Whether the instance's point with the index `slot` is essential. The first point of each
    /// instance is taken, then the second of each, and so on, until a descriptor is full.
    pub(crate) fn is_essential(&self, local: &LocalInstance, slot: usize) -> bool {
        let locals = self.instances_by_need();
        let rank = locals.iter().position(|other| other.number() == local.number());
        rank.is_some_and(|rank| slot * locals.len() + rank < self.points_max)
    }

    /// Like [`Self::has_points_everywhere`], but ignores the instances without an essential point.
    pub fn has_essential_points(&self) -> bool {
        let mut locals = self.instances_by_need();
        locals.truncate(self.points_max);
        self.has_points_at(&locals)
    }
}

#[cfg(test)]
mod tests {
    use crate::descriptor::tests::point;
    use crate::service::tests::service;

    #[test]
    fn one_descriptor_of_points_is_essential_however_many_instances_there_are() {
        for (instances, with_points, points) in [(1, 1, 3), (5, 5, 15), (8, 8, 20), (127, 20, 20)] {
            let service = service(instances);
            let locals = service.local_instances();
            let of = |local| (0..3).filter(|slot| service.is_essential(local, *slot)).count();
            let essential: Vec<usize> = locals.iter().map(|local| of(local.as_ref())).collect();
            assert_eq!(essential.iter().sum::<usize>(), points, "{instances}");
            assert!(essential[..with_points].iter().all(|count| *count > 0), "{essential:?}");
            for (number, local) in (0..).zip(&locals[..with_points]) {
                assert!(!service.has_essential_points(), "{instances}: {number}");
                service.set_points(local, vec![point(number)]);
            }
            assert!(service.has_essential_points(), "{instances}");
            assert_eq!(service.has_points_everywhere(), instances == with_points);
        }
    }
}
