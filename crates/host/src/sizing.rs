//! How many instances a start has, and on which CPUs: from `[turbo]`, the machine, and the choice
//! that `rustbalance turbo` keeps in the state directory.

pub mod choice;

use rustbalance_config::{Config, InstanceCount, Turbo};
use rustbalance_onion::status::Engine;
use rustbalance_runtime::pinning;

use self::choice::{ConfiguredCount, TurboSetting};
use crate::cpus::Plan;
use crate::limits;
use crate::topology::Topology;

/// How many instances are wanted, and by whose choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TurboOptions {
    /// What carries the instances whose number can change: `Arti` or `Ctor`.
    pub engine: Engine,
    /// What `[turbo]` says, and what that is on this machine.
    pub configured: (ConfiguredCount, TurboSetting),
    /// What the operator has chosen in its place.
    pub chosen: Option<TurboSetting>,
}

impl TurboOptions {
    /// The setting in force.
    pub fn setting(&self) -> TurboSetting {
        self.chosen.unwrap_or(self.configured.1)
    }

    /// The most instances that there may be.
    pub fn most(&self) -> u16 {
        match self.engine {
            Engine::Ctor => limits::CTOR_INSTANCES_MAX,
            _ => limits::INSTANCES_MAX,
        }
    }
}

/// Which CPU runs what, with as many instances as the operator has chosen, or as the configuration
/// says.
pub fn plan(config: &Config) -> Plan {
    plan_for(&turbo_now(config))
}

/// [`plan`] for a process with these CPUs and this quota of their time.
pub(crate) fn plan_for_topology(config: &Config, topology: &Topology, quota: Option<f64>) -> Plan {
    let turbo = turbo_now(config);
    let cores = cores_wanted(&turbo, topology.order().len());
    let plan = crate::cpus::plan_for_topology(topology, quota, cores, turbo.cores.as_deref());
    if turbo.pin { plan } else { plan.unpinned() }
}

/// The configuration with the number that `instances = "auto"` means on this machine, for warnings
/// that depend on that number.
pub fn with_auto_counted(config: &Config) -> Config {
    let mut counted = config.clone();
    if config.turbo.instances == InstanceCount::Auto {
        let instances = u16::try_from(plan_for(&config.turbo).data.len());
        counted.turbo.instances = InstanceCount::Fixed(instances.unwrap_or(limits::INSTANCES_MAX));
    }
    counted
}

/// `[turbo]`, with as many instances as the operator has chosen.
fn turbo_now(config: &Config) -> Turbo {
    let chosen = turbo_options(config).and_then(|turbo| turbo.chosen);
    match chosen {
        Some(chosen) if config.turbo.instances != InstanceCount::Fixed(0) => Turbo {
            enabled: true,
            instances: InstanceCount::Fixed(chosen.count()),
            ..config.turbo.clone()
        },
        _ => config.turbo.clone(),
    }
}

/// The number of instances that the operator has chosen while the service ran, where it holds in
/// place of what `[turbo]` says.
pub fn chosen_instances(config: &Config) -> Option<u16> {
    turbo_options(config)?.chosen.map(TurboSetting::count)
}

/// [`plan`] for `turbo` as it is, without the operator's choice.
fn plan_for(turbo: &Turbo) -> Plan {
    let cores = cores_wanted(turbo, pinning::available_cores().len());
    let plan = crate::cpus::plan(cores, turbo.cores.as_deref());
    if turbo.pin { plan } else { plan.unpinned() }
}

/// How many data cores `turbo` asks for where there are so many CPUs; `None` leaves it to the plan.
fn cores_wanted(turbo: &Turbo, cpus: usize) -> Option<usize> {
    let instances = turbo.instance_count(cpus);
    match turbo.instances {
        // The plan knows which CPUs are data cores, and the cgroup's quota.
        InstanceCount::Auto if turbo.enabled => None,
        // Listeners are on every data core all the same.
        _ if instances == 0 => None,
        _ => Some(usize::from(instances)),
    }
}

/// The wanted number of instances: that of `[turbo]`, and the operator's choice in the state
/// directory, if there is one. `None` if the process runs no instances.
pub fn turbo_options(config: &Config) -> Option<TurboOptions> {
    if config.turbo.instances == InstanceCount::Fixed(0) {
        let instances = config.ctor.instances;
        let written = ConfiguredCount::of(&config.turbo, Some(instances));
        return (config.turbo.enabled && instances > 0).then(|| TurboOptions {
            engine: Engine::Ctor,
            configured: (written, TurboSetting { enabled: true, instances }),
            chosen: choice::load(&config.state_dir, written),
        });
    }
    let on = plan_for(&Turbo { enabled: true, ..config.turbo.clone() });
    let instances = u16::try_from(on.data.len()).unwrap_or(limits::INSTANCES_MAX);
    let written = ConfiguredCount::of(&config.turbo, None);
    Some(TurboOptions {
        engine: Engine::Arti,
        configured: (written, TurboSetting { enabled: config.turbo.enabled, instances }),
        chosen: choice::load(&config.state_dir, written),
    })
}
