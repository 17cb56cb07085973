//! `rustbalance cluster init --listen`: makes a running service the first node of a cluster,
//! without a gap.
//!
//! 1. Store a cluster whose only member is this machine. A process without `[cluster]` ignores it.
//! 2. Add `[cluster]` to the configuration.
//! 3. Upgrade. The new process founds the stored cluster as after any restart, and publishes.
//!
//! In this order, the service also publishes after a crash between any two steps. If a step fails,
//! the earlier ones are undone.

use std::path::Path;

use anyhow::{anyhow, ensure};
use rustbalance_admin::client;
use rustbalance_cluster::files::{self, StoredMembership};
use rustbalance_config::FullConfig;

use super::installation::{Installation, check_listen, set_node, wait_for_node};
use crate::args::Target;
use crate::cluster::args::InitArgs;
use crate::config_file::ConfigFile;
use crate::errors::Context as _;
use crate::output::print_stdout;
use crate::target::is_same_file;
use crate::upgrade;

/// Runs the command, and prints `confirmation` if it has founded a cluster.
pub(crate) fn run(args: &InitArgs, target: &Target, confirmation: &str) -> anyhow::Result<()> {
    let mut installation = Installation::find(target)?;
    add_tables(&mut installation.file, args);
    let config = installation.check_changes()?;
    let Installation { file, user, config: old_config } = installation;
    let path = file.path().display();
    let input = (&config, file.path());
    if !file.has_changes() && user.run(input, |(config, path)| is_member(config, path))? {
        print_stdout("this node is in a cluster already; nothing was changed\n");
        return Ok(());
    }
    user.run(input, |(config, path)| {
        check_process(config, path)?;
        check_listen(config)?;
        store_cluster(config)
    })?;
    let forget_cluster = || {
        // After an interrupted run, the old file has `[cluster]` too, and needs a stored cluster.
        if old_config.cluster.enabled {
            return Ok(());
        }
        user.run(&config, |config| Ok(StoredMembership::forget(&config.state_dir)?))
    };
    let replaced = file.write().or_else(|error| forget_cluster().and(Err(error)))?;
    print_stdout(&format!("added [cluster] to {path}\n"));
    // If the child itself is killed, the upgrade continues, and needs the new file.
    let upgraded = user.run(&config, |config| {
        Ok(upgrade::replace(&config.admin_socket()).map_err(|error| error.to_string()))
    });
    if let Err(error) = upgraded? {
        replaced.restore().and_then(|()| forget_cluster()).context(error.clone())?;
        return Err(anyhow!("{error}\n{path} is as it was before"));
    }
    drop(replaced);
    user.run(&config, |config| wait_for_node(config, |status| status.quorum).map(drop))?;
    print_stdout(confirmation);
    Ok(())
}

/// Sets the keys of the flags. A key that neither a flag nor the file gives gets the value that
/// suits three nodes.
fn add_tables(file: &mut ConfigFile, args: &InitArgs) {
    set_node(file, &args.node);
    if let Some(profile) = &args.profile {
        file.set("cluster.profile", profile.as_str());
    }
    let mut set = |key, flag: Option<toml::Value>, default: toml::Value| {
        if flag.is_some() || !file.has(key) {
            file.set(key, flag.unwrap_or(default));
        }
    };
    set("cluster.hydra.mode", args.hydra.as_deref().map(Into::into), "auto".into());
    set("cluster.hydra.standby", args.standby.map(Into::into), 1.into());
    set("cluster.roulette.draw", args.draw.clone(), "auto".into());
}

/// Whether the process that runs `file` is in a cluster, or searches for the other nodes of one.
fn is_member(config: &FullConfig, file: &Path) -> anyhow::Result<bool> {
    let status = status_of_process(config, file)?;
    Ok(status["cluster"]["role"].as_str().is_some_and(|role| role != "outside"))
}

/// Returns the status of the running process, which must have loaded `file`.
fn status_of_process(config: &FullConfig, file: &Path) -> anyhow::Result<serde_json::Value> {
    let status = client::status_of_any_version(&config.admin_socket())?;
    let running_file = status["config_file"].as_str();
    ensure!(
        running_file.is_some_and(|running| is_same_file(Path::new(running), file)),
        "the running process has not loaded {}; name its configuration with --config",
        file.display()
    );
    Ok(status)
}

/// Checks that a process runs `file`, and is no node yet.
fn check_process(config: &FullConfig, file: &Path) -> anyhow::Result<()> {
    ensure!(
        status_of_process(config, file)?["cluster"].is_null(),
        "this process is a node already, with other settings; see `rustbalance cluster status`"
    );
    upgrade::check_possible(&config.admin_socket())
}

/// Stores a cluster of this machine alone, unless the machine remembers other nodes.
fn store_cluster(config: &FullConfig) -> anyhow::Result<()> {
    let machine = files::identity(&config.state_dir)?.public();
    let is_alone = |stored: StoredMembership| {
        stored.lost.is_empty() && stored.known().iter().all(|known| *known == machine)
    };
    ensure!(
        StoredMembership::load(&config.state_dir)?.is_none_or(is_alone),
        "this machine was a node of a cluster, whose other nodes may still publish; to forget \
         them, remove cluster.json from {}",
        config.state_dir.display()
    );
    let address = config.cluster.advertise.or(config.cluster.listen);
    let addresses = address.iter().map(ToString::to_string).collect();
    Ok(files::sole_membership(machine, addresses).store(&config.state_dir)?)
}
