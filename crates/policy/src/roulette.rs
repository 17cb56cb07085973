//! Roulette rotates the machines of a cluster whose introduction points are published. For each
//! epoch it draws some machines at random. The other machines are standbys. This module also
//! decides swaps of flooded machines.
//!
//! The cluster's leader polls [`Scheduler::decide`], and commits each new [`Selection`] to the Raft
//! log. From there every member learns which machines are published. In identifiers, *named* and
//! *names* mean published.
//!
//! Machines are drawn like cards from a *deck*, without replacement. So each machine is published
//! once before any is published again, and none is published in two epochs in a row. The next
//! epoch's machines are drawn one epoch ahead, and only members know them. They must have their
//! points up when 80 % of the current epoch has passed, or the next epoch is postponed.
//!
//! A standby also replaces a published machine that cannot serve. [`failures`] decides when, and
//! `standbys` which standby. Such a replacement may be a machine of the last epoch.

pub mod failures;
mod flood;
pub mod grace;
mod standbys;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::seq::SliceRandom as _;
use rand::{CryptoRng, RngExt as _};
pub use rustbalance_status::RouletteLevel;
use rustbalance_types::allowance::Allowance;
use rustbalance_types::name32::Name32;
use serde::{Deserialize, Serialize};

use self::flood::PublishedFlood;
use crate::limits::{
    CLUSTER_MEMBERS_MAX, CLUSTER_RETURN_SECONDS, HYDRA_NODE_SWAPS_BURST_MAX, HYDRA_SWAP_SECONDS,
    HYDRA_SWAPS_BURST, ROULETTE_AUTO_DRAW_MAX, ROULETTE_PANIC_SECONDS,
    ROULETTE_POSTPONE_PERCENT_MAX, ROULETTE_READY_PERCENT,
};

/// The published machines and the state of the draw, as the cluster replicates them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// The Raft log index of the last change to any field.
    pub changed: u64,
    /// The log index of the last change of [`Self::named`]. Other changes cause no new descriptors.
    #[serde(default)]
    pub named_since: u64,
    /// The level that the operator has set by command. If `None`, the leader's configured level
    /// applies.
    pub level: Option<RouletteLevel>,
    /// The number of the current epoch: how many draws there have been.
    pub epoch: u64,
    /// The published machines; empty means all.
    pub named: Vec<Name32>,
    /// The machines that were published when the last epoch ended, and those that have lost their
    /// place since then, other than by a swap.
    #[serde(default)]
    pub last: Vec<Name32>,
    /// The machines of the next epoch.
    pub next: Vec<Name32>,
    /// The machines that are out of the deck: those drawn since it was last refilled.
    pub played: Vec<Name32>,
    /// How often a standby has replaced a machine.
    #[serde(default)]
    pub swaps: u64,
    /// Machines that were replaced by command and not selected since. They close their points.
    #[serde(default)]
    pub replaced: Vec<Name32>,
}

impl Selection {
    /// Whether a machine's points are published.
    pub fn names(&self, machine: Name32) -> bool {
        self.named.is_empty() || self.named.contains(&machine)
    }

    /// Returns this selection, keeping in [`Self::replaced`] only the machines that are in
    /// `members` and are not published.
    pub fn among(mut self, members: &BTreeSet<Name32>) -> Selection {
        let is_still_replaced = |id: &&Name32| self.replaced.contains(id) && !self.names(**id);
        self.replaced = members.iter().filter(is_still_replaced).copied().collect();
        self
    }

    /// Whether every list is within its limit.
    pub fn is_bounded(&self) -> bool {
        let all = [&self.named, &self.last, &self.next, &self.played, &self.replaced];
        all.into_iter().all(|list| list.len() <= CLUSTER_MEMBERS_MAX)
    }

    /// Returns this selection with its level set to `level`. `configured` is the level that applies
    /// if the operator has set none.
    ///
    /// If the effective level changes, the next epoch and the deck are reset, which makes the
    /// leader draw at once. The same machines stay published until it has drawn.
    pub fn at(&self, level: RouletteLevel, configured: RouletteLevel) -> Selection {
        if self.level.unwrap_or(configured) == level {
            return Selection { level: Some(level), ..self.clone() };
        }
        Selection { level: Some(level), next: Vec::new(), played: Vec::new(), ..self.clone() }
    }

