//! Which machines of a cluster are published, as the cluster replicates it, and the pool of
//! machines from which its leader selects them.

use std::collections::{BTreeMap, BTreeSet};

use rand::CryptoRng;
use rand::seq::SliceRandom as _;
use rustbalance_status::RouletteLevel;
use rustbalance_types::name32::Name32;
use serde::{Deserialize, Serialize};

use crate::limits::CLUSTER_MEMBERS_MAX;

/// The published machines and the state of the draw, as the cluster replicates them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// The Raft log index of the last change to any field.
    pub changed: u64,
    /// The log index of the last change of [`Self::named`]. Other changes cause no new descriptors.
    #[serde(default, rename = "named_since")]
    pub published_since: u64,
    /// The level that the operator has set by command. If `None`, the leader's configured level
    /// applies.
    pub level: Option<RouletteLevel>,
    /// The number of the current epoch: how many draws there have been.
    pub epoch: u64,
    /// The published machines; empty means all.
    #[serde(rename = "named")]
    pub published: Vec<Name32>,
    /// The machines that were published when the last epoch ended, and those that have lost their
    /// place since then, other than by a swap.
    #[serde(default)]
    pub last: Vec<Name32>,
    /// The machines of the next epoch.
    pub next: Vec<Name32>,
    /// The machines that are not drawn again until all others have had their turn.
    #[serde(rename = "played")]
    pub drawn: Vec<Name32>,
    /// How often a standby has replaced a machine.
    #[serde(default)]
    pub swaps: u64,
    /// Machines that were replaced by command and not selected since. They close their points.
    #[serde(default)]
    pub replaced: Vec<Name32>,
}

impl Selection {
    /// Whether a machine's points are published.
    pub fn publishes(&self, machine: Name32) -> bool {
        self.published.is_empty() || self.published.contains(&machine)
    }

    /// Whether no epoch has been drawn yet, since the start or since a change of level.
    pub(super) fn awaits_first_draw(&self) -> bool {
        self.next.is_empty()
    }

    /// Returns this selection, keeping in [`Self::replaced`] only the machines that are in
    /// `members` and are not published.
    pub fn among(mut self, members: &BTreeSet<Name32>) -> Selection {
        let is_still_replaced = |id: &&Name32| self.replaced.contains(id) && !self.publishes(**id);
        self.replaced = members.iter().filter(is_still_replaced).copied().collect();
        self
    }

    /// Whether every list is within its limit.
    pub fn is_bounded(&self) -> bool {
        let all = [&self.published, &self.last, &self.next, &self.drawn, &self.replaced];
        all.into_iter().all(|list| list.len() <= CLUSTER_MEMBERS_MAX)
    }

    /// Returns this selection with its level set to `level`. `configured` is the level that applies
    /// if the operator has set none.
    ///
    /// If the effective level changes, [`Self::next`] and [`Self::drawn`] are reset, which makes
    /// the leader draw at once. The same machines stay published until it has drawn.
    pub fn with_level(&self, level: RouletteLevel, configured: RouletteLevel) -> Selection {
        if self.level.unwrap_or(configured) == level {
            return Selection { level: Some(level), ..self.clone() };
        }
        Selection { level: Some(level), next: Vec::new(), drawn: Vec::new(), ..self.clone() }
    }

    /// Returns this selection with `machine` replaced by a standby; `None` if `machine` is not
    /// published or no standby qualifies. The standby must be in `able`, the machines that are able
    /// to serve. It must also have at least as many introduction points as `machine`.
    ///
    /// Standbys that have not had their turn are preferred. Of these, that with the fewest points
    /// is taken, which saves larger standbys for larger machines. A standby that is drawn for the
    /// next epoch is the last choice. If it is taken, `machine` takes its place in the next epoch.
    pub fn replacing(
        &self,
        machine: Name32,
        able: &BTreeSet<Name32>,
        points: &PointCounts,
        rng: &mut dyn CryptoRng,
    ) -> Option<Selection> {
        let at = self.published.iter().position(|id| *id == machine)?;
        let has_enough_points = |id: &Name32| points.get(id) >= points.get(&machine);
        let standby = able.iter().filter(|id| !self.publishes(**id) && has_enough_points(id));
        let mut standby = shuffled(standby.copied(), rng);
        // The standbys are sorted so that the best is last. Normally a standby with fewer points is
        // better. But if `machine` has no points now, it may have had many, so a standby with more
        // points is better.
        let size_rank = |id: &Name32| {
            let count = points.get(id).copied().unwrap_or_default();
            if points.contains_key(&machine) { usize::MAX - count } else { count }
        };
        standby
            .sort_by_key(|id| (!self.next.contains(id), !self.drawn.contains(id), size_rank(id)));
        let successor = standby.pop()?;
        let mut swapped = Selection { swaps: self.swaps.saturating_add(1), ..self.clone() };
        swapped.published[at] = successor;
        swapped.replaced.push(machine);
        if let Some(later) = swapped.next.iter_mut().find(|id| **id == successor) {
            *later = machine;
        }
        if !swapped.drawn.is_empty() && !swapped.drawn.contains(&successor) {
            swapped.drawn.push(successor);
        }
        Some(swapped)
    }
}

/// The smallest cluster that can have standbys. A smaller cluster publishes all its machines: if
/// one of two machines dies, no majority is left that could select the other.
pub const MEMBERS_MIN: usize = 3;

/// The number of introduction points of each machine.
pub type PointCounts = BTreeMap<Name32, usize>;

/// The current state of the cluster's machines, from which the leader draws.
#[derive(Clone, Copy, Debug)]
pub struct Pool<'a> {
    /// All machines of the cluster.
    pub members: &'a BTreeSet<Name32>,
    /// The machines that are able to serve: they are alive, and have introduction points.
    pub able: &'a BTreeSet<Name32>,
    /// The machines in `able` that have finished setting up their points.
    pub ready: &'a BTreeSet<Name32>,
    /// The machines whose introduction points are flooded.
    pub flooded: &'a BTreeSet<Name32>,
    /// The number of introduction points of each machine.
    pub points: &'a PointCounts,
}

pub(super) fn shuffled(
    all: impl Iterator<Item = Name32>,
    mut rng: &mut dyn CryptoRng,
) -> Vec<Name32> {
    let mut all: Vec<Name32> = all.collect();
    all.shuffle(&mut rng);
    all
}
