//! Divides the relays among the Tor stacks of a process, so that the stacks choose different
//! guards. By default a process has only one stack.
//!
//! The relays are split into disjoint *shares* by a hash of their identities. A stack chooses its
//! guards only from its own share. That is as safe as choosing from all relays, because the hash
//! keeps an attacker from choosing a relay's share. A guard that a stack has used stays in that
//! stack's share, also when the number of shares changes ([`kept_guards`]).
//!
//! Stacks that connect from different source addresses of this machine use the same share and the
//! same guards. A guard then has one link from each address, and does not mistake these links for
//! one client that exceeds its rate limit. The first of these stacks, the *leader*, chooses the
//! guards, and the others use its choice ([`GuardPlan::leader`]).
//!
//! arti has no option to exclude relays as guards, but it can filter guards by address. So a share
//! is expressed as an address filter ([`patterns`]), which is rebuilt from every new directory.
//!
//! The background tasks of a guard manager would check every guard in the directory against this
//! filter once a second. So with several stacks the directory is hidden from these tasks
//! ([`GuardPlan::directory`]). Instead [`RelayShare::apply`] updates the manager whenever the
//! directory changes. An idle stack then costs almost no CPU time, and a manager gets each new
//! directory together with the filter that was built from it.

pub(crate) mod kept_guards;
mod patterns;

use std::sync::Arc;

use rustbalance_link::CoreRuntime;
use rustbalance_link::rtcompat::is_guard_manager_task;
use tor_guardmgr::{GuardFilter, GuardMgr};
use tor_linkspec::HasAddrs as _;
use tor_netdir::{NetDir, NetDirProvider, Timeliness};
use tor_netdoc::types::policy::AddrPortPattern;

use self::kept_guards::KeptGuards;
use crate::gated_directory::gated;

/// How the guards are divided among the stacks of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GuardPlan {
    /// How many stacks there are, at least one.
    stacks: u16,
    /// How many source addresses the stacks use, at least one.
    sources: u16,
}

impl GuardPlan {
    /// Create a plan from the numbers of stacks and of source addresses. `sources` is 0 if the
    /// kernel chooses the address.
    pub fn new(stacks: u16, sources: u16) -> GuardPlan {
        GuardPlan { stacks: stacks.max(1), sources: sources.max(1) }
    }

    /// How many stacks there are.
    pub fn stacks(self) -> u16 {
        self.stacks
    }

    /// How many source addresses there are, at least one.
    pub fn sources(self) -> u16 {
        self.sources
    }

    /// Returns the stack that chooses the guards of `stack`: `stack` itself or an earlier one.
    pub fn leader(self, stack: u16) -> u16 {
        stack - stack % self.sources
    }

    /// Returns the stack that chooses the guards of each share, in the order of the shares.
    pub(crate) fn leaders(self) -> impl Iterator<Item = u16> {
        (0..self.stacks).step_by(self.sources.into())
    }

    /// Returns the share of the relays from which `stack` gets its guards.
    pub(crate) fn relay_share(self, stack: u16) -> RelayShare {
        RelayShare(stack / self.sources)
    }

    /// Returns the directory to give to the stacks' managers: with several stacks, a wrapper that
    /// hides it from the guard managers' tasks. A request for a guard still sees the directory, so
    /// arti can still add guards to its sample when none is usable. The caller must keep the
    /// result.
    pub(crate) fn directory(self, directory: Arc<dyn NetDirProvider>) -> Arc<dyn NetDirProvider> {
        match self.stacks {
            1 => directory,
            _ => gated(directory, || !is_guard_manager_task()),
        }
    }
}

/// One share of the relays, from which a stack chooses its guards. Shares are numbered from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RelayShare(u16);

impl RelayShare {
    /// Returns a filter that passes only the guards that belong to this share in `netdir`, and that
    /// match the configured `reachable` addresses.
    fn filter(
        self,
        kept: &KeptGuards,
        reachable: &[AddrPortPattern],
        netdir: &NetDir,
    ) -> GuardFilter {
        let mut own_addresses = Vec::new();
        let mut other_guards = Vec::new();
        for relay in netdir.relays() {
            if kept.share_of(relay.rsa_id()) == self.0 {
                own_addresses.extend(relay.addrs());
            } else if relay.rs().is_flagged_guard() {
                other_guards.push(relay.addrs().collect());
            }
        }
        let mut filter = GuardFilter::unfiltered();
        // A guard has to pass all lists.
        filter.push_reachable_addresses(reachable.to_vec());
        for list in patterns::lists(own_addresses, other_guards) {
            filter.push_reachable_addresses(list);
        }
        filter
    }

    /// Build this share's filter from the newest directory, and give it to the guard manager.
    pub(crate) fn apply(
        self,
        kept: &KeptGuards,
        reachable: &[AddrPortPattern],
        guardmgr: &GuardMgr<CoreRuntime>,
        directory: &Arc<dyn NetDirProvider>,
    ) {
        if let Ok(netdir) = directory.netdir(Timeliness::Unchecked) {
            guardmgr.set_filter(self.filter(kept, reachable, &netdir));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::GuardPlan;

    #[test]
    fn stacks_with_different_source_addresses_have_the_same_guards() {
        let shares = |plan: GuardPlan| -> Vec<(u16, u16, u16)> {
            let share = |stack| {
                (plan.relay_share(stack).0, plan.leaders().count() as u16, plan.leader(stack))
            };
            (0..plan.stacks()).map(share).collect()
        };
        assert_eq!(shares(GuardPlan::new(0, 0)), [(0, 1, 0)]);
        assert_eq!(shares(GuardPlan::new(3, 0)), [(0, 3, 0), (1, 3, 1), (2, 3, 2)]);
        assert_eq!(shares(GuardPlan::new(3, 1)), shares(GuardPlan::new(3, 0)));
        assert_eq!(shares(GuardPlan::new(3, 8)), [(0, 1, 0), (0, 1, 0), (0, 1, 0)]);
        let two = [(0, 3, 0), (0, 3, 0), (1, 3, 2), (1, 3, 2), (2, 3, 4)];
        assert_eq!(shares(GuardPlan::new(5, 2)), two);
    }
}
