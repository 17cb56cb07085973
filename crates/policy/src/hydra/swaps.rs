//! Decides which in-process instances of a service are published, and when a standby replaces one.
//! `node::hydra` polls [`Swaps`], and applies the role changes that it returns.
//!
//! A replaced instance goes through these roles: `Named` (published), `Replaced` (its points still
//! answer), `Closed` (its points are closed), `Standby` (it has fresh points). While one instance
//! has the role `Replaced`, no other swap begins.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use rustbalance_status::{HydraMode, HydraState};
use rustbalance_types::allowance::Allowance;
use rustbalance_types::role::Role;

use crate::hydra::HydraConfig;
use crate::hydra::peers::NodeStanding;
use crate::limits;

/// A snapshot of one in-process instance of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalSnapshot {
    /// The instance's number.
    pub number: usize,
    /// Whether the instance is published, a standby, or leaving.
    pub role: Role,
    /// The number of established introduction points.
    pub points: usize,
    /// Whether the instance still has open introduction points.
    pub keeps_points: bool,
    /// Whether the instance is flooded.
    pub flooded: bool,
    /// How many HSDirs have descriptors without the instance.
    pub updated_hsdirs: UpdatedHsDirs,
    /// Whether another machine publishes the descriptors.
    pub is_published_by_another: bool,
}

/// How many of the HSDirs that clients ask have a descriptor that omits a given instance. Each time
/// period has its own HSDirs; the period with the fewest updated HSDirs decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UpdatedHsDirs {
    /// In at least one time period, no HSDir is updated.
    Zero,
    /// One or more.
    Some,
    /// At least half of the HSDirs.
    Half,
    /// All HSDirs.
    All,
}

impl UpdatedHsDirs {
    /// Returns how many HSDirs must have new descriptors before a replaced instance closes its
    /// points. The requirement falls as the time since the swap, `waited_seconds`, grows: from
    /// `All` to `Half`, and finally to `Some`.
    ///
    /// Only with `waits_for_all` does the requirement start at `All`, so that no HSDir sends
    /// clients to closed points. Otherwise it starts at `Half`.
    fn required(waited_seconds: u64, waits_for_all: bool) -> UpdatedHsDirs {
        let all_until = if waits_for_all { limits::HYDRA_ALL_UPLOADS_SECONDS_MAX } else { 0 };
        let half_until = all_until + limits::HYDRA_UPLOADS_SECONDS_MAX;
        if waited_seconds < all_until {
            UpdatedHsDirs::All
        } else if waited_seconds < half_until {
            UpdatedHsDirs::Half
        } else {
            UpdatedHsDirs::Some
        }
    }
}

/// Why an instance is not replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// There is no such instance.
    Unknown,
    /// The instance is not published.
    NotPublished,
    /// Another instance is being replaced.
    Swapping,
    /// No standby is ready.
    NoStandby,
    /// All other instances are flooded as well.
    AllFlooded,
    /// The limit of swaps is reached.
    Exhausted,
}

impl Refused {
    /// Returns the message for the operator.
    pub fn text(self) -> &'static str {
        match self {
            Refused::Unknown => "there is no such instance in this process",
            Refused::NotPublished => "this instance is not published",
            Refused::Swapping => "another instance is being replaced: try again in some seconds",
            Refused::NoStandby => "no standby is ready; [hydra] standby says how many there are",
            Refused::AllFlooded => "all instances are flooded",
            Refused::Exhausted => "too many swaps for now: see [hydra] swaps_per_hour",
        }
    }
}

/// An instance that was taken out of the descriptors.
#[derive(Clone, Copy, Debug)]
struct Withdrawn {
    number: usize,
    /// The instance that replaces it; `None` if it was withdrawn without a replacement.
    successor: Option<usize>,
    /// Whether the instance was withdrawn while the cluster did not publish its node. The
    /// withdrawal is undone if the node is published again before the instance's points close.
    with_node: bool,
    /// When the instance was withdrawn.
    since: Instant,
}

/// Instance numbers, each with the instance's new role.
pub type RoleChanges = Vec<(usize, Role)>;

/// The swaps of one service.
#[derive(Debug)]
pub struct Swaps {
    /// Instances that were replaced and have not become standbys yet.
    withdrawn: Vec<Withdrawn>,
    /// Limits the rate of swaps.
    rate_limit: Allowance,
    /// The origin of the times that `rate_limit` uses. Set at its first use.
    started_at: Option<Instant>,
    /// The number of swaps so far.
    #[cfg(test)]
    total: u64,
    /// Whether the cluster has published this node's current points. Cleared when the points are
    /// withdrawn because another node has replaced this one.
    was_published: bool,
}

