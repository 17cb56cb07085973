//! Plans which CPU each of RustBalance's main threads is pinned to. These threads are called
//! *cores*. A data core runs one instance of the service. There is one control core.
//!
//! The plan respects the CPUs that this process may use (`sched_getaffinity(2)`, which reflects
//! cpusets and `taskset`) and the CPU time that its cgroup grants (`cpu.max`). With four or more
//! CPUs the control core has a CPU to itself; with fewer it shares the first data core's CPU.
//! [`Topology`] decides in which order the CPUs are assigned.

use std::path::Path;

use rustbalance_runtime::cgroup;
use rustbalance_runtime::pinning::{available_cores, remember_available_cores};

use crate::limits;
use crate::topology::Topology;

/// With at least this many CPUs, the control core gets its own CPU, and some CPUs stay free.
const SEPARATE_CPUS_MIN: usize = 4;

/// Which CPU each thread is pinned to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The control core's CPU; `None` leaves it to the scheduler.
    pub control: Option<usize>,
    /// The CPU of each data core that is created at startup.
    pub data: Vec<usize>,
    /// All CPUs that data cores may get, in the order of assignment. If this is empty, no thread is
    /// pinned, and only the length of `data` matters.
    pub cpus: Vec<usize>,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
}

impl Plan {
    /// Returns the CPU of a data core, including a core that is added at run time. With more cores
    /// than CPUs, the CPUs are assigned round-robin.
    pub fn cpu_of(&self, core: u16) -> usize {
        let index = usize::from(core).checked_rem(self.cpus.len());
        index.map_or(0, |index| self.cpus[index])
    }

    /// Whether data cores are pinned.
    pub fn is_pinned(&self) -> bool {
        !self.cpus.is_empty()
    }

    /// Returns the plan with the same number of data cores, but without pinning.
    #[must_use]
    pub(crate) fn unpinned(self) -> Plan {
        Plan { control: None, cpus: Vec::new(), ..self }
    }
}

/// The CPUs that this process may use, in the order in which threads get them.
pub fn available_topology() -> Topology {
    Topology::read(Path::new("/"), &available_cores())
}

/// Returns the CPU quota of this process's cgroup or its ancestors, in CPUs; `None` without a quota
/// (`cpu.max` of cgroup v2, `cpu.cfs_quota_us` of v1).
pub fn quota_cpus() -> Option<f64> {
    smallest_quota(Path::new(cgroup::MOUNT), &cgroup::of_this_process())
}

/// Decides which CPU runs which core. `explicit` lists the CPUs that the operator has chosen for
/// the data cores (`turbo.cores`). `instances` is the number of data cores.
///
/// If both are `None`, there is one data core for each physical CPU core, less one for the control
/// core. That number is then lowered so that a quarter of the CPUs stays free and the cgroup's
/// quota is not exceeded. With fewer than four CPUs, each CPU gets a data core, up to the quota.
///
/// A quota below the number of CPUs suggests that other processes use the same CPUs. If each of
/// them pinned its threads, all would choose the same few CPUs. So with such a quota the control
/// core is never pinned, and the data cores are pinned only if `explicit` is given.
pub fn plan(instances: Option<usize>, explicit: Option<&[usize]>) -> Plan {
    remember_available_cores();
    plan_for_topology(&available_topology(), quota_cpus(), instances, explicit)
}

