//! The points that a service needs first: as many as one descriptor holds.
//!
//! Any instance serves the clients that another one hands to it, so these points are enough for all
//! cores. It matters where circuits are rationed: in an upgrade a point takes 1.4 s, and 127
//! instances have 381.

use std::sync::Arc;

use super::{Seat, Service};
use crate::onion::role::Role;

impl Service {
    /// The seats that shall have points; first those that descriptors name.
    fn seats_by_need(&self) -> Vec<Arc<Seat>> {
        let mut seats = self.seats().to_vec();
        seats.retain(|seat| !seat.is_draining() && seat.role() != Role::Closed);
        seats.sort_by_key(|seat| (seat.role() != Role::Named, seat.number()));
        seats
    }

    /// Whether the point in this slot of a seat is one of them: the first of each instance, then
    /// the second of each, and so on.
    pub(in crate::onion) fn is_essential(&self, seat: &Seat, slot: usize) -> bool {
        let seats = self.seats_by_need();
        let rank = seats.iter().position(|other| other.number() == seat.number());
        let points_max = usize::from(self.settings.intro_points_max);
        rank.is_some_and(|rank| slot * seats.len() + rank < points_max)
    }

    /// As [`Self::has_points_everywhere`], without the instances that have no essential point.
    #[cfg(any(test, feature = "admin"))]
    pub(crate) fn has_essential_points(&self) -> bool {
        let mut seats = self.seats_by_need();
        seats.truncate(usize::from(self.settings.intro_points_max));
        self.has_points_at(&seats)
    }
}

#[cfg(test)]
mod tests {
    use crate::onion::descriptor::tests::point;
    use crate::onion::service::tests::service;

    #[test]
    fn one_descriptor_of_points_is_essential_however_many_instances_there_are() {
        for (instances, with_points, points) in [(1, 1, 3), (5, 5, 15), (8, 8, 20), (127, 20, 20)] {
            let service = service(instances);
            let seats = service.seats();
            let of = |seat| (0..3).filter(|slot| service.is_essential(seat, *slot)).count();
            let essential: Vec<usize> = seats.iter().map(|seat| of(seat.as_ref())).collect();
            assert_eq!(essential.iter().sum::<usize>(), points, "{instances}");
            assert!(essential[..with_points].iter().all(|count| *count > 0), "{essential:?}");
            for (number, seat) in (0..).zip(&seats[..with_points]) {
                assert!(!service.has_essential_points(), "{instances}: {number}");
                service.set_points(seat, vec![point(number)]);
            }
            assert!(service.has_essential_points(), "{instances}");
            assert_eq!(service.has_points_everywhere(), instances == with_points);
        }
    }
}
