//! The floods of the simulated cluster.

use std::collections::BTreeSet;
use std::time::Instant;

use super::super::CORE_EFFORT;
use super::super::clients::VisitedService as _;
use super::node::RENDEZVOUS_PER_SECOND;
use super::world::{PointSet, SimulatedCluster};
use crate::limits::{POW_EFFORT_MAX, POW_EFFORT_MIN};

/// The introductions a second of a flood that does not pay.
const UNPAID_RATE: u64 = 1_800;
/// Above this effort, the solvers of a surge limit its rate.
const SURGE_EFFORT: u64 = 100;
/// A pulse is just high and long enough to count as a flood. The pause lets the cluster forget it.
const PULSE_RATE: u64 = 50;
const PULSE_SECONDS: u64 = 6;
const PULSE_PERIOD_SECONDS: u64 = 120;
/// The time between two fetches of a flood of all nodes, and of a flood that pays.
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
    /// The points of the latest descriptor, with all the solutions that so many cores find. Each is
    /// just above the descriptor's effort.
    Paying { cores: u64 },
    /// The nodes of the latest descriptor, with the least traffic that makes Hydra swap them.
    Pulses,
    /// A minute of `Paying`, which raises the effort, and then `Pulses`.
    PayingThenPulses,
}

/// The kind of a flood's introductions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// They do not decrypt.
    Invalid,
    /// They have a solution of this effort, and name rendezvous points that do not answer.
    Hostile { effort: u32 },
    /// They have a solution of this effort, and come from real clients.
    Genuine { effort: u32 },
}

impl Content {
    pub(super) fn effort(self) -> u32 {
        match self {
            Content::Invalid => 0,
            Content::Hostile { effort } | Content::Genuine { effort } => effort,
        }
    }
}

pub(super) struct SimulatedFlood {
    aim: Aim,
    targets: BTreeSet<PointSet>,
    pub(super) content: Content,
}

impl SimulatedFlood {
    pub(super) fn new(aim: Aim, cluster: &SimulatedCluster) -> SimulatedFlood {
        let listed = cluster.descriptor().points.iter().copied();
        let targets = match aim {
            Aim::OneNode => listed.take(1).collect(),
            Aim::AllNodes => {
                (0..cluster.nodes.len()).map(|node| PointSet { node, number: 0 }).collect()
            }
            _ => listed.collect(),
        };
        let content = match aim {
            Aim::Surge => Content::Genuine { effort: 0 },
            _ => Content::Hostile { effort: 0 },
        };
        SimulatedFlood { aim, targets, content }
    }

    /// Returns the introductions for each node in this `second` of the flood.
    pub(super) fn poll(
        &mut self,
        cluster: &SimulatedCluster,
        second: u64,
        now: Instant,
    ) -> Vec<u64> {
        self.targets.retain(|point| cluster.is_open(point, now));
        let listed = cluster.descriptor().points.iter().copied();
        let listed = listed.filter(|point| cluster.is_open(point, now));
        let aim = match self.aim {
            Aim::PayingThenPulses if second < 60 => Aim::Paying { cores: 100 },
            Aim::PayingThenPulses => Aim::Pulses,
            aim => aim,
        };
        match aim {
            Aim::Following(pause) if second.is_multiple_of(pause) => {
                self.targets = listed.collect()
            }
            Aim::AllNodes if second.is_multiple_of(FETCH_SECONDS) => self.targets.extend(listed),
            Aim::Surge if self.targets.is_empty() => {
                self.targets = listed.collect();
                self.content = Content::Genuine { effort: cluster.descriptor().effort };
            }
            Aim::Paying { .. } if second.is_multiple_of(FETCH_SECONDS) => {
                self.targets = listed.collect();
                let effort =
                    (cluster.descriptor().effort + 1).clamp(POW_EFFORT_MIN, POW_EFFORT_MAX);
                self.content = Content::Hostile { effort };
            }
            Aim::Pulses if second.is_multiple_of(PULSE_PERIOD_SECONDS) => {
                self.targets = listed.collect();
                self.content = Content::Invalid;
            }
            Aim::Pulses if second % PULSE_PERIOD_SECONDS >= PULSE_SECONDS => self.targets.clear(),
            _ => {}
        }
        let size = cluster.nodes.len();
        let effort = u64::from(self.content.effort());
        let rate = match aim {
            Aim::Surge => {
                size as u64 * RENDEZVOUS_PER_SECOND * SURGE_EFFORT / SURGE_EFFORT.max(effort)
            }
            Aim::Paying { cores } => UNPAID_RATE.min(cores * CORE_EFFORT / effort),
            Aim::Pulses => PULSE_RATE * self.targets.len() as u64,
            _ => UNPAID_RATE,
        };
        let mut counts = vec![0; size];
        for target in self.targets.iter().filter(|at| second >= at.node as u64 * STAGGER_SECONDS) {
            counts[target.node] += rate / self.targets.len() as u64;
        }
        counts
    }
}
