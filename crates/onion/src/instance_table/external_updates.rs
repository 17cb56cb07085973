//! The methods of [`InstanceTable`] for *external* instances: C tor daemons, remote machines and
//! other nodes whose introduction points this process publishes. Also collects this machine's own
//! points, for reporting to other nodes.

use std::num::NonZeroU8;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustbalance_types::clock;
use tor_netdoc::doc::hsdesc::IntroPointDesc;

use super::external_instance::{ExternalConfig, ExternalInstance};
use super::{InstanceTable, LocalInstance};
use crate::descriptor::{at_same_relay, point_id};
use crate::limits;
use crate::status::{Engine, ExternalState};

/// The introduction points of this machine's instances, as reported to other nodes.
#[derive(Clone, Debug, Default)]
pub struct OwnPoints {
    /// How many instances have points, or serve the clients that come through them.
    pub instances: u16,
    /// The percentage of their share that these instances get.
    pub percent: u8,
    /// Whether all these instances do congestion control, with the consensus's `cc_sendme_inc`.
    pub congestion_control: bool,
    /// Whether too many points are still being set up. Roulette, which rotates the published
    /// machines, then does not consider this machine ready.
    pub lacks_points: bool,
    /// The points of these instances.
    pub points: Vec<IntroPointDesc>,
}

impl InstanceTable {
    /// Returns the instances that are not in this process, sorted by number.
    pub fn external_instances(&self) -> Arc<[Arc<ExternalInstance>]> {
        Arc::clone(&self.externals.read())
    }

    /// Returns the highest [`ExternalInstance::percent`] among the instances on other machines. The
    /// result is 100 if such an instance serves every port, and 0 if none serves any client.
    pub fn best_percent_elsewhere(&self) -> u8 {
        let externals = self.external_instances();
        let serving = externals.iter().filter(|external| {
            external.config.engine != Engine::Ctor
                && !external.leaves()
                && !external.points().is_empty()
        });
        serving.map(|external| external.percent()).max().unwrap_or(0)
    }

    /// Add an instance that is not in this process. It gets the smallest number that is free, from
    /// the first external number on.
    pub fn add_external(&self, config: ExternalConfig) -> Arc<ExternalInstance> {
        let mut externals = self.externals.write();
        let is_free = |number: &usize| externals.iter().all(|external| external.number != *number);
        // The search cannot fail: there are more numbers than external instances.
        let number = (self.first_external..).find(is_free).unwrap_or(usize::MAX);
        let external = Arc::new(ExternalInstance::new(number, config));
        let mut list = externals.to_vec();
        list.push(Arc::clone(&external));
        list.sort_by_key(|external| external.number);
        *externals = list.into();
        external
    }

