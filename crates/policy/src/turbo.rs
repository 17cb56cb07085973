//! Turbo changes the number of in-process instances at run time. `node::turbo` calls
//! [`steps`] repeatedly, and carries out the steps that it returns.
//!
//! An instance is removed in three steps: [`TurboStep::Drain`], [`TurboStep::Leave`] and
//! [`TurboStep::Remove`].

use std::cmp::Reverse;

use rustbalance_types::stage::Stage;

use crate::limits;

/// A snapshot of one in-process instance, combined over all services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InstanceSnapshot {
    /// The instance's number.
    pub number: u16,
    /// The data core on which the instance runs.
    pub core: u16,
    /// Whether the instance still serves, or how far its removal has got.
    pub stage: Stage,
    /// Whether the instance has introduction points for any service.
    pub has_points: bool,
    /// Whether the instance keeps points that an OnionBalance publishes. Its list may be an hour
    /// old, so these points would have to move to another instance, with a short gap.
    pub holds_frontend_points: bool,
    /// Whether the instance's core runs a link (TLS connection) to a relay. The core's thread then
    /// has to stay even if the instance is removed.
    pub drives_a_link: bool,
    /// Whether the descriptors that clients get no longer list the instance.
    pub is_unpublished: bool,
    /// Whether the instance has no client left, and its points are closed.
    pub is_empty: bool,
}

/// One change to the instances. `Add` holds a core's number; the others hold an instance's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurboStep {
    /// Add an instance on this core.
    Add(u16),
    /// Publish other instances' introduction points instead of this instance's.
    Drain(u16),
    /// Close this instance's introduction points.
    Leave(u16),
    /// Remove this instance.
    Remove(u16),
}

/// Returns the steps that can be taken now towards `wanted_count` serving instances. `cpus` is the
/// number of CPUs on which the data cores run.
pub fn steps(wanted_count: u16, cpus: usize, instances: &[InstanceSnapshot]) -> Vec<TurboStep> {
    let mut serving: Vec<&InstanceSnapshot> =
        instances.iter().filter(|instance| instance.stage == Stage::Serves).collect();
    let mut steps: Vec<TurboStep> = instances
        .iter()
        .filter_map(|instance| match instance.stage {
            Stage::Drains if instance.is_unpublished => Some(TurboStep::Leave(instance.number)),
            Stage::Leaves if instance.is_empty => Some(TurboStep::Remove(instance.number)),
            _ => None,
        })
        .collect();
    let mut used_cores: Vec<u16> = serving.iter().map(|instance| instance.core).collect();
    // Drain first the instances without points, which no client misses. Next prefer those whose
    // core has no link, so that its thread can end. Among equals, drain the highest number.
    // An instance with a frontend's points goes last of all.
    serving.sort_by_key(|instance| {
        let points = (instance.holds_frontend_points, instance.has_points);
        (points, instance.drives_a_link, Reverse(instance.number))
    });
    let surplus = serving.len().saturating_sub(usize::from(wanted_count));
    steps.extend(serving.iter().take(surplus).map(|instance| TurboStep::Drain(instance.number)));
    // Additions come last, because they may need the instance numbers and the memory that removals
    // free.
    while used_cores.len() < usize::from(wanted_count) {
        let Some(core) = next_core(&used_cores, cpus) else { break };
        used_cores.push(core);
        steps.push(TurboStep::Add(core));
    }
    steps
}

/// Chooses the data core for a new instance: a core that is not in `used_cores`, on the CPU that
/// has the fewest instances. Returns `None` if all cores are used.
fn next_core(used_cores: &[u16], cpus: usize) -> Option<u16> {
    let cpu = |core: u16| usize::from(core) % cpus.max(1);
    let instances_on_cpu =
        |core: u16| used_cores.iter().filter(|other| cpu(**other) == cpu(core)).count();
    let free = (0..limits::INSTANCES_MAX).filter(|core| !used_cores.contains(core));
    free.min_by_key(|core| (instances_on_cpu(*core), *core))
}

#[cfg(test)]
mod tests {
    use rustbalance_types::stage::Stage;

    use super::{InstanceSnapshot, TurboStep, steps};
    use crate::limits;

    /// An instance that serves, on the core of its own number.
    fn serving(number: u16) -> InstanceSnapshot {
        InstanceSnapshot {
            number,
            core: number,
            stage: Stage::Serves,
            has_points: true,
            holds_frontend_points: false,
            drives_a_link: false,
            is_unpublished: false,
            is_empty: false,
        }
    }

    #[test]
    fn new_ones_get_cores_of_their_own_and_share_cpus_evenly() {
        let add =
            |cores: &[u16]| cores.iter().map(|core| TurboStep::Add(*core)).collect::<Vec<_>>();
        assert_eq!(steps(4, 4, &[serving(2)]), add(&[0, 1, 3]));
        assert_eq!(steps(5, 2, &[serving(0), serving(1)]), add(&[2, 3, 4]));
        assert_eq!(steps(2, 2, &[serving(1)]), add(&[0]), "not core 3, which has the same CPU");
        assert_eq!(steps(2, 2, &[serving(0), serving(1)]), []);
        let all = steps(limits::INSTANCES_MAX, 8, &[]);
        assert_eq!(all.len(), usize::from(limits::INSTANCES_MAX));
    }

    #[test]
    fn those_leave_first_that_cost_the_least() {
        let without_points = InstanceSnapshot { has_points: false, ..serving(0) };
        let with_a_link = InstanceSnapshot { drives_a_link: true, ..serving(3) };
        let all = [without_points, serving(1), serving(2), with_a_link];
        let drain =
            |numbers: &[u16]| numbers.iter().map(|one| TurboStep::Drain(*one)).collect::<Vec<_>>();
        assert_eq!(steps(3, 4, &all), drain(&[0]));
        assert_eq!(steps(1, 4, &all), drain(&[0, 2, 1]), "the one with the link goes on");
        let listed = InstanceSnapshot { holds_frontend_points: true, ..serving(2) };
        assert_eq!(steps(1, 4, &[serving(1), listed, with_a_link]), drain(&[1, 3]));
    }

    #[test]
    fn one_that_leaves_goes_step_by_step_and_another_may_come_in_its_place() {
        let drains = InstanceSnapshot { stage: Stage::Drains, ..serving(1) };
        assert_eq!(steps(1, 2, &[serving(0), drains]), []);
        let unnamed = InstanceSnapshot { is_unpublished: true, ..drains };
        assert_eq!(steps(1, 2, &[serving(0), unnamed]), [TurboStep::Leave(1)]);
        let leaves = InstanceSnapshot { stage: Stage::Leaves, ..unnamed };
        assert_eq!(steps(1, 2, &[serving(0), leaves]), [], "its clients go on");
        let empty = InstanceSnapshot { is_empty: true, ..leaves };
        assert_eq!(steps(1, 2, &[serving(0), empty]), [TurboStep::Remove(1)]);
        assert_eq!(steps(2, 2, &[serving(0), leaves]), [TurboStep::Add(1)], "on the same core");
    }
}
