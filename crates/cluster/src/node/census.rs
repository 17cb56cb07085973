//! Counts the cluster's machines, for every rule that asks whether some of them may be elsewhere.
//!
//! All machines count that are not evicted. One that has stopped in good order counts too: it may
//! have started again, out of reach. Raft's quorum says nothing of this, because silent machines
//! lose their votes, and absent ones have none.

use std::collections::BTreeSet;
use std::time::Duration;

use rustbalance_types::clock;

use super::Node;
use crate::command::{MemberId, Name32};
use crate::limits::CLUSTER_VOTER_SILENCE_SECONDS;

/// How many of the cluster's machines meet a condition.
struct Census {
    counted: usize,
    known: usize,
}

impl Node {
    fn census(&self, counted: &BTreeSet<Name32>) -> Census {
        let known = self.member.known_machines();
        Census { counted: known.intersection(counted).count(), known: known.len() }
    }

    fn machines_of(&self, ids: impl Iterator<Item = MemberId>) -> BTreeSet<Name32> {
        let state = self.member.current();
        ids.filter_map(|id| Some(state.members().get(&id)?.machine)).collect()
    }

    /// Whether the log records every descriptor of the cluster, so that any other descriptor was
    /// made with a stolen key. That is so if every machine is a member that answers, and has added
    /// its earlier descriptors ([`Self::note_rounds_added`]).
    pub fn hears_all(&self) -> bool {
        let mut reports = self.member.live_reports();
        reports.insert(self.member.id(), self.report.borrow().clone());
        reports.retain(|_, report| !report.is_adding_rounds);
        let Census { counted, known } = self.census(&self.machines_of(reports.into_keys()));
        counted == known
    }

    /// Whether a machine is silent or absent.
    pub fn misses_machines(&self) -> bool {
        let mut heard = self.machines_of(self.member.live_reports().into_keys());
        heard.insert(self.member.machine());
        let Census { counted, known } = self.census(&heard);
        counted < known
    }

    /// Whether half of the machines or more have been silent or absent for so long that they may be
    /// a cluster of their own.
    pub fn may_be_minority(&self) -> bool {
        let Census { counted, known } = self.census(&self.lately_heard_machines());
        2 * counted <= known
    }

    /// Returns this machine, and those that have just been heard or have just become members.
    fn lately_heard_machines(&self) -> BTreeSet<Name32> {
        let now = clock::boot_time();
        let state = self.member.current();
        let mut heard_at = self.heard_at.lock();
        for (id, record) in state.members() {
            let last = heard_at.entry(record.machine).or_insert(now);
            if let Some(silence) = self.member.silence(*id) {
                *last = now.saturating_sub(silence);
            }
        }
        let silence_max = Duration::from_secs(CLUSTER_VOTER_SILENCE_SECONDS);
        let lately = heard_at.iter().filter(|(_, at)| now.saturating_sub(**at) < silence_max);
        lately.map(|(machine, _)| *machine).chain([self.member.machine()]).collect()
    }

    /// Whether a machine has been missing since the cluster was founded anew.
    pub fn has_lost_machines(&self) -> bool {
        self.member.current().lost().iter().any(|lost| !self.member.is_evicted(lost.machine))
    }

    /// Whether the cluster has evicted a machine, which may not have heard of that.
    pub fn has_evicted_machines(&self) -> bool {
        self.member.evictions().has_standing()
    }
}
