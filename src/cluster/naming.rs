//! Which machines' introduction points the descriptors name, where that are not all: some stand by,
//! or others are drawn every few minutes (*Roulette*).
//!
//! ```text
//!   leader: Dealer --Name{..}--> log --> every member: its own points, and those of the others
//!             ^ who lives, an epoch is over, the operator's level
//! ```
//!
//! Roulette's draws are cards without replacement: each machine is named before any is named again,
//! and no machine in two epochs in a row. The next epoch's machines are known to members alone.
//! Their introduction points must have been up since 80 % of an epoch, or the next one is put off.
//! Knows no clock and no chance but what it is given, so that a test can drive it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::seq::SliceRandom as _;
use rand::{CryptoRng, RngExt as _};
use serde::{Deserialize, Serialize};

use super::command::Name32;
use crate::base::allowance::Allowance;
use crate::limits::{
    CLUSTER_MEMBERS_MAX, CLUSTER_RETURN_SECONDS, HYDRA_SWAP_SECONDS, HYDRA_SWAPS_BURST,
    ROULETTE_PANIC_SECONDS, ROULETTE_PUT_OFF_PERCENT_MAX, ROULETTE_READY_PERCENT,
};

/// How often other machines are named.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Never: all are, but those that stand by.
    #[default]
    Off,
    /// After each configured epoch.
    Calm,
    /// As often as clients can follow.
    Panic,
}

/// What members agree on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Naming {
    /// Where its last change stands in the log.
    pub changed: u64,
    /// Where the last change of [`Self::named`] stands: other changes cause no new descriptors.
    #[serde(default)]
    pub named_since: u64,
    /// What the operator has said; `None`: the leader's configuration holds.
    pub level: Option<Level>,
    /// How often machines were drawn.
    pub epoch: u64,
    /// Those that are named; none: all.
    pub named: Vec<Name32>,
    /// Those that were named as the last epoch ended.
    #[serde(default)]
    pub last: Vec<Name32>,
    /// Those of the next epoch.
    pub next: Vec<Name32>,
    /// Those that were drawn since all have been.
    pub played: Vec<Name32>,
    /// How often a machine was named in the place of another one.
    #[serde(default)]
    pub swaps: u64,
    /// Those whose place another one has taken, and that were not named since. They close the
    /// introduction points that were published.
    #[serde(default)]
    pub replaced: Vec<Name32>,
}

impl Naming {
    /// Whether descriptors name a machine's points.
    pub fn names(&self, machine: Name32) -> bool {
        self.named.is_empty() || self.named.contains(&machine)
    }

    /// The same, where only `members` that are not named count as replaced.
    pub(super) fn among(mut self, members: &BTreeSet<Name32>) -> Naming {
        let is_out = |one: &&Name32| self.replaced.contains(one) && !self.names(**one);
        self.replaced = members.iter().filter(is_out).copied().collect();
        self
    }

    /// Whether every list has its bound.
    pub(super) fn is_bounded(&self) -> bool {
        let all = [&self.named, &self.last, &self.next, &self.played, &self.replaced];
        all.into_iter().all(|list| list.len() <= CLUSTER_MEMBERS_MAX)
    }

    /// As the operator wants it: the same machines are named until the leader has others named, at
    /// once. The level that holds already, be it the `configured` one, causes no draw.
    pub fn at(&self, level: Level, configured: Level) -> Naming {
        if self.level.unwrap_or(configured) == level {
            return Naming { level: Some(level), ..self.clone() };
        }
        Naming { level: Some(level), next: Vec::new(), played: Vec::new(), ..self.clone() }
    }

    /// A machine that stands by is named in this one's place, if one of the `able` has as many
    /// introduction points or more: one from the deck, and of those one with the fewest, so that
    /// others are left for the places of larger ones. Where all of these are of the next epoch,
    /// they exchange their epochs.
    pub fn without(
        &self,
        machine: Name32,
        (able, points): (&BTreeSet<Name32>, &PointCounts),
        chance: &mut dyn CryptoRng,
    ) -> Option<Naming> {
        let at = self.named.iter().position(|one| *one == machine)?;
        let has_as_many = |one: &Name32| points.get(one) >= points.get(&machine);
        let standby = able.iter().filter(|one| !self.names(**one) && has_as_many(one));
        let mut standby = shuffled(standby.copied(), chance);
        // One that has none left may have had many: the largest takes its place.
        let fits = |one: &Name32| {
            let count = points.get(one).copied().unwrap_or_default();
            if points.contains_key(&machine) { usize::MAX - count } else { count }
        };
        standby
            .sort_by_key(|one| (!self.next.contains(one), !self.played.contains(one), fits(one)));
        let heir = standby.pop()?;
        let mut now = Naming { swaps: self.swaps.saturating_add(1), ..self.clone() };
        now.named[at] = heir;
        now.replaced.push(machine);
        if let Some(later) = now.next.iter_mut().find(|one| **one == heir) {
            *later = machine;
        }
        if !now.played.is_empty() && !now.played.contains(&heir) {
            now.played.push(heir);
        }
        Some(now)
    }
}

