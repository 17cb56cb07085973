//! Divides the relays that may be guards among the stacks.
//!
//! A hash of its identity assigns every relay to exactly one share, and a stack uses only relays of
//! its share as guards. Stacks whose links have different source addresses of this machine use the
//! same share and the same guards: a guard then has one link from each address, and does not
//! mistake them for one client that exceeds its rate limit. The first of these stacks chooses the
//! guards and the others follow ([`GuardPlan::leader`]).
//!
//! arti has no option to exclude relays as guards, but it can filter them by address. So a share is
//! expressed as such a filter, which is rebuilt from every new directory ([`patterns`]). For
//! choosing one guard, a share of the relays is as good as all of them: an attacker cannot choose a
//! relay's share, since its identity is hashed.
//!
//! A guard manager's own tasks check every guard of the directory against the filter once a second.
//! With several stacks these tasks see no directory ([`GuardPlan::directory`]), and
//! [`RelayShare::apply`] updates the manager at each change instead. So an idle stack costs almost
//! nothing, and a manager gets each new directory together with its filter.

mod patterns;

use std::sync::Arc;
use std::time::SystemTime;

use digest::Digest as _;
use futures::stream::BoxStream;
use rustbalance_link::CoreRuntime;
use rustbalance_link::rtcompat::is_guard_manager_task;
use tor_guardmgr::{GuardFilter, GuardMgr};
use tor_linkspec::HasAddrs as _;
use tor_llcrypto::d::Sha3_256;
use tor_netdir::params::NetParameters;
use tor_netdir::{DirEvent, NetDir, NetDirProvider, Timeliness};
use tor_netdoc::doc::netstatus::ProtoStatuses;
use tor_netdoc::types::policy::AddrPortPattern;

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

    /// Returns the stack that chooses the guards of `stack`: `stack` itself or an earlier one.
    pub fn leader(self, stack: u16) -> u16 {
        stack - stack % self.sources
    }

    pub(crate) fn share(self, stack: u16) -> RelayShare {
        RelayShare { number: stack / self.sources, total: self.stacks.div_ceil(self.sources) }
    }

    /// The directory that the stacks' managers get. They hold it weakly.
    pub(crate) fn directory(self, directory: Arc<dyn NetDirProvider>) -> Arc<dyn NetDirProvider> {
        match self.stacks {
            1 => directory,
            _ => Arc::new(HiddenFromGuardTasks(directory)),
        }
    }
}

/// A directory that the background tasks of guard managers do not see. A request for a guard does
/// see it, so a sample that has no usable guard left still grows.
struct HiddenFromGuardTasks(Arc<dyn NetDirProvider>);

impl NetDirProvider for HiddenFromGuardTasks {
    fn netdir(&self, timeliness: Timeliness) -> tor_netdir::Result<Arc<NetDir>> {
        match is_guard_manager_task() {
            true => Err(tor_netdir::Error::NoInfo),
            false => self.0.netdir(timeliness),
        }
    }

    fn events(&self) -> BoxStream<'static, DirEvent> {
        self.0.events()
    }

    fn params(&self) -> Arc<dyn AsRef<NetParameters>> {
        self.0.params()
    }

    fn protocol_statuses(&self) -> Option<(SystemTime, Arc<ProtoStatuses>)> {
        self.0.protocol_statuses()
    }
}

/// One share of the relays, from which a stack chooses its guards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RelayShare {
    /// The share's number, from 0.
    pub(crate) number: u16,
    /// How many shares there are.
    pub(crate) total: u16,
}

impl RelayShare {
    /// Whether a relay with this identity belongs to this share.
    fn owns(self, identity: &[u8]) -> bool {
        let hash: [u8; 32] =
            Sha3_256::new().chain_update(b"guard share").chain_update(identity).finalize().into();
        let number = u64::from_be_bytes([
            hash[0], hash[1], hash[2], hash[3], hash[4], hash[5], hash[6], hash[7],
        ]);
        number % u64::from(self.total) == u64::from(self.number)
    }

    /// The relays that stacks of this share may use as guards, by this consensus.
    fn filter(self, reachable: &[AddrPortPattern], netdir: &NetDir) -> GuardFilter {
        let mut own = Vec::new();
        let mut others = Vec::new();
        for relay in netdir.relays() {
            if self.owns(relay.rsa_id().as_bytes()) {
                own.extend(relay.addrs());
            } else if relay.rs().is_flagged_guard() {
                others.push(relay.addrs().collect());
            }
        }
        let mut filter = GuardFilter::unfiltered();
        // A guard has to pass all lists.
        filter.push_reachable_addresses(reachable.to_vec());
        for list in patterns::lists(own, others) {
            filter.push_reachable_addresses(list);
        }
        filter
    }

    /// Restrict the guards to this share and update the manager, by the newest directory.
    pub(crate) fn apply(
        self,
        reachable: &[AddrPortPattern],
        guardmgr: &GuardMgr<CoreRuntime>,
        directory: &Arc<dyn NetDirProvider>,
    ) {
        if let Ok(netdir) = directory.netdir(Timeliness::Unchecked) {
            guardmgr.set_filter(self.filter(reachable, &netdir));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{GuardPlan, RelayShare};

    #[test]
    fn stacks_with_different_source_addresses_have_the_same_guards() {
        let shares = |plan: GuardPlan| -> Vec<(u16, u16, u16)> {
            let share =
                |stack| (plan.share(stack).number, plan.share(stack).total, plan.leader(stack));
            (0..plan.stacks()).map(share).collect()
        };
        assert_eq!(shares(GuardPlan::new(0, 0)), [(0, 1, 0)]);
        assert_eq!(shares(GuardPlan::new(3, 0)), [(0, 3, 0), (1, 3, 1), (2, 3, 2)]);
        assert_eq!(shares(GuardPlan::new(3, 1)), shares(GuardPlan::new(3, 0)));
        assert_eq!(shares(GuardPlan::new(3, 8)), [(0, 1, 0), (0, 1, 0), (0, 1, 0)]);
        let two = [(0, 3, 0), (0, 3, 0), (1, 3, 2), (1, 3, 2), (2, 3, 4)];
        assert_eq!(shares(GuardPlan::new(5, 2)), two);
    }

    #[test]
    fn every_relay_belongs_to_exactly_one_share_and_shares_are_alike() {
        for of in [1, 2, 3, 8] {
            let mut sizes = vec![0_u32; usize::from(of)];
            for relay in 0..4000_u32 {
                let identity = relay.to_be_bytes();
                let owners: Vec<u16> = (0..of)
                    .filter(|number| RelayShare { number: *number, total: of }.owns(&identity))
                    .collect();
                assert_eq!(owners.len(), 1);
                sizes[usize::from(owners[0])] += 1;
            }
            let fair = 4000 / u32::from(of);
            assert!(sizes.iter().all(|size| size.abs_diff(fair) < fair / 3), "{sizes:?}");
        }
    }
}
