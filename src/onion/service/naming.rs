//! Which points the descriptors name: the roles of the instances, and the points that wait.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Instant;

use tokio::sync::watch;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::{Seat, Service};
use crate::onion::guest::Guest;
use crate::onion::intro::PointKeys;
use crate::onion::role::Role;
use crate::onion::status::Engine;

/// Keys of points that are up and that no descriptor has named. No client knows such a point: what
/// comes through it is made by its relay, or by an attacker who reads this process or
/// another node's.
#[derive(Debug, Default)]
pub(super) struct Unnamed(Mutex<Vec<Weak<PointKeys>>>);

impl Service {
    /// Whether clients find the points of a seat. Where there are no points that they could find,
    /// they find those of a standby.
    pub(super) fn is_named(&self, seat: &Seat) -> bool {
        seat.role() == Role::Named && self.is_named_here() || !self.has_named()
    }

    /// Whether there are points that the descriptors shall name.
    fn has_named(&self) -> bool {
        self.hands().iter().any(|hand| hand.share > 0 && !hand.points.is_empty())
    }

    /// Something about a guest has changed: wake the publisher, if clients find its points.
    pub(super) fn note_guest(&self, guest: &Guest) {
        if guest.is_named() || !self.has_named() {
            self.points_changed.notify_one();
        }
    }

    /// Whether clients find the instances on this machine: the descriptors shall name them, or no
    /// other node has points.
    pub fn is_found_here(&self) -> bool {
        let is_found = |guest: &Arc<Guest>| {
            guest.is_named() && !guest.leaves() && guest.percent() > 0 && !guest.points().is_empty()
        };
        self.is_named_here() || !self.guests().iter().any(is_found)
    }

    /// Whether the descriptors shall name the instances on this machine: another node may stand by.
    pub fn is_named_here(&self) -> bool {
        self.named_here.load(Ordering::Relaxed)
    }

    /// See [`Self::is_named_here`].
    pub fn set_named_here(&self, named: bool) {
        if self.named_here.swap(named, Ordering::Relaxed) != named {
            self.points_changed.notify_one();
        }
    }

    /// Whether the descriptors shall name a guest. Daemons are on this machine.
    pub fn names_guest(&self, guest: &Guest) -> bool {
        guest.is_named() && (self.is_named_here() || guest.config.engine != Engine::Ctor)
    }

    /// Whether the descriptors shall name the machine of the instance with this number; `false`
    /// for an instance that is gone.
    pub fn names_machine_of(&self, instance: usize) -> bool {
        match self.guests().iter().find(|guest| guest.number == instance) {
            Some(guest) => self.names_guest(guest),
            None => self.is_named_here() && self.seat(instance).is_some(),
        }
    }

    /// Replace each point of this process that a descriptor has named by a fresh one. The old
    /// points answer until `grace_ends`.
    pub fn retire_points(&self, grace_ends: Instant) {
        self.grace_ends.send_replace(grace_ends);
    }

    /// Whether this machine is out of the descriptors, and its retired points still answer.
    pub fn is_in_grace(&self, now: Instant) -> bool {
        !self.is_named_here() && now < *self.grace_ends.borrow()
    }

    /// Changes at each later call of [`Self::retire_points`].
    pub(in crate::onion) fn retirements(&self) -> watch::Receiver<Instant> {
        self.grace_ends.subscribe()
    }

    /// Set whether the descriptors shall name an instance that is not in this process.
    pub fn set_guest_named(&self, guest: &Guest, named: bool) {
        if guest.set_named(named) {
            self.points_changed.notify_one();
        }
    }

    /// Give seats other roles, all at once: the next descriptor has all changes or none. For the
    /// control core alone.
    pub fn set_roles(&self, roles: &[(Arc<Seat>, Role)]) {
        for (seat, role) in roles {
            seat.role.send_replace(*role);
            if *role == Role::Closed {
                seat.forget_points();
            }
        }
        let is_news = |(_, role): &(Arc<Seat>, Role)| matches!(role, Role::Named | Role::Replaced);
        if roles.iter().any(is_news) && self.is_found_here() {
            self.points_changed.notify_one();
        }
    }

