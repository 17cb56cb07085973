//! The machine that is tuned: its CPUs and which of them are ours, its network cards, and whether
//! the kernel's settings are this system's or its host's.
//!
//! Everything is looked for below a root, `/` or `--root`: a copied tree stands for a machine.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::sys::statfs::{PROC_SUPER_MAGIC, SYSFS_MAGIC, statfs};
use rustbalance_config::Config;
use rustbalance_proxy::config::{BackendAddress, PortTarget};
use rustbalance_types::bounded_file;

use super::drop_ins::DropIns;
use super::sysctl_d::Setters;
use super::unit_cpus::UnitCpus;
use super::value;
use crate::topology::Topology;
use crate::{cpus, limits, sizing};

/// Numbers of the first user and PID namespace (`PROC_USER_INIT_INO` and `PROC_PID_INIT_INO` of the
/// kernel's linux/proc_ns.h).
const FIRST_NAMESPACES: [(&str, u64); 2] =
    [("/proc/self/ns/user", 0xEFFF_FFFD), ("/proc/self/ns/pid", 0xEFFF_FFFC)];

/// A sysctl that only the first network namespace has.
const FIRST_NETWORK: &str = "/proc/sys/net/core/netdev_max_backlog";

/// The programs that change what no file does.
#[derive(Clone, Debug)]
pub(crate) struct Programs {
    pub(crate) ethtool: PathBuf,
    pub(crate) systemctl: PathBuf,
}

/// The machine.
#[derive(Clone, Debug)]
pub struct Machine {
    root: PathBuf,
    /// `None` for a tree that is not the machine that runs.
    pub(crate) programs: Option<Programs>,
    /// Its CPUs.
    pub cpus: BTreeSet<u16>,
    /// The same, physical cores first.
    order: Vec<u16>,
    /// Those that threads and daemons of ours are pinned to; without pinning, all allowed ones.
    pub(crate) ours: BTreeSet<u16>,
    /// The ports of our listeners, and of backends on this machine.
    pub listeners: BTreeSet<u16>,
    /// Why settings that all namespaces share are not to be written here.
    pub shared: Option<&'static str>,
    /// Which file sets which sysctl when the machine starts.
    pub(crate) setters: Setters,
    /// A sentence for each file of sysctl.d or systemd that cannot be read.
    pub warnings: Vec<String>,
}

/// A network card.
#[derive(Clone, Debug)]
pub struct Card {
    /// Its name.
    pub name: String,
    pub(crate) interrupts: BTreeSet<u16>,
    /// Its queues to receive, by name, in order.
    pub(crate) receive: Vec<String>,
    pub(crate) transmit: Vec<String>,
    /// The CPUs that are to serve it, the first choice first.
    pub cpus: Vec<u16>,
}

impl Machine {
    /// The machine below `root`, on which a service with this configuration is to run.
    pub fn at(root: &Path, config: Option<&Config>) -> Machine {
        let programs =
            Programs { ethtool: PathBuf::from("ethtool"), systemctl: PathBuf::from("systemctl") };
        let mut files = DropIns::below(root);
        let setters = Setters::read(&mut files);
        let unit = UnitCpus::read(&mut files, config.and_then(|config| config.file.as_deref()));
        let mut machine = Machine {
            root: root.to_owned(),
            programs: (root == Path::new("/")).then_some(programs),
            cpus: BTreeSet::new(),
            order: Vec::new(),
            ours: BTreeSet::new(),
            listeners: config.map(listeners).unwrap_or_default(),
            shared: None,
            setters,
            warnings: files.warnings,
        };
        machine.shared = machine.why_shared();
        let online = machine.text("/sys/devices/system/cpu/online").unwrap_or_default();
        machine.cpus = value::list(&online).unwrap_or_default();
        machine.order = numbers(topology(root, &machine.cpus).order().iter().copied()).collect();
        let allowed = unit.allowed(&machine.cpus);
        let pinned =
            config.and_then(|config| pinned(config, &topology(root, &allowed), unit.quota));
        machine.ours = pinned.unwrap_or(allowed);
        machine
    }

    /// A path of the machine, below the root.
    pub fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// What a file says.
    ///
    /// # Errors
    /// What the system said.
    pub fn read(&self, path: &str) -> io::Result<String> {
        let text = bounded_file::read_regular_text(&self.path(path), limits::SETTING_BYTES_MAX)?;
        Ok(text.trim_end().to_owned())
    }

    /// [`Machine::read`], with `None` for any error.
    pub fn text(&self, path: &str) -> Option<String> {
        self.read(path).ok()
    }

    /// The names in a directory, sorted; those with numbers at their end by these.
    pub fn names(&self, directory: &str) -> Vec<String> {
        let Ok(entries) = std::fs::read_dir(self.path(directory)) else { return Vec::new() };
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let mut names: Vec<String> = names.collect();
        names.sort_by_key(|name| {
            let stem = name.trim_end_matches(|c: char| c.is_ascii_digit()).len();
            (name[..stem].to_owned(), name[stem..].parse::<u64>().unwrap_or(0))
        });
        names
    }

    pub(crate) fn has_others(&self) -> bool {
        !self.cpus.is_subset(&self.ours)
    }

    /// The network cards; not what is made of software alone.
    pub(crate) fn cards(&self) -> Vec<Card> {
        let names = self.names("/sys/class/net").into_iter();
        let card = |name: String| {
            let below = format!("/sys/class/net/{name}");
            if !self.path(&format!("{below}/device")).exists() {
                return None;
            }
            // Those of virtio are the device's above.
            let places = ["device/msi_irqs", "device/../msi_irqs"];
            let interrupts = places.map(|place| self.names(&format!("{below}/{place}")));
            let interrupts = interrupts.into_iter().find(|all| !all.is_empty());
            let queues = self.names(&format!("{below}/queues")).into_iter();
            let (receive, transmit) = queues.partition(|queue| queue.starts_with("rx-"));
            let numbers = interrupts.unwrap_or_default();
            let interrupts = numbers.iter().filter_map(|number| number.parse().ok()).collect();
            let mut card = Card { name, interrupts, receive, transmit, cpus: Vec::new() };
            card.cpus = self.cpus_for(&card);
            Some(card)
        };
        names.filter_map(card).collect()
    }

