//! The service's part in instances that are not in this process.

use std::num::NonZeroU8;
use std::sync::{Arc, PoisonError};

use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::{Seat, Service};
use crate::limits;
use crate::onion::descriptor::{at_same_relay, point_name};
use crate::onion::guest::{Guest, GuestConfig};
use crate::onion::status::{Engine, GuestState};

/// What the instances on one machine serve.
#[derive(Clone, Debug, Default)]
pub struct OwnPoints {
    /// How many have points.
    pub instances: u16,
    /// How much of their share they get, in percent.
    pub percent: u8,
    /// Whether all of them do congestion control, with the consensus's `cc_sendme_inc`.
    pub congestion_control: bool,
    /// Whether too many of their points are still being set up for this machine to be drawn.
    pub lacks_points: bool,
    /// Their points.
    pub points: Vec<IntroPointDesc>,
}

impl Service {
    /// The instances that are not in this process, by number.
    pub fn guests(&self) -> Arc<[Arc<Guest>]> {
        Arc::clone(&self.guests.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Add an instance that is not in this process. It gets the smallest number that is free, from
    /// the first guest's on.
    pub fn add_guest(&self, config: GuestConfig) -> Arc<Guest> {
        let mut guests = self.guests.write().unwrap_or_else(PoisonError::into_inner);
        let is_free = |number: &usize| guests.iter().all(|one| one.number != *number);
        // There are more numbers than guests.
        let number = (self.first_guest..).find(is_free).unwrap_or(usize::MAX);
        let guest = Arc::new(Guest::new(number, config));
        let mut all = guests.to_vec();
        all.push(Arc::clone(&guest));
        all.sort_by_key(|one| one.number);
        *guests = all.into();
        guest
    }

    /// What the instances on this machine serve, for the publisher on another one.
    pub fn own_points(&self) -> OwnPoints {
        let seats = self.seats();
        let has_points = |seat: &&Arc<Seat>| !seat.points().is_empty();
        let has_share = seats.iter().filter(has_points).any(|seat| seat.has_share());
        // Without others, those that stand by are found.
        let serves = |seat: &&Arc<Seat>| match has_share {
            true => seat.has_share(),
            false => !seat.is_draining() && seat.given_up().is_none(),
        };
        let seats = seats.iter().filter(serves).map(|seat| seat.points());
        let guests = self.guests();
        let daemons = guests.iter().filter(|one| one.config.engine == Engine::Ctor);
        let daemons: Vec<_> = daemons.filter(|one| !one.leaves() && one.percent() > 0).collect();
        let mut all: Vec<_> = seats.chain(daemons.iter().map(|one| one.points())).collect();
        let each = usize::from(self.settings.intro_points_per_instance);
        let up: usize = all.iter().map(|points| points.len().min(each)).sum();
        let lacks_points = 100 * up < all.len() * each * limits::ROULETTE_POINTS_PERCENT_MIN;
        all.retain(|points| !points.is_empty());
        // Another node is about to publish them.
        if self.is_found_here() {
            self.note_named(all.iter().flat_map(|points| points.iter()));
        }
        OwnPoints {
            instances: u16::try_from(all.len()).unwrap_or(u16::MAX),
            percent: self.local_percent(),
            congestion_control: daemons.iter().all(|one| {
                let now = one.now();
                now.points.is_empty() || now.congestion_control.is_some()
            }),
            lacks_points,
            // One of each instance first: the last ones may be left out.
            points: (0..all.iter().map(|points| points.len()).max().unwrap_or(0))
                .flat_map(|at| all.iter().filter_map(move |points| points.get(at).cloned()))
                .collect(),
        }
    }

    /// Wait until an instance elsewhere has a point at this one's relay, and this one is to go.
    /// Of two nodes' points the one with the greater name goes; instances of other programs do not
    /// know of ours.
    pub(in crate::onion) async fn gives_way(&self, point: &IntroPointDesc) {
        let precedes = |guest: &Arc<Guest>| {
            let is_node = guest.config.engine == Engine::Node;
            guest.points().iter().any(|other| {
                at_same_relay(point, other) && (!is_node || point_name(other) < point_name(point))
            })
        };
        loop {
            // Made first, so that no change is missed.
            let changed = self.guests_changed.notified();
            if self.guests().iter().any(precedes) {
                return;
            }
            changed.await;
        }
    }

    /// Remove an instance that is not in this process: its points leave the descriptor.
    pub fn remove_guest(&self, guest: &Arc<Guest>) {
        let mut guests = self.guests.write().unwrap_or_else(PoisonError::into_inner);
        *guests = guests.iter().filter(|one| !Arc::ptr_eq(one, guest)).cloned().collect();
        drop(guests);
        self.note_guest(guest);
    }

    /// Set whether the others take over a guest's share, because it is to end. Its points stay
    /// until there are others in their place.
    pub fn set_guest_leaves(&self, guest: &Guest, leaves: bool) {
        if guest.set_leaves(leaves) {
            self.note_guest(guest);
        }
    }

    /// A guest's points were reported now, with the `cc_sendme_inc` of the congestion control that
    /// its descriptor offers. Wakes the publisher if anything has changed.
    pub fn set_guest_points(
        &self,
        guest: &Guest,
        points: Vec<IntroPointDesc>,
        congestion_control: Option<NonZeroU8>,
    ) {
        if guest.set_points(points, congestion_control) {
            self.guests_changed.notify_waiters();
            self.relays_today();
            self.note_guest(guest);
        }
    }

    /// Set a guest's state, and why it does not serve. The points of a failed guest leave the
    /// descriptor.
    pub fn set_guest_state(&self, guest: &Guest, state: GuestState, reason: Option<String>) {
        if guest.set_state(state, reason) {
            self.note_guest(guest);
        }
    }

    /// Set how much of its share of the points a guest gets, in percent.
    pub fn set_guest_percent(&self, guest: &Guest, percent: u8) {
        if guest.set_percent(percent) {
            self.note_guest(guest);
        }
    }
}
