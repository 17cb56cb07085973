//! The nodes of the simulated cluster, their leader, their publisher and the HSDirs.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustbalance_policy::hydra::peers::NodeStanding;
use rustbalance_policy::roulette::failures::FailureTimers;
use rustbalance_policy::roulette::{Pool, Rules, Scheduler, Selection};
use rustbalance_types::name32::Name32;

use super::super::STEPS_PER_SECOND;
use super::super::clients::{SimulatedDescriptor, VisitAttempt, VisitedService};
use super::super::service::{Sender, UPLOADING};
use super::attacker::Content;
use super::node::{POINTS, Presence, RENDEZVOUS_PER_SECOND, SimulatedNode};
use crate::limits::POW_UPDATE_SECONDS;
use crate::publish::publisher::pacing::Pacing;

/// The points that one node has made together. They also close together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PointSet {
    pub(super) node: usize,
    pub(super) number: u32,
}

type Descriptor = SimulatedDescriptor<PointSet>;

pub(super) struct SimulatedCluster {
    pub(super) nodes: Vec<SimulatedNode>,
    has_puzzle: bool,
    is_auto: bool,
    started_at: Instant,
    scheduler: Scheduler,
    timers: FailureTimers,
    pub(super) selection: Selection,
    /// The nodes that were swapped and do not stand by yet, with the times of their swaps.
    pub(super) swapped: Vec<(usize, Instant)>,
    /// No node decides or publishes before this time.
    pub(super) led_from: Instant,
    pacing: Pacing,
    /// Descriptors on their way, with their times of arrival.
    uploads: VecDeque<(Instant, Rc<Descriptor>)>,
    accepted: Rc<Descriptor>,
    /// The leader has its own numbers, so that two runs draw alike until one of them swaps.
    leader_rng: StdRng,
    rng: StdRng,
}

fn machine(node: usize) -> Name32 {
    Name32([node as u8; 32])
}

