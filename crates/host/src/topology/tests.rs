//! Plans on generated sysfs trees of 2 sockets x 32 cores x 2 threads.

use std::collections::BTreeSet;

use super::Topology;
use crate::cpus::{cpus_beside, plan_for_topology};

/// The number of a CPU, by its socket, core and thread.
type Numbering = fn(usize, usize, usize) -> usize;

/// Siblings 64 apart; siblings next to each other; sockets in turn.
const NUMBERINGS: [Numbering; 3] = [
    |socket, core, thread| thread * 64 + socket * 32 + core,
    |socket, core, thread| socket * 64 + core * 2 + thread,
    |socket, core, thread| thread * 64 + core * 2 + socket,
];

/// These CPUs of the machine.
fn topology(number: Numbering, cpus: &[usize]) -> Topology {
    let root = tempfile::tempdir().expect("a temporary directory");
    let write = |path: &str, cpus: &[usize]| {
        let path = root.path().join("sys/devices/system").join(path);
        std::fs::create_dir_all(path.parent().expect("it is below the root")).expect("a directory");
        let text = match cpus {
            [first, last] if first + 1 == *last => format!("{first}-{last}"),
            _ => cpus.iter().map(usize::to_string).collect::<Vec<_>>().join(","),
        };
        std::fs::write(path, format!("{text}\n")).expect("a new file");
    };
    write("node/online", &[0, 1]);
    for socket in 0..2 {
        let cores = (0..32).map(|core| [number(socket, core, 0), number(socket, core, 1)]);
        let cores: Vec<[usize; 2]> = cores.collect();
        write(&format!("node/node{socket}/cpulist"), cores.as_flattened());
        for siblings in &cores {
            for cpu in siblings {
                write(&format!("cpu/cpu{cpu}/topology/thread_siblings_list"), siblings);
            }
        }
    }
    Topology::read(root.path(), cpus)
}

/// The whole machine.
fn whole(number: Numbering) -> Topology {
    topology(number, &(0..128).collect::<Vec<_>>())
}

/// One thread of each core, socket after socket.
fn threads(number: Numbering, thread: usize) -> Vec<usize> {
    (0..64).map(|core| number(core / 32, core % 32, thread)).collect()
}

#[test]
fn physical_cores_come_first_node_by_node_and_siblings_last() {
    for number in NUMBERINGS {
        let all = [threads(number, 0), threads(number, 1)].concat();
        for instances in [16, 31, 40, 100] {
            let plan = plan_for_topology(&whole(number), None, Some(instances), None);
            assert_eq!((plan.control, &plan.data[..]), (Some(all[0]), &all[1..=instances]));
            assert_eq!(plan.cpu_of(120), all[121], "an instance that is added later");
            assert!(plan.warnings.is_empty(), "{:?}", plan.warnings);
        }
    }
}

#[test]
fn auto_takes_the_physical_cores_and_leaves_their_siblings_to_others() {
    for number in NUMBERINGS {
        let topology = whole(number);
        let plan = plan_for_topology(&topology, None, None, None);
        assert_eq!(plan.data, threads(number, 0)[1..]);
        assert_eq!(cpus_beside(&plan, topology.order(), 64), threads(number, 1));
    }
}

#[test]
fn a_cpu_whose_sibling_may_not_be_used_is_a_physical_core() {
    for number in NUMBERINGS {
        let seconds = threads(number, 1);
        let topology = topology(number, &seconds);
        assert_eq!((topology.order(), topology.physical_cores()), (&seconds[..], 64));
        let plan = plan_for_topology(&topology, None, None, None);
        let used: BTreeSet<usize> = plan.data.iter().copied().chain(plan.control).collect();
        assert_eq!(used.len(), 48, "a quarter of the CPUs stays free");
    }
}

#[test]
fn a_container_with_a_quota_takes_no_cpus_of_its_host() {
    let topology = whole(NUMBERINGS[0]);
    let plan = plan_for_topology(&topology, Some(2.0), None, None);
    assert_eq!((plan.is_pinned(), plan.control, plan.data.len()), (false, None, 2));
    assert!(cpus_beside(&plan, topology.order(), 2).is_empty(), "nor do its daemons");
    let named = plan_for_topology(&topology, Some(2.0), None, Some(&[8, 9]));
    assert_eq!((named.is_pinned(), named.control, named.data), (true, None, vec![8, 9]));
    assert!(plan_for_topology(&topology, Some(128.0), None, None).is_pinned());
}

#[test]
fn without_sysfs_cpus_keep_the_order_of_their_numbers() {
    let root = tempfile::tempdir().expect("a temporary directory");
    assert_eq!(Topology::read(root.path(), &[5, 1, 3]), Topology::flat(&[1, 3, 5]));
}