/// With fewer members, all are named: the death of one of two leaves no majority that could have
/// the other one named.
pub(super) const MEMBERS_MIN: usize = 3;

/// What is configured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The level, until the operator says another one.
    pub level: Level,
    /// Machines that are named at a time.
    pub draw: usize,
    /// How long they are, at the level `Calm`.
    pub epoch: Duration,
    /// Machines that stand by at the level `Off`.
    pub standby: usize,
    /// Whether another machine takes a flooded one's place by itself; otherwise at an order.
    pub replaces: bool,
    /// How often one may take another one's place in an hour, by itself and at orders.
    pub swaps_per_hour: u32,
}

impl Rules {
    /// The level that holds, and how long an epoch lasts there.
    pub fn level(&self, naming: &Naming) -> (Level, Option<Duration>) {
        let level = naming.level.unwrap_or(self.level);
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

/// Why a flooded machine stays named.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kept {
    /// All that are named are flooded.
    All,
    /// None stands by that is well and has as many introduction points.
    NoStandby,
    /// There were too many swaps.
    Exhausted,
    /// A reason of a later version.
    #[serde(other)]
    Other,
}

/// The leader's part.
#[derive(Debug)]
pub struct Dealer {
    /// What is configured.
    rules: Rules,
    /// The epoch that was seen last, since when, and how much of its length it lasts.
    seen: Option<(u64, Duration, f64)>,
    /// When each machine was a member last.
    there: BTreeMap<Name32, Duration>,
    /// When each of them was last seen not [ready](Pool::ready), while this member led.
    unready: BTreeMap<Name32, Duration>,
    /// How many machines may be replaced.
    allowance: Allowance,
    /// How many were, when it looked last.
    swaps: Option<u64>,
    /// Why one was not, at the last look.
    kept: Option<Kept>,
    /// Whether an epoch is over, and the machines of the next one are not ready, or too few.
    is_put_off: bool,
}

impl Dealer {
    /// Nothing was seen yet. Members that do not lead have one as well, which only
    /// [looks](Self::look): an epoch goes on under another leader.
    pub fn new(rules: Rules) -> Dealer {
        let apart = Duration::from_secs(HYDRA_SWAP_SECONDS);
        let allowance = Allowance::new(HYDRA_SWAPS_BURST, apart);
        let (there, unready) = (BTreeMap::new(), BTreeMap::new());
        let (seen, swaps, kept) = (None, None, None);
        Dealer { rules, seen, there, unready, allowance, swaps, kept, is_put_off: false }
    }

    /// Whether the next epoch waits for machines that can be drawn.
    pub fn is_put_off(&self) -> bool {
        self.is_put_off
    }

    /// Why a flooded machine is still named, if one is and another shall take its place by itself.
    pub fn kept(&self) -> Option<Kept> {
        self.kept
    }

    /// Whether one more machine may be replaced at `now`.
    pub fn may_replace(&mut self, now: Duration) -> bool {
        self.allowance.may(self.rules.swaps_per_hour, now)
    }

    /// Take in what holds at `now`; since when this epoch is seen.
    pub fn look(
        &mut self,
        now: Duration,
        (naming, members): (&Naming, &BTreeSet<Name32>),
        chance: &mut dyn CryptoRng,
    ) -> Duration {
        self.there.extend(members.iter().map(|one| (*one, now)));
        // An upgrade takes a machine out of the cluster for a second.
        let back = Duration::from_secs(CLUSTER_RETURN_SECONDS);
        self.there.retain(|_, at| now.saturating_sub(*at) < back);
        let before = self.swaps.replace(naming.swaps).unwrap_or(naming.swaps);
        let most = u64::from(self.rules.swaps_per_hour);
        (0..naming.swaps.saturating_sub(before).min(most)).for_each(|_| self.allowance.note(now));
        match self.seen {
            Some((epoch, since, _)) if epoch == naming.epoch => since,
            _ => {
                // So that an observer cannot tell the moment of its end. Never shorter than
                // configured: clients could not follow.
                self.seen = Some((naming.epoch, now, chance.random_range(1.0..1.1)));
                now
            }
        }
    }

