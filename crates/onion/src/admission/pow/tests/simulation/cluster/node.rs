//! One node of the simulated cluster, with one instance. Its steps follow `node::hydra`,
//! `node::health` and `FloodControl`, and call the state machines that these call.

use std::ops::Range;
use std::time::{Duration, Instant};

use rand::RngExt as _;
use rand::rngs::StdRng;
use rustbalance_policy::hydra::HydraConfig;
use rustbalance_policy::hydra::detector::{Counts, Detector};
use rustbalance_policy::hydra::peers::NodeStanding;
use rustbalance_policy::hydra::swaps::{LocalSnapshot, Swaps, UpdatedHsDirs};
use rustbalance_types::role::Role;

use super::super::STEPS_PER_SECOND;
use super::super::service::{ESTABLISHING, Sender};
use super::attacker::Content;
use crate::admission::pow::effort::EffortControl;
use crate::admission::pow::peer_efforts::PeerEfforts;
use crate::admission::pow::queue::{Priority, SharedEffortQueue};
use crate::admission::pow::renewal::{FloodSigns, PointRenewal};
use crate::limits::{POW_QUEUE_BURST_SECONDS, POW_RENEWAL_CLOSING_SECONDS};

/// The introductions that a node decrypts in a second, and the rendezvous that it completes.
const DECRYPTIONS_PER_SECOND: u64 = 2_000;
pub(super) const RENDEZVOUS_PER_SECOND: u64 = 50;
pub(super) const POINTS: usize = 5;
/// A node that drops introductions for the first time gives up its share, and has it back after the
/// second without drops.
const OVERLOADING: Duration = Duration::from_secs(10);
const RECOVERING: Duration = Duration::from_secs(60);

/// A node's state, as the other nodes and the relays see it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Member,
    /// The node serves, but the others do not reach it.
    CutOff,
    /// The node serves, and has left the cluster for its next process.
    Upgrading,
    /// The node has lost power, and its relays go on acknowledging introductions.
    Dead,
}

pub(super) struct SimulatedNode {
    pub(super) presence: Presence,
    pub(super) standing: NodeStanding,
    pub(super) role: Role,
    /// The sets of points that are open, by their numbers. The node offers the last one.
    pub(super) open: Range<u32>,
    /// When a new set of points is up.
    established_at: Option<Instant>,
    /// The introductions of visitors in this step, with their efforts.
    pub(super) visitors: Vec<(Sender, u32)>,
    /// A count of the visitors' introductions.
    pub(super) visits: u64,
    pub(super) counts: Counts,
    detector: Detector,
    swaps: Swaps,
    swapped_at: Option<Instant>,
    /// The first and the last time of the current overload.
    overload: Option<Range<Instant>>,
    pub(super) queue: SharedEffortQueue<Sender>,
    effort: EffortControl,
    pub(super) own_effort: u32,
    pub(super) others_effort: u32,
    pub(super) peer_efforts: PeerEfforts,
    renewal: PointRenewal,
    /// Until when a renewal keeps Hydra from acting.
    renewing_until: Option<Instant>,
}

impl SimulatedNode {
    pub(super) fn new(now: Instant) -> SimulatedNode {
        let rate = RENDEZVOUS_PER_SECOND as u32;
        SimulatedNode {
            presence: Presence::Member,
            standing: NodeStanding::Independent,
            role: Role::Published,
            open: 0..1,
            established_at: None,
            visitors: Vec::new(),
            visits: 0,
            counts: Counts::default(),
            detector: Detector::default(),
            swaps: Swaps::default(),
            swapped_at: None,
            overload: None,
            queue: SharedEffortQueue::new(rate, rate * POW_QUEUE_BURST_SECONDS, now),
            effort: EffortControl::default(),
            own_effort: 0,
            others_effort: 0,
            peer_efforts: PeerEfforts::default(),
            renewal: PointRenewal::new(0),
            renewing_until: None,
        }
    }

    /// A new process takes over the points, the effort and the baseline.
    pub(super) fn restart(&mut self, now: Instant) {
        let mut effort = EffortControl::default();
        effort.adopt(self.own_effort, Some(self.effort.time_left(now)), now);
        *self = SimulatedNode {
            open: self.open.clone(),
            detector: Detector::new(self.detector.baseline()),
            effort,
            own_effort: self.own_effort,
            renewal: PointRenewal::new(self.renewal.cached_effort_min),
            ..SimulatedNode::new(now)
        };
    }

    pub(super) fn suggested_effort(&self) -> u32 {
        self.own_effort.max(self.others_effort)
    }

    /// Whether the node reports points to the others, unless it gives up its share.
    pub(super) fn offers_points(&self) -> bool {
        self.presence == Presence::Member && self.role == Role::Published && !self.open.is_empty()
    }

    pub(super) fn reports_flood(&self) -> bool {
        self.presence == Presence::Member
            && self.detector.is_flooded()
            && self.renewing_until.is_none()
    }