impl Default for Swaps {
    fn default() -> Swaps {
        let interval = Duration::from_secs(limits::HYDRA_SWAP_SECONDS);
        let rate_limit = Allowance::new(limits::HYDRA_SWAPS_BURST, interval);
        Swaps {
            withdrawn: Vec::new(),
            rate_limit,
            started_at: None,
            #[cfg(test)]
            total: 0,
            was_published: false,
        }
    }
}

impl Swaps {
    /// Returns the role changes to apply now, and the service's state. `standing` says whether the
    /// cluster publishes this node's points.
    pub fn poll(
        &mut self,
        locals: &[LocalSnapshot],
        standing: NodeStanding,
        rules: &HydraConfig,
        now: Instant,
    ) -> (RoleChanges, HydraState) {
        let is_node_published = standing.may_be_published();
        self.was_published |= match standing {
            NodeStanding::Selected => true,
            // An earlier process may have published the points.
            NodeStanding::Standby { .. } | NodeStanding::StandbyInFlood => {
                locals.iter().any(|local| local.flooded)
            }
            NodeStanding::Independent | NodeStanding::Replaced { .. } => false,
        };
        let mut changes = self.advance(locals, standing, now);
        if changes.is_empty() {
            changes = publish_more(locals, is_node_published, rules);
        }
        if is_swapping(locals) {
            return (changes, HydraState::Swapping);
        }
        if changes.is_empty() {
            changes = self.publish_fewer(locals, rules, now);
        }
        if !is_node_published && changes.is_empty() {
            changes = self.close_unpublished(locals, standing, rules, now);
        }
        let flooded = locals.iter().find(|local| local.role == Role::Published && local.flooded);
        let Some(flooded) = flooded.filter(|_| changes.is_empty()) else {
            return (changes, HydraState::Calm);
        };
        if rules.mode != HydraMode::Auto || !is_node_published {
            return (changes, HydraState::Attack);
        }
        if are_all_flooded(locals) {
            return (changes, HydraState::All);
        }
        match self.swap(flooded.number, locals, rules, now) {
            Ok(changes) => (changes, HydraState::Swapping),
            Err(Refused::Exhausted) => (changes, HydraState::Exhausted),
            Err(_) => (changes, HydraState::NoStandby),
        }
    }

    /// Replace instance `number` with a standby.
    pub fn swap(
        &mut self,
        number: usize,
        locals: &[LocalSnapshot],
        rules: &HydraConfig,
        now: Instant,
    ) -> Result<RoleChanges, Refused> {
        let successor = self.check(number, locals, rules, now)?;
        let elapsed = self.elapsed(now);
        self.rate_limit.note(elapsed);
        #[cfg(test)]
        {
            self.total += 1;
        }
        self.withdrawn.push(Withdrawn {
            number,
            successor: Some(successor),
            with_node: false,
            since: now,
        });
        Ok(vec![(successor, Role::Published), (number, Role::Replaced)])
    }

    /// Checks whether instance `number` can be replaced now. Returns the number of the standby that
    /// would replace it.
    pub fn check(
        &mut self,
        number: usize,
        locals: &[LocalSnapshot],
        rules: &HydraConfig,
        now: Instant,
    ) -> Result<usize, Refused> {
        let local = locals.iter().find(|local| local.number == number).ok_or(Refused::Unknown)?;
        if is_swapping(locals) {
            return Err(Refused::Swapping);
        }
        if local.role != Role::Published {
            return Err(Refused::NotPublished);
        }
        // The standby must have at least as many points as the instance.
        let is_ready = |standby: &&LocalSnapshot| {
            standby.role == Role::Standby
                && !standby.flooded
                && standby.points >= local.points.max(1)
        };
        let successor = locals.iter().find(is_ready).ok_or(Refused::NoStandby)?;
        let elapsed = self.elapsed(now);
        if self.rate_limit.may(rules.swaps_per_hour, elapsed) {
            Ok(successor.number)
        } else {
            Err(Refused::Exhausted)
        }
    }

    /// Returns the time since the first call of this method.
    fn elapsed(&mut self, now: Instant) -> Duration {
        now.saturating_duration_since(*self.started_at.get_or_insert(now))
    }

    /// For a node that is not published: withdraws instances, so that their points close. If
    /// another node has just replaced this one, withdraws all instances with the role `Named`.
    /// Otherwise withdraws the flooded ones, but only in automatic mode.
    fn close_unpublished(
        &mut self,
        locals: &[LocalSnapshot],
        standing: NodeStanding,
        rules: &HydraConfig,
        now: Instant,
    ) -> RoleChanges {
        let closes_all = standing.is_replaced() && std::mem::take(&mut self.was_published);
        let is_auto = standing.closes_flooded_points(rules.mode);
        let closes = |local: &&LocalSnapshot| {
            local.role == Role::Published && (closes_all || (is_auto && local.flooded))
        };
        self.withdraw(locals.iter().filter(closes).map(|local| local.number).collect(), true, now)
    }