    /// A point is up.
    pub(in crate::onion) fn note_unnamed(&self, keys: &Arc<PointKeys>) {
        if !keys.is_named() {
            let mut unnamed = self.unnamed.0.lock().unwrap_or_else(PoisonError::into_inner);
            unnamed.retain(|one| one.strong_count() > 0 && !one.ptr_eq(&Arc::downgrade(keys)));
            unnamed.push(Arc::downgrade(keys));
        }
    }

    /// A descriptor is about to name these points.
    pub(in crate::onion) fn note_named<'a>(
        &self,
        points: impl Iterator<Item = &'a IntroPointDesc> + Clone,
    ) {
        let mut unnamed = self.unnamed.0.lock().unwrap_or_else(PoisonError::into_inner);
        unnamed.retain(|one| {
            let Some(keys) = one.upgrade() else { return false };
            let name = keys.session_id();
            if points.clone().any(|point| *point.ipt_sid_key() == name) {
                keys.set_named();
            }
            !keys.is_named()
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt as _;
    use tor_linkspec::OwnedCircTarget;
    use tor_netdir::testnet::construct_netdir;

    use crate::onion::descriptor::tests::point;
    use crate::onion::intro::{PointKeys, describe};
    use crate::onion::role::Role;
    use crate::onion::service::tests::service;

    #[test]
    fn the_publisher_hears_of_what_clients_find_and_of_nothing_else() {
        let service = service(3);
        let seats = service.seats();
        let is_told = || service.points_changed().now_or_never().is_some();
        let shares = || service.hands().iter().map(|hand| hand.share).collect::<Vec<_>>();
        service.set_roles(&[(Arc::clone(&seats[2]), Role::Standby)]);
        service.set_points(&seats[2], vec![point(2)]);
        assert!(is_told(), "there is no other point");
        service.set_points(&seats[0], vec![point(0)]);
        service.set_points(&seats[1], vec![point(1)]);
        assert!(is_told());
        assert_eq!(shares(), [100, 100, 0]);
        service.set_points(&seats[2], vec![point(3)]);
        assert!(service.set_given_up(&seats[2], Some("why")) && !is_told());
        assert!(service.set_given_up(&seats[2], None) && !is_told());

        let swap = [(Arc::clone(&seats[2]), Role::Named), (Arc::clone(&seats[0]), Role::Replaced)];
        service.set_roles(&swap);
        assert!(is_told());
        assert_eq!(shares(), [0, 100, 100]);
        assert_eq!(seats[0].points().len(), 1, "clients with an older descriptor come to it");
        service.set_roles(&[(Arc::clone(&seats[0]), Role::Closed)]);
        service.set_points(&seats[0], vec![point(0)]);
        assert!(seats[0].points().is_empty() && !is_told());
        assert!(service.has_points_everywhere());
    }

    #[test]
    fn a_machine_lacks_points_until_four_of_five_are_up() {
        let service = service(2);
        let lacks = |seat: usize, points: std::ops::Range<u8>| {
            service.set_points(&service.seats()[seat], points.map(point).collect());
            service.own_points().lacks_points
        };
        assert_eq!([lacks(0, 0..3), lacks(1, 3..4), lacks(1, 3..5)], [true, true, false]);
    }

    #[test]
    fn a_point_is_unnamed_until_a_descriptor_is_about_to_name_it() {
        let netdir = construct_netdir().unwrap_if_sufficient();
        let netdir = netdir.unwrap_or_else(|_| panic!("it has all it needs"));
        let relay = netdir.relays().next().expect("it has relays");
        let relay = OwnedCircTarget::from_circ_target(&relay);
        let (service, keys) = (service(1), [PointKeys::generate(), PointKeys::generate()]);
        keys.iter().for_each(|keys| service.note_unnamed(keys));
        let named = describe(&relay, &keys[1]).expect("a relay has an address");
        service.note_named([&named].into_iter());
        assert_eq!([keys[0].is_named(), keys[1].is_named()], [false, true]);
        // One that comes back with its keys stays named.
        service.note_unnamed(&keys[1]);
        assert!(keys[1].is_named());
    }
}
