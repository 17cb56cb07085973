//! Turbo: the next steps that bring the number of serving instances to the wanted number.

use std::cmp::Reverse;

use rustbalance_types::stage::Stage;

use crate::limits;

/// An in-process instance, as all services together see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeenInstance {
    /// Its number.
    pub number: u16,
    /// Its data core.
    pub core: u16,
    /// Its stage.
    pub stage: Stage,
    /// Whether every service has introduction points on it.
    pub has_points: bool,
    /// Whether its core drives a link to a relay, so that the core's thread has to stay.
    pub drives_a_link: bool,
    /// Whether it is in no descriptor that clients get.
    pub is_unnamed: bool,
    /// Whether no client of its own is left, and its points are closed.
    pub is_empty: bool,
}

/// One change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurboStep {
    /// Add an instance on this core.
    Add(u16),
    /// Move this instance's share to the others.
    Drain(u16),
    /// Close this instance's introduction points.
    Leave(u16),
    /// Remove this instance.
    Remove(u16),
}

/// The changes that can be made now, where data cores share `cpus` CPUs.
pub fn steps(wanted: u16, cpus: usize, seen: &[SeenInstance]) -> Vec<TurboStep> {
    let mut serving: Vec<&SeenInstance> =
        seen.iter().filter(|one| one.stage == Stage::Serves).collect();
    let mut steps: Vec<TurboStep> = seen
        .iter()
        .filter_map(|one| match one.stage {
            Stage::Drains if one.is_unnamed => Some(TurboStep::Leave(one.number)),
            Stage::Leaves if one.is_empty => Some(TurboStep::Remove(one.number)),
            _ => None,
        })
        .collect();
    let mut taken: Vec<u16> = serving.iter().map(|one| one.core).collect();
    // Drain the instances that cost clients and threads the least: without points, without a link,
    // and then the newest.
    serving.sort_by_key(|one| (one.has_points, one.drives_a_link, Reverse(one.number)));
    let surplus = serving.len().saturating_sub(usize::from(wanted));
    steps.extend(serving.iter().take(surplus).map(|one| TurboStep::Drain(one.number)));
    // Additions come last: they need numbers and memory that removals free.
    while taken.len() < usize::from(wanted) {
        let Some(core) = next_core(&taken, cpus) else { break };
        taken.push(core);
        steps.push(TurboStep::Add(core));
    }
    steps
}

/// The core for one more instance, beside those on the cores `taken`: one of its own, on the CPU
/// that has the fewest.
fn next_core(taken: &[u16], cpus: usize) -> Option<u16> {
    let cpu = |core: u16| usize::from(core) % cpus.max(1);
    let sharing = |core: u16| taken.iter().filter(|other| cpu(**other) == cpu(core)).count();
    let free = (0..limits::INSTANCES_MAX).filter(|core| !taken.contains(core));
    free.min_by_key(|core| (sharing(*core), *core))
}

#[cfg(test)]
mod tests {
    use rustbalance_types::stage::Stage;

    use super::{SeenInstance, TurboStep, steps};
    use crate::limits;

    /// An instance that serves, on the core of its own number.
    fn serving(number: u16) -> SeenInstance {
        SeenInstance {
            number,
            core: number,
            stage: Stage::Serves,
            has_points: true,
            drives_a_link: false,
            is_unnamed: false,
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
        let without_points = SeenInstance { has_points: false, ..serving(0) };
        let with_a_link = SeenInstance { drives_a_link: true, ..serving(3) };
        let all = [without_points, serving(1), serving(2), with_a_link];
        let drain =
            |numbers: &[u16]| numbers.iter().map(|one| TurboStep::Drain(*one)).collect::<Vec<_>>();
        assert_eq!(steps(3, 4, &all), drain(&[0]));
        assert_eq!(steps(1, 4, &all), drain(&[0, 2, 1]), "the one with the link goes on");
    }

    #[test]
    fn one_that_leaves_goes_step_by_step_and_another_may_come_in_its_place() {
        let drains = SeenInstance { stage: Stage::Drains, ..serving(1) };
        assert_eq!(steps(1, 2, &[serving(0), drains]), []);
        let unnamed = SeenInstance { is_unnamed: true, ..drains };
        assert_eq!(steps(1, 2, &[serving(0), unnamed]), [TurboStep::Leave(1)]);
        let leaves = SeenInstance { stage: Stage::Leaves, ..unnamed };
        assert_eq!(steps(1, 2, &[serving(0), leaves]), [], "its clients go on");
        let empty = SeenInstance { is_empty: true, ..leaves };
        assert_eq!(steps(1, 2, &[serving(0), empty]), [TurboStep::Remove(1)]);
        assert_eq!(steps(2, 2, &[serving(0), leaves]), [TurboStep::Add(1)], "on the same core");
    }
}