    /// Advance the replaced instances to their next roles.
    fn advance(
        &mut self,
        locals: &[LocalSnapshot],
        standing: NodeStanding,
        now: Instant,
    ) -> RoleChanges {
        let find = |number: usize| locals.iter().find(|local| local.number == number);
        let is_withdrawn =
            |local: &LocalSnapshot| matches!(local.role, Role::Replaced | Role::Closed);
        self.withdrawn.retain(|withdrawn| find(withdrawn.number).is_some_and(is_withdrawn));
        // Do not wait for all HSDirs during a flood. The next swap, of a flooded instance or of
        // this whole node, cannot begin until this one has ended.
        let is_flooded = |local: &LocalSnapshot| local.flooded && local.role != Role::Closed;
        let is_calm = standing.may_be_published() && !locals.iter().any(is_flooded);
        let mut changes = RoleChanges::new();
        for withdrawn in &mut self.withdrawn {
            let Some(local) = find(withdrawn.number) else { continue };
            let waited_seconds = now.saturating_duration_since(withdrawn.since).as_secs();
            // A publisher on another machine never reports more than half of the HSDirs.
            let waits_for_all = is_calm && !local.is_published_by_another;
            let required = UpdatedHsDirs::required(waited_seconds, waits_for_all);
            let has_successor = withdrawn
                .successor
                .is_none_or(|successor| find(successor).is_some_and(|local| local.points > 0));
            let is_node_back = withdrawn.with_node && standing.may_be_published();
            match local.role {
                // Undo the swap: the successor has no points, or the node is published again.
                Role::Replaced if !has_successor || is_node_back => {
                    self.was_published |= is_node_back;
                    changes.push((withdrawn.number, Role::Published));
                }
                Role::Replaced if local.updated_hsdirs >= required => {
                    changes.push((withdrawn.number, Role::Closed));
                }
                Role::Closed if !local.keeps_points => {
                    changes.push((withdrawn.number, Role::Standby));
                }
                _ => {}
            }
        }
        changes
    }

    /// Withdraws published instances, if there are fewer standbys than configured.
    fn publish_fewer(
        &mut self,
        locals: &[LocalSnapshot],
        rules: &HydraConfig,
        now: Instant,
    ) -> RoleChanges {
        let mut published: Vec<&LocalSnapshot> =
            locals.iter().filter(|local| local.role == Role::Published).collect();
        let surplus = published.len().saturating_sub(published_target(locals, rules));
        // Withdraw first the instances that are least useful to clients.
        published.sort_by_key(|local| (local.points > 0, !local.flooded, Reverse(local.number)));
        let numbers = published.iter().take(surplus).map(|local| local.number).collect();
        self.withdraw(numbers, false, now)
    }

    /// Withdraw these instances from the descriptors, without successors.
    fn withdraw(&mut self, numbers: Vec<usize>, with_node: bool, now: Instant) -> RoleChanges {
        let withdrawn =
            |number: &usize| Withdrawn { number: *number, successor: None, with_node, since: now };
        self.withdrawn.extend(numbers.iter().map(withdrawn));
        numbers.into_iter().map(|number| (number, Role::Replaced)).collect()
    }
}

/// Returns how many instances should be published: all but the configured standbys.
fn published_target(locals: &[LocalSnapshot], rules: &HydraConfig) -> usize {
    let standby = match rules.mode {
        HydraMode::Off => 0,
        _ => usize::from(rules.standby).min(locals.len().saturating_sub(1)),
    };
    locals.len() - standby
}

/// Publishes standbys, if too few instances are published. If there is neither a published instance
/// nor a standby, falls back on replaced and closed instances.
fn publish_more(
    locals: &[LocalSnapshot],
    is_node_published: bool,
    rules: &HydraConfig,
) -> RoleChanges {
    let count = |role: Role| locals.iter().filter(|local| local.role == role).count();
    let published = count(Role::Published);
    let is_candidate = |local: &&LocalSnapshot| match local.role {
        Role::Published => false,
        Role::Standby => true,
        Role::Replaced | Role::Closed => is_node_published && published + count(Role::Standby) == 0,
    };
    let mut candidates: Vec<&LocalSnapshot> = locals.iter().filter(is_candidate).collect();
    candidates.sort_by_key(|local| (local.points == 0, local.number));
    let missing = published_target(locals, rules).saturating_sub(published);
    candidates.iter().take(missing).map(|local| (local.number, Role::Published)).collect()
}

/// Whether an instance is leaving the descriptors.
fn is_swapping(locals: &[LocalSnapshot]) -> bool {
    locals.iter().any(|local| local.role == Role::Replaced)
}

/// Whether several instances are published, and all of them are flooded.
fn are_all_flooded(locals: &[LocalSnapshot]) -> bool {
    let mut published = locals.iter().filter(|local| local.role == Role::Published);
    published.clone().count() > 1 && published.all(|local| local.flooded)
}

#[cfg(test)]
mod tests;
