//! Decides whose points the descriptors list if none of the instances that should be published has
//! a point. Those are the instances with a share above 0. The publisher calls this module for each
//! build of descriptors.
//!
//! A cluster *selects* the machines that are published. A machine takes no clients while it has no
//! working backend. The descriptors list the machines of the first row in which some machine has
//! points:
//!
//! | machines | a case in which this row wins |
//! |---|---|
//! | selected, and taking clients | only their standby instances have points |
//! | standbys that take clients | the cluster has not replaced its selected machines yet |
//! | selected, and taking no clients | no machine has a backend |
//! | standbys that take no clients | no other machine has points |
//!
//! With this order, an outage of all backends reveals no standby to an attacker.

use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::InstanceTable;
use crate::descriptor::spread::InstancePoints;
use crate::status::Engine;

/// A row of the module's table. An earlier row compares as smaller.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FallbackRank {
    takes_no_clients: bool,
    is_standby: bool,
}

impl InstanceTable {
    /// Returns the instances from which the next descriptors are built.
    pub(crate) fn points_to_publish(&self) -> Vec<InstancePoints<IntroPointDesc>> {
        let mut entries = self.instance_points();
        if let Some(best) = self.best_fallback(&entries) {
            entries.retain(|entry| self.fallback_rank(entry.instance) == best);
        }
        entries
    }

    /// Whether the next descriptors would list machines that the cluster has not selected.
    pub(crate) fn falls_back_to_standbys(&self) -> bool {
        self.best_fallback(&self.instance_points()).is_some_and(|best| best.is_standby)
    }

    /// Returns the first row that has points; `None` if no fallback is needed, or none exists.
    fn best_fallback(&self, entries: &[InstancePoints<IntroPointDesc>]) -> Option<FallbackRank> {
        let with_points = || entries.iter().filter(|entry| !entry.points.is_empty());
        if with_points().any(|entry| entry.share > 0) {
            return None;
        }
        with_points().map(|entry| self.fallback_rank(entry.instance)).min()
    }

    /// Returns the row of the instance's machine. Remote instances and C tor daemons count as part
    /// of this machine.
    fn fallback_rank(&self, instance: usize) -> FallbackRank {
        let externals = self.external_instances();
        let external = externals.iter().find(|external| external.number == instance);
        let (percent, is_selected) = match external {
            Some(node) if node.config.engine == Engine::Node => {
                (node.percent(), node.is_selected())
            }
            _ => (self.local_percent(), self.is_selected_here()),
        };
        FallbackRank { takes_no_clients: percent == 0, is_standby: !is_selected }
    }
}
