//! Keeps the counts of the generations that leave the registry, and adds them to those of the
//! generations that run. So neither a service's counts nor those of the process ever fall.
//!
//! A generation leaves under the lock of [`EndedCounts`], and every sum is taken under it. A sum
//! therefore has each generation exactly once.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use rustbalance_admin::SeriesCounts;
use rustbalance_config::{DASHBOARD_SERVICE, DASHBOARD_SOCKET};
use rustbalance_status::sampler::Counters as _;

use super::{ServiceRegistry, ServiceShared};
use crate::services::counts::AddressCounts;
use crate::services::visits::VisitCounts;

/// The counts of the generations that have left the registry.
#[derive(Default)]
pub(super) struct EndedCounts {
    /// Those of each service that still has a generation, by [`lineage`].
    generations: HashMap<usize, AddressCounts>,
    /// The visits to all other services.
    services: VisitCounts,
}

impl ServiceRegistry {
    /// Remove a service that has ended. Its counts stay.
    pub fn remove(&self, service: &Arc<ServiceShared>) {
        let mut ended = self.ended.lock();
        let was_listed = self.current.send_if_modified(|current| {
            current.extract_if(.., |shared| Arc::ptr_eq(shared, service)).count() > 0
        });
        if !was_listed {
            return;
        }
        let mut counts = ended.generations.remove(&lineage(service)).unwrap_or_default();
        counts.add_totals(&service.service, &service.publisher.borrow());
        if self.all().iter().any(|shared| lineage(shared) == lineage(service)) {
            ended.generations.insert(lineage(service), counts);
        } else if !service.is_dashboard() {
            ended.services.add(&counts.visits(&service.proxy));
        }
    }

    /// As [`Self::served`], each service with the counts of all its generations.
    pub(crate) fn served_with_counts(&self) -> Vec<(Arc<ServiceShared>, AddressCounts)> {
        let ended = self.ended.lock();
        let served = self.served();
        let mut sums = self.sums(&ended);
        let with_counts = |shared: Arc<ServiceShared>| {
            let (_, counts) = sums.remove(&lineage(&shared))?;
            Some((shared, counts))
        };
        served.into_iter().filter_map(with_counts).collect()
    }

    /// Returns the visits to all services that this process has had, except the dashboard's.
    pub(crate) fn visits(&self) -> VisitCounts {
        let ended = self.ended.lock();
        let mut visits = ended.services.clone();
        for (service, counts) in self.sums(&ended).values() {
            if !service.is_dashboard() {
                visits.add(&counts.visits(&service.proxy));
            }
        }
        visits
    }

    /// Returns the totals of each address that has a generation, also one that only drains.
    pub(crate) fn totals_by_address(&self) -> BTreeMap<String, SeriesCounts> {
        let mut totals = BTreeMap::<String, SeriesCounts>::new();
        for (service, counts) in self.sums(&self.ended.lock()).values() {
            let more = counts.visits(&service.proxy).totals;
            totals.entry(service.onion.clone()).or_default().add(&more);
        }
        totals
    }

    /// Returns one generation of each service and the sum of all its generations, by [`lineage`].
    fn sums(&self, ended: &EndedCounts) -> HashMap<usize, (Arc<ServiceShared>, AddressCounts)> {
        let mut sums = HashMap::new();
        for shared in self.all() {
            let key = lineage(&shared);
            let (_, counts) = sums.entry(key).or_insert_with(|| {
                (Arc::clone(&shared), ended.generations.get(&key).cloned().unwrap_or_default())
            });
            counts.add_totals(&shared.service, &shared.publisher.borrow());
            counts.add_gauges(&shared.service);
        }
        sums
    }
}

/// Returns a number that the generations of one service share, and no other in the registry: the
/// memory address of their proxy. A service that is removed and added again gets another.
fn lineage(service: &ServiceShared) -> usize {
    Arc::as_ptr(&service.proxy).addr()
}

impl ServiceShared {
    /// Whether this is the dashboard's own onion service, whose only client is the operator.
    pub(crate) fn is_dashboard(&self) -> bool {
        self.name() == DASHBOARD_SERVICE
            && self.proxy.status().iter().any(|backend| backend.address.ends_with(DASHBOARD_SOCKET))
    }
}