/// Does the work of [`plan`], for the CPUs of `topology` and a cgroup `quota`, in CPUs.
pub(crate) fn plan_for_topology(
    topology: &Topology,
    quota: Option<f64>,
    instances: Option<usize>,
    explicit: Option<&[usize]>,
) -> Plan {
    let mut warnings = Vec::new();
    let mut allowed = topology.order().to_vec();
    if allowed.is_empty() {
        warnings.push("cannot tell which CPUs may be used; assuming only CPU 0".to_owned());
        allowed.push(0);
    }
    let explicit = explicit.filter(|explicit| !explicit.is_empty());
    // The control core's CPU, the CPUs for data cores, and the default number of data cores.
    let (control, data_cpus, auto_count) = match explicit {
        Some(explicit) => {
            for cpu in explicit.iter().filter(|cpu| !allowed.contains(cpu)) {
                warnings.push(format!("turbo.cores: CPU {cpu} may not be used by this process"));
            }
            let free = allowed.iter().copied().find(|cpu| !explicit.contains(cpu));
            (free.unwrap_or(explicit[0]), explicit.to_vec(), explicit.len())
        }
        None if allowed.len() >= SEPARATE_CPUS_MIN => {
            // Leave the SMT siblings, and at least a quarter of the CPUs, to backends and
            // interrupts.
            let usable = topology.physical_cores().min(allowed.len() - allowed.len() / 4);
            (allowed[0], allowed[1..].to_vec(), usable.saturating_sub(1).max(2))
        }
        None => (allowed[0], allowed.clone(), allowed.len()),
    };
    // Round up: a fraction of a CPU is still worth an instance.
    let quota_count = quota.map_or(usize::MAX, |cpus| cpus.ceil().max(1.0) as usize);
    let core_count = instances.unwrap_or(auto_count.min(quota_count));
    let core_count = core_count.clamp(1, usize::from(limits::INSTANCES_MAX));
    if let Some(cpus) = quota.filter(|_| quota_count < auto_count.max(core_count)) {
        warnings.push(format!(
            "the cgroup grants {cpus:.1} CPUs of time, for {core_count} instances on a machine \
             with {}: when it is used up, every circuit waits; raise CPUQuota (systemd) or --cpus",
            allowed.len()
        ));
    }
    if core_count > data_cpus.len() {
        warnings.push(format!(
            "{core_count} instances on {} data cores: some share a core, which adds no speed",
            data_cpus.len()
        ));
    }
    let data = (0..core_count).map(|index| data_cpus[index % data_cpus.len()]).collect();
    let shares_cpus = quota.is_some_and(|cpus| cpus < allowed.len() as f64);
    let plan = Plan { control: (!shares_cpus).then_some(control), data, cpus: data_cpus, warnings };
    if shares_cpus && explicit.is_none() { plan.unpinned() } else { plan }
}

/// Chooses a CPU for each child process, such as a C tor daemon, that runs beside the threads of
/// `plan`. `daemons` is the number of these processes. They first get those of `cpus` that have no
/// pinned thread, then the data cores' CPUs in reverse order. Returns an empty list if `plan` pins
/// nothing.
pub fn cpus_beside(plan: &Plan, cpus: &[usize], daemons: usize) -> Vec<usize> {
    if !plan.is_pinned() {
        return Vec::new();
    }
    let free = cpus.iter().filter(|cpu| !plan.data.contains(cpu) && plan.control != Some(**cpu));
    let order: Vec<usize> = free.chain(plan.data.iter().rev()).copied().collect();
    let order = if order.is_empty() { vec![0] } else { order };
    (0..daemons).map(|index| order[index % order.len()]).collect()
}

/// Returns the smallest quota of the process's cgroup and its ancestors, in CPUs. `root` is where
/// the cgroup file system is mounted, and `proc_self_cgroup` is the text of `/proc/self/cgroup`.
fn smallest_quota(root: &Path, proc_self_cgroup: &str) -> Option<f64> {
    cgroup::smallest(root, proc_self_cgroup, "cpu", quota_of)
}

/// The quota of one cgroup, in CPUs.
fn quota_of(group: &Path) -> Option<f64> {
    let read = |name: &str| std::fs::read_to_string(group.join(name)).ok();
    let (quota, period) = match read("cpu.max") {
        Some(text) => {
            let (quota, period) = text.trim().split_once(' ')?;
            (quota.parse::<f64>().ok()?, period.parse::<f64>().ok()?)
        }
        None => {
            let quota = read("cpu.cfs_quota_us")?.trim().parse::<f64>().ok()?;
            (quota, read("cpu.cfs_period_us")?.trim().parse::<f64>().ok()?)
        }
    };
    // cgroup v1 writes -1 for no quota.
    (quota > 0.0 && period > 0.0).then(|| quota / period)
}

#[cfg(test)]
mod tests {
    use super::{Plan, Topology, cpus_beside, plan_for_topology, smallest_quota};

    /// Plans for these CPUs, without a quota.
    fn plan_for(cpus: &[usize], instances: Option<usize>, explicit: Option<&[usize]>) -> Plan {
        plan_for_topology(&Topology::flat(cpus), None, instances, explicit)
    }

