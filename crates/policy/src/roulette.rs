//! Roulette: selects the machines of a cluster whose introduction points are published. The rest
//! stand by, or wait for a later draw. [`Scheduler::decide`] makes each draw, with `deal`.
//!
//! ```text
//!   leader: Scheduler --Name{..}--> log --> every member: publishes the selected points
//!             ^ who lives, an epoch is over, the operator's level
//! ```
//!
//! Machines are drawn like cards, without replacement: each is published once before any is
//! published again, and none in two epochs in a row. Only members know the next epoch's machines.
//! Their points must have been up since 80 % of the epoch, or the next epoch is postponed.

pub mod grace;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::seq::SliceRandom as _;
use rand::{CryptoRng, RngExt as _};
use rustbalance_types::allowance::Allowance;
use rustbalance_types::name32::Name32;
use serde::{Deserialize, Serialize};

use crate::limits::{
    CLUSTER_MEMBERS_MAX, CLUSTER_RETURN_SECONDS, HYDRA_SWAP_SECONDS, HYDRA_SWAPS_BURST,
    ROULETTE_PANIC_SECONDS, ROULETTE_PUT_OFF_PERCENT_MAX, ROULETTE_READY_PERCENT,
};

/// How often other machines are drawn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Never: all machines but the standbys are published.
    #[default]
    Off,
    /// After each configured epoch.
    Calm,
    /// As often as clients can follow.
    Panic,
}

/// The published machines and the state of the draw, as the cluster replicates them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// The log index of the last change.
    pub changed: u64,
    /// The log index of the last change of [`Self::named`]. Other changes cause no new descriptors.
    #[serde(default)]
    pub named_since: u64,
    /// The level that the operator has set; `None`: the leader's configuration applies.
    pub level: Option<Level>,
    /// How often machines were drawn.
    pub epoch: u64,
    /// The published machines; empty means all.
    pub named: Vec<Name32>,
    /// The machines that were published when the last epoch ended.
    #[serde(default)]
    pub last: Vec<Name32>,
    /// The machines of the next epoch.
    pub next: Vec<Name32>,
    /// The machines drawn since the deck was last full.
    pub played: Vec<Name32>,
    /// How often a standby has replaced a machine.
    #[serde(default)]
    pub swaps: u64,
    /// Machines that were replaced and not selected since. They close their published points.
    #[serde(default)]
    pub replaced: Vec<Name32>,
}

impl Selection {
    /// Whether a machine's points are published.
    pub fn names(&self, machine: Name32) -> bool {
        self.named.is_empty() || self.named.contains(&machine)
    }

    /// This selection, with [`Self::replaced`] reduced to unpublished `members`.
    pub fn among(mut self, members: &BTreeSet<Name32>) -> Selection {
        let is_out = |one: &&Name32| self.replaced.contains(one) && !self.names(**one);
        self.replaced = members.iter().filter(is_out).copied().collect();
        self
    }

    /// Whether every list is within its limit.
    pub fn is_bounded(&self) -> bool {
        let all = [&self.named, &self.last, &self.next, &self.played, &self.replaced];
        all.into_iter().all(|list| list.len() <= CLUSTER_MEMBERS_MAX)
    }

    /// This selection at another level. The same machines stay published until the leader draws,
    /// which it does at once. The current level, even if only `configured`, causes no draw.
    pub fn at(&self, level: Level, configured: Level) -> Selection {
        if self.level.unwrap_or(configured) == level {
            return Selection { level: Some(level), ..self.clone() };
        }
        Selection { level: Some(level), next: Vec::new(), played: Vec::new(), ..self.clone() }
    }

    /// Replace `machine` with an `able` standby that has at least as many points. Prefers standbys
    /// in the deck, and of these the smallest, to keep large ones for large machines. If only
    /// machines of the next epoch qualify, the two exchange their epochs.
    pub fn without(
        &self,
        machine: Name32,
        (able, points): (&BTreeSet<Name32>, &PointCounts),
        rng: &mut dyn CryptoRng,
    ) -> Option<Selection> {
        let at = self.named.iter().position(|one| *one == machine)?;
        let has_as_many = |one: &Name32| points.get(one) >= points.get(&machine);
        let standby = able.iter().filter(|one| !self.names(**one) && has_as_many(one));
        let mut standby = shuffled(standby.copied(), rng);
        // A machine without points may have had many: the largest standby replaces it.
        let fits = |one: &Name32| {
            let count = points.get(one).copied().unwrap_or_default();
            if points.contains_key(&machine) { usize::MAX - count } else { count }
        };
        standby
            .sort_by_key(|one| (!self.next.contains(one), !self.played.contains(one), fits(one)));
        let successor = standby.pop()?;
        let mut now = Selection { swaps: self.swaps.saturating_add(1), ..self.clone() };
        now.named[at] = successor;
        now.replaced.push(machine);
        if let Some(later) = now.next.iter_mut().find(|one| **one == successor) {
            *later = machine;
        }
        if !now.played.is_empty() && !now.played.contains(&successor) {
            now.played.push(successor);
        }
        Some(now)
    }
}

