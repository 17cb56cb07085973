//! Validates the raw configuration, which is the file as it was parsed, and builds a [`Config`]
//! from it. Most submodules check one TOML table.

use std::path::Path;
use std::time::Duration;

pub use rustbalance_policy::hydra::{Hydra, HydraMode};
use rustbalance_proxy::config::{BackendAddress, PortConfig, PortTarget};

use crate::full::{FullConfig, WantedBandwidth};
use crate::keys::RawConfig;
use crate::limits::{DRAIN_SECONDS_DEFAULT, INSTANCES_MAX};
use crate::memory::MemoryMax;
use crate::problem::{ConfigError, Problem};
pub use crate::settings::{
    ADMIN_SOCKET_DEFAULT, Admin, CircuitEngine, Cluster, ClusterHydra, ClusterPace, Config, Ctor,
    DASHBOARD_SERVICE, DASHBOARD_SOCKET, InstanceCount, LOG_LEVEL_DEFAULT, Log, LogFormat,
    Overrides, Roulette, RouletteLevel, SERVICE_NAME_DEFAULT, Service, StackCount, Turbo, Vault,
};
use crate::{address, place};

mod added;
mod admin;
mod arti;
mod bandwidth;
mod check;
mod checker;
mod cluster;
mod control;
mod ctor;
mod defaults;
mod defence;
mod hydra;
mod listen;
mod passwords;
mod port;
mod pow;
mod remote;
mod service;
mod single_onion;

impl Config {
    /// Returns the configuration for `run --backend`: one service with virtual port 80, whose key
    /// is in the default state directory. With `hello`, the service shows the built-in test page,
    /// and `backends` is ignored.
    pub fn from_backends(backends: &[BackendAddress], hello: bool) -> Config {
        let target =
            if hello { PortTarget::Hello } else { PortTarget::backends(backends.to_vec()) };
        let port = PortConfig::new(80, target);
        let service = Service::with_defaults(SERVICE_NAME_DEFAULT, port);
        Config {
            file: None,
            state_dir: place::default_state_dir(),
            drain: Duration::from_secs(DRAIN_SECONDS_DEFAULT),
            memory_max: MemoryMax::default(),
            services: vec![service],
            listens: Vec::new(),
            turbo: Turbo::default(),
            hydra: Hydra::default(),
            vault: Vault::default(),
            ctor: Ctor::default(),
            cluster: Cluster::default(),
            arti: toml::Table::new(),
            has_direct_links: false,
            admin: Admin::default(),
            log: Log::default(),
            warnings: Vec::new(),
        }
    }

    /// Apply the command-line options that override keys of the configuration.
    ///
    /// # Errors
    /// If the number of instances is out of range, or the state directory would make the admin
    /// socket's path too long.
    #[doc(hidden)]
    pub fn with_overrides(mut self, overrides: &Overrides) -> Result<Config, ConfigError> {
        let mut problems = Vec::new();
        if let Some(state_dir) = &overrides.state_dir {
            self.state_dir = std::path::absolute(state_dir).unwrap_or_else(|_| state_dir.clone());
            let dashboard =
                self.services.iter_mut().find(|service| service.settings.name == DASHBOARD_SERVICE);
            if let Some(dashboard) = dashboard.filter(|_| self.admin.onion) {
                dashboard.ports = vec![admin::dashboard_port(&self.state_dir)];
            }
        }
        if let Some(instances) = overrides.instances {
            let all_have_remotes =
                self.services.iter().all(|service| !service.settings.remotes.is_empty());
            // No local instance is needed if every service has a remote instance.
            let least = u16::from(!all_have_remotes);
            if instances < least || instances > INSTANCES_MAX {
                let reason = format!("{instances} is out of range");
                let fix = format!("give a number from {least} to {INSTANCES_MAX}");
                problems.push(Problem::nowhere("--instances", reason, fix));
            }
            self.turbo.enabled = true;
            self.turbo.instances = InstanceCount::Fixed(instances);
            if let StackCount::Number(stacks) = self.turbo.stacks {
                self.turbo.stacks = StackCount::Number(stacks.min(instances).max(1));
            }
        }
        if let Err(error) = address::check_unix_path(&self.admin_socket()) {
            let fix = "give a shorter --state-dir";
            problems.push(Problem::nowhere("--state-dir", error.reason(), fix));
        }
        problems.extend(admin::socket_problem(&self.admin, &self.state_dir, &self.services));
        if let Err(error) = ctor::check_sockets(&self.ctor, &self.state_dir, &self.services) {
            let fix = "give a shorter --state-dir";
            problems.push(Problem::nowhere("--state-dir", error.reason(), fix));
        }
        if problems.is_empty() {
            Ok(self)
        } else {
            Err(ConfigError::wrong(Path::new("command line"), problems))
        }
    }