    #[test]
    fn a_quota_bounds_the_instances_unless_their_number_is_given() {
        let eight = Topology::flat(&[0, 1, 2, 3, 4, 5, 6, 7]);
        let plan = plan_for_topology(&eight, Some(1.5), None, None);
        assert_eq!((plan.control, plan.data), (None, vec![1, 2]));
        assert!(plan.warnings[0].contains("1.5 CPUs"), "{:?}", plan.warnings);
        let plan = plan_for_topology(&eight, Some(0.2), None, None);
        assert_eq!(plan.data, vec![1]);
        let plan = plan_for_topology(&eight, Some(1.5), Some(3), None);
        assert_eq!((plan.data, plan.warnings.len()), (vec![1, 2, 3], 1));
        let plan = plan_for_topology(&eight, Some(8.0), None, None);
        assert!(plan.warnings.is_empty(), "{:?}", plan.warnings);
    }

    #[test]
    fn the_smallest_quota_on_the_way_to_the_root_counts() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let write = |group: &str, name: &str, text: &str| {
            let group = root.path().join(group);
            std::fs::create_dir_all(&group).expect("a new directory");
            std::fs::write(group.join(name), text).expect("a new file");
        };
        write("system.slice/rb.service", "cpu.max", "max 100000\n");
        assert_eq!(smallest_quota(root.path(), "0::/system.slice/rb.service\n"), None);
        write("system.slice", "cpu.max", "150000 100000\n");
        assert_eq!(smallest_quota(root.path(), "0::/system.slice/rb.service\n"), Some(1.5));
        assert_eq!(smallest_quota(root.path(), "0::/user.slice\n"), None);
        // In a container, the host's cgroup path is not mounted.
        write("", "cpu.max", "50000 100000\n");
        assert_eq!(smallest_quota(root.path(), "0::/docker/1234\n"), Some(0.5));
        // Version 1, beside other controllers.
        let own = "3:cpuset:/\n2:cpu,cpuacct:/job\n";
        assert_eq!(smallest_quota(root.path(), own), None);
        write("cpu,cpuacct/job", "cpu.cfs_quota_us", "-1\n");
        write("cpu,cpuacct/job", "cpu.cfs_period_us", "100000\n");
        assert_eq!(smallest_quota(root.path(), own), None);
        write("cpu,cpuacct/job", "cpu.cfs_quota_us", "300000\n");
        assert_eq!(smallest_quota(root.path(), own), Some(3.0));
        assert_eq!(smallest_quota(root.path(), "nonsense\n\n"), None);
    }

    #[test]
    fn small_machines_share_and_large_ones_set_the_control_core_apart() {
        let two = plan_for(&[0, 1], None, None);
        assert_eq!((two.control, two.data), (Some(0), vec![0, 1]));
        let four = plan_for(&[0, 1, 2, 3], None, None);
        assert_eq!((four.control, four.data), (Some(0), vec![1, 2]), "one is for the backends");
        assert_eq!(plan_for(&[0, 1, 2, 3], Some(3), None).data, [1, 2, 3]);
    }

    #[test]
    fn only_the_cpus_that_may_be_used_are_used() {
        let plan = plan_for(&[4, 6], Some(2), None);
        assert_eq!((plan.control, plan.data), (Some(4), vec![4, 6]));
        assert!(plan.warnings.is_empty());
    }

    #[test]
    fn more_instances_than_cores_are_allowed_with_a_warning() {
        let plan = plan_for(&[0, 1], Some(5), None);
        assert_eq!(plan.data, vec![0, 1, 0, 1, 0]);
        assert_eq!((plan.cpu_of(4), plan.cpu_of(7)), (0, 1), "so do those that come later");
        assert_eq!(plan.warnings.len(), 1);
    }

    #[test]
    fn named_cores_are_taken_as_they_are() {
        let plan = plan_for(&[0, 1, 2, 3], None, Some(&[2, 3]));
        assert_eq!((plan.control, plan.data), (Some(0), vec![2, 3]));
        let plan = plan_for(&[0, 1], None, Some(&[9]));
        assert_eq!(plan.warnings.len(), 1, "{:?}", plan.warnings);
    }

    #[test]
    fn daemons_are_put_where_no_thread_of_ours_is_first() {
        let data = vec![1, 2];
        let cpus = vec![1, 2];
        let plan = Plan { control: Some(0), data, cpus, warnings: Vec::new() };
        assert_eq!(cpus_beside(&plan, &[0, 1, 2, 3, 4], 4), [3, 4, 2, 1]);
        assert_eq!(cpus_beside(&plan, &[0, 1, 2], 3), [2, 1, 2]);
        assert!(cpus_beside(&plan, &[0, 1, 2], 0).is_empty());
    }
}
