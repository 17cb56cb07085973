//! The evictions that a machine has heard of. They are part of `cluster.json`, and so outlive the
//! Raft log, which is lost whenever a cluster is founded anew.
//!
//! Each eviction has an ID of its own. A ticket that admits the machine again *lifts* the evictions
//! that its maker had heard of. Both sets only grow, so machines may merge them in any order, and
//! no clock takes part. A machine is evicted while one of its evictions is not lifted.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::command::Name32;
use crate::limits::{CLUSTER_EVICTED_MACHINES_MAX, CLUSTER_EVICTIONS_PER_MACHINE_MAX};
use crate::link::ClusterId;
use crate::state::State;

/// Identifies one eviction.
pub(crate) type EvictionId = u64;

/// The evictions of each machine that has had one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Evictions(BTreeMap<Name32, MachineEvictions>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct MachineEvictions {
    /// Higher for a machine that was evicted later. Beyond the limit, the lowest is forgotten.
    order: u64,
    standing: BTreeSet<EvictionId>,
    lifted: BTreeSet<EvictionId>,
}

impl MachineEvictions {
    fn merge(&mut self, other: &MachineEvictions) {
        self.order = self.order.max(other.order);
        self.standing.extend(&other.standing);
        self.lifted.extend(&other.lifted);
        self.standing.retain(|id| !self.lifted.contains(id));
        // At worst, a forgotten ID makes the machine need another ticket.
        for ids in [&mut self.standing, &mut self.lifted] {
            *ids = ids.iter().copied().take(CLUSTER_EVICTIONS_PER_MACHINE_MAX).collect();
        }
    }
}

impl Evictions {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_evicted(&self, machine: Name32) -> bool {
        self.0.get(&machine).is_some_and(|entry| !entry.standing.is_empty())
    }

    /// Whether some machine is evicted.
    pub(crate) fn has_standing(&self) -> bool {
        self.0.values().any(|entry| !entry.standing.is_empty())
    }

    /// Returns the evictions of `machine` that are not lifted.
    pub(crate) fn standing(&self, machine: Name32) -> BTreeSet<EvictionId> {
        self.0.get(&machine).map(|entry| entry.standing.clone()).unwrap_or_default()
    }

    /// Returns the part that concerns `machine`.
    pub(crate) fn only(&self, machine: Name32) -> Evictions {
        Evictions(self.0.get(&machine).map(|entry| (machine, entry.clone())).into_iter().collect())
    }

    /// Records an eviction, unless it is known.
    pub(crate) fn add(&mut self, machine: Name32, id: EvictionId) {
        let has_id =
            |entry: &MachineEvictions| entry.standing.contains(&id) || entry.lifted.contains(&id);
        if !self.0.get(&machine).is_some_and(has_id) {
            let order = self.0.values().map(|entry| entry.order).max().unwrap_or(0);
            let order = order.saturating_add(1);
            let new = MachineEvictions { order, standing: [id].into(), lifted: BTreeSet::new() };
            self.merge(&Evictions([(machine, new)].into()));
        }
    }

    /// Records that a ticket has lifted these evictions of `machine`.
    pub(crate) fn lift(&mut self, machine: Name32, lifted: BTreeSet<EvictionId>) {
        if !lifted.is_empty() {
            let new = MachineEvictions { lifted, ..MachineEvictions::default() };
            self.merge(&Evictions([(machine, new)].into()));
        }
    }

    /// Records the evictions in the Raft log of `cluster`. All its members derive the same IDs.
    pub(crate) fn add_logged(&mut self, cluster: ClusterId, state: &State) {
        let base = u64::from_be_bytes(cluster.first_chunk().copied().unwrap_or_default());
        for (machine, index) in state.evicted() {
            let id = base.wrapping_add(index);
            self.add(machine, id);
            if state.is_known(machine) {
                self.lift(machine, [id].into());
            }
        }
    }

    pub(crate) fn merge(&mut self, other: &Evictions) {
        for (machine, entry) in &other.0 {
            self.0.entry(*machine).or_default().merge(entry);
        }
        if let Some(surplus @ 1..) = self.0.len().checked_sub(CLUSTER_EVICTED_MACHINES_MAX) {
            let by_age = self.0.iter().map(|(machine, entry)| (entry.order, *machine));
            for (_, machine) in BTreeSet::from_iter(by_age).into_iter().take(surplus) {
                self.0.remove(&machine);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{CLUSTER_EVICTED_MACHINES_MAX, Evictions};
    use crate::command::{Command, Name32};
    use crate::state::State;
    use crate::state::tests::{admit_machine, apply};

    const MACHINE: Name32 = Name32([2; 32]);

    fn evicted(id: u64) -> Evictions {
        let mut evictions = Evictions::default();
        evictions.add(MACHINE, id);
        evictions
    }

    fn merged(first: &Evictions, second: &Evictions) -> Evictions {
        let [mut forward, mut backward] = [first.clone(), second.clone()];
        forward.merge(second);
        backward.merge(first);
        assert_eq!(forward, backward);
        forward
    }

    #[test]
    fn a_ticket_lifts_only_the_evictions_that_its_maker_had_heard_of() {
        let mut readmitted = evicted(7);
        readmitted.lift(MACHINE, readmitted.standing(MACHINE));
        assert!(merged(&evicted(7), &Evictions::default()).is_evicted(MACHINE));
        assert!(!merged(&evicted(7), &readmitted).has_standing());
        for other in [6, 8] {
            assert!(merged(&evicted(other), &readmitted).is_evicted(MACHINE), "{other}");
        }
    }

    #[test]
    fn the_log_of_each_cluster_has_evictions_of_its_own() {
        let mut state = State::default();
        apply(&mut state, 1, &admit_machine(MACHINE));
        apply(&mut state, 2, &Command::Evict { member: 1 });
        let [mut first, mut second] = [Evictions::default(), Evictions::default()];
        first.add_logged([1; 16], &state);
        second.add_logged([2; 16], &state);
        assert_eq!(merged(&first, &second).standing(MACHINE).len(), 2);
    }

    #[test]
    fn beyond_the_limit_all_machines_forget_the_same_oldest_eviction() {
        let stale = evicted(7);
        let mut full = stale.clone();
        (0..CLUSTER_EVICTED_MACHINES_MAX).for_each(|_| full.add(Name32(rand::random()), 1));
        assert!(!full.is_evicted(MACHINE));
        assert_eq!(merged(&full, &stale), full);
    }
}
