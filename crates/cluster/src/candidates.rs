//! Finds the candidates for the two choices that the Raft leader makes. The leader chooses the
//! publisher. It also chooses the machines whose introduction points the descriptors list.
//!
//! The input is the members' status reports. A member without a connection to Tor reports
//! [`Unable::Offline`] and no points. A member that cannot serve clients for another reason reports
//! its points, with [`Served::percent`] set to 0. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use rustbalance_policy::roulette::{PointCounts, Pool};

use crate::command::{MemberId, Name32};
use crate::member::Serves;
use crate::protocol::{Report, Served, Unable};
use crate::state::State;

/// Divides the members that have reported into those that could publish, and those that have to
/// give the permit up. A member that is not reachable gets neither the log nor the other members'
/// points, so it is in the second set, even if it can still renew its permit.
pub(crate) fn publishers(
    reports: &BTreeMap<MemberId, Report>,
    is_reachable: impl Fn(&MemberId) -> bool,
) -> (BTreeSet<MemberId>, BTreeSet<MemberId>) {
    let (mut able, mut unable): (BTreeSet<MemberId>, BTreeSet<MemberId>) =
        reports.keys().partition(|id| reports[id].cannot_publish.is_none() && is_reachable(id));
    if able.is_empty() {
        // Fall back to the members whose only problem is a slow clock.
        let is_behind = |id: &MemberId| reports[id].cannot_publish == Some(Unable::Behind);
        able = unable.extract_if(.., |id| is_reachable(id) && is_behind(id)).collect();
    }
    if able.is_empty() {
        // Fall back to the members that can sign for the most services. A member that lacks
        // some keys can still publish its other services. A member whose disk was full finds
        // out that it can write again only by trying to publish.
        let may_try = |id: &MemberId| {
            use Unable::{Disk, NoCredentials, NoKeys};
            is_reachable(id)
                && reports[id].signs > 0
                && matches!(reports[id].cannot_publish, Some(NoCredentials | Disk | NoKeys))
        };
        let signed_services = |id: &MemberId| reports[id].signs;
        let most = unable.iter().filter(|id| may_try(id)).map(signed_services).max();
        let is_best = |id: &MemberId| may_try(id) && Some(signed_services(id)) == most;
        able = unable.extract_if(.., |id| is_best(id)).collect();
    }
    (able, unable)
}

/// Takes the flooded members out of the `candidates` for the permit and returns them, unless no
/// candidate would remain. Uploads share their links and cores with a flood, so a flooded publisher
/// could not publish its own successor.
pub(crate) fn extract_flooded(
    candidates: &mut BTreeSet<MemberId>,
    reports: &BTreeMap<MemberId, Report>,
) -> Vec<MemberId> {
    let is_flooded = |id: &MemberId| reports[id].flooded;
    if candidates.iter().all(is_flooded) {
        return Vec::new();
    }
    candidates.extract_if(.., is_flooded).collect()
}

/// Removes the members that accept no clients from the `candidates` for the permit, unless no
/// candidate would remain.
///
/// A publisher that accepts no clients still keeps its permit, because it can upload. Otherwise an
/// attacker could force a change of publisher by filling the publisher's memory.
pub(crate) fn prefer_serving(
    candidates: &mut BTreeSet<MemberId>,
    services: &BTreeMap<MemberId, Serves>,
) {
    let takes_clients = |id: &MemberId| {
        services.get(id).is_none_or(|list| list.iter().all(|served| served.percent > 0))
    };
    if candidates.iter().any(takes_clients) {
        candidates.retain(takes_clients);
    }
}

/// Whether a member takes clients for this service, and has introduction points for it.
pub(crate) fn is_serving(served: &Served) -> bool {
    served.percent > 0 && !served.points.is_empty()
}

/// The cluster's machines, grouped by their state. Owns the sets that a [`Pool`] borrows, and
/// [`Pool`] says what each set means.
#[derive(Default)]
pub(crate) struct MachineSets {
    pub(crate) members: BTreeSet<Name32>,
    pub(crate) able: BTreeSet<Name32>,
    pub(crate) ready: BTreeSet<Name32>,
    pub(crate) flooded: BTreeSet<Name32>,
    pub(crate) points: PointCounts,
}

