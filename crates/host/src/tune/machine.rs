//! Describes the machine for `rustbalance tune`: its CPUs and which of them RustBalance uses, its
//! network cards, and whether this process runs in a container, where most kernel settings are the
//! host's.
//!
//! All paths are resolved below a root directory, `/` or `--root`, so a copy of a machine's files
//! can stand in for the machine.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::sys::statfs::{PROC_SUPER_MAGIC, SYSFS_MAGIC, statfs};
use rustbalance_types::bounded_file;
use rustbalance_types::workload::Workload;

use super::drop_ins::DropIns;
use super::sysctl_d::SysctlLines;
use super::unit_cpus::UnitCpus;
use crate::topology::{Topology, parse_list};
use crate::{cpus, limits, sizing};

/// The inode numbers of the initial user and PID namespaces (`PROC_USER_INIT_INO` and
/// `PROC_PID_INIT_INO` in the kernel's linux/proc_ns.h).
const INITIAL_NAMESPACES: [(&str, u64); 2] =
    [("/proc/self/ns/user", 0xEFFF_FFFD), ("/proc/self/ns/pid", 0xEFFF_FFFC)];

/// A sysctl that exists only in the initial network namespace.
const INITIAL_NETNS_SYSCTL: &str = "/proc/sys/net/core/netdev_max_backlog";

/// The programs for the settings that cannot be changed by writing a file.
#[derive(Clone, Debug)]
pub(crate) struct Programs {
    pub(crate) ethtool: PathBuf,
    pub(crate) systemctl: PathBuf,
}

/// The machine to tune.
#[derive(Clone, Debug)]
pub struct Machine {
    /// The directory that stands for `/`: the real root, or a copy of a machine's files.
    root: PathBuf,
    /// The paths of ethtool and systemctl. `None` if the root is not `/`: these programs would
    /// change the running machine, not the copy.
    pub(crate) programs: Option<Programs>,
    /// The online CPUs.
    pub cpus: BTreeSet<u16>,
    /// The online CPUs, physical cores before their SMT siblings.
    ordered_cpus: Vec<u16>,
    /// RustBalance's own CPUs: those to which it pins its threads and its C tor daemons. Without
    /// pinning, all CPUs that it may use.
    pub(crate) own_cpus: BTreeSet<u16>,
    /// The TCP ports of RustBalance's listeners, and of backends on this machine.
    pub listener_ports: BTreeSet<u16>,
    /// Why machine-wide settings are skipped. Set only in a container or a network namespace.
    pub skip_reason: Option<&'static str>,
    /// The lines of sysctl.d that set sysctls at boot.
    pub(crate) sysctl_lines: SysctlLines,
    /// A warning for each file of sysctl.d or systemd that cannot be read.
    pub warnings: Vec<String>,
}

/// A network card.
#[derive(Clone, Debug)]
pub(crate) struct Card {
    /// The interface name.
    pub name: String,
    /// The IRQ numbers of the card's MSI interrupts.
    pub(crate) interrupts: BTreeSet<u16>,
    /// The names of the receive queues, in order.
    pub(crate) receive_queues: Vec<String>,
    /// The names of the transmit queues, in order.
    pub(crate) transmit_queues: Vec<String>,
    /// The CPUs that should handle the card's interrupts and queues. CPUs that RustBalance does not
    /// use come first.
    pub cpus: Vec<u16>,
}

impl Machine {
    /// Reads the machine below `root`. `workload` describes the configuration that will run on it.
    pub fn at(root: &Path, workload: Option<&Workload>) -> Machine {
        let programs =
            Programs { ethtool: PathBuf::from("ethtool"), systemctl: PathBuf::from("systemctl") };
        let mut files = DropIns::new(root);
        let sysctl_lines = SysctlLines::read(&mut files);
        let systemd_unit = UnitCpus::read(
            &mut files,
            workload.and_then(|workload| workload.config_file.as_deref()),
        );
        let mut machine = Machine {
            root: root.to_owned(),
            programs: (root == Path::new("/")).then_some(programs),
            cpus: BTreeSet::new(),
            ordered_cpus: Vec::new(),
            own_cpus: BTreeSet::new(),
            listener_ports: workload
                .map(|workload| workload.listener_ports.clone())
                .unwrap_or_default(),
            skip_reason: None,
            sysctl_lines,
            warnings: files.warnings,
        };
        machine.skip_reason = machine.find_skip_reason();
        let online = machine.try_read("/sys/devices/system/cpu/online").unwrap_or_default();
        machine.cpus = parse_list(&online).unwrap_or_default();
        machine.ordered_cpus =
            to_u16(topology(root, &machine.cpus).order().iter().copied()).collect();
        let allowed = systemd_unit.allowed(&machine.cpus);
        let pinned = workload.and_then(|workload| {
            pinned_cpus(workload, &topology(root, &allowed), systemd_unit.quota)
        });
        machine.own_cpus = pinned.unwrap_or(allowed);
        machine
    }