    /// Returns this selection with `machine` replaced by a standby; `None` if `machine` is not
    /// published or no standby qualifies. The standby must be in `able`, the machines that are able
    /// to serve. It must also have at least as many introduction points as `machine`.
    ///
    /// Standbys that are still in the deck are preferred. Of these, the one with the fewest points
    /// is taken, which saves larger standbys for larger machines. A standby that is drawn for the
    /// next epoch is the last choice. If it is taken, `machine` takes its place in the next epoch.
    pub fn without(
        &self,
        machine: Name32,
        (able, points): (&BTreeSet<Name32>, &PointCounts),
        rng: &mut dyn CryptoRng,
    ) -> Option<Selection> {
        let at = self.named.iter().position(|id| *id == machine)?;
        let has_enough_points = |id: &Name32| points.get(id) >= points.get(&machine);
        let standby = able.iter().filter(|id| !self.names(**id) && has_enough_points(id));
        let mut standby = shuffled(standby.copied(), rng);
        // The standbys are sorted so that the best is last. Normally a standby with fewer points is
        // better. But if `machine` has no points now, it may have had many, so a standby with more
        // points is better.
        let size_rank = |id: &Name32| {
            let count = points.get(id).copied().unwrap_or_default();
            if points.contains_key(&machine) { usize::MAX - count } else { count }
        };
        standby
            .sort_by_key(|id| (!self.next.contains(id), !self.played.contains(id), size_rank(id)));
        let successor = standby.pop()?;
        let mut swapped = Selection { swaps: self.swaps.saturating_add(1), ..self.clone() };
        swapped.named[at] = successor;
        swapped.replaced.push(machine);
        if let Some(later) = swapped.next.iter_mut().find(|id| **id == successor) {
            *later = machine;
        }
        if !swapped.played.is_empty() && !swapped.played.contains(&successor) {
            swapped.played.push(successor);
        }
        Some(swapped)
    }
}

/// The smallest cluster that can have standbys. A smaller cluster publishes all its machines: if
/// one of two machines dies, no majority is left that could select the other.
pub const MEMBERS_MIN: usize = 3;

/// The configured settings of Roulette and of swaps between machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The level that applies until the operator sets another by command.
    pub level: RouletteLevel,
    /// The number of machines that are published in each epoch; 0 stands for `draw = "auto"`.
    pub draw: usize,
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
    /// The value of [`Self::draw`] that follows the cluster's size. The released field has to stay
    /// a number.
    #[doc(hidden)]
    pub const DRAW_AUTO: usize = 0;

    /// Returns the number of machines that are published in each epoch, of so many `members`.
    #[doc(hidden)]
    pub fn draw_among(&self, members: usize) -> usize {
        match self.draw {
            Self::DRAW_AUTO => (members / 2).clamp(1, ROULETTE_AUTO_DRAW_MAX),
            draw => draw,
        }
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
    is_put_off: bool,
}

