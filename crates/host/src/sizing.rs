//! Decides how many instances to start, and on which CPUs. An instance runs either on a data core
//! or in a C tor daemon.
//!
//! The inputs are the configuration's `[turbo]` section, the machine's CPUs, and the operator's
//! override of the number, which `rustbalance turbo` stores in the state directory.

pub mod choice;

use rustbalance_status::Engine;
use rustbalance_types::workload::Workload;

use self::choice::{ConfiguredCount, TurboSetting};
use crate::cpus::{self, Plan};
use crate::limits;
use crate::topology::Topology;

/// The configured number of instances, and the operator's override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TurboOptions {
    /// The kind of instance that the numbers below count: instances on data cores (`Arti`), or C
    /// tor daemons (`Ctor`).
    pub engine: Engine,
    /// The number as written in `[turbo]`, and the setting that it resolves to on this machine.
    pub configured: (ConfiguredCount, TurboSetting),
    /// The operator's override, set by `rustbalance turbo`.
    pub chosen: Option<TurboSetting>,
}

impl TurboOptions {
    /// Returns the override, or else the configured setting.
    pub fn setting(&self) -> TurboSetting {
        self.chosen.unwrap_or(self.configured.1)
    }

    /// Returns the maximum number of instances for `engine`.
    pub fn instances_max(&self) -> u16 {
        match self.engine {
            Engine::Ctor => limits::CTOR_INSTANCES_MAX,
            _ => limits::INSTANCES_MAX,
        }
    }
}

/// Plans which CPU each thread is pinned to. The number of instances is the operator's override, or
/// else the configured number.
pub fn plan(workload: &Workload) -> Plan {
    let plan = cpus::plan(data_cores(workload), workload.cores.as_deref());
    if workload.is_pinned { plan } else { plan.unpinned() }
}

/// Like [`plan`], but for the CPUs of `topology` and a cgroup `quota`, in CPUs.
pub(crate) fn plan_for_topology(
    workload: &Workload,
    topology: &Topology,
    quota: Option<f64>,
) -> Plan {
    let cores = workload.cores.as_deref();
    let plan = cpus::plan_for_topology(topology, quota, data_cores(workload), cores);
    if workload.is_pinned { plan } else { plan.unpinned() }
}

/// Returns the number of data cores that the configuration gets on this machine while Turbo is on.
/// The operator's override does not count.
pub fn configured_data_cores(workload: &Workload) -> u16 {
    let plan = cpus::plan(requested_data_cores(workload), workload.cores.as_deref());
    u16::try_from(plan.data.len()).unwrap_or(limits::INSTANCES_MAX)
}

/// Returns the number of instances that the operator has set with `rustbalance turbo`, or `None` if
/// no such override is in effect.
pub fn chosen_instances(workload: &Workload) -> Option<u16> {
    turbo_options(workload)?.chosen.map(TurboSetting::count)
}

/// Returns the configured number of instances, with the operator's override from the state
/// directory, if any.
///
/// With `instances = 0` in `[turbo]`, the number is that of the C tor daemons. The result is then
/// `None` if there are no daemons, or if Turbo is off.
pub fn turbo_options(workload: &Workload) -> Option<TurboOptions> {
    let enabled = workload.turbo.enabled;
    let (engine, instances) = match workload.turbo.instances {
        Some(0) if enabled && workload.daemons > 0 => (Engine::Ctor, workload.daemons),
        Some(0) => return None,
        _ => (Engine::Arti, configured_data_cores(workload)),
    };
    let daemons = (workload.turbo.instances == Some(0)).then_some(workload.daemons);
    let as_written = ConfiguredCount::of(workload.turbo, daemons);
    Some(TurboOptions {
        engine,
        configured: (as_written, TurboSetting { enabled, instances }),
        chosen: choice::load(&workload.state_dir, as_written),
    })
}

/// Returns the number of data cores to start, with the operator's override applied. `None` lets
/// [`cpus::plan`] decide by the topology and the cgroup's quota.
fn data_cores(workload: &Workload) -> Option<usize> {
    match chosen_instances(workload) {
        // With `instances = 0`, the override counts C tor daemons instead.
        Some(chosen) if workload.turbo.instances != Some(0) => Some(usize::from(chosen)),
        _ if workload.turbo.enabled => requested_data_cores(workload),
        _ => Some(1),
    }
}

/// Returns the number of data cores that `[turbo] instances` asks for; `None` for `"auto"`.
///
/// The result is `None` for 0 instances too. Data cores are still needed then: they serve the
/// listeners, the sockets on which other programs bring clients.
fn requested_data_cores(workload: &Workload) -> Option<usize> {
    workload.turbo.instances.filter(|instances| *instances > 0).map(usize::from)
}
