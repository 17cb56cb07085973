//! Chooses the *holders*: the in-process instances that have introduction points for a service. All
//! instances are holders, unless the setting `intro_instances` limits their number.
//!
//! An instance that is not a holder has the role `Closed`. It has no points, but still serves
//! clients that the holders pass to it. A holder stays a holder until it is removed. As soon as it
//! starts to drain, an additional holder is chosen to succeed it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use digest::Digest as _;
use rustbalance_types::role::Role;
use tor_llcrypto::d::Sha3_256;

use super::LocalInstance;

/// How many holders one service should have, and which instance is chosen first.
#[derive(Clone, Copy, Debug)]
pub(super) struct HolderLimit {
    /// The wanted number of holders.
    holders_wanted: usize,
    /// The index of the first instance to choose, modulo the number of instances. It is a hash of
    /// the service's name, which spreads the services over the cores, and gives the same choice
    /// after a restart.
    first: usize,
}

impl HolderLimit {
    pub(super) fn new(service_name: &str, instances: u16) -> HolderLimit {
        let digest = Sha3_256::digest(service_name);
        let first = u16::from_be_bytes([digest[0], digest[1]]).into();
        HolderLimit { holders_wanted: instances.into(), first }
    }

    /// Chooses more holders from `locals` until there are enough, and gives the new holders `role`.
    /// Draining instances neither count nor are chosen.
    pub(super) fn choose(self, locals: &[Arc<LocalInstance>], role: Role) {
        let mut serving = locals.to_vec();
        serving.retain(|local| !local.is_draining());
        let first = self.first.checked_rem(serving.len()).unwrap_or(0);
        serving.rotate_left(first);
        let (holders, others): (Vec<_>, Vec<_>) =
            serving.into_iter().partition(|local| local.is_point_holder());
        for local in others.iter().take(self.holders_wanted.saturating_sub(holders.len())) {
            local.is_point_holder.store(true, Ordering::Relaxed);
            local.role.send_replace(role);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use rustbalance_types::role::Role;

    use crate::{Instances, Service, ServiceSettings};

    fn add(instances: &Instances, name: &str, holders: u16) -> Arc<Service> {
        let settings = ServiceSettings::for_tests(name);
        instances.create_service(settings, Vec::new(), Arc::default(), Some(holders))
    }

    /// The numbers of the instances that shall have points.
    fn published(service: &Service) -> Vec<u16> {
        let locals = service.local_instances();
        let published =
            locals.iter().filter(|local| local.role() == Role::Named && !local.is_draining());
        published.map(|local| local.entry.number).collect()
    }

    #[test]
    fn services_with_one_holder_each_spread_over_all_instances() {
        let instances = Instances::new(15, 15);
        let holder = |number| match published(&add(&instances, &format!("s{number}"), 1))[..] {
            [holder] => holder,
            ref holders => panic!("{holders:?}"),
        };
        assert_eq!((0..256).map(holder).collect::<BTreeSet<_>>().len(), 15);
    }

    #[test]
    fn a_holder_stays_when_instances_come_and_gets_a_successor_when_it_drains() {
        let instances = Instances::new(1, 4);
        let service = add(&instances, "main", 2);
        assert_eq!(published(&service), [0]);
        for core in 1..4 {
            instances.add(core).expect("the core exists");
        }
        assert_eq!(published(&service), [0, 1]);
        instances.drain(0).expect("the instance exists");
        instances.replace_holders();
        let after = published(&service);
        assert!(after.len() == 2 && after[0] == 1, "{after:?}");
        assert_eq!(service.point_holders().len(), 3, "its points answer until it leaves");
        instances.remove(0).expect("the instance exists");
        assert_eq!(published(&service), after);
    }
}