    /// What the leader has committed at `now`, if something.
    pub fn decide(
        &mut self,
        now: Duration,
        naming: &Naming,
        pool: Pool<'_>,
        chance: &mut dyn CryptoRng,
    ) -> Option<Naming> {
        let Pool { members, able, ready, flooded, points } = pool;
        let since = self.look(now, (naming, members), chance);
        self.is_put_off = false;
        let members = &self.note_ready(now, ready);
        let calm: BTreeSet<Name32> = able.difference(flooded).copied().collect();
        if let Some(replaced) = self.replace(now, naming, (&calm, flooded, points), chance) {
            return Some(replaced);
        }
        let (_, Some(length)) = self.rules.level(naming) else {
            return self.balance(naming, (members, able), chance);
        };
        if members.len() < MEMBERS_MIN.max(2 * self.rules.draw) {
            let all = Naming { named: Vec::new(), next: Vec::new(), ..naming.clone() };
            return (all != *naming).then_some(all);
        }
        let ahead = length * (100 - ROULETTE_READY_PERCENT) / 100;
        let is_late = |one: &Name32| self.unready.get(one).is_some_and(|at| now < *at + ahead);
        let settled = calm.iter().filter(|one| !is_late(one)).copied().collect();
        // None that is late or flooded, unless there are too few others: draws that follow each
        // other have no machine in common.
        let from = [&settled, &calm].into_iter().find(|some| some.len() >= 2 * self.rules.draw);
        let from = from.unwrap_or(able);
        let draw = self.rules.draw.min(from.len() / 2);
        let end = since + length.mul_f64(self.seen.map_or(1.0, |(_, _, part)| part));
        let waits = now < end + length * ROULETTE_PUT_OFF_PERCENT_MAX / 100
            && naming.named.iter().all(|one| calm.contains(one))
            && naming.next.iter().any(|one| is_late(one) && !flooded.contains(one));
        let is_first = naming.next.is_empty();
        let lives = naming.named.iter().any(|one| able.contains(one));
        let is_over = is_first || !lives || now >= end && !waits;
        self.is_put_off = !is_first && (is_over || now >= end);
        if draw == 0 {
            return None;
        }
        let mut played = naming.played.clone();
        played.retain(|one| members.contains(one));
        if !is_over {
            // There were too few when the epoch began.
            let mut named = naming.named.clone();
            let taken = [&naming.last[..], &naming.next].concat();
            fill((&mut named, draw), &(&calm & ready), &mut played, &taken, chance);
            return (named != naming.named).then(|| Naming { named, played, ..naming.clone() });
        }
        // After an order, those that are named may be too many for others to come.
        let others = calm.iter().filter(|one| !naming.named.contains(one)).count();
        let last = if is_first && others < draw { Vec::new() } else { naming.named.clone() };
        // Flooded ones only where all are.
        let mut named = Vec::new();
        for best in [&settled, if calm.is_empty() { able } else { &calm }] {
            let due = naming.next.iter().filter(|one| best.contains(one) && !named.contains(*one));
            named.extend(due.take(draw - named.len()).copied().collect::<Vec<_>>());
            fill((&mut named, draw), best, &mut played, &last, chance);
        }
        if named.is_empty() {
            return None;
        }
        let next = deal(from, &mut played, &named, draw, chance)?;
        self.is_put_off = false;
        Some(Naming { epoch: naming.epoch + 1, named, last, next, played, ..naming.clone() })
    }

    /// Note which members are not `ready`. Returns all members, with those that have just left.
    fn note_ready(&mut self, now: Duration, ready: &BTreeSet<Name32>) -> BTreeSet<Name32> {
        let members: BTreeSet<Name32> = self.there.keys().copied().collect();
        self.unready.retain(|one, _| members.contains(one));
        self.unready.extend(members.difference(ready).map(|one| (*one, now)));
        members
    }

