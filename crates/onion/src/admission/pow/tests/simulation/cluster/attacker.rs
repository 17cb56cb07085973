//! The floods of the simulated cluster.

use std::collections::BTreeSet;
use std::time::Instant;

use super::super::STEPS_PER_SECOND;
use super::super::clients::VisitedService as _;
use super::node::RENDEZVOUS_PER_SECOND;
use super::world::{PointSet, SimulatedCluster};

/// The introductions a second of a flood that does not pay.
const UNPAID_RATE: u64 = 1_800;
/// Above this effort, the solvers of a surge limit its rate.
const SURGE_EFFORT: u64 = 100;
/// The time between two fetches of a flood of all nodes.
const FETCH_SECONDS: u64 = 5;
/// A flood reaches each node this much later than the node before, so they report it apart.
const STAGGER_SECONDS: u64 = 1;

/// The points at which a flood aims. It spreads evenly over those that are open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Aim {
    /// The points of one node in the first descriptor.
    OneNode,
    /// All points of the first descriptor.
    OldDescriptor,
    /// The points of the latest descriptor, which it fetches once in so many seconds.
    Following(u64),
    /// The first points of all nodes, and those of every later descriptor.
    AllNodes,
    /// A crowd of real clients, as many as all nodes together can serve. They solve the puzzle, and
    /// fetch a descriptor only when all their points have closed.
    Surge,
}

pub(super) struct SimulatedFlood {
    aim: Aim,
    targets: BTreeSet<PointSet>,
    /// The effort that a surge pays.
    pub(super) effort: Option<u32>,
}

impl SimulatedFlood {
    pub(super) fn new(aim: Aim, cluster: &SimulatedCluster) -> SimulatedFlood {
        let listed = cluster.descriptor().points.iter().copied();
        let targets = match aim {
            Aim::OneNode => listed.take(1).collect(),
            Aim::AllNodes => {
                (0..cluster.nodes.len()).map(|node| PointSet { node, number: 0 }).collect()
            }
            Aim::OldDescriptor | Aim::Following(_) | Aim::Surge => listed.collect(),
        };
        SimulatedFlood { aim, targets, effort: (aim == Aim::Surge).then_some(0) }
    }

    /// Returns the introductions for each node in each step of this `second` of the flood.
    pub(super) fn poll(
        &mut self,
        cluster: &SimulatedCluster,
        second: u64,
        now: Instant,
    ) -> Vec<u64> {
        self.targets.retain(|point| cluster.is_open(point, now));
        let listed = cluster.descriptor().points.iter().copied();
        let listed = listed.filter(|point| cluster.is_open(point, now));
        match self.aim {
            Aim::Following(pause) if second.is_multiple_of(pause) => {
                self.targets = listed.collect()
            }
            Aim::AllNodes if second.is_multiple_of(FETCH_SECONDS) => self.targets.extend(listed),
            Aim::Surge if self.targets.is_empty() => {
                self.targets = listed.collect();
                self.effort = Some(cluster.descriptor().effort);
            }
            _ => {}
        }
        let size = cluster.nodes.len();
        let rate = self.effort.map_or(UNPAID_RATE, |effort| {
            size as u64 * RENDEZVOUS_PER_SECOND * SURGE_EFFORT / SURGE_EFFORT.max(effort.into())
        });
        let mut counts = vec![0; size];
        for target in self.targets.iter().filter(|at| second >= at.node as u64 * STAGGER_SECONDS) {
            counts[target.node] += rate / STEPS_PER_SECOND / self.targets.len() as u64;
        }
        counts
    }
}