    pub(super) fn is_overloaded(&self) -> bool {
        self.overload.as_ref().is_some_and(|span| span.end >= span.start + OVERLOADING)
    }

    pub(super) fn note_overload(&mut self, now: Instant) {
        self.overload.get_or_insert(now..now).end = now;
    }

    /// Drops the introductions of this step that the node cannot decrypt. Returns how many of the
    /// attacker's `count` are left.
    pub(super) fn decrypt(
        &mut self,
        count: u64,
        content: Content,
        now: Instant,
        rng: &mut StdRng,
    ) -> u64 {
        if self.presence == Presence::Dead {
            self.visitors.clear();
            return 0;
        }
        self.counts.introductions += count + self.visitors.len() as u64;
        let left = self.drop_beyond(DECRYPTIONS_PER_SECOND / STEPS_PER_SECOND, count, now, rng);
        let useless = if content == Content::Invalid { left } else { 0 };
        self.counts.useless += useless;
        left - useless
    }

    /// Keeps about `room` of this step's introductions, each with the same chance. Returns how many
    /// of the attacker's `count` are left.
    pub(super) fn drop_beyond(
        &mut self,
        room: u64,
        count: u64,
        now: Instant,
        rng: &mut StdRng,
    ) -> u64 {
        let all = count + self.visitors.len() as u64;
        // Queues take up a few visitors that happen to come together.
        if all <= room || count == 0 {
            return count;
        }
        self.counts.dropped += all - room;
        self.note_overload(now);
        self.visitors.retain(|_| rng.random_range(0..all) < room);
        count * room / all
    }

    /// Queues so many introductions for proof of work.
    pub(super) fn enqueue(
        &self,
        sender: Sender,
        effort: u32,
        count: u64,
        now: Instant,
        rng: &mut StdRng,
    ) {
        let is_paid = self.queue.counts(effort);
        for left in (1..=count).rev() {
            if !is_paid && self.queue.refuses_unpaid(left) {
                return;
            }
            let priority = if is_paid { Priority::draw(effort, rng) } else { Priority::UNPAID };
            self.queue.with(|queue| queue.push(sender, priority, now));
        }
    }

    pub(super) fn update_effort(&mut self, now: Instant) {
        let load = self.queue.with(|queue| queue.take_load(self.suggested_effort(), now));
        self.effort.adopt(self.peer_efforts.take_departed(now), None, now);
        self.own_effort = self.effort.update(load, now);
        let signs = FloodSigns {
            suggested: self.suggested_effort(),
            backlog: load.backlog,
            can_renew: self.open.len() == 1 && self.established_at.is_none(),
            swapped_at: self.swapped_at,
        };
        if self.renewal.is_due(signs, now) {
            self.established_at = Some(now + ESTABLISHING);
        }
        self.queue.set_cached_effort_min(self.renewal.cached_effort_min);
    }

    /// The work of one second. `listed` is this node's set of points at the HSDirs.
    pub(super) fn poll(&mut self, listed: Option<u32>, now: Instant) {
        self.keep_points(listed, now);
        if self.renewing_until.take_if(|until| *until <= now).is_some() {
            self.detector.reset();
        }
        self.detector.note_role(self.role, self.standing);
        let calm_for = if self.is_overloaded() { RECOVERING } else { Duration::from_secs(2) };
        self.overload
            .take_if(|span| !self.standing.may_be_published() || span.end + calm_for <= now);
        let rules = HydraConfig::default();
        self.detector.poll(self.counts, now, &rules);
        let local = LocalSnapshot {
            number: 0,
            role: self.role,
            points: if self.open.is_empty() { 0 } else { POINTS },
            keeps_points: !self.open.is_empty(),
            flooded: self.detector.is_flooded(),
            updated_hsdirs: listed.map_or(UpdatedHsDirs::Half, |_| UpdatedHsDirs::Zero),
            is_published_by_another: true,
        };
        for (_, role) in self.swaps.poll(&[local], self.standing, &rules, now).0 {
            self.role = role;
            if role == Role::Replaced {
                self.swapped_at = Some(now);
            }
        }
    }

    pub(super) fn close_points(&mut self) {
        self.open.start = self.open.end;
        self.established_at = None;
    }

    fn keep_points(&mut self, listed: Option<u32>, now: Instant) {
        if self.role == Role::Closed {
            return self.close_points();
        }
        if self.established_at.take_if(|at| *at <= now).is_some() {
            self.open.end += 1;
        }
        if self.open.is_empty() {
            self.established_at.get_or_insert(now + ESTABLISHING);
        } else if self.open.len() > 1 || self.established_at.is_some() {
            self.renewing_until = Some(now + Duration::from_secs(POW_RENEWAL_CLOSING_SECONDS));
            if listed != Some(self.open.start) {
                self.open.start = self.open.end - 1;
            }
        }
    }
}