impl SimulatedCluster {
    pub(super) fn new(
        size: usize,
        rules: Rules,
        has_puzzle: bool,
        seed: u64,
        now: Instant,
    ) -> Self {
        let seed_expires = now + Duration::from_hours(2);
        SimulatedCluster {
            nodes: (0..size).map(|_| SimulatedNode::new(now)).collect(),
            has_puzzle,
            is_auto: rules.replaces,
            started_at: now,
            scheduler: Scheduler::new(rules),
            timers: FailureTimers::default(),
            selection: Selection::default(),
            swapped: Vec::new(),
            led_from: now,
            pacing: Pacing::new(now),
            uploads: VecDeque::new(),
            accepted: Rc::new(Descriptor { points: Vec::new(), effort: 0, seed_expires }),
            leader_rng: StdRng::seed_from_u64(seed),
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Runs one step, in which `flood` has the attacker's introductions for each node. Returns the
    /// visitors whose rendezvous begins.
    pub(super) fn serve(&mut self, flood: &[u64], content: Content, now: Instant) -> Vec<Sender> {
        let decrypt = |(node, count): (&mut SimulatedNode, &u64)| {
            node.decrypt(*count, content, now, &mut self.rng)
        };
        let flood: Vec<u64> = self.nodes.iter_mut().zip(flood).map(decrypt).collect();
        if self.has_puzzle {
            self.serve_by_effort(&flood, content, now)
        } else {
            self.serve_by_chance(&flood, now)
        }
    }

    /// Without proof of work, the full nodes share the room of the other nodes.
    fn serve_by_chance(&mut self, flood: &[u64], now: Instant) -> Vec<Sender> {
        let room = RENDEZVOUS_PER_SECOND / STEPS_PER_SECOND;
        let takers = self.nodes.iter().zip(flood).filter(|(node, _)| node.offers_points());
        let spare: u64 = takers.map(|(_, count)| room.saturating_sub(*count)).sum();
        let full = flood.iter().filter(|count| **count > room).count().max(1) as u64;
        let mut served = Vec::new();
        for (node, count) in self.nodes.iter_mut().zip(flood) {
            let elsewhere = if node.presence == Presence::Member { spare / full } else { 0 };
            if *count > room {
                node.note_overload(now);
            }
            node.drop_beyond(room + elsewhere, *count, now, &mut self.rng);
            node.counts.rendezvous += node.visitors.len() as u64;
            served.extend(node.visitors.drain(..).map(|(sender, _)| sender));
        }
        served
    }

    /// As `PowDefence::dispatch_queued`, on each node.
    fn serve_by_effort(&mut self, flood: &[u64], content: Content, now: Instant) -> Vec<Sender> {
        let mut served = Vec::new();
        for (node, count) in self.nodes.iter_mut().zip(flood) {
            let before = self.rng.random_range(0..=*count);
            node.enqueue(Sender::Attacker, content.effort(), before, now, &mut self.rng);
            for (sender, effort) in std::mem::take(&mut node.visitors) {
                node.enqueue(sender, effort, 1, now, &mut self.rng);
            }
            node.enqueue(Sender::Attacker, content.effort(), count - before, now, &mut self.rng);
            while node.presence != Presence::Dead
                && let Some(sender) = node.queue.with(|queue| queue.pop(now))
            {
                match (sender, content) {
                    (Sender::Attacker, Content::Hostile { .. }) => node.counts.failed += 1,
                    _ => node.counts.rendezvous += 1,
                }
                served.push(sender);
            }
        }
        for node in self.nodes.iter().filter(|node| node.presence == Presence::Member) {
            while let Some(sender) = node.queue.with(|queue| queue.pop_referral(0, now)) {
                let mut takers = self.nodes.iter().filter(|other| other.offers_points());
                if !takers.any(|other| other.queue.with(|queue| queue.take_spare_turn(now))) {
                    node.queue.with(|queue| queue.note_referral_refused(now));
                }
                served.push(sender);
            }
        }
        served
    }

    /// The work of the control cores in one second.
    pub(super) fn poll(&mut self, now: Instant) {
        let second = (now - self.started_at).as_secs();
        let is_served = !self.published().is_empty();
        for at in 0..self.nodes.len() {
            let is_member = self.nodes[at].presence == Presence::Member;
            let peers = self.nodes.iter().enumerate().filter(|(other, node)| {
                is_member && *other != at && node.presence == Presence::Member
            });
            let efforts = peers.map(|(other, node)| (machine(other), node.own_effort)).collect();
            let standing = if is_member && is_served {
                self.standing(at, now)
            } else {
                NodeStanding::Independent
            };
            let listed = self.accepted.points.iter().find(|point| point.node == at);
            let node = &mut self.nodes[at];
            if node.presence == Presence::Dead {
                continue;
            }
            node.others_effort = node.peer_efforts.update(efforts, now);
            node.standing = standing;
            if self.has_puzzle && second.is_multiple_of(POW_UPDATE_SECONDS) {
                node.update_effort(now);
            }
            node.counts.suggested_effort = self.has_puzzle.then(|| node.suggested_effort());
            node.poll(listed.map(|point| point.number), now);
        }
        if now >= self.led_from {
            self.select(now - self.started_at);
            self.publish(now);
        }
    }

    fn standing(&self, node: usize, now: Instant) -> NodeStanding {
        let is_auto = self.is_auto;
        match machine(node) {
            id if self.selection.publishes(id) => NodeStanding::Selected,
            id if self.selection.replaced.contains(&id) => NodeStanding::Replaced { is_auto },
            _ if self.scheduler.may_flood_follow(now - self.started_at) => {
                NodeStanding::StandbyInFlood
            }
            _ => NodeStanding::Standby { is_auto },
        }
    }

    /// Returns the nodes that report points. An overloaded node reports none while a published node
    /// is not overloaded.
    fn able(&self) -> Vec<usize> {
        let mut able: Vec<usize> =
            (0..self.nodes.len()).filter(|at| self.nodes[*at].offers_points()).collect();
        let has_room = |at: &usize| !self.nodes[*at].is_overloaded();
        if able.iter().any(|at| has_room(at) && self.selection.publishes(machine(*at))) {
            able.retain(has_room);
        }
        able
    }

    fn published(&self) -> Vec<usize> {
        self.able().into_iter().filter(|at| self.selection.publishes(machine(*at))).collect()
    }

    /// As `Node::update_selection`.
    fn select(&mut self, now: Duration) {
        let machines = |test: fn(&SimulatedNode) -> bool| -> BTreeSet<Name32> {
            (0..self.nodes.len()).filter(|at| test(&self.nodes[*at])).map(machine).collect()
        };
        let members = &machines(|node| node.presence != Presence::Upgrading);
        let flooded = &machines(SimulatedNode::reports_flood);
        let ready: &BTreeSet<Name32> = &self.able().into_iter().map(machine).collect();
        let points = &ready.iter().map(|id| (*id, POINTS)).collect();
        let pool = Pool { members, able: ready, ready, flooded, points };
        let able = &self.timers.poll(now, &self.selection, pool);
        let decided = self.scheduler.decide(
            now,
            &self.selection,
            Pool { able, ..pool },
            &mut self.leader_rng,
        );
        let awaits_uploads =
            self.accepted.points.iter().any(|point| !self.selection.publishes(machine(point.node)))
                && self.selection.published.iter().all(|id| able.contains(id));
        if let Some(selection) = decided.filter(|_| !awaits_uploads) {
            if selection.swaps > self.selection.swaps {
                let gone = self.selection.published.iter().filter(|id| !selection.publishes(**id));
                self.swapped.extend(gone.map(|id| (usize::from(id.0[0]), self.started_at + now)));
            }
            self.selection = selection.among(members);
        }
    }

    fn publish(&mut self, now: Instant) {
        let newest =
            |node: usize| [PointSet { node, number: self.nodes[node].open.end - 1 }; POINTS];
        let points: Vec<PointSet> = self.published().into_iter().flat_map(newest).collect();
        let publisher = self.nodes.iter().find(|node| node.presence == Presence::Member);
        let effort = publisher.expect("a majority is up").suggested_effort();
        let last = self.uploads.back().map_or(&self.accepted, |(_, last)| last);
        if effort != last.effort {
            self.pacing.want_for_access(now);
        } else if last.points.iter().any(|point| !points.contains(point)) {
            self.pacing.want_soon(now);
        } else if points != last.points {
            self.pacing.want(now);
        }
        if !points.is_empty() && self.pacing.take(now) {
            let descriptor = Descriptor { points, effort, seed_expires: last.seed_expires };
            self.uploads.push_back((now + UPLOADING, Rc::new(descriptor)));
        }
        while self.uploads.front().is_some_and(|(arrives, _)| *arrives <= now) {
            self.accepted = self.uploads.pop_front().expect("the first upload has arrived").1;
        }
    }
}

impl VisitedService for SimulatedCluster {
    type Point = PointSet;

    fn descriptor(&self) -> &Rc<Descriptor> {
        &self.accepted
    }

    fn is_open(&self, point: &PointSet, _: Instant) -> bool {
        self.nodes[point.node].open.contains(&point.number)
    }

    fn visit(&mut self, attempt: VisitAttempt, point: &PointSet, effort: u32, _: Instant) {
        self.nodes[point.node].visits += 1;
        self.nodes[point.node].visitors.push((Sender::Honest(attempt), effort));
    }
}
