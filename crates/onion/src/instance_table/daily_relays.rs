//! Counts the distinct relays at which a service has had introduction points since midnight (UTC).
//! `InstanceTable` updates the count when points change, and the status reports it.

use std::collections::BTreeSet;
use std::time::SystemTime;

use rustbalance_types::sync::Mutex;
use tor_linkspec::RelayIds;

use crate::limits;

#[derive(Debug, Default)]
pub(super) struct DailyRelays(Mutex<Day>);

#[derive(Debug, Default)]
struct Day {
    /// Days since 1970 (UTC).
    number: u64,
    /// The relays that have had points on this day.
    used: BTreeSet<RelayIds>,
    /// The relays that had points at the last update.
    current: BTreeSet<RelayIds>,
}

impl DailyRelays {
    /// Records that the relays in `present` have points at the time `now`. Returns the number of
    /// relays that have had points on that day.
    pub(super) fn note(&self, present: BTreeSet<RelayIds>, now: SystemTime) -> usize {
        let since_1970 = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let number = since_1970.as_secs() / (24 * 3600);
        let mut day = self.0.lock();
        if std::mem::replace(&mut day.number, number) != number {
            // A new day starts with the relays that had points at midnight.
            day.used = std::mem::take(&mut day.current);
        }
        if day.used.len() < limits::INTRODUCTION_RELAYS_MAX {
            day.used.extend(present.iter().cloned());
        }
        day.current = present;
        day.used.len()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustbalance_types::clock;
    use tor_linkspec::OwnedCircTarget;
    use tor_netdir::testnet::construct_netdir;

    use crate::intro_point::{PointKeys, describe};
    use crate::service::tests::service;

    #[test]
    fn a_relay_counts_once_a_day_and_on_the_next_day_if_a_point_is_still_there() {
        let netdir = construct_netdir().unwrap_if_sufficient();
        let netdir = netdir.unwrap_or_else(|_| panic!("the test network is complete"));
        let relays: Vec<_> = netdir.relays().take(4).collect();
        let points = |at: &[usize]| {
            let relay = |at: &usize| OwnedCircTarget::from_circ_target(&relays[*at]);
            let point = |at| describe(&relay(at), &PointKeys::generate()).expect("a valid relay");
            at.iter().map(point).collect()
        };
        let service = service(2);
        let locals = service.table.local_instances();
        let change = |local: usize, at: &[usize]| {
            service.table.set_points(&locals[local], points(at));
            service.table.relays_today()
        };
        assert_eq!(service.table.relays_today(), 0);
        assert_eq!(change(0, &[0, 1]), 2);
        assert_eq!(change(1, &[1, 2]), 3);
        assert_eq!(change(0, &[3]), 4);
        let day = |days: u64| clock::wall() + Duration::from_secs(days * 24 * 3600);
        assert_eq!(service.table.note_relays(day(1)), 3, "those that had points at midnight");
        assert_eq!(service.table.note_relays(day(2)), 3);
    }
}
