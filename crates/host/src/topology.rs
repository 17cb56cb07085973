//! The order in which CPUs are given to threads: one CPU of each physical core first, NUMA node by
//! NUMA node, and their SMT siblings last.
//!
//! CPU numbers say nothing of this: siblings may be 0 and 1, or 0 and 64, and nodes may alternate.
//! Where sysfs is silent, each CPU counts as a physical core of node 0.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rustbalance_types::bounded_file;

use crate::limits::SETTING_BYTES_MAX;

/// Some CPUs of a machine, in the order in which threads get them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    order: Vec<usize>,
    /// How many physical cores they belong to; so many CPUs at the start have one each.
    physical_cores: usize,
}

impl Topology {
    /// These CPUs of the machine whose files are below `root`, which is `/` for this machine.
    pub fn read(root: &Path, cpus: &[usize]) -> Topology {
        let system = root.join("sys/devices/system");
        let listed = |path: &str| {
            list(&bounded_file::read_regular_text(&system.join(path), SETTING_BYTES_MAX).ok()?)
        };
        let mut nodes = BTreeMap::new();
        for node in listed("node/online").unwrap_or_default() {
            let of_node = listed(&format!("node/node{node}/cpulist")).unwrap_or_default();
            nodes.extend(of_node.into_iter().map(|cpu| (cpu, node)));
        }
        let cpus: BTreeSet<usize> = cpus.iter().copied().collect();
        let place = |cpu: &usize| {
            let siblings = listed(&format!("cpu/cpu{cpu}/topology/thread_siblings_list"));
            let siblings = siblings.unwrap_or_default();
            // A sibling that may not be used leaves the physical core to this CPU.
            let before = siblings.iter().filter(|one| *one < cpu && cpus.contains(*one)).count();
            (before, nodes.get(cpu).copied().unwrap_or(0), *cpu)
        };
        let places: BTreeSet<(usize, usize, usize)> = cpus.iter().map(place).collect();
        Topology {
            physical_cores: places.iter().filter(|(before, ..)| *before == 0).count(),
            order: places.into_iter().map(|(.., cpu)| cpu).collect(),
        }
    }

    /// The CPUs, the first choice first.
    pub fn order(&self) -> &[usize] {
        &self.order
    }

    /// How many physical cores the CPUs belong to.
    pub fn physical_cores(&self) -> usize {
        self.physical_cores
    }

    /// CPUs that are physical cores of one node.
    #[cfg(test)]
    pub(crate) fn flat(cpus: &[usize]) -> Topology {
        Topology { order: cpus.to_vec(), physical_cores: cpus.len() }
    }
}

/// `0-2,5`, as sysfs writes CPUs and nodes.
fn list(text: &str) -> Option<Vec<usize>> {
    let mut numbers = Vec::new();
    for part in text.trim().split(',').filter(|part| !part.is_empty()) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        numbers.extend((first.parse::<u16>().ok()?..=last.parse().ok()?).map(usize::from));
    }
    Some(numbers)
}

#[cfg(test)]
mod tests;
