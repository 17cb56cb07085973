//! Roulette rotates the machines of a cluster whose introduction points are published. For each
//! epoch it draws some machines at random. The other machines are standbys. This module also
//! decides swaps of flooded machines.
//!
//! The cluster's leader polls [`Scheduler::decide`], and commits each new [`Selection`] to the Raft
//! log. From there every member learns which machines are published.
//!
//! Machines are drawn without replacement (`draw`). So each machine is published once before any is
//! published again, and none is published in two epochs in a row. The next epoch's machines are
//! drawn one epoch ahead, and only members know them. They must have their points up when 80 % of
//! the current epoch has passed, or the next epoch is postponed.
//!
//! A standby also replaces a published machine that cannot serve. [`failures`] decides when, and
//! `standbys` which standby. Such a replacement may be a machine of the last epoch.

mod draw;
pub mod failures;
mod flood;
pub mod grace;
mod selection;
mod standbys;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::{CryptoRng, RngExt as _};
use rustbalance_status::RouletteLevel;
use rustbalance_types::allowance::Allowance;
use rustbalance_types::name32::Name32;
use serde::{Deserialize, Serialize};

use self::draw::Draw;
use self::flood::PublishedFlood;
pub use self::selection::{MEMBERS_MIN, PointCounts, Pool, Selection};
use crate::limits::{
    CLUSTER_MEMBERS_MAX, CLUSTER_RETURN_SECONDS, HYDRA_NODE_SWAPS_BURST_MAX, HYDRA_SWAP_SECONDS,
    HYDRA_SWAPS_BURST, ROULETTE_AUTO_DRAW_MAX, ROULETTE_PANIC_SECONDS,
    ROULETTE_POSTPONE_PERCENT_MAX, ROULETTE_READY_PERCENT,
};

/// The configured settings of Roulette and of swaps between machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The level that applies until the operator sets another by command.
    pub level: RouletteLevel,
    /// The number of machines that are published in each epoch; `None` is `draw = "auto"`.
    pub draw: Option<usize>,
    /// The length of an epoch at the level `Calm`.
    pub epoch: Duration,
    /// The number of standbys at the level `Off`.
    pub standby: usize,
    /// Whether a flooded machine is replaced automatically. If not, it is replaced only on command.
    pub replaces: bool,
    /// The most swaps in an hour, automatic and commanded together.
    pub swaps_per_hour: u32,
}

impl Rules {
    /// Returns the number of machines that are published in each epoch, of so many `members`.
    pub fn draw_among(&self, members: usize) -> usize {
        self.draw.unwrap_or((members / 2).clamp(1, ROULETTE_AUTO_DRAW_MAX))
    }

    /// Returns the current level, and the length of its epochs; the level `Off` has no epochs.
    pub fn level(&self, selection: &Selection) -> (RouletteLevel, Option<Duration>) {
        let level = selection.level.unwrap_or(self.level);
        let length = match level {
            RouletteLevel::Off => None,
            RouletteLevel::Calm => Some(self.epoch),
            RouletteLevel::Panic => Some(Duration::from_secs(ROULETTE_PANIC_SECONDS)),
        };
        (level, length)
    }
}

/// Why a flooded machine stays published.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kept {
    /// All machines are flooded, or the flood follows the descriptors to every published one.
    All,
    /// No healthy standby has as many introduction points.
    NoStandby,
    /// The limit of swaps is reached.
    Exhausted,
    /// A reason that only a later release knows.
    #[serde(other)]
    Other,
}

/// When the current epoch began, and by how much it is lengthened.
#[derive(Clone, Copy, Debug)]
struct EpochTiming {
    /// The epoch's number.
    epoch: u64,
    /// When this scheduler first saw the epoch.
    start: Duration,
    /// The random factor on the epoch's length.
    factor: f64,
}

/// Decides the next selection, on the cluster's leader.
#[derive(Debug)]
pub struct Scheduler {
    rules: Rules,
    epoch_timing: Option<EpochTiming>,
    /// When each machine was last seen as a member. A machine that has left stays here for a short
    /// time.
    member_at: BTreeMap<Name32, Duration>,
    /// When each member was last seen not to be [ready](Pool::ready). Recorded only while this node
    /// is the leader.
    unready_at: BTreeMap<Name32, Duration>,
    /// Limits the rate of swaps.
    allowance: Allowance,
    /// [`Selection::swaps`] at the last poll.
    swaps: Option<u64>,
    flood: Option<PublishedFlood>,
    /// Why a flooded machine was not replaced at the last poll.
    kept: Option<Kept>,
    /// Whether the next epoch is overdue, because its machines are not ready or too few machines
    /// can be drawn.
    is_postponed: bool,
}