    /// Resolves an absolute path below the root.
    pub fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// Reads a file below the root, without its trailing white space.
    ///
    /// # Errors
    /// The I/O error.
    pub fn read(&self, path: &str) -> io::Result<String> {
        let text = bounded_file::read_regular_text(&self.path(path), limits::SETTING_BYTES_MAX)?;
        Ok(text.trim_end().to_owned())
    }

    /// Like [`Machine::read`], but returns `None` on any error.
    pub(crate) fn try_read(&self, path: &str) -> Option<String> {
        self.read(path).ok()
    }

    /// Returns the names in a directory, sorted. Trailing numbers sort numerically.
    pub(crate) fn list_directory(&self, directory: &str) -> Vec<String> {
        let Ok(entries) = std::fs::read_dir(self.path(directory)) else { return Vec::new() };
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let mut names: Vec<String> = names.collect();
        names.sort_by_key(|name| {
            let prefix_len = name.trim_end_matches(|c: char| c.is_ascii_digit()).len();
            (name[..prefix_len].to_owned(), name[prefix_len..].parse::<u64>().unwrap_or(0))
        });
        names
    }

    /// Whether the machine has CPUs that RustBalance does not use.
    pub(crate) fn has_spare_cpus(&self) -> bool {
        !self.cpus.is_subset(&self.own_cpus)
    }

    /// Returns the network cards. Virtual interfaces, which have no device, are left out.
    pub(crate) fn cards(&self) -> Vec<Card> {
        let names = self.list_directory("/sys/class/net");
        names.into_iter().filter_map(|name| self.card(name)).collect()
    }

    /// Returns the NUMA nodes of RustBalance's CPUs; `None` if the machine has only one node.
    pub(crate) fn own_numa_nodes(&self) -> Option<BTreeSet<u16>> {
        let online = parse_list(&self.try_read("/sys/devices/system/node/online")?)?;
        let has_own_cpu = |node: &u16| !self.cpus_of_node(*node).is_disjoint(&self.own_cpus);
        (online.len() > 1).then(|| online.into_iter().filter(has_own_cpu).collect())
    }

    /// Whether a process with this name is running.
    pub(crate) fn is_running(&self, program: &str) -> bool {
        let is_number = |name: &String| name.bytes().all(|byte| byte.is_ascii_digit());
        let mut processes = self.list_directory("/proc").into_iter().filter(is_number);
        processes.any(|pid| self.try_read(&format!("/proc/{pid}/comm")).as_deref() == Some(program))
    }

    /// Returns the inode number of this process's network namespace; `None` in the initial
    /// namespace, or if the root is a copy.
    pub(crate) fn network_namespace(&self) -> Option<u64> {
        let is_initial = !self.is_live() || self.path(INITIAL_NETNS_SYSCTL).exists();
        let number = || std::fs::metadata("/proc/self/ns/net").map_or(0, |metadata| metadata.ino());
        (!is_initial).then(number)
    }

    /// Reads the network card of the interface `name`; `None` if the interface has no device.
    fn card(&self, name: String) -> Option<Card> {
        let dir = format!("/sys/class/net/{name}");
        if !self.path(&format!("{dir}/device")).exists() {
            return None;
        }
        let mut numbers = self.list_directory(&format!("{dir}/device/msi_irqs"));
        if numbers.is_empty() {
            // With virtio, the interrupts belong to the parent device.
            numbers = self.list_directory(&format!("{dir}/device/../msi_irqs"));
        }
        let interrupts = numbers.iter().filter_map(|number| number.parse().ok()).collect();
        let queues = self.list_directory(&format!("{dir}/queues")).into_iter();
        let (receive_queues, transmit_queues) = queues.partition(|queue| queue.starts_with("rx-"));
        let cpus = self.interrupt_cpus(&dir);
        Some(Card { name, interrupts, receive_queues, transmit_queues, cpus })
    }