    /// The NUMA nodes that our CPUs are on; `None` where there is one node.
    pub(crate) fn nodes_of_ours(&self) -> Option<BTreeSet<u16>> {
        let online = value::list(&self.text("/sys/devices/system/node/online")?)?;
        let is_ours = |node: &u16| !self.cpus_of_node(*node).is_disjoint(&self.ours);
        (online.len() > 1).then(|| online.into_iter().filter(is_ours).collect())
    }

    /// Whether a program of that name runs.
    pub fn runs(&self, program: &str) -> bool {
        let is_number = |name: &String| name.bytes().all(|byte| byte.is_ascii_digit());
        let mut processes = self.names("/proc").into_iter().filter(is_number);
        processes.any(|pid| self.text(&format!("/proc/{pid}/comm")).as_deref() == Some(program))
    }

    /// The number of our network namespace, unless it is the first, or the machine a copy.
    pub(crate) fn network_namespace(&self) -> Option<u64> {
        let is_first = !self.is_kernel() || self.path(FIRST_NETWORK).exists();
        let number = || std::fs::metadata("/proc/self/ns/net").map_or(0, |about| about.ino());
        (!is_first).then(number)
    }

    fn cpus_of_node(&self, node: u16) -> BTreeSet<u16> {
        let cpus = self.text(&format!("/sys/devices/system/node/node{node}/cpulist"));
        cpus.and_then(|cpus| value::list(&cpus)).unwrap_or_default()
    }

    /// The CPUs of a card's node that are not ours; where these are too few, ours there as well.
    fn cpus_for(&self, card: &Card) -> Vec<u16> {
        // That of virtio is the device's above; -1 stands for none.
        let node = ["device/numa_node", "device/../numa_node"].into_iter().find_map(|place| {
            self.text(&format!("/sys/class/net/{}/{place}", card.name))?.parse().ok()
        });
        let local = node.map(|node| self.cpus_of_node(node));
        let local = local.filter(|local| !local.is_disjoint(&self.cpus));
        let is_local = |cpu: &u16| local.as_ref().is_none_or(|local| local.contains(cpu));
        let (ours, mut cpus): (Vec<u16>, Vec<u16>) =
            self.order.iter().copied().filter(is_local).partition(|cpu| self.ours.contains(cpu));
        let needed = self.ours.len().div_ceil(limits::CPUS_PER_INTERRUPT_CPU_MAX);
        if cpus.len() < needed.max(limits::INTERRUPT_CPUS_MIN) {
            cpus.extend(ours);
        }
        cpus
    }

    /// Whether a kernel answers for the files below the root, and no copy of them.
    fn is_kernel(&self) -> bool {
        let on = |path: &str, magic| {
            statfs(&self.path(path)).is_ok_and(|disk| disk.filesystem_type() == magic)
        };
        on("/proc", PROC_SUPER_MAGIC) || on("/sys", SYSFS_MAGIC)
    }

    /// Whether we are in a namespace, where fs, vm, kernel and devices are the host's: root of a
    /// container may be allowed to write them all the same.
    fn why_shared(&self) -> Option<&'static str> {
        if !self.is_kernel() {
            return None;
        }
        let is_first = |(path, number): (&str, u64)| {
            std::fs::metadata(path).is_ok_and(|about| about.ino() == number)
        };
        if !FIRST_NAMESPACES.into_iter().all(is_first) {
            Some("this is a container, and the setting is the host's; run `tune` on the host")
        } else if !self.path(FIRST_NETWORK).exists() {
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

/// CPUs, as `tune` numbers them.
fn numbers(cpus: impl Iterator<Item = usize>) -> impl Iterator<Item = u16> {
    cpus.filter_map(|cpu| u16::try_from(cpu).ok())
}

/// The CPUs that a service with this configuration pins its threads and daemons to, if it does.
fn pinned(config: &Config, topology: &Topology, quota: Option<f64>) -> Option<BTreeSet<u16>> {
    let plan = sizing::plan_for_topology(config, topology, quota);
    let daemons = cpus::cpus_beside(&plan, topology.order(), usize::from(config.ctor.instances));
    let all = plan.data.iter().copied().chain(plan.control).chain(daemons);
    plan.is_pinned().then(|| numbers(all).collect())
}

/// The TCP ports on which the service listens, and its backends on loopback.
fn listeners(config: &Config) -> BTreeSet<u16> {
    let port = |address: &BackendAddress, is_ours: bool| match address {
        BackendAddress::Tcp(address) if is_ours || address.ip().is_loopback() => {
            Some(address.port())
        }
        BackendAddress::Localhost { port } => Some(*port),
        _ => None,
    };
    let own = [config.admin.listen, config.cluster.listen.filter(|_| config.cluster.enabled)];
    let mut ports: BTreeSet<u16> = own.into_iter().flatten().map(|own| own.port()).collect();
    ports.extend(config.listens.iter().filter_map(|listen| port(&listen.address, true)));
    for one in config.services.iter().flat_map(|service| &service.ports) {
        if let PortTarget::Backends(backends) = &one.target {
            ports.extend(backends.iter().filter_map(|backend| port(&backend.address, false)));
        }
    }
    // With 0 the kernel chooses a port.
    ports.remove(&0);
    ports
}
