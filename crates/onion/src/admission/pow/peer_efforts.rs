//! Follows the efforts that the other nodes of a cluster need. When a node dies or leaves, its
//! flood moves on to the others. So they take its effort as their own, and lower it by the usual
//! rule.

use std::collections::BTreeMap;

use crate::limits::POW_EFFORT_MAX;

#[derive(Debug, Default)]
pub(super) struct PeerEfforts {
    /// The effort of each node that reports, by its member number.
    reported: BTreeMap<u64, u32>,
    /// The highest effort among the nodes that have left since [`Self::take_departed`].
    departed: u32,
}

impl PeerEfforts {
    /// Records the efforts of the nodes that report now. Returns the least effort that descriptors
    /// have to suggest for the other nodes.
    pub(super) fn update(&mut self, mut reported: BTreeMap<u64, u32>) -> u32 {
        reported.values_mut().for_each(|effort| *effort = POW_EFFORT_MAX.min(*effort));
        self.reported.retain(|member, _| !reported.contains_key(member));
        let departed = std::mem::replace(&mut self.reported, reported);
        self.departed = departed.into_values().fold(self.departed, u32::max);
        self.reported.values().copied().fold(self.departed, u32::max)
    }

    /// Returns the effort that this node has to take as its own, or 0.
    pub(super) fn take_departed(&mut self) -> u32 {
        std::mem::take(&mut self.departed)
    }
}
