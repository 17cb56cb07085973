//! Follows the efforts that the other nodes of a cluster need. When a node dies or leaves, its
//! flood moves on to the others. So they take its effort as their own, and lower it by the usual
//! rule.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rustbalance_types::name32::Name32;

use crate::limits::{POW_EFFORT_MAX, POW_PEER_ABSENCE_SECONDS};

/// Each other machine's effort, and when the machine last reported it.
#[derive(Debug, Default)]
pub(super) struct PeerEfforts(BTreeMap<Name32, (u32, Instant)>);

impl PeerEfforts {
    /// Records the efforts of the nodes that report now. Returns the least effort that descriptors
    /// have to suggest for the other nodes.
    pub(super) fn update(&mut self, reported: BTreeMap<Name32, u32>, now: Instant) -> u32 {
        for (machine, effort) in reported {
            self.0.insert(machine, (effort.min(POW_EFFORT_MAX), now));
        }
        self.0.values().map(|(effort, _)| *effort).max().unwrap_or(0)
    }

    /// Forgets the nodes that are gone, and returns the highest of their efforts, or 0.
    pub(super) fn take_departed(&mut self, now: Instant) -> u32 {
        let absence = Duration::from_secs(POW_PEER_ABSENCE_SECONDS);
        let departed = self.0.extract_if(.., |_, (_, reported_at)| *reported_at + absence <= now);
        departed.map(|(_, (effort, _))| effort).max().unwrap_or(0)
    }
}