    /// Returns the points of this machine's instances, for the publisher on another machine.
    pub fn own_points(&self) -> OwnPoints {
        let locals = self.point_holders();
        let has_points = |local: &&Arc<LocalInstance>| !local.points().is_empty();
        let any_has_share = locals.iter().filter(has_points).any(|local| local.has_share());
        // Report the instances that have a share. If none of them has points, report the standby
        // instances instead: those that have points, but are not selected for the descriptors.
        let is_reported = |local: &&Arc<LocalInstance>| {
            if any_has_share {
                local.has_share()
            } else {
                !local.is_draining() && local.given_up().is_none()
            }
        };
        let is_found = locals.iter().filter(is_reported).any(|local| has_points(&local));
        let without_points = if is_found { self.serving_without_points() } else { 0 };
        let locals = locals.iter().filter(is_reported).map(|local| local.points());
        let externals = self.external_instances();
        let daemons = externals.iter().filter(|daemon| daemon.config.engine == Engine::Ctor);
        let daemons: Vec<_> =
            daemons.filter(|daemon| !daemon.leaves() && daemon.percent() > 0).collect();
        let mut lists: Vec<_> =
            locals.chain(daemons.iter().map(|daemon| daemon.points())).collect();
        let longest = lists.iter().map(|points| points.len()).max().unwrap_or(0);
        let per_instance = self.points_per_instance;
        let established: usize = lists.iter().map(|points| points.len().min(per_instance)).sum();
        let lacks_points =
            100 * established < lists.len() * per_instance * limits::ROULETTE_POINTS_PERCENT_MIN;
        lists.retain(|points| !points.is_empty());
        // If the descriptors are meant to list this machine (`is_found_here`), the node that gets
        // this report is about to publish these points. Mark them as published now.
        if self.is_found_here() {
            self.note_published_points(lists.iter().flat_map(|points| points.iter()));
        }
        OwnPoints {
            instances: u16::try_from(lists.len() + without_points).unwrap_or(u16::MAX),
            percent: self.local_percent(),
            congestion_control: daemons.iter().all(|daemon| {
                let report = daemon.last_report();
                report.points.is_empty() || report.congestion_control.is_some()
            }),
            lacks_points,
            // Interleave the instances, so that a truncated list has points of each.
            points: (0..longest)
                .flat_map(|at| lists.iter().filter_map(move |points| points.get(at).cloned()))
                .collect(),
        }
    }

    /// Waits until `point` must move to another relay, because an external instance has a point at
    /// the same relay. If that instance is another node, whichever of the two points has the
    /// greater key moves. A C tor daemon or remote instance does not know our points, so in a
    /// conflict with one, `point` always moves.
    pub(crate) async fn wait_for_relay_conflict(&self, point: &IntroPointDesc) {
        let has_priority = |external: &Arc<ExternalInstance>| {
            let is_node = external.config.engine == Engine::Node;
            external.points().iter().any(|other| {
                at_same_relay(point, other) && (!is_node || point_id(other) < point_id(point))
            })
        };
        loop {
            // Created before the check, so that no change is missed.
            let changed = self.externals_changed.notified();
            if self.external_instances().iter().any(has_priority) {
                return;
            }
            changed.await;
        }
    }

    /// Remove an instance that is not in this process: its points leave the descriptor.
    pub fn remove_external(&self, external: &Arc<ExternalInstance>) {
        let mut externals = self.externals.write();
        *externals =
            externals.iter().filter(|listed| !Arc::ptr_eq(listed, external)).cloned().collect();
        drop(externals);
        self.wake_publisher_for(external);
    }

    /// Set whether an external instance is about to end, so that other instances take over its
    /// share. Its points stay until other points replace them.
    pub fn set_external_leaves(&self, external: &ExternalInstance, is_leaving: bool) {
        if external.is_leaving.swap(is_leaving, Ordering::Relaxed) != is_leaving {
            self.wake_publisher_for(external);
        }
    }

    /// Set an external instance's points, and the `cc_sendme_inc` that its descriptor offers.
    /// Wakes the publisher if anything has changed.
    pub fn set_external_points(
        &self,
        external: &ExternalInstance,
        points: Vec<IntroPointDesc>,
        congestion_control: Option<NonZeroU8>,
    ) {
        if external.set_points(points, congestion_control) {
            self.externals_changed.notify_waiters();
            self.note_relays(clock::wall());
            self.wake_publisher_for(external);
        }
    }

    /// Set an external instance's state, and why it does not serve. The points of a failed instance
    /// leave the descriptor.
    pub fn set_external_state(
        &self,
        external: &ExternalInstance,
        state: ExternalState,
        reason: Option<String>,
    ) {
        if external.set_state(state, reason) {
            self.wake_publisher_for(external);
        }
    }

    /// Set how much of its share of the points an external instance gets, in percent.
    pub fn set_external_percent(&self, external: &ExternalInstance, percent: u8) {
        let percent = percent.min(100);
        if external.percent.swap(percent, Ordering::Relaxed) != percent {
            self.wake_publisher_for(external);
        }
    }
}