/// With fewer members, all are published: if one of two dies, no majority can select the other.
pub const MEMBERS_MIN: usize = 3;

/// What is configured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The level, until the operator says another one.
    pub level: Level,
    /// Machines that are published at a time.
    pub draw: usize,
    /// The length of an epoch at the level `Calm`.
    pub epoch: Duration,
    /// Machines that stand by at the level `Off`.
    pub standby: usize,
    /// Whether a flooded machine is replaced automatically, or only on command.
    pub replaces: bool,
    /// The most swaps in an hour, automatic and commanded together.
    pub swaps_per_hour: u32,
}

impl Rules {
    /// The current level, and the length of its epochs.
    pub fn level(&self, selection: &Selection) -> (Level, Option<Duration>) {
        let level = selection.level.unwrap_or(self.level);
        let length = match level {
            Level::Off => None,
            Level::Calm => Some(self.epoch),
            Level::Panic => Some(Duration::from_secs(ROULETTE_PANIC_SECONDS)),
        };
        (level, length)
    }
}

/// How many introduction points machines have.
pub type PointCounts = BTreeMap<Name32, usize>;

/// The machines of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Pool<'a> {
    /// All.
    pub members: &'a BTreeSet<Name32>,
    /// Those that live and have introduction points.
    pub able: &'a BTreeSet<Name32>,
    /// Those of them that are not still setting up their points.
    pub ready: &'a BTreeSet<Name32>,
    /// Those whose introduction points are flooded.
    pub flooded: &'a BTreeSet<Name32>,
    /// How many introduction points each has.
    pub points: &'a PointCounts,
}

/// Why a flooded machine stays published.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kept {
    /// All published machines are flooded.
    All,
    /// No healthy standby has as many introduction points.
    NoStandby,
    /// There were too many swaps.
    Exhausted,
    /// A reason of a later version.
    #[serde(other)]
    Other,
}

/// Decides the next selection, on the cluster's leader.
#[derive(Debug)]
pub struct Scheduler {
    rules: Rules,
    /// The current epoch, when it was first seen, and the random factor of its length.
    seen: Option<(u64, Duration, f64)>,
    /// When each machine was a member last.
    there: BTreeMap<Name32, Duration>,
    /// When each of them was last seen not [ready](Pool::ready), while this member led.
    unready: BTreeMap<Name32, Duration>,
    allowance: Allowance,
    /// [`Selection::swaps`] at the last poll.
    swaps: Option<u64>,
    kept: Option<Kept>,
    /// Whether an epoch is over, and the next one's machines are not ready, or too few.
    is_put_off: bool,
}

impl Scheduler {
    /// Followers have a scheduler too, which only [observes](Self::look), so that an epoch
    /// continues under another leader.
    pub fn new(rules: Rules) -> Scheduler {
        let apart = Duration::from_secs(HYDRA_SWAP_SECONDS);
        let allowance = Allowance::new(HYDRA_SWAPS_BURST, apart);
        let (there, unready) = (BTreeMap::new(), BTreeMap::new());
        let (seen, swaps, kept) = (None, None, None);
        Scheduler { rules, seen, there, unready, allowance, swaps, kept, is_put_off: false }
    }

    /// Whether the next epoch waits for machines that can be drawn.
    pub fn is_put_off(&self) -> bool {
        self.is_put_off
    }

    /// Why a flooded machine that should be replaced automatically is still published.
    pub fn kept(&self) -> Option<Kept> {
        self.kept
    }

    /// Whether one more machine may be replaced at `now`.
    pub fn may_replace(&mut self, now: Duration) -> bool {
        self.allowance.may(self.rules.swaps_per_hour, now)
    }

