//! The configuration of a command line without a file, and the options that override a file.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rustbalance_onion::config::{DefenceSettings, ServiceSettings};
use rustbalance_policy::hydra::HydraConfig;
use rustbalance_proxy::config::{BackendAddress, PortConfig, PortTarget};

use super::{admin, ctor};
use crate::full::FullConfig;
use crate::limits::{ADDED_SERVICES_DEFAULT, DRAIN_SECONDS_DEFAULT, INSTANCES_MAX};
use crate::memory::MemoryMax;
use crate::problem::{ConfigError, Problem, wrong_config};
use crate::service::ServiceConfig;
use crate::settings::{
    AdminConfig, ClusterConfig, ControlConfig, CtorConfig, DASHBOARD_SERVICE, InstanceCount,
    LogConfig, SERVICE_NAME_DEFAULT, StackCount, TurboConfig, VaultConfig,
};
use crate::{address, place};

/// Command-line options that override a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    /// `--state-dir`
    pub state_dir: Option<PathBuf>,
    /// `--instances`
    pub instances: Option<u16>,
}

/// Returns the configuration for `run --backend`: one service with virtual port 80, whose key is in
/// the default state directory. With `hello`, the service shows the built-in test page, and
/// `backends` is ignored.
pub fn from_backends(backends: &[BackendAddress], hello: bool) -> FullConfig {
    let target = if hello { PortTarget::Hello } else { PortTarget::backends(backends.to_vec()) };
    let settings = ServiceSettings::new(SERVICE_NAME_DEFAULT);
    FullConfig {
        file: None,
        state_dir: place::default_state_dir(),
        trusted_group: None,
        drain: Duration::from_secs(DRAIN_SECONDS_DEFAULT),
        drain_serves_new: true,
        memory_max: MemoryMax::default(),
        added_services_max: ADDED_SERVICES_DEFAULT,
        services: vec![ServiceConfig::new(settings, vec![PortConfig::new(80, target)])],
        listens: Vec::new(),
        turbo: TurboConfig::default(),
        vault: VaultConfig::default(),
        hydra: HydraConfig::default(),
        defence: DefenceSettings::default(),
        single_onion: None,
        ctor: CtorConfig::default(),
        cluster: ClusterConfig::default(),
        arti: toml::Table::new(),
        has_direct_links: false,
        admin: AdminConfig::default(),
        control: ControlConfig::default(),
        log: LogConfig::default(),
        warnings: Vec::new(),
        paths: Vec::new(),
    }
}

/// Apply the command-line options that override keys of the configuration.
///
/// # Errors
/// If the number of instances is out of range, or the state directory would make the admin
/// socket's path too long.
pub fn with_overrides(
    mut config: FullConfig,
    overrides: &Overrides,
) -> Result<FullConfig, ConfigError> {
    let mut problems = Vec::new();
    if let Some(state_dir) = &overrides.state_dir {
        config.state_dir = std::path::absolute(state_dir).unwrap_or_else(|_| state_dir.clone());
        let dashboard =
            config.services.iter_mut().find(|service| service.settings.name == DASHBOARD_SERVICE);
        if let Some(dashboard) = dashboard.filter(|_| config.admin.onion) {
            dashboard.ports = vec![admin::dashboard_port(&config.state_dir)];
        }
    }
    if let Some(instances) = overrides.instances {
        let all_have_remotes =
            config.services.iter().all(|service| !service.settings.remotes.is_empty());
        // No local instance is needed if every service has a remote instance.
        let least = u16::from(!all_have_remotes);
        if instances < least || instances > INSTANCES_MAX {
            let reason = format!("{instances} is out of range");
            let fix = format!("give a number from {least} to {INSTANCES_MAX}");
            problems.push(Problem::nowhere("--instances", reason, fix));
        }
        config.turbo.enabled = true;
        config.turbo.instances = InstanceCount::Fixed(instances);
        if let StackCount::Number(stacks) = config.turbo.stacks {
            config.turbo.stacks = StackCount::Number(stacks.min(instances).max(1));
        }
    }
    if let Err(error) = address::check_unix_path(&config.admin_socket()) {
        let fix = "give a shorter --state-dir";
        problems.push(Problem::nowhere("--state-dir", error.reason(), fix));
    }
    problems.extend(admin::socket_problem(&config.admin, &config.state_dir, &config.services));
    if let Err(error) = ctor::check_sockets(&config.ctor, &config.state_dir, &config.services) {
        let fix = "give a shorter --state-dir";
        problems.push(Problem::nowhere("--state-dir", error.reason(), fix));
    }
    if problems.is_empty() {
        Ok(config)
    } else {
        Err(wrong_config(Path::new("command line"), problems))
    }
}
