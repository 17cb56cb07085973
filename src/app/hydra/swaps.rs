//! Which instances the descriptors name, and when a standby takes the place of another one. Knows
//! only what it is told, so a test can drive it.
//!
//! One change at a time: while an instance leaves the descriptors, no other one is asked to.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use crate::admin::status::HydraState;
use crate::app::elsewhere::NodeTurn;
use crate::base::allowance::Allowance;
use crate::config::{Hydra, HydraMode};
use crate::limits;
use crate::onion::Role;

/// One in-process instance of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SeenSeat {
    /// Its number.
    pub(super) number: usize,
    /// What it is to the descriptors.
    pub(super) role: Role,
    /// Introduction points that are up.
    pub(super) points: usize,
    /// Whether it has points that are not closed yet.
    pub(super) keeps_points: bool,
    /// Whether it is flooded.
    pub(super) flooded: bool,
    /// Whether clients still get descriptors that name it.
    pub(super) left: Left,
    /// Whether another machine publishes the descriptors.
    pub(super) is_published_by_another: bool,
    /// When another machine has announced descriptors last.
    pub(super) announced_at: Option<Instant>,
}

/// How many of the HSDirs that clients ask have a descriptor that does not name an instance; of
/// each time period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Left {
    /// None, for some period.
    Not,
    /// Another machine publishes.
    Unknown,
    /// One or more.
    Some,
    /// Half of them, or more.
    Half,
    /// All of them.
    All,
}

impl Left {
    /// What is enough to close the points of an instance that was replaced `waited` seconds ago.
    /// An HSDir with the old descriptor sends clients to closed points, so an instance that
    /// `has_time` first waits for all HSDirs.
    fn enough(waited: u64, has_time: bool) -> Left {
        let for_all = if has_time { limits::HYDRA_ALL_UPLOADS_SECONDS_MAX } else { 0 };
        let for_half = for_all + limits::HYDRA_UPLOADS_SECONDS_MAX;
        match waited {
            waited if waited < for_all => Left::All,
            waited if waited < for_half => Left::Half,
            waited if waited < for_half + limits::PUBLISH_ROUND_INTERVAL_SECONDS => Left::Some,
            _ => Left::Unknown,
        }
    }
}

/// Why an instance is not replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refused {
    /// There is no such instance.
    Unknown,
    /// No descriptor names it.
    NotNamed,
    /// Another one is being replaced.
    Swapping,
    /// Nothing could take its place.
    NoStandby,
    /// Every other one is flooded as well.
    All,
    /// There were too many.
    Exhausted,
}

impl Refused {
    /// In words for the operator.
    pub(super) fn text(self) -> &'static str {
        match self {
            Refused::Unknown => "there is no such instance in this process",
            Refused::NotNamed => "no descriptor names this instance",
            Refused::Swapping => "another instance is being replaced: try again in some seconds",
            Refused::NoStandby => "no standby is ready; [hydra] standby says how many there are",
            Refused::All => "all instances are flooded",
            Refused::Exhausted => "there were as many swaps already as there may be in this time",
        }
    }
}

/// An instance that was replaced.
#[derive(Clone, Copy, Debug)]
struct Gone {
    /// Its number.
    number: usize,
    /// Which one is in its place; `None` where there were too many.
    heir: Option<usize>,
    /// Whether its whole node has left the descriptors.
    with_node: bool,
    /// Since when.
    since: Instant,
}

/// Roles that change now.
pub(super) type RoleChanges = Vec<(usize, Role)>;

/// See the module.
#[derive(Debug)]
pub(super) struct Swaps {
    /// Instances that were replaced and are no standby yet.
    gone: Vec<Gone>,
    /// How many swaps there may be.
    allowance: Allowance,
    /// When the first look was.
    begun: Option<Instant>,
    /// All swaps.
    total: u64,
    /// Whether the nodes have had this node's points named, and no swap of it has closed them.
    was_named: bool,
}

impl Default for Swaps {
    fn default() -> Swaps {
        let apart = Duration::from_secs(limits::HYDRA_SWAP_SECONDS);
        let allowance = Allowance::new(limits::HYDRA_SWAPS_BURST, apart);
        Swaps { gone: Vec::new(), allowance, begun: None, total: 0, was_named: false }
    }
}

