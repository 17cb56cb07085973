//! Classifies the descriptors that a partition probe has downloaded.

use std::sync::Arc;
use std::time::Duration;

use tor_hscrypto::pk::HsBlindId;
use tor_netdoc::doc::hsdesc::{HsDesc, IntroPointDesc};

use crate::descriptor::short_point_id;
use crate::limits;
use crate::publish::fence::{Fence, Partition, PartitionRole, SideAbility};
use crate::publish::history::DescriptorHistory;
use crate::publish::hsdir::HeldDescriptor;
use crate::service::Service;

/// The answer of one HSDir.
#[derive(Clone)]
pub(super) struct HsdirFinding {
    /// The blinded key that was requested.
    pub(super) key: HsBlindId,
    /// The descriptor's revision counter; 0 without a descriptor.
    pub(super) revision: u64,
    /// Whether there is a descriptor, and it is not about to expire.
    is_recent: bool,
    /// Whether there is a descriptor, and it is this side's own.
    pub(super) is_own: bool,
    /// Whether there is no descriptor, or one that a node has announced to this machine.
    pub(super) is_known: bool,
    /// Whether it lists a point of this machine, or of one that it reaches.
    lists_this_side: bool,
    /// The points that belong neither to this machine nor to one that it reaches.
    pub(super) others: Vec<IntroPointDesc>,
    pub(super) decrypted: Option<Arc<HsDesc>>,
}

/// An entry for each HSDir that has answered.
#[derive(Default)]
pub(super) struct HsdirFindings(pub(super) Vec<HsdirFinding>);

impl HsdirFinding {
    /// Returns the answer of an HSDir that has no descriptor for the blinded key `key`.
    pub(super) fn empty(key: HsBlindId) -> HsdirFinding {
        HsdirFinding {
            key,
            revision: 0,
            is_recent: false,
            is_own: false,
            is_known: true,
            lists_this_side: false,
            others: Vec::new(),
            decrypted: None,
        }
    }

    /// Classifies a `descriptor` of `service`. `published` has the descriptors that are known here.
    /// `is_older_than` compares the descriptor's age.
    pub(super) fn new(
        key: HsBlindId,
        descriptor: HeldDescriptor,
        is_older_than: impl FnOnce(Duration) -> bool,
        service: &Service,
        published: &DescriptorHistory,
        fence: Option<&dyn Fence>,
    ) -> HsdirFinding {
        let (ours, others) = part_by_side(descriptor.points, service, fence);
        // The remaining points of a descriptor from here are ones that this side has replaced.
        let has_absent_owner = |point: &IntroPointDesc| {
            let id = short_point_id(point.ipt_sid_key());
            fence.is_some_and(|fence| fence.shared_point(id).is_some())
        };
        let is_from_here = service.own_descriptors.contains(u128::from(descriptor.digest));
        let is_own = (!ours.is_empty() && others.is_empty())
            || (is_from_here && !others.iter().any(has_absent_owner));
        let seconds_max = limits::PARTITION_DESCRIPTOR_AGE_SECONDS
            + if is_own { 0 } else { limits::PARTITION_RENEWAL_WAIT_SECONDS };
        HsdirFinding {
            key,
            revision: descriptor.revision.unwrap_or_default(),
            is_recent: !is_older_than(Duration::from_secs(seconds_max)),
            is_own,
            is_known: published.contains(&descriptor.digest),
            lists_this_side: !ours.is_empty(),
            others,
            decrypted: descriptor.decrypted,
        }
    }

    /// Takes the points out of `others` whose machines this one has come to reach.
    pub(super) fn follow_side(&mut self, service: &Service, fence: Option<&dyn Fence>) {
        (_, self.others) = part_by_side(std::mem::take(&mut self.others), service, fence);
    }

    /// Whether a machine with this `role` has to find out if the descriptor's points serve.
    pub(super) fn calls_for_visits(&self, role: PartitionRole) -> bool {
        let is_foreign = match role {
            PartitionRole::Publisher => !self.is_known && !self.is_own,
            PartitionRole::Prober => !self.is_own,
            PartitionRole::Follower | PartitionRole::Watcher => false,
        };
        is_foreign && !self.others.is_empty()
    }

    /// Whether this descriptor replaces `other`.
    pub(super) fn is_newer_than(&self, other: &HsdirFinding) -> bool {
        self.key == other.key && self.revision > other.revision
    }

    /// Whether this descriptor may have been published after `other`. The revision counters of two
    /// time periods say nothing about that.
    pub(super) fn may_follow(&self, other: &HsdirFinding) -> bool {
        self.key != other.key || self.is_newer_than(other)
    }

    /// Whether a side in this `partition` should leave its clients to the descriptor's other
    /// points. Clients can make backends look silent, so a side that is merely silent does that
    /// only if the absent machines have published the descriptor, or it lists only them.
    pub(super) fn takes_clients_of(&self, partition: Partition) -> bool {
        let keeps_share = self.lists_this_side && partition.ability != SideAbility::Unable;
        partition.loses_clients()
            && !self.is_own
            && (!self.is_known || !(keeps_share || self.others.is_empty()))
    }
}

/// Returns the `points` of this machine and of those that it reaches, and the other ones.
fn part_by_side(
    points: Vec<IntroPointDesc>,
    service: &Service,
    fence: Option<&dyn Fence>,
) -> (Vec<IntroPointDesc>, Vec<IntroPointDesc>) {
    let instances = service.table.instance_points();
    points.into_iter().partition(|point| {
        let mut ours = instances.iter().flat_map(|entry| entry.points.iter());
        ours.any(|own| own.ipt_sid_key() == point.ipt_sid_key())
            || fence.is_some_and(|fence| fence.is_of_side(short_point_id(point.ipt_sid_key())))
    })
}

impl HsdirFindings {
    /// Returns the answer with the highest revision counter for the blinded key `key`.
    pub(super) fn newest(&self, key: HsBlindId) -> Option<&HsdirFinding> {
        let of_key = self.0.iter().filter(|found| found.key == key);
        of_key.max_by_key(|found| (found.revision, !found.is_own))
    }

    /// Whether there is a period for which HSDirs have answered, but none with a recent descriptor.
    pub(super) fn lack_descriptor(&self) -> bool {
        !self.newest_of_each().all(|found| found.is_recent)
    }

    /// Whether, for each period, the newest descriptor is this side's own.
    pub(super) fn are_own(&self) -> bool {
        self.newest_of_each().all(|found| found.is_own)
    }

    /// Whether the newest descriptor of any period lists points of absent machines.
    pub(super) fn list_others(&self) -> bool {
        self.newest_of_each().any(|found| !found.others.is_empty())
    }

    fn newest_of_each(&self) -> impl Iterator<Item = &HsdirFinding> {
        self.0.iter().filter_map(|found| self.newest(found.key))
    }
}

#[cfg(test)]
mod tests {
    use super::HsdirFinding;

    #[test]
    fn a_descriptor_of_a_new_period_follows_although_its_counter_is_lower() {
        let found = |period, revision| HsdirFinding {
            revision,
            ..HsdirFinding::empty([period; 32].into())
        };
        let later = [found(1, 99), found(1, 100), found(1, 101), found(2, 5)];
        assert_eq!(later.map(|one| one.may_follow(&found(1, 100))), [false, false, true, true]);
    }
}