impl Scheduler {
    /// Creates a scheduler. Raft followers have one too, but only call [`Self::look`]. That way a
    /// follower that becomes the leader continues the current epoch.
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
            is_put_off: false,
        }
    }

    /// Whether the next epoch is postponed until enough machines are ready.
    pub fn is_put_off(&self) -> bool {
        self.is_put_off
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
    #[doc(hidden)]
    pub fn note_floods(
        &mut self,
        now: Duration,
        selection: &Selection,
        flooded: &BTreeSet<Name32>,
    ) {
        self.flood = PublishedFlood::poll(self.flood.take(), now, selection, flooded);
    }

    /// Whether the published machines have a flood that is not known to stay on old descriptors.
    #[doc(hidden)]
    pub fn may_flood_follow(&self, now: Duration) -> bool {
        self.flood.as_ref().is_some_and(|flood| !flood.stays(now))
    }

    /// Records the current members, any new swaps, and the start of a new epoch. Decides nothing.
    /// Returns the time at which this scheduler first saw the current epoch.
    pub fn look(
        &mut self,
        now: Duration,
        (selection, members): (&Selection, &BTreeSet<Name32>),
        rng: &mut dyn CryptoRng,
    ) -> Duration {
        self.member_at.extend(members.iter().map(|id| (*id, now)));
        // A machine leaves the cluster for a second when its process is replaced, so do not forget
        // it at once.
        let return_time = Duration::from_secs(CLUSTER_RETURN_SECONDS);
        self.member_at.retain(|_, at| now.saturating_sub(*at) < return_time);
        let before = self.swaps.replace(selection.swaps).unwrap_or(selection.swaps);
        let swaps_max = u64::from(self.rules.swaps_per_hour);
        let new_swaps = selection.swaps.saturating_sub(before).min(swaps_max);
        (0..new_swaps).for_each(|_| self.allowance.note(now));
        match self.epoch_timing {
            Some(timing) if timing.epoch == selection.epoch => timing.start,
            _ => {
                // Lengthen the epoch at random, so that an observer cannot predict its end. Never
                // shorten it, because clients could not keep up.
                let factor = rng.random_range(1.0..1.1);
                self.epoch_timing =
                    Some(EpochTiming { epoch: selection.epoch, start: now, factor });
                now
            }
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
        let start = self.look(now, (selection, pool.members), rng);
        self.note_floods(now, selection, pool.flooded);
        self.is_put_off = false;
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
            let all = Selection { named: Vec::new(), next: Vec::new(), ..selection.clone() };
            return (all != *selection).then_some(all);
        }
        if !selection.next.is_empty()
            && let Some(replaced) = standbys::replace_failed(selection, pool, rng)
        {
            return Some(replaced);
        }
        self.rotate(now, selection, pool, start, length, rng)
    }

    /// Returns the next epoch's selection if that is due, or fills up the current one. The current
    /// epoch began at `start`, and lasts at least `length`.
    fn rotate(
        &mut self,
        now: Duration,
        selection: &Selection,
        pool: Pool<'_>,
        start: Duration,
        length: Duration,
        rng: &mut dyn CryptoRng,
    ) -> Option<Selection> {
        let Pool { members, able, ready, flooded, .. } = pool;
        let healthy: BTreeSet<Name32> = able.difference(flooded).copied().collect();
        // A machine is *late* if its points have been up for less than `lead_time`.
        let lead_time = length * (100 - ROULETTE_READY_PERCENT) / 100;
        let is_late = |id: &Name32| self.unready_at.get(id).is_some_and(|at| now < *at + lead_time);
        let on_time = healthy.iter().filter(|id| !is_late(id)).copied().collect();
        // Avoid late and flooded machines, unless too few others remain. Two consecutive draws have
        // no machine in common, so twice the wanted number is needed.
        let wanted = self.rules.draw_among(members.len());
        let drawable = [&on_time, &healthy].into_iter().find(|set| set.len() >= 2 * wanted);
        let drawable = drawable.unwrap_or(able);
        let draw = wanted.min(drawable.len() / 2);
        let end = start + length.mul_f64(self.epoch_timing.map_or(1.0, |timing| timing.factor));
        // Wait a limited time for late machines of the next epoch, if the current ones are healthy.
        let is_postponed = now < end + length * ROULETTE_POSTPONE_PERCENT_MAX / 100
            && selection.named.iter().all(|id| healthy.contains(id))
            && selection.next.iter().any(|id| is_late(id) && !flooded.contains(id));
        // `next` is empty before the first draw, and after a change of level.
        let is_first = selection.next.is_empty();
        let is_any_able = selection.named.iter().any(|id| able.contains(id));
        let is_over = is_first || !is_any_able || (now >= end && !is_postponed);
        // Assume that a due epoch cannot begin. The flag is cleared below if the draw succeeds.
        self.is_put_off = !is_first && (is_over || now >= end);
        if draw == 0 {
            return None;
        }
        let mut played = selection.played.clone();
        played.retain(|id| members.contains(id));
        if !is_over {
            // The epoch goes on. If it began with too few machines, add ones that are ready now.
            let mut named = selection.named.clone();
            let excluded = [&selection.last[..], &selection.next].concat();
            draw_missing(&mut named, draw, &(&healthy & ready), &mut played, &excluded, rng);
            return (named != selection.named).then(|| Selection {
                named,
                played,
                ..selection.clone()
            });
        }
        // The new epoch excludes the machines of the last one. There is one exception, at the first
        // draw after a change of level or of the draw's size. Most machines may be published then.
        // If too few unpublished machines remain for a draw, no machine is excluded.
        let others = healthy.iter().filter(|id| !selection.named.contains(id)).count();
        let may_repeat = is_first || selection.named.len() > wanted;
        let last = if may_repeat && others < draw { Vec::new() } else { selection.named.clone() };
        // Take the machines that are on time first, then late ones. Take flooded machines only if
        // all are flooded.
        let mut named = Vec::new();
        for candidates in [&on_time, if healthy.is_empty() { able } else { &healthy }] {
            let drawn_earlier =
                selection.next.iter().filter(|id| candidates.contains(id) && !named.contains(*id));
            named.extend(drawn_earlier.take(draw - named.len()).copied().collect::<Vec<_>>());
            draw_missing(&mut named, draw, candidates, &mut played, &last, rng);
        }
        if named.is_empty() {
            return None;
        }
        let next = deal(drawable, &mut played, &named, draw, rng)?;
        self.is_put_off = false;
        Some(Selection {
            epoch: selection.epoch + 1,
            named,
            last,
            next,
            played,
            ..selection.clone()
        })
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
        if selection.named.is_empty() && !flooded.is_empty() {
            self.kept = Some(if healthy.is_empty() { Kept::All } else { Kept::NoStandby });
        }
        let mut targets = selection.named.iter().filter(|id| flooded.contains(id)).peekable();
        targets.peek()?;
        let follows = self.flood.as_ref().is_some_and(|flood| flood.follows);
        let replaced = targets.find_map(|id| selection.without(*id, (&healthy, points), rng));
        self.kept = match replaced {
            _ if follows || pool.members.is_subset(flooded) => Some(Kept::All),
            None => Some(Kept::NoStandby),
            Some(_) if !self.may_replace(now) => Some(Kept::Exhausted),
            // The machine does not count as replaced, which would close its points at once. Like
            // any standby, it closes them if the flood stays.
            Some(swapped) => {
                return Some(Selection { replaced: selection.replaced.clone(), ..swapped });
            }
        };
        None
    }
}