impl Scheduler {
    /// Creates a scheduler. Raft followers have one too, but only call [`Self::observe`]. That way
    /// a follower that becomes the leader continues the current epoch.
    pub fn new(rules: Rules) -> Scheduler {
        let swap_interval = Duration::from_secs(HYDRA_SWAP_SECONDS);
        // A flood of one descriptor needs a swap for each machine of a draw. If one were left,
        // all returning visitors would stay with that one.
        let draw = u32::try_from(rules.draw_among(CLUSTER_MEMBERS_MAX)).unwrap_or(u32::MAX);
        let burst = draw.clamp(HYDRA_SWAPS_BURST, HYDRA_NODE_SWAPS_BURST_MAX);
        let allowance = Allowance::new(burst, swap_interval);
        Scheduler {
            rules,
            epoch_timing: None,
            member_at: BTreeMap::new(),
            unready_at: BTreeMap::new(),
            allowance,
            swaps: None,
            flood: None,
            kept: None,
            is_postponed: false,
        }
    }

    /// Whether the next epoch is postponed until enough machines are ready.
    pub fn is_postponed(&self) -> bool {
        self.is_postponed
    }

    /// Why a flooded machine that should be replaced automatically is still published.
    pub fn kept(&self) -> Option<Kept> {
        self.kept
    }

    /// Whether the rate limit allows another swap at `now`.
    pub fn may_replace(&mut self, now: Duration) -> bool {
        self.allowance.may(self.rules.swaps_per_hour, now)
    }

    /// Records which machines are `flooded`. Raft followers call this too.
    pub fn note_floods(
        &mut self,
        now: Duration,
        selection: &Selection,
        flooded: &BTreeSet<Name32>,
    ) {
        self.flood = PublishedFlood::poll(self.flood.take(), now, selection, flooded);
    }

    /// Whether the published machines have a flood that is not known to stay on old descriptors.
    pub fn may_flood_follow(&self, now: Duration) -> bool {
        self.flood.as_ref().is_some_and(|flood| !flood.stays(now))
    }

    /// Records the current members, any new swaps, and the start of a new epoch. Decides nothing.
    pub fn observe(
        &mut self,
        now: Duration,
        selection: &Selection,
        members: &BTreeSet<Name32>,
        rng: &mut dyn CryptoRng,
    ) {
        self.member_at.extend(members.iter().map(|id| (*id, now)));
        // A machine leaves the cluster for a second when its process is replaced, so do not forget
        // it at once.
        let return_time = Duration::from_secs(CLUSTER_RETURN_SECONDS);
        self.member_at.retain(|_, at| now.saturating_sub(*at) < return_time);
        let before = self.swaps.replace(selection.swaps).unwrap_or(selection.swaps);
        let swaps_max = u64::from(self.rules.swaps_per_hour);
        let new_swaps = selection.swaps.saturating_sub(before).min(swaps_max);
        (0..new_swaps).for_each(|_| self.allowance.note(now));
        if self.epoch_timing.is_none_or(|timing| timing.epoch != selection.epoch) {
            // Lengthen the epoch at random, so that an observer cannot predict its end. Never
            // shorten it, because clients could not keep up.
            let factor = rng.random_range(1.0..1.1);
            self.epoch_timing = Some(EpochTiming { epoch: selection.epoch, start: now, factor });
        }
    }

