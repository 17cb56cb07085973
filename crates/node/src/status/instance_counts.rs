//! Counts a service's instances for the status's summary, "Aggregating 3/4 Instances".
//!
//! A draining instance is in both counts until clients get descriptors without it. A standby
//! instance or a replaced instance is in neither count. An instance that is not meant to have
//! points counts as published while it runs, and descriptors lead to this machine. An instance
//! that has lost all its points is not counted as published, even if descriptors still list them.

use std::collections::BTreeSet;

use rustbalance_onion::instance_table::LocalInstance;
use rustbalance_onion::status::{LiveDescriptor, PublisherStatus};
use rustbalance_onion::{ExternalInstance, Service};
use rustbalance_status::Engine;
use rustbalance_types::role::Role;
use rustbalance_types::stage::Stage;

pub(super) struct InstanceCounts {
    /// The instances that clients reach through every published descriptor.
    pub(super) published: usize,
    /// The instances that are meant to be reached.
    pub(super) wanted: usize,
}

impl InstanceCounts {
    pub(super) fn of(service: &Service, publisher: &PublisherStatus) -> InstanceCounts {
        let published = if publisher.by_another {
            Some(listed_by_other_node(service))
        } else {
            publisher.descriptors.iter().map(|descriptor| listed_in(service, descriptor)).min()
        };
        let locals = service.table.local_instances();
        let selected = || locals.iter().filter(|local| is_selected(service, local.role()));
        let serving = selected().filter(|local| local.entry.stage() == Stage::Serves).count();
        let draining = selected().filter(|local| local.entry.stage() == Stage::Drains).count();
        // Without a descriptor, no client comes to a draining instance.
        let mut wanted = serving + published.map_or(0, |_| draining);
        if is_selected(service, Role::Published) {
            wanted += service.table.instances_without_points().len();
        }
        for external in service.table.external_instances().iter() {
            if service.table.is_external_selected(external) && !external.leaves() {
                wanted += weight(external);
            }
        }
        InstanceCounts { published: published.map_or(0, |listed| listed + draining), wanted }
    }
}

/// Whether a local instance with this role is selected for the descriptors. A node of a cluster is
/// left out if it lacks a protection that the cluster requires.
fn is_selected(service: &Service, role: Role) -> bool {
    role == Role::Published
        && service.table.is_selected_here()
        && !service.table.cluster_terms().is_left_out
}

/// An external instance counts once, but another node counts as all of its instances.
fn weight(external: &ExternalInstance) -> usize {
    match external.config.engine {
        Engine::Node => usize::from(external.config.weight),
        _ => 1,
    }
}

/// Counts the instances that one of this process's descriptors lists, without those that the next
/// descriptor will leave out.
fn listed_in(service: &Service, descriptor: &LiveDescriptor) -> usize {
    let locals = service.table.local_instances();
    let externals = service.table.external_instances();
    let is_reached =
        |local: &LocalInstance| is_selected(service, local.role()) && !local.points().is_empty();
    let count = |number: usize| {
        if let Some(local) = locals.iter().find(|local| local.number() == number) {
            return usize::from(local.entry.stage() == Stage::Serves && is_reached(local));
        }
        match externals.iter().find(|external| external.number == number) {
            Some(external)
                if external.leaves()
                    || external.points().is_empty()
                    || !service.table.is_external_selected(external) =>
            {
                0
            }
            Some(external) => weight(external),
            None => 1,
        }
    };
    let numbers: BTreeSet<usize> = descriptor.instances().collect();
    let leads_here =
        locals.iter().any(|local| numbers.contains(&local.number()) && is_reached(local));
    let without_points = if leads_here { service.table.serving_without_points() } else { 0 };
    numbers.into_iter().map(count).sum::<usize>() + without_points
}

/// Counts the instances that another node's descriptors list. That node uses the points that the
/// nodes report, and gives each instance a share of the descriptor.
fn listed_by_other_node(service: &Service) -> usize {
    let mut with_points = 0;
    let mut with_share = 0;
    let mut add = |instances: usize, share_percent: u8| {
        with_points += instances;
        if share_percent > 0 {
            with_share += instances;
        }
    };
    let mut holders = service.table.point_holders();
    holders.retain(|local| !local.is_draining() && !local.points().is_empty());
    holders.retain(|local| is_selected(service, local.role()));
    if !holders.is_empty() {
        add(holders.len() + service.table.serving_without_points(), service.table.local_percent());
    }
    for external in service.table.external_instances().iter() {
        if service.table.is_external_selected(external) && !external.points().is_empty() {
            match external.config.engine {
                Engine::Ctor => add(1, external.percent().min(service.table.local_percent())),
                _ => add(weight(external), external.percent()),
            }
        }
    }
    // Instances without a share are listed only if no instance has one.
    if with_share > 0 { with_share } else { with_points }
}
