//! Finds the configuration, the state directory, the user and the systemd unit of the service that
//! is to become a node. They follow from the command line and the file, never from the service.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use rustbalance_admin::client;
use rustbalance_config::place::SYSTEM_STATE_DIR;
use rustbalance_config::{FullConfig, from_backends};
use rustbalance_node::cluster;
use rustbalance_status::ClusterStatus;
use rustbalance_types::clock;

use crate::args::Target;
use crate::cluster::args::NodeArgs;
use crate::config_file::ConfigFile;
use crate::errors::Context as _;
use crate::limits::{NODE_START_SECONDS_MAX, UPGRADE_POLL_MS};
use crate::package::{PACKAGE_FILE, load_text, template_state_dir, with_unit_state_dir};
use crate::service_user::ServiceUser;

/// A service on this machine, running or not.
pub(super) struct Installation {
    pub(super) file: ConfigFile,
    /// The configuration before the command's changes.
    pub(super) config: FullConfig,
    pub(super) user: ServiceUser,
}

impl Installation {
    /// Reads the file of `--config`, or else that of the package.
    pub(super) fn find(target: &Target) -> anyhow::Result<Installation> {
        let file = ConfigFile::read(target.config.as_deref().unwrap_or(Path::new(PACKAGE_FILE)))?;
        let config = load_text(file.original(), file.path())?;
        ensure!(
            target.config.is_some() || config.state_dir == Path::new(SYSTEM_STATE_DIR),
            "the state directory would be {}; run this as root, or name the file with --config",
            config.state_dir.display()
        );
        let user = ServiceUser::of(&config.state_dir)?;
        Ok(Installation { file, config, user })
    }

    /// Checks the changed text of the file, and returns its configuration.
    pub(super) fn check_changes(&self) -> anyhow::Result<FullConfig> {
        let config = load_text(&self.file.text(), self.file.path())
            .context("the new configuration would be wrong, and was not written")?;
        ensure!(
            cluster::problem(&config.cluster).is_none(),
            "other nodes cannot connect to that address; name this machine's with --advertise"
        );
        Ok(config)
    }

    /// Returns the name of the unit that runs the file, if systemd has one.
    pub(super) fn unit(&self) -> Option<String> {
        let unit = if self.file.path() == Path::new(PACKAGE_FILE) {
            "rustbalance.service".to_owned()
        } else {
            template_state_dir(self.file.path()).filter(|path| *path == self.config.state_dir)?;
            format!("rustbalance@{}.service", self.file.path().file_stem()?.display())
        };
        let has_systemd = Path::new("/run/systemd/system").exists();
        (has_systemd && systemctl(&["cat", &unit]).is_ok()).then_some(unit)
    }
}

/// Enables `[cluster]` in `file`, with the keys that describe this machine.
pub(super) fn set_node(file: &mut ConfigFile, node: &NodeArgs) {
    file.set("cluster.enabled", true);
    if let Some(name) = &node.name {
        file.set("cluster.name", name.as_str());
    }
    if let Some(listen) = node.listen {
        file.set("cluster.listen", listen.to_string());
    }
    if let Some(advertise) = node.advertise {
        file.set("cluster.advertise", advertise.to_string());
    }
}

/// Returns the configuration of `--config`, or else one with the default state directory.
pub(super) fn find_config(target: &Target) -> anyhow::Result<FullConfig> {
    match &target.config {
        Some(file) => Ok(with_unit_state_dir(FullConfig::load(file)?, file)?),
        None => Ok(from_backends(&[], true)),
    }
}

/// Runs `systemctl`.
pub(super) fn systemctl(arguments: &[&str]) -> anyhow::Result<()> {
    let output = Command::new("systemctl").args(arguments).output().context("no systemctl")?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "systemctl {}: {}", arguments.join(" "), error.trim());
    Ok(())
}

/// Fails if the node could not bind its address.
pub(super) fn check_listen(config: &FullConfig) -> anyhow::Result<()> {
    let Some(address) = config.cluster.listen else { return Ok(()) };
    std::net::TcpListener::bind(address).map(drop).map_err(|error| {
        anyhow!("cannot listen at {address}: {error}; give --listen a free address of this machine")
    })
}

/// Waits until the process answers as a node whose status meets `condition`.
pub(super) fn wait_for_node(
    config: &FullConfig,
    condition: impl Fn(&ClusterStatus) -> bool,
) -> anyhow::Result<ClusterStatus> {
    let started = clock::now();
    loop {
        let status = client::status(&config.admin_socket()).ok();
        if let Some(status) = status.and_then(|status| status.cluster).filter(&condition) {
            return Ok(status);
        }
        ensure!(
            clock::since(started).as_secs() < NODE_START_SECONDS_MAX,
            "the node is not ready after {NODE_START_SECONDS_MAX} s; see the service's log"
        );
        std::thread::sleep(Duration::from_millis(UPGRADE_POLL_MS));
    }
}