    /// Observe the selection at `now`; returns when its epoch was first seen.
    pub fn look(
        &mut self,
        now: Duration,
        (selection, members): (&Selection, &BTreeSet<Name32>),
        rng: &mut dyn CryptoRng,
    ) -> Duration {
        self.there.extend(members.iter().map(|one| (*one, now)));
        // An upgrade takes a machine out of the cluster for a second.
        let back = Duration::from_secs(CLUSTER_RETURN_SECONDS);
        self.there.retain(|_, at| now.saturating_sub(*at) < back);
        let before = self.swaps.replace(selection.swaps).unwrap_or(selection.swaps);
        let most = u64::from(self.rules.swaps_per_hour);
        (0..selection.swaps.saturating_sub(before).min(most))
            .for_each(|_| self.allowance.note(now));
        match self.seen {
            Some((epoch, since, _)) if epoch == selection.epoch => since,
            _ => {
                // Random, so that an observer cannot predict the epoch's end. Never shorter than
                // configured: clients could not follow.
                self.seen = Some((selection.epoch, now, rng.random_range(1.0..1.1)));
                now
            }
        }
    }

    /// The selection that the leader should commit at `now`, if any: a swap, or the next draw.
    pub fn decide(
        &mut self,
        now: Duration,
        selection: &Selection,
        pool: Pool<'_>,
        rng: &mut dyn CryptoRng,
    ) -> Option<Selection> {
        let Pool { members, able, ready, flooded, points } = pool;
        let since = self.look(now, (selection, members), rng);
        self.is_put_off = false;
        let members = &self.note_ready(now, ready);
        let calm: BTreeSet<Name32> = able.difference(flooded).copied().collect();
        if let Some(replaced) = self.replace(now, selection, &calm, flooded, points, rng) {
            return Some(replaced);
        }
        let (_, Some(length)) = self.rules.level(selection) else {
            return self.balance(selection, members, able, rng);
        };
        if members.len() < MEMBERS_MIN.max(2 * self.rules.draw) {
            let all = Selection { named: Vec::new(), next: Vec::new(), ..selection.clone() };
            return (all != *selection).then_some(all);
        }
        let ahead = length * (100 - ROULETTE_READY_PERCENT) / 100;
        let is_late = |one: &Name32| self.unready.get(one).is_some_and(|at| now < *at + ahead);
        let settled = calm.iter().filter(|one| !is_late(one)).copied().collect();
        // Draw no late or flooded machine, unless too few others remain: consecutive draws have no
        // machine in common.
        let from = [&settled, &calm].into_iter().find(|some| some.len() >= 2 * self.rules.draw);
        let from = from.unwrap_or(able);
        let draw = self.rules.draw.min(from.len() / 2);
        let end = since + length.mul_f64(self.seen.map_or(1.0, |(_, _, part)| part));
        let waits = now < end + length * ROULETTE_PUT_OFF_PERCENT_MAX / 100
            && selection.named.iter().all(|one| calm.contains(one))
            && selection.next.iter().any(|one| is_late(one) && !flooded.contains(one));
        let is_first = selection.next.is_empty();
        let lives = selection.named.iter().any(|one| able.contains(one));
        let is_over = is_first || !lives || now >= end && !waits;
        self.is_put_off = !is_first && (is_over || now >= end);
        if draw == 0 {
            return None;
        }
        let mut played = selection.played.clone();
        played.retain(|one| members.contains(one));
        if !is_over {
            // There were too few when the epoch began.
            let mut named = selection.named.clone();
            let taken = [&selection.last[..], &selection.next].concat();
            fill(&mut named, draw, &(&calm & ready), &mut played, &taken, rng);
            return (named != selection.named).then(|| Selection {
                named,
                played,
                ..selection.clone()
            });
        }
        // After a change of level, so many may be published that too few others remain.
        let others = calm.iter().filter(|one| !selection.named.contains(one)).count();
        let last = if is_first && others < draw { Vec::new() } else { selection.named.clone() };
        // Flooded ones only where all are.
        let mut named = Vec::new();
        for best in [&settled, if calm.is_empty() { able } else { &calm }] {
            let due =
                selection.next.iter().filter(|one| best.contains(one) && !named.contains(*one));
            named.extend(due.take(draw - named.len()).copied().collect::<Vec<_>>());
            fill(&mut named, draw, best, &mut played, &last, rng);
        }
        if named.is_empty() {
            return None;
        }
        let next = deal(from, &mut played, &named, draw, rng)?;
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

    /// Note which members are not `ready`. Returns all members, with those that have just left.
    fn note_ready(&mut self, now: Duration, ready: &BTreeSet<Name32>) -> BTreeSet<Name32> {
        let members: BTreeSet<Name32> = self.there.keys().copied().collect();
        self.unready.retain(|one, _| members.contains(one));
        self.unready.extend(members.difference(ready).map(|one| (*one, now)));
        members
    }

    /// Replace a flooded machine with a `calm` one, unless all published machines are flooded.
    fn replace(
        &mut self,
        now: Duration,
        selection: &Selection,
        calm: &BTreeSet<Name32>,
        flooded: &BTreeSet<Name32>,
        points: &PointCounts,
        rng: &mut dyn CryptoRng,
    ) -> Option<Selection> {
        self.kept = None;
        if !self.rules.replaces {
            return None;
        }
        if selection.named.is_empty() && !flooded.is_empty() {
            self.kept = Some(if calm.is_empty() { Kept::All } else { Kept::NoStandby });
        }
        let mut targets = selection.named.iter().filter(|one| flooded.contains(one)).peekable();
        targets.peek()?;
        let is_everywhere = selection.named.iter().all(|one| flooded.contains(one));
        let replaced = targets.find_map(|one| selection.without(*one, (calm, points), rng));
        self.kept = match replaced {
            _ if is_everywhere && selection.named.len() > 1 => Some(Kept::All),
            None => Some(Kept::NoStandby),
            Some(_) if !self.may_replace(now) => Some(Kept::Exhausted),
            Some(_) => return replaced,
        };
        None
    }

    /// Without Roulette: keep the configured number of standbys, and publish those that are needed.
    fn balance(
        &self,
        selection: &Selection,
        members: &BTreeSet<Name32>,
        able: &BTreeSet<Name32>,
        rng: &mut dyn CryptoRng,
    ) -> Option<Selection> {
        let standby = match members.len() < MEMBERS_MIN {
            true => 0,
            false => self.rules.standby.min(members.len() - 1),
        };
        let of =
            |named| Selection { named, next: Vec::new(), played: Vec::new(), ..selection.clone() };
        if standby == 0 {
            return Some(of(Vec::new())).filter(|all| all != selection);
        }
        let wanted = members.len() - standby;
        let (mut here, mut away): (Vec<Name32>, Vec<Name32>) =
            members.iter().filter(|one| selection.names(**one)).partition(|one| able.contains(one));
        here = shuffled(here.into_iter(), rng);
        let others = able.iter().filter(|one| !selection.names(**one)).copied();
        let mut others = shuffled(others, rng);
        while here.len() < wanted
            && let Some(successor) = others.pop()
        {
            here.push(successor);
        }
        // One that is away keeps its place where no other takes it.
        away.truncate(wanted.saturating_sub(here.len()));
        here.truncate(wanted);
        here.extend(away);
        here.sort_unstable();
        let now = of(here);
        let before = BTreeSet::from_iter(&selection.named);
        (BTreeSet::from_iter(&now.named) != before).then_some(now)
    }
}

fn shuffled(all: impl Iterator<Item = Name32>, mut rng: &mut dyn CryptoRng) -> Vec<Name32> {
    let mut all: Vec<Name32> = all.collect();
    all.shuffle(&mut rng);
    all
}

/// Draw `able` machines that are not `taken`, until `named` has `draw` or none is left.
fn fill(
    named: &mut Vec<Name32>,
    draw: usize,
    able: &BTreeSet<Name32>,
    played: &mut Vec<Name32>,
    taken: &[Name32],
    rng: &mut dyn CryptoRng,
) {
    if named.len() >= draw {
        return;
    }
    let taken = [taken, named].concat();
    let count = able.iter().filter(|one| !taken.contains(one)).count().min(draw - named.len());
    named.extend(deal(able, played, &taken, count, rng).unwrap_or_default());
}

/// Draw `count` machines that are `able` and not `taken`. An empty deck is refilled with all
/// machines; `None` if even these are too few.
fn deal(
    able: &BTreeSet<Name32>,
    played: &mut Vec<Name32>,
    taken: &[Name32],
    count: usize,
    rng: &mut dyn CryptoRng,
) -> Option<Vec<Name32>> {
    let free = |one: &&Name32| !taken.contains(one);
    let left = able.iter().filter(free).filter(|one| !played.contains(one));
    let mut drawn = shuffled(left.copied(), rng);
    drawn.truncate(count);
    let missing = count - drawn.len();
    if missing == 0 {
        played.extend(&drawn);
        return Some(drawn);
    }
    let again = able.iter().filter(free).filter(|one| !drawn.contains(one));
    let mut again = shuffled(again.copied(), rng);
    again.truncate(missing);
    let is_enough = again.len() == missing;
    played.clone_from(&again);
    drawn.extend(again);
    is_enough.then_some(drawn)
}

#[cfg(test)]
mod tests;
