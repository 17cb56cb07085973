//! Gives each link to a guard a *home*: the data core that serves the clients of that guard.
//!
//! A link's home is the core that has its socket, since the cells then cross no cores. But a link
//! keeps its core, and two may share one: a link that was opened for the directory can turn out to
//! lead to a guard, and a process with one instance has no second core. The later link's home is
//! then the next serving core of its stack, so that two guards always bring clients to two cores.
//!
//! Homes are computed at each call, so they follow the links and the serving cores. `onion` sends a
//! new client to a home, and `tor` builds a guard's stems there.

use std::cell::LazyCell;

use rustbalance_runtime::core::is_serving;

use crate::group::{current_group, stack_count};

/// Returns the home of each link to a guard, in the calling core's process.
pub fn guard_homes() -> Vec<u16> {
    homes_by_link().into_iter().map(|(_, home)| home).collect()
}

/// Returns the home of the link with this number; `None` if it is no link to a guard.
pub(crate) fn home_of_link(number: u64) -> Option<u16> {
    homes_by_link().into_iter().find(|(link, _)| *link == number).map(|(_, home)| home)
}

fn homes_by_link() -> Vec<(u64, u16)> {
    let Some(group) = current_group() else { return Vec::new() };
    let serving_cores = || {
        let cores = group.data_cores().into_iter().filter(|core| !core.is_resting());
        cores.filter_map(|core| core.id().data_index()).collect()
    };
    assign(group.registry.guard_cores(), stack_count(), is_serving, serving_cores)
}

/// Replaces each link's core by its home. `serving_cores` lists the cores that `is_serving`
/// accepts, and is called only if a link cannot stay on its core.
fn assign(
    mut links: Vec<(u64, u16)>,
    stacks: u16,
    is_serving: impl Fn(u16) -> bool,
    serving_cores: impl FnOnce() -> Vec<u16>,
) -> Vec<(u64, u16)> {
    let mut homes = Vec::with_capacity(links.len());
    let mut displaced = Vec::new();
    for (_, core) in &mut links {
        if is_serving(*core) && !homes.contains(core) {
            homes.push(*core);
        } else {
            displaced.push(core);
        }
    }
    let serving_cores = LazyCell::new(serving_cores);
    for core in displaced {
        let of_stack = serving_cores.iter().filter(|other| *other % stacks == *core % stacks);
        let rank = |other: &u16| {
            (homes.iter().filter(|home| *home == other).count(), other.wrapping_sub(*core))
        };
        *core = of_stack.copied().min_by_key(rank).unwrap_or(*core);
        homes.push(*core);
    }
    links
}

#[cfg(test)]
mod tests {
    /// Returns the homes of links on `cores`.
    fn homes(cores: &[u16], stacks: u16, serving: &[u16]) -> Vec<u16> {
        let links = (0..).zip(cores.iter().copied()).collect();
        let links = super::assign(links, stacks, |core| serving.contains(&core), || serving.into());
        links.into_iter().map(|(_, home)| home).collect()
    }

    #[test]
    fn a_link_is_at_home_on_its_core_unless_an_earlier_link_has_that() {
        assert_eq!(homes(&[2, 0], 1, &[0, 1, 2]), [2, 0]);
        assert_eq!(homes(&[1, 1], 1, &[0, 1, 2]), [1, 2]);
        assert_eq!(homes(&[2, 2], 1, &[0, 1, 2]), [2, 0]);
        assert_eq!(homes(&[0, 0, 1], 1, &[0, 1, 2]), [0, 2, 1], "no link displaces another");
    }

    #[test]
    fn links_share_homes_evenly_where_cores_are_too_few() {
        assert_eq!(homes(&[0, 0], 1, &[0]), [0, 0]);
        assert_eq!(homes(&[0, 1, 0, 0], 1, &[0, 1]), [0, 1, 0, 1]);
    }

    #[test]
    fn a_home_serves_and_belongs_to_the_stack_of_its_link() {
        assert_eq!(homes(&[3, 0], 1, &[0, 1]), [1, 0]);
        assert_eq!(homes(&[0, 0, 1, 1], 2, &[0, 1, 2]), [0, 2, 1, 1]);
        assert_eq!(homes(&[1], 2, &[0]), [1], "the stack has no core that serves");
    }
}