impl Swaps {
    /// Swaps so far.
    pub(super) fn total(&self) -> u64 {
        self.total
    }

    /// The roles that change now, and how the service stands.
    pub(super) fn look(
        &mut self,
        (seen, turn): (&[SeenSeat], NodeTurn),
        rules: &Hydra,
        now: Instant,
    ) -> (RoleChanges, HydraState) {
        let is_found = turn.is_found();
        self.was_named |= turn == NodeTurn::Named;
        let mut changes = self.go_on((seen, turn), now);
        if changes.is_empty() {
            changes = name_more((seen, is_found), rules);
        }
        if is_swapping(seen) {
            return (changes, HydraState::Swapping);
        }
        if changes.is_empty() {
            changes = self.name_fewer(seen, rules, now);
        }
        if !is_found && changes.is_empty() {
            return (self.close_unnamed((seen, turn), rules, now), HydraState::Calm);
        }
        let mut flooded = seen.iter().filter(|one| one.role == Role::Named && one.flooded);
        let Some(flooded) = flooded.next().filter(|_| changes.is_empty()) else {
            return (changes, HydraState::Calm);
        };
        if rules.mode != HydraMode::Auto {
            return (changes, HydraState::Attack);
        }
        if is_everywhere(seen) {
            return (changes, HydraState::All);
        }
        match self.swap(flooded.number, seen, rules, now) {
            Ok(changes) => (changes, HydraState::Swapping),
            Err(Refused::Exhausted) => (changes, HydraState::Exhausted),
            Err(_) => (changes, HydraState::NoStandby),
        }
    }

    /// Have a standby take the place of an instance.
    pub(super) fn swap(
        &mut self,
        number: usize,
        seen: &[SeenSeat],
        rules: &Hydra,
        now: Instant,
    ) -> Result<RoleChanges, Refused> {
        let heir = self.check(number, seen, rules, now)?;
        let since = self.since(now);
        self.allowance.note(since);
        self.total += 1;
        self.gone.push(Gone { number, heir: Some(heir), with_node: false, since: now });
        Ok(vec![(heir, Role::Named), (number, Role::Replaced)])
    }

    /// The standby that could take the place of an instance.
    pub(super) fn check(
        &mut self,
        number: usize,
        seen: &[SeenSeat],
        rules: &Hydra,
        now: Instant,
    ) -> Result<usize, Refused> {
        let one = seen.iter().find(|one| one.number == number).ok_or(Refused::Unknown)?;
        if is_swapping(seen) {
            return Err(Refused::Swapping);
        }
        if one.role != Role::Named {
            return Err(Refused::NotNamed);
        }
        // Never fewer points than before.
        let is_ready = |other: &&SeenSeat| {
            other.role == Role::Standby && !other.flooded && other.points >= one.points.max(1)
        };
        let heir = seen.iter().find(is_ready).ok_or(Refused::NoStandby)?;
        let since = self.since(now);
        match self.allowance.may(rules.swaps_per_hour, since) {
            true => Ok(heir.number),
            false => Err(Refused::Exhausted),
        }
    }

    /// The time since the first look.
    fn since(&mut self, now: Instant) -> Duration {
        now.saturating_duration_since(*self.begun.get_or_insert(now))
    }

    /// On a node that descriptors do not name: have all published points close after a swap, and
    /// flooded ones where floods are answered without an order.
    fn close_unnamed(
        &mut self,
        (seen, turn): (&[SeenSeat], NodeTurn),
        rules: &Hydra,
        now: Instant,
    ) -> RoleChanges {
        let all = turn.is_replaced() && std::mem::take(&mut self.was_named);
        let is_auto = rules.mode == HydraMode::Auto || turn.closes_flooded();
        let closes = |one: &&SeenSeat| one.role == Role::Named && (all || is_auto && one.flooded);
        self.replace(seen.iter().filter(closes).map(|one| one.number).collect(), true, now)
    }

