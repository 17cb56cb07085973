//! Decides how many instances to start, and on which CPUs. An *instance* is a set of introduction
//! points and circuits that carries part of a service. It runs either on a *data core*, a pinned
//! thread of this process, or in a C tor daemon. *Turbo* is the feature that runs several
//! instances.
//!
//! The inputs are the configuration's `[turbo]` section, the machine's CPUs, and the operator's
//! override of the number, which `rustbalance turbo` stores in the state directory.

pub mod choice;

use rustbalance_config::{Config, InstanceCount, Turbo};
use rustbalance_runtime::pinning;
use rustbalance_types::service_status::Engine;

use self::choice::{ConfiguredCount, TurboSetting};
use crate::cpus::Plan;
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
pub fn plan(config: &Config) -> Plan {
    plan_for_turbo(&effective_turbo(config))
}

/// Like [`plan`], but for the CPUs of `topology` and a cgroup `quota`, in CPUs.
pub(crate) fn plan_for_topology(config: &Config, topology: &Topology, quota: Option<f64>) -> Plan {
    let turbo = effective_turbo(config);
    let cores = cores_wanted(&turbo, topology.order().len());
    let plan = crate::cpus::plan_for_topology(topology, quota, cores, turbo.cores.as_deref());
    if turbo.pin { plan } else { plan.unpinned() }
}

/// Returns the configuration with `instances = "auto"` replaced by the number for this machine.
/// Callers use it to compute warnings that depend on that number.
pub fn with_auto_counted(config: &Config) -> Config {
    let mut resolved = config.clone();
    if config.turbo.instances == InstanceCount::Auto {
        let instances = u16::try_from(plan_for_turbo(&config.turbo).data.len());
        resolved.turbo.instances = InstanceCount::Fixed(instances.unwrap_or(limits::INSTANCES_MAX));
    }
    resolved
}

/// Returns `[turbo]` with the operator's override applied.
fn effective_turbo(config: &Config) -> Turbo {
    let chosen = turbo_options(config).and_then(|turbo| turbo.chosen);
    match chosen {
        // With `instances = 0`, the override counts C tor daemons, and leaves `[turbo]` as it is.
        Some(chosen) if config.turbo.instances != InstanceCount::Fixed(0) => Turbo {
            enabled: true,
            instances: InstanceCount::Fixed(chosen.count()),
            ..config.turbo.clone()
        },
        _ => config.turbo.clone(),
    }
}

/// Returns the number of instances that the operator has set with `rustbalance turbo`, or `None` if
/// no such override is in effect.
pub fn chosen_instances(config: &Config) -> Option<u16> {
    turbo_options(config)?.chosen.map(TurboSetting::count)
}

/// Like [`plan`], but for exactly this `[turbo]` section: the operator's override is not read.
fn plan_for_turbo(turbo: &Turbo) -> Plan {
    let cores = cores_wanted(turbo, pinning::available_cores().len());
    let plan = crate::cpus::plan(cores, turbo.cores.as_deref());
    if turbo.pin { plan } else { plan.unpinned() }
}

/// Returns the number of data cores that `turbo` asks for on a machine with `cpus` CPUs, or `None`
/// to let [`crate::cpus::plan`] decide.
fn cores_wanted(turbo: &Turbo, cpus: usize) -> Option<usize> {
    let instances = turbo.instance_count(cpus);
    match turbo.instances {
        // Only `cpus::plan` knows the topology and the cgroup's quota.
        InstanceCount::Auto if turbo.enabled => None,
        // Data cores are needed even without instances: they serve the listeners, the sockets on
        // which other programs bring clients.
        _ if instances == 0 => None,
        _ => Some(usize::from(instances)),
    }
}

/// Returns the configured number of instances, with the operator's override from the state
/// directory, if any.
///
/// With `instances = 0` in `[turbo]`, the number is that of the C tor daemons. The result is then
/// `None` if there are no daemons, or if Turbo is off.
pub fn turbo_options(config: &Config) -> Option<TurboOptions> {
    if config.turbo.instances == InstanceCount::Fixed(0) {
        let instances = config.ctor.instances;
        let as_written = ConfiguredCount::of(&config.turbo, Some(instances));
        return (config.turbo.enabled && instances > 0).then(|| TurboOptions {
            engine: Engine::Ctor,
            configured: (as_written, TurboSetting { enabled: true, instances }),
            chosen: choice::load(&config.state_dir, as_written),
        });
    }
    let enabled_plan = plan_for_turbo(&Turbo { enabled: true, ..config.turbo.clone() });
    let instances = u16::try_from(enabled_plan.data.len()).unwrap_or(limits::INSTANCES_MAX);
    let as_written = ConfiguredCount::of(&config.turbo, None);
    Some(TurboOptions {
        engine: Engine::Arti,
        configured: (as_written, TurboSetting { enabled: config.turbo.enabled, instances }),
        chosen: choice::load(&config.state_dir, as_written),
    })
}
