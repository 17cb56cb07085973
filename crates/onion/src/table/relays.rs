//! Relays that have seen circuits of a service: those of its introduction points.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use tor_linkspec::RelayIds;

use crate::limits;

#[derive(Debug, Default)]
pub(super) struct DailyRelays(Mutex<Day>);

#[derive(Debug, Default)]
struct Day {
    /// Days since 1970 (UTC).
    number: u64,
    seen: BTreeSet<RelayIds>,
    /// The relays that had points at the last update.
    now: BTreeSet<RelayIds>,
}

impl DailyRelays {
    /// Record the relays that have points `now`; returns the number of relays of this day.
    pub(super) fn note(&self, present: BTreeSet<RelayIds>, now: SystemTime) -> usize {
        let since = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let number = since.as_secs() / (24 * 3600);
        let mut day = self.0.lock().unwrap_or_else(PoisonError::into_inner);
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

    use crate::intro_point::{PointKeys, describe};
    use crate::service::tests::service;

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
        let locals = service.local_instances();
        let change = |local: usize, at: &[usize]| {
            service.set_points(&locals[local], points(at));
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