    /// The next steps of those that were replaced.
    fn go_on(&mut self, (seen, turn): (&[SeenSeat], NodeTurn), now: Instant) -> RoleChanges {
        let find = |number: usize| seen.iter().find(|one| one.number == number);
        let is_away = |one: &SeenSeat| matches!(one.role, Role::Replaced | Role::Closed);
        self.gone.retain(|gone| find(gone.number).is_some_and(is_away));
        // A flooded instance, or this whole node, can only be replaced when this swap is over.
        let is_flooded = |one: &SeenSeat| one.flooded && one.role != Role::Closed;
        let is_calm = turn.is_found() && !seen.iter().any(is_flooded);
        let mut changes = RoleChanges::new();
        for gone in &mut self.gone {
            let Some(one) = find(gone.number) else { continue };
            let waited = now.saturating_duration_since(gone.since).as_secs();
            // Another machine reports only that half of the HSDirs have the descriptors.
            let has_time = is_calm && !one.is_published_by_another;
            let enough = Left::enough(waited, has_time);
            let has_heir =
                gone.heir.is_none_or(|heir| find(heir).is_some_and(|one| one.points > 0));
            let is_back = gone.with_node && turn.is_found();
            let left = match one.left {
                // Without a flood there is time to wait for the publisher's report.
                Left::Unknown if turn.is_replaced() && !one.flooded => Left::Not,
                // That machine was told of the change within a second.
                Left::Unknown if one.announced_at > Some(gone.since) => Left::Some,
                left => left,
            };
            match one.role {
                // What took its place has died: clients still find this one.
                Role::Replaced if !has_heir || is_back => {
                    self.was_named |= is_back;
                    changes.push((gone.number, Role::Named));
                }
                Role::Replaced if left >= enough => changes.push((gone.number, Role::Closed)),
                Role::Closed if !one.keeps_points && !one.flooded => {
                    changes.push((gone.number, Role::Standby));
                }
                _ => {}
            }
        }
        changes
    }

    /// Have more stand by, if more shall.
    fn name_fewer(&mut self, seen: &[SeenSeat], rules: &Hydra, now: Instant) -> RoleChanges {
        let mut named: Vec<&SeenSeat> = seen.iter().filter(|one| one.role == Role::Named).collect();
        let surplus = named.len().saturating_sub(wanted(seen, rules));
        // Those first of which clients have the least.
        named.sort_by_key(|one| (one.points > 0, !one.flooded, Reverse(one.number)));
        self.replace(named.iter().take(surplus).map(|one| one.number).collect(), false, now)
    }

    /// Have these leave the descriptors, where no other takes their place.
    fn replace(&mut self, surplus: Vec<usize>, with_node: bool, now: Instant) -> RoleChanges {
        let gone = |number: &usize| Gone { number: *number, heir: None, with_node, since: now };
        self.gone.extend(surplus.iter().map(gone));
        surplus.into_iter().map(|number| (number, Role::Replaced)).collect()
    }
}

/// How many instances the descriptors shall name.
fn wanted(seen: &[SeenSeat], rules: &Hydra) -> usize {
    let standby = match rules.mode {
        HydraMode::Off => 0,
        _ => usize::from(rules.standby).min(seen.len().saturating_sub(1)),
    };
    seen.len() - standby
}

/// Name more instances, if more shall be: those that stand by, or any where no other is left.
fn name_more((seen, named_here): (&[SeenSeat], bool), rules: &Hydra) -> RoleChanges {
    let count = |role: Role| seen.iter().filter(|one| one.role == role).count();
    let named = count(Role::Named);
    let is_able = |one: &&SeenSeat| match one.role {
        Role::Named => false,
        Role::Standby => true,
        Role::Replaced | Role::Closed => named_here && named + count(Role::Standby) == 0,
    };
    let mut able: Vec<&SeenSeat> = seen.iter().filter(is_able).collect();
    able.sort_by_key(|one| (one.points == 0, one.number));
    let missing = wanted(seen, rules).saturating_sub(named);
    able.iter().take(missing).map(|one| (one.number, Role::Named)).collect()
}

/// Whether an instance is leaving the descriptors.
fn is_swapping(seen: &[SeenSeat]) -> bool {
    seen.iter().any(|one| one.role == Role::Replaced)
}

/// Whether there are several instances that clients find, and all of them are flooded.
fn is_everywhere(seen: &[SeenSeat]) -> bool {
    let mut named = seen.iter().filter(|one| one.role == Role::Named);
    named.clone().count() > 1 && named.all(|one| one.flooded)
}

#[cfg(test)]
mod tests;