impl MachineSets {
    /// Groups the machines by the recent `reports` and `services` of their members. A machine is
    /// not `able` if it takes no clients for a service that another machine serves. If that leaves
    /// no machine, all machines with points are `able`.
    pub(crate) fn new(
        state: &State,
        reports: &BTreeMap<MemberId, Report>,
        services: &BTreeMap<MemberId, Serves>,
    ) -> MachineSets {
        let offers = services.values().flat_map(|list| list.iter());
        let serving = offers.filter(|served| is_serving(served));
        let served_onions: BTreeSet<&str> = serving.map(|served| served.onion.as_str()).collect();
        let is_failing =
            |served: &Served| served.percent == 0 && served_onions.contains(served.onion.as_str());
        let mut sets = MachineSets::default();
        for (id, member) in state.members() {
            sets.members.insert(member.machine);
            if reports.get(id).is_some_and(|report| report.flooded) {
                sets.flooded.insert(member.machine);
            }
            let Some(list) = services.get(id) else { continue };
            let serving = list.iter().filter(|served| is_serving(served));
            let count: usize = serving.map(|served| served.points.len()).sum();
            if count == 0 {
                continue;
            }
            sets.points.insert(member.machine, count);
            if !list.iter().any(is_failing) {
                sets.able.insert(member.machine);
            }
            if !list.iter().any(|served| served.lacks_points) {
                sets.ready.insert(member.machine);
            }
        }
        if sets.able.is_empty() {
            sets.able = sets.points.keys().copied().collect();
        }
        sets.ready.retain(|machine| sets.able.contains(machine));
        sets
    }

    pub(crate) fn pool(&self) -> Pool<'_> {
        let MachineSets { members, able, ready, flooded, points } = self;
        Pool { members, able, ready, flooded, points }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;

    use super::{MachineSets, extract_flooded, prefer_serving, publishers};
    use crate::command::MemberId;
    use crate::member::Serves;
    use crate::protocol::{Report, Served};
    use crate::state::State;
    use crate::state::tests::{admit, apply};

    /// A member's offer of one point for a service.
    pub(crate) fn offer(onion: &str, percent: u8) -> Served {
        Served {
            onion: onion.to_owned(),
            instances: 1,
            percent,
            congestion_control: false,
            usual_introductions: 0,
            accepted: None,
            lacks_points: false,
            pow_effort: None,
            standing: Default::default(),
            doubts_backends: false,
            points: vec!["a point".to_owned()],
        }
    }

    /// The offers of members 1, 2 and 3, each with its percentages for two services.
    fn offers(percents: [[u8; 2]; 3]) -> BTreeMap<MemberId, Serves> {
        let lists = percents.map(|[a, b]| Arc::new(vec![offer("a.onion", a), offer("b.onion", b)]));
        (1..=3).zip(lists).collect()
    }

    #[test]
    fn a_member_that_takes_no_clients_becomes_the_publisher_only_if_all_are_so() {
        let candidates = |percents| {
            let mut candidates = BTreeSet::from([1, 2, 3]);
            prefer_serving(&mut candidates, &offers(percents));
            Vec::from_iter(candidates)
        };
        assert_eq!(candidates([[100, 50], [100, 0], [0, 0]]), [1]);
        assert_eq!(candidates([[0, 0]; 3]), [1, 2, 3]);
    }

    #[test]
    fn a_member_that_reports_but_cannot_be_reached_gives_the_permit_up() {
        let reports = (1..=3).map(|id| (id, Report::default())).collect();
        assert_eq!(publishers(&reports, |id| *id != 2), ([1, 3].into(), [2].into()));
    }

    #[test]
    fn a_flooded_member_gives_the_permit_up_unless_all_are_flooded() {
        let report = |flooded| Report { flooded, ..Report::default() };
        let extract = |flooded: [bool; 2]| {
            extract_flooded(&mut [1, 2].into(), &(1..).zip(flooded.map(report)).collect())
        };
        assert_eq!(extract([true, false]), [1]);
        assert!(extract([true, true]).is_empty());
    }

    #[test]
    fn a_machine_is_able_if_it_serves_what_the_others_serve() {
        let mut state = State::default();
        for machine in 1..=3_u8 {
            apply(&mut state, u64::from(machine), &admit(machine));
        }
        let able = |percents| {
            let sets = MachineSets::new(&state, &BTreeMap::new(), &offers(percents));
            assert_eq!(sets.ready, sets.able);
            Vec::from_iter(sets.able.iter().map(|machine| machine.0[0]))
        };
        assert_eq!(able([[100, 50], [100, 0], [0, 0]]), [1]);
        assert_eq!(able([[100, 0], [100, 0], [0, 0]]), [1, 2], "no machine serves the second");
        assert_eq!(able([[100, 0], [0, 100], [0, 0]]), [1, 2], "no machine serves both");
        assert!(able([[0, 0]; 3]).is_empty());
    }
}