fn shuffled(all: impl Iterator<Item = Name32>, mut rng: &mut dyn CryptoRng) -> Vec<Name32> {
    let mut all: Vec<Name32> = all.collect();
    all.shuffle(&mut rng);
    all
}

/// Adds machines to `named` until it has `draw` of them, or none is left. Draws from the machines
/// in `able` that are not `excluded`.
fn draw_missing(
    named: &mut Vec<Name32>,
    draw: usize,
    able: &BTreeSet<Name32>,
    played: &mut Vec<Name32>,
    excluded: &[Name32],
    rng: &mut dyn CryptoRng,
) {
    if named.len() >= draw {
        return;
    }
    let excluded = [excluded, named].concat();
    let count = able.iter().filter(|id| !excluded.contains(id)).count().min(draw - named.len());
    named.extend(deal(able, played, &excluded, count, rng).unwrap_or_default());
}

/// Draws `count` machines that are in `able` and not `excluded`, and records them in `played`. The
/// deck consists of the machines that are not in `played`. When it runs out, it is refilled with
/// all machines. Returns `None` if there are too few even then.
fn deal(
    able: &BTreeSet<Name32>,
    played: &mut Vec<Name32>,
    excluded: &[Name32],
    count: usize,
    rng: &mut dyn CryptoRng,
) -> Option<Vec<Name32>> {
    let is_free = |id: &&Name32| !excluded.contains(id);
    let in_deck = able.iter().filter(is_free).filter(|id| !played.contains(id));
    let mut drawn = shuffled(in_deck.copied(), rng);
    drawn.truncate(count);
    let missing = count - drawn.len();
    if missing == 0 {
        played.extend(&drawn);
        return Some(drawn);
    }
    let from_new_deck = able.iter().filter(is_free).filter(|id| !drawn.contains(id));
    let mut from_new_deck = shuffled(from_new_deck.copied(), rng);
    from_new_deck.truncate(missing);
    let is_enough = from_new_deck.len() == missing;
    played.clone_from(&from_new_deck);
    drawn.extend(from_new_deck);
    is_enough.then_some(drawn)
}

#[cfg(test)]
mod tests;