    /// Returns warnings in addition to [`warnings`](Self::warnings), for a process that may use
    /// `cpus` CPUs.
    pub fn machine_warnings(&self, cpus: usize) -> Vec<String> {
        self.machine_warnings_with(cpus, None)
    }

    /// As [`Config::machine_warnings`]. An operator who has asked for a `bandwidth` is warned if it
    /// cannot be reached, and not of the guards that it takes.
    pub(crate) fn machine_warnings_with(
        &self,
        cpus: usize,
        bandwidth: Option<WantedBandwidth>,
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        let instances = self.turbo.instance_count(cpus);
        let cores = self.turbo.cores.as_ref().map_or(cpus, Vec::len);
        if usize::from(instances) > cores {
            warnings.push(format!(
                "turbo.instances: {instances} instances on {cores} cores share them and serve no \
                 more than {cores} instances would; write \"auto\""
            ));
        }
        let stacks = self.turbo.stack_count(instances);
        let sets = self.turbo.guard_sets(stacks);
        if let Some(bandwidth) = bandwidth {
            warnings.extend(crate::capacity::shortfall(&self.turbo, bandwidth, instances));
        } else if sets > 1 {
            warnings.push(format!(
                "turbo.stacks: {stacks} stacks have {sets} sets of guards, so {sets} times as many \
                 relays know this machine as with one stack; use fewer stacks or more \
                 source_addresses"
            ));
        }
        let daemons = self.ctor.instances;
        let cpus_needed = usize::from(daemons) + usize::from(instances);
        if daemons > 0 && cpus_needed > cpus {
            warnings.push(format!(
                "ctor.instances: {instances} instances and {daemons} C tor daemons share {cpus} \
                 CPUs; lower turbo.instances or ctor.instances"
            ));
        }
        if daemons > 0 {
            let sets = u32::from(daemons) + u32::from(sets);
            warnings.push(format!(
                "ctor.instances: {daemons} C tor daemons choose guards of their own, so that \
                 {daemons} more sets of guards, {sets} in all, know this machine; a guard that \
                 several daemons choose sees several connections from one address, and may refuse \
                 their circuits"
            ));
        }
        if self.turbo.source_addresses.len() > usize::from(stacks) {
            warnings.push(format!(
                "turbo.source_addresses: {stacks} stacks use the first {stacks} of {} addresses",
                self.turbo.source_addresses.len()
            ));
        }
        for service in &self.services {
            if service.settings.pow.enabled && service.settings.intro_dos.is_some() {
                warnings.push(format!(
                    "service \"{}\": with dos_rate_per_second, relays drop introductions whatever \
                     their proof of work; remove that key",
                    service.settings.name
                ));
            }
        }
        warnings
    }
}

/// Check the raw configuration of `file`. `problems` has the problems that the parser has already
/// found.
pub(crate) fn from_raw(
    raw: RawConfig,
    file: &Path,
    mut problems: Vec<Problem>,
) -> Result<FullConfig, ConfigError> {
    match check::check(raw, file, &mut problems) {
        Some(config) if problems.is_empty() => Ok(config),
        _ => Err(ConfigError::wrong(file, problems)),
    }
}