    /// Have a machine named in the place of one that is flooded; not where all are.
    fn replace(
        &mut self,
        now: Duration,
        naming: &Naming,
        (calm, flooded, points): (&BTreeSet<Name32>, &BTreeSet<Name32>, &PointCounts),
        chance: &mut dyn CryptoRng,
    ) -> Option<Naming> {
        self.kept = None;
        if !self.rules.replaces {
            return None;
        }
        if naming.named.is_empty() && !flooded.is_empty() {
            self.kept = Some(if calm.is_empty() { Kept::All } else { Kept::NoStandby });
        }
        let mut targets = naming.named.iter().filter(|one| flooded.contains(one)).peekable();
        targets.peek()?;
        let is_everywhere = naming.named.iter().all(|one| flooded.contains(one));
        let replaced = targets.find_map(|one| naming.without(*one, (calm, points), chance));
        self.kept = match replaced {
            _ if is_everywhere && naming.named.len() > 1 => Some(Kept::All),
            None => Some(Kept::NoStandby),
            Some(_) if !self.may_replace(now) => Some(Kept::Exhausted),
            Some(_) => return replaced,
        };
        None
    }

    /// Have as many stand by as shall, and none that is needed.
    fn balance(
        &self,
        naming: &Naming,
        (members, able): (&BTreeSet<Name32>, &BTreeSet<Name32>),
        chance: &mut dyn CryptoRng,
    ) -> Option<Naming> {
        let standby = match members.len() < MEMBERS_MIN {
            true => 0,
            false => self.rules.standby.min(members.len() - 1),
        };
        let of = |named| Naming { named, next: Vec::new(), played: Vec::new(), ..naming.clone() };
        if standby == 0 {
            return Some(of(Vec::new())).filter(|all| all != naming);
        }
        let wanted = members.len() - standby;
        let (mut here, mut away): (Vec<Name32>, Vec<Name32>) =
            members.iter().filter(|one| naming.names(**one)).partition(|one| able.contains(one));
        here = shuffled(here.into_iter(), chance);
        let others = able.iter().filter(|one| !naming.names(**one)).copied();
        let mut others = shuffled(others, chance);
        while here.len() < wanted
            && let Some(heir) = others.pop()
        {
            here.push(heir);
        }
        // One that is away keeps its place where no other takes it.
        away.truncate(wanted.saturating_sub(here.len()));
        here.truncate(wanted);
        here.extend(away);
        here.sort_unstable();
        let now = of(here);
        let before = BTreeSet::from_iter(&naming.named);
        (BTreeSet::from_iter(&now.named) != before).then_some(now)
    }
}

/// In an order by chance.
fn shuffled(all: impl Iterator<Item = Name32>, mut chance: &mut dyn CryptoRng) -> Vec<Name32> {
    let mut all: Vec<Name32> = all.collect();
    all.shuffle(&mut chance);
    all
}

/// Draw as many of the `able` as there are, none of those `taken`, until `draw` are `named`.
fn fill(
    (named, draw): (&mut Vec<Name32>, usize),
    able: &BTreeSet<Name32>,
    played: &mut Vec<Name32>,
    taken: &[Name32],
    chance: &mut dyn CryptoRng,
) {
    if named.len() >= draw {
        return;
    }
    let taken = [taken, named].concat();
    let count = able.iter().filter(|one| !taken.contains(one)).count().min(draw - named.len());
    named.extend(deal(able, played, &taken, count, chance).unwrap_or_default());
}

/// Draw `count` machines of the `able`, none of those `taken`. At its end the deck is made anew,
/// of all; `None` where that are too few.
fn deal(
    able: &BTreeSet<Name32>,
    played: &mut Vec<Name32>,
    taken: &[Name32],
    count: usize,
    chance: &mut dyn CryptoRng,
) -> Option<Vec<Name32>> {
    let free = |one: &&Name32| !taken.contains(one);
    let left = able.iter().filter(free).filter(|one| !played.contains(one));
    let mut drawn = shuffled(left.copied(), chance);
    drawn.truncate(count);
    let missing = count - drawn.len();
    if missing == 0 {
        played.extend(&drawn);
        return Some(drawn);
    }
    let again = able.iter().filter(free).filter(|one| !drawn.contains(one));
    let mut again = shuffled(again.copied(), chance);
    again.truncate(missing);
    let is_enough = again.len() == missing;
    played.clone_from(&again);
    drawn.extend(again);
    is_enough.then_some(drawn)
}

#[cfg(test)]
mod tests;