    fn cpus_of_node(&self, node: u16) -> BTreeSet<u16> {
        let cpus = self.try_read(&format!("/sys/devices/system/node/node{node}/cpulist"));
        cpus.and_then(|cpus| parse_list(&cpus)).unwrap_or_default()
    }

    /// Returns the CPUs that should handle the interrupts of the card at `card_dir` in sysfs: those
    /// on the card's NUMA node that RustBalance does not use. If these are too few, RustBalance's
    /// own CPUs on that node are appended.
    fn interrupt_cpus(&self, card_dir: &str) -> Vec<u16> {
        // With virtio, the node belongs to the parent device. -1 means no node.
        let read_node =
            |file: &str| self.try_read(&format!("{card_dir}/{file}"))?.parse::<u16>().ok();
        let node = read_node("device/numa_node").or_else(|| read_node("device/../numa_node"));
        let local = node.map(|node| self.cpus_of_node(node));
        let local = local.filter(|local| !local.is_disjoint(&self.cpus));
        let is_local = |cpu: &u16| local.as_ref().is_none_or(|local| local.contains(cpu));
        let local_cpus = self.ordered_cpus.iter().copied().filter(is_local);
        let (own_local_cpus, mut cpus): (Vec<u16>, Vec<u16>) =
            local_cpus.partition(|cpu| self.own_cpus.contains(cpu));
        let needed = self.own_cpus.len().div_ceil(limits::CPUS_PER_INTERRUPT_CPU_MAX);
        if cpus.len() < needed.max(limits::INTERRUPT_CPUS_MIN) {
            cpus.extend(own_local_cpus);
        }
        cpus
    }

    /// Whether `/proc` or `/sys` below the root is the kernel's file system, and not a copy.
    fn is_live(&self) -> bool {
        let has_type = |path: &str, magic| {
            statfs(&self.path(path)).is_ok_and(|mount| mount.filesystem_type() == magic)
        };
        has_type("/proc", PROC_SUPER_MAGIC) || has_type("/sys", SYSFS_MAGIC)
    }

    /// Returns the reason not to write machine-wide settings, if this process is in a container or
    /// a network namespace. The sysctls `fs.*`, `vm.*` and `kernel.*` and the settings of devices
    /// are then the host's, although a container's root user may be allowed to write them.
    fn find_skip_reason(&self) -> Option<&'static str> {
        if !self.is_live() {
            return None;
        }
        let is_initial = |(path, number): (&str, u64)| {
            std::fs::metadata(path).is_ok_and(|metadata| metadata.ino() == number)
        };
        if !INITIAL_NAMESPACES.into_iter().all(is_initial) {
            Some("this is a container, and the setting is the host's; run `tune` on the host")
        } else if !self.path(INITIAL_NETNS_SYSCTL).exists() {
            Some(
                "this is a network namespace, and the setting is the whole machine's; run `tune` \
                 outside the namespace",
            )
        } else {
            None
        }
    }
}

fn topology(root: &Path, cpus: &BTreeSet<u16>) -> Topology {
    Topology::read(root, &cpus.iter().copied().map(usize::from).collect::<Vec<_>>())
}

/// Converts CPU numbers to `u16`, the type that `tune` uses.
fn to_u16(cpus: impl Iterator<Item = usize>) -> impl Iterator<Item = u16> {
    cpus.filter_map(|cpu| u16::try_from(cpu).ok())
}

/// Returns the CPUs to which `workload` pins threads and daemons; `None` without pinning.
fn pinned_cpus(
    workload: &Workload,
    topology: &Topology,
    quota: Option<f64>,
) -> Option<BTreeSet<u16>> {
    let plan = sizing::plan_for_topology(workload, topology, quota);
    let daemons = cpus::cpus_beside(&plan, topology.order(), usize::from(workload.daemons));
    let used = plan.data.iter().copied().chain(plan.control).chain(daemons);
    plan.is_pinned().then(|| to_u16(used).collect())
}
