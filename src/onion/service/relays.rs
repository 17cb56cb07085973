//! Relays that have seen circuits of a service: those of its introduction points.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use tor_linkspec::RelayIds;

use super::Service;
use crate::limits;
use crate::onion::descriptor::relay_of;

/// The relays of one day.
#[derive(Debug, Default)]
pub(super) struct DailyRelays(Mutex<Day>);

/// See [`DailyRelays`].
#[derive(Debug, Default)]
struct Day {
    /// Which day it is (UTC), since 1970.
    number: u64,
    /// Its relays.
    seen: BTreeSet<RelayIds>,
    /// Those of them that had points when that was last looked at.
    now: BTreeSet<RelayIds>,
}

impl Service {
    /// Relays at which the service had an introduction point since midnight (UTC), or since this
    /// process was started: also those of other nodes, and points that no descriptor has named.
    pub fn relays_today(&self) -> usize {
        self.note_relays(SystemTime::now())
    }

    /// Take in where the points are now; how many relays it were on this day.
    pub(super) fn note_relays(&self, now: SystemTime) -> usize {
        let hands = self.hands();
        let points = hands.iter().flat_map(|hand| hand.points.iter());
        let present: BTreeSet<RelayIds> = points.filter_map(relay_of).collect();
        let since = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let number = since.as_secs() / (24 * 3600);
        let mut day = self.relays.0.lock().unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(&mut day.number, number) != number {
            // They had points until now.
            day.seen = std::mem::take(&mut day.now);
        }
        if day.seen.len() < limits::INTRODUCTION_RELAYS_MAX {
            day.seen.extend(present.iter().cloned());
        }
        day.now = present;
        day.seen.len()
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use tor_linkspec::OwnedCircTarget;
    use tor_netdir::testnet::construct_netdir;

    use crate::onion::intro::{PointKeys, describe};
    use crate::onion::service::tests::service;

    #[test]
    fn a_relay_counts_once_a_day_and_on_the_next_day_if_a_point_is_still_there() {
        let netdir = construct_netdir().unwrap_if_sufficient();
        let netdir = netdir.unwrap_or_else(|_| panic!("it has all it needs"));
        let relays: Vec<_> = netdir.relays().take(4).collect();
        let points = |at: &[usize]| {
            let relay = |at: &usize| OwnedCircTarget::from_circ_target(&relays[*at]);
            let point = |at| describe(&relay(at), &PointKeys::generate()).expect("it is a relay");
            at.iter().map(point).collect()
        };
        let service = service(2);
        let seats = service.seats();
        let change = |seat: usize, at: &[usize]| {
            service.set_points(&seats[seat], points(at));
            service.relays_today()
        };
        assert_eq!(service.relays_today(), 0);
        assert_eq!(change(0, &[0, 1]), 2);
        assert_eq!(change(1, &[1, 2]), 3);
        assert_eq!(change(0, &[3]), 4);
        let day = |days: u64| SystemTime::now() + Duration::from_secs(days * 24 * 3600);
        assert_eq!(service.note_relays(day(1)), 3, "those that had points at midnight");
        assert_eq!(service.note_relays(day(2)), 3);
    }
}