    /// Returns the selection that the leader should commit at `now`, if a change is due: a swap,
    /// the replacement of a machine that is not [able](Pool::able), or the next draw.
    pub fn decide(
        &mut self,
        now: Duration,
        selection: &Selection,
        pool: Pool<'_>,
        rng: &mut dyn CryptoRng,
    ) -> Option<Selection> {
        self.observe(now, selection, pool.members, rng);
        self.note_floods(now, selection, pool.flooded);
        self.is_postponed = false;
        let members = &self.note_ready(now, pool.ready);
        let pool = Pool { members, ..pool };
        if let Some(swapped) = self.swap_flooded(now, selection, pool, rng) {
            return Some(swapped);
        }
        let (_, Some(length)) = self.rules.level(selection) else {
            return standbys::balance(self.rules.standby, selection, pool, rng);
        };
        // The cluster is too small to rotate, so publish all machines.
        if members.len() < MEMBERS_MIN.max(2 * self.rules.draw_among(members.len())) {
            let all = Selection { published: Vec::new(), next: Vec::new(), ..selection.clone() };
            return (all != *selection).then_some(all);
        }
        if !selection.awaits_first_draw()
            && let Some(replaced) = standbys::replace_failed(selection, pool, rng)
        {
            return Some(replaced);
        }
        self.rotate(now, selection, pool, length, rng)
    }

    /// Returns the next epoch's selection if that is due, or fills up the current one. An epoch
    /// lasts at least `length`.
    fn rotate(
        &mut self,
        now: Duration,
        selection: &Selection,
        pool: Pool<'_>,
        length: Duration,
        rng: &mut dyn CryptoRng,
    ) -> Option<Selection> {
        let late = self.late_machines(now, length);
        let draw = Draw::new(selection, pool, &late, self.rules.draw_among(pool.members.len()));
        if selection.awaits_first_draw() {
            return draw.next_epoch(rng);
        }
        let timing = self.epoch_timing.expect("`decide` has observed the epoch");
        let end = timing.start + length.mul_f64(timing.factor);
        let is_served = selection.published.iter().any(|id| pool.able.contains(id));
        if is_served && now < end {
            return draw.fill_up(rng);
        }
        let latest_end = end + length * ROULETTE_POSTPONE_PERCENT_MAX / 100;
        if is_served && now < latest_end && draw.is_worth_waiting_for(&late) {
            self.is_postponed = true;
            return draw.fill_up(rng);
        }
        let next = draw.next_epoch(rng);
        self.is_postponed = next.is_none();
        next
    }

    /// Returns the machines whose points have not been up for long enough to begin an epoch now.
    fn late_machines(&self, now: Duration, length: Duration) -> BTreeSet<Name32> {
        let lead_time = length * (100 - ROULETTE_READY_PERCENT) / 100;
        self.unready_at.iter().filter(|(_, at)| now < **at + lead_time).map(|(id, _)| *id).collect()
    }

    /// Records which members are not `ready`. Returns all members, including those that have left
    /// only a moment ago.
    fn note_ready(&mut self, now: Duration, ready: &BTreeSet<Name32>) -> BTreeSet<Name32> {
        let members: BTreeSet<Name32> = self.member_at.keys().copied().collect();
        self.unready_at.retain(|id, _| members.contains(id));
        self.unready_at.extend(members.difference(ready).map(|id| (*id, now)));
        members
    }

    /// Returns a selection in which a healthy standby replaces a flooded machine. If a flooded
    /// machine has to stay published, returns `None` and records the reason in `self.kept`.
    fn swap_flooded(
        &mut self,
        now: Duration,
        selection: &Selection,
        pool: Pool<'_>,
        rng: &mut dyn CryptoRng,
    ) -> Option<Selection> {
        self.kept = None;
        if !self.rules.replaces {
            return None;
        }
        let Pool { able, flooded, points, .. } = pool;
        let healthy: BTreeSet<Name32> = able.difference(flooded).copied().collect();
        if selection.published.is_empty() && !flooded.is_empty() {
            self.kept = Some(if healthy.is_empty() { Kept::All } else { Kept::NoStandby });
        }
        let mut targets = selection.published.iter().filter(|id| flooded.contains(id)).peekable();
        targets.peek()?;
        let follows = self.flood.as_ref().is_some_and(|flood| flood.follows);
        let replaced = targets.find_map(|id| selection.replacing(*id, &healthy, points, rng));
        if follows || pool.members.is_subset(flooded) {
            self.kept = Some(Kept::All);
        } else if replaced.is_none() {
            self.kept = Some(Kept::NoStandby);
        } else if !self.may_replace(now) {
            self.kept = Some(Kept::Exhausted);
        } else {
            // The machine does not count as replaced, which would close its points at once. Like
            // any standby, it closes them if the flood stays.
            return Some(Selection { replaced: selection.replaced.clone(), ..replaced? });
        }
        None
    }
}

#[cfg(test)]
mod tests;
