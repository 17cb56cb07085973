//! Decides which introduction points a service sets up first: the *essential* points. There are as
//! many essential points as fit into one descriptor.
//!
//! Setting up all points can take minutes while circuit builds are rate-limited: each point can
//! then take 1.4 s, and 127 instances have 381 points. The essential points are enough to keep all
//! cores busy, because an instance without points still serves clients that other instances pass to
//! it.

use std::sync::Arc;

use rustbalance_types::role::Role;

use super::{InstanceTable, LocalInstance};

impl InstanceTable {
    /// Returns the local instances that should have points. Published instances (`Role::Published`)
    /// come first.
    fn instances_by_priority(&self) -> Vec<Arc<LocalInstance>> {
        let mut locals = self.local_instances().to_vec();
        locals.retain(|local| !local.is_draining() && local.role() != Role::Closed);
        locals.sort_by_key(|local| (local.role() != Role::Published, local.number()));
        locals
    }

    /// Whether a point of `local` is essential; `slot` is the point's index within the instance.
    /// The essential points are the first point of each instance, then the second of each, and so
    /// on, until a descriptor is full.
    pub(crate) fn is_essential(&self, local: &LocalInstance, slot: usize) -> bool {
        let locals = self.instances_by_priority();
        let rank = locals.iter().position(|other| other.number() == local.number());
        rank.is_some_and(|rank| slot * locals.len() + rank < self.points_max)
    }

    /// Whether every instance has a point, as in [`Self::has_points_everywhere`], but ignoring the
    /// local instances that get no essential point.
    pub fn has_essential_points(&self) -> bool {
        let mut locals = self.instances_by_priority();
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
            let locals = service.table.local_instances();
            let of = |local| (0..3).filter(|slot| service.table.is_essential(local, *slot)).count();
            let essential: Vec<usize> = locals.iter().map(|local| of(local.as_ref())).collect();
            assert_eq!(essential.iter().sum::<usize>(), points, "{instances}");
            assert!(essential[..with_points].iter().all(|count| *count > 0), "{essential:?}");
            for (number, local) in (0..).zip(&locals[..with_points]) {
                assert!(!service.table.has_essential_points(), "{instances}: {number}");
                service.table.set_points(local, vec![point(number)]);
            }
            assert!(service.table.has_essential_points(), "{instances}");
            assert_eq!(service.table.has_points_everywhere(), instances == with_points);
        }
    }
}
