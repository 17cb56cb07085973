//! Reads the CPU topology from sysfs, and decides in which order CPUs are assigned to pinned
//! threads. One CPU of each physical core comes first, grouped by NUMA node. The SMT siblings of
//! those CPUs come last.
//!
//! The topology cannot be guessed from CPU numbers: siblings may be 0 and 1, or 0 and 64, and
//! consecutive CPUs may be on different nodes. If sysfs has no data for a CPU, the CPU counts as a
//! physical core of its own on node 0.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rustbalance_types::bounded_file;

use crate::limits::SETTING_BYTES_MAX;

/// Some CPUs of a machine, in the order in which threads get them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    order: Vec<usize>,
    /// The number of physical cores that the CPUs belong to. The first `physical_cores` entries of
    /// `order` are all on different physical cores.
    physical_cores: usize,
}

impl Topology {
    /// Orders `cpus` by the topology in the sysfs below `root`. For the running machine, `root` is
    /// `/`.
    pub fn read(root: &Path, cpus: &[usize]) -> Topology {
        let system = root.join("sys/devices/system");
        let read_list = |path: &str| {
            let text = bounded_file::read_regular_text(&system.join(path), SETTING_BYTES_MAX);
            let numbers = parse_list(&text.ok()?)?;
            Some(numbers.into_iter().map(usize::from).collect::<Vec<usize>>())
        };
        let mut node_of_cpu = BTreeMap::new();
        for node in read_list("node/online").unwrap_or_default() {
            let node_cpus = read_list(&format!("node/node{node}/cpulist")).unwrap_or_default();
            node_of_cpu.extend(node_cpus.into_iter().map(|cpu| (cpu, node)));
        }
        let cpus: BTreeSet<usize> = cpus.iter().copied().collect();
        let sort_key = |cpu: &usize| {
            let siblings = read_list(&format!("cpu/cpu{cpu}/topology/thread_siblings_list"));
            let siblings = siblings.unwrap_or_default();
            // Only siblings in `cpus` count: a CPU whose lower siblings are all unusable is the
            // first of its physical core.
            let smt_rank =
                siblings.iter().filter(|other| *other < cpu && cpus.contains(*other)).count();
            (smt_rank, node_of_cpu.get(cpu).copied().unwrap_or(0), *cpu)
        };
        let sort_keys: BTreeSet<(usize, usize, usize)> = cpus.iter().map(sort_key).collect();
        Topology {
            physical_cores: sort_keys.iter().filter(|(smt_rank, ..)| *smt_rank == 0).count(),
            order: sort_keys.into_iter().map(|(.., cpu)| cpu).collect(),
        }
    }

    /// Returns the CPUs in the order in which threads get them.
    pub fn order(&self) -> &[usize] {
        &self.order
    }

    /// How many physical cores the CPUs belong to.
    pub fn physical_cores(&self) -> usize {
        self.physical_cores
    }

    /// Creates a topology without SMT and with one NUMA node.
    #[cfg(test)]
    pub(crate) fn flat(cpus: &[usize]) -> Topology {
        Topology { order: cpus.to_vec(), physical_cores: cpus.len() }
    }
}

/// Parses a list such as `0-2,5`, the kernel's format for CPUs, nodes and ports.
pub(crate) fn parse_list(text: &str) -> Option<BTreeSet<u16>> {
    let mut set = BTreeSet::new();
    for part in text.trim().split(',').filter(|part| !part.is_empty()) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        set.extend(first.trim().parse::<u16>().ok()?..=last.trim().parse::<u16>().ok()?);
    }
    Some(set)
}

#[cfg(test)]
mod tests;
