//! The commands that make a machine a node: `cluster identity`, and `cluster init` and `cluster
//! join` with `--listen`.
//!
//! The service cannot write its configuration, so the operator's command does, once. Nothing is
//! synchronised later. All work in the state directory is done as the [`ServiceUser`].

mod init;
mod installation;
mod join;

use std::process::ExitCode;

use anyhow::anyhow;
use rustbalance_admin::ClusterCommand;
use rustbalance_cluster::files;
use rustbalance_cluster::ticket::{Ticket, TicketError};
use rustbalance_config::FullConfig;
use rustbalance_types::shell;
use rustbalance_types::state_dir::StateDir;

pub(super) use self::init::run as init;
use self::installation::{Installation, find_config, systemctl};
pub(super) use self::join::run as join;
use crate::args::Target;
use crate::output::{finish, print_stdout};
use crate::service_user::ServiceUser;
use crate::target::{refuse_other_process, socket};

/// Runs `cluster identity` in the state directory. Returns `None` if that directory is unknown, so
/// that only a running process can answer.
pub(super) fn identity(target: &Target) -> Option<ExitCode> {
    if target.socket.is_some() || target.onionbalance.is_some() {
        return None;
    }
    let config = find_config(target).ok()?;
    let entered = ServiceUser::of(&config.state_dir).and_then(|user| user.enter());
    if entered.is_err() && socket(target).is_ok_and(|socket| socket.exists()) {
        return None;
    }
    // A user who has forgotten `sudo` must not get an identity in a new directory.
    if entered.is_ok() && target.config.is_none() && !config.state_dir.exists() {
        return None;
    }
    if let Err(error) = refuse_other_process(&config) {
        return Some(error.with_advice("name the process with --socket").report());
    }
    let identity = entered.and_then(|()| read_identity(&config));
    Some(finish(identity.map(|identity| print_stdout(&format!("{identity}\n")))))
}

/// Keeps a reboot from starting a node that has left, and from opening its keys. The process runs
/// on, because clients with an older descriptor still come.
pub(super) fn disable_unit(target: &Target) -> anyhow::Result<()> {
    let Some(unit) = unit_of(target).filter(|unit| is_enabled(unit)) else { return Ok(()) };
    let word = shell::word(&unit);
    systemctl(&["disable", &unit]).map_err(|error| {
        anyhow!("{unit} is still enabled; run `systemctl disable {word}` as root ({error})")
    })?;
    print_stdout(&format!("disabled {unit}; `systemctl enable {word}` undoes that\n"));
    Ok(())
}

/// Warns if systemd would not start the node after a reboot.
pub(super) fn warn_of_disabled_unit(target: &Target) {
    if let Some(unit) = unit_of(target).filter(|unit| !is_enabled(unit)) {
        let word = shell::word(&unit);
        eprintln!("warning: a reboot does not start this node; run `systemctl enable {word}`");
    }
}

/// Returns the unit of the process that `target` names. A socket alone shows no unit.
fn unit_of(target: &Target) -> Option<String> {
    if target.socket.is_some() || target.onionbalance.is_some() {
        return None;
    }
    Installation::find(target).ok()?.unit()
}

fn is_enabled(unit: &str) -> bool {
    systemctl(&["is-enabled", unit]).is_ok()
}

/// Whether `text` is a ticket with all of its signature.
pub(super) fn is_whole_ticket(text: &str) -> bool {
    matches!(Ticket::read(text), Ok(_) | Err(TicketError::OldRelease))
}

/// Returns the identity of the running node, or else that of `node.key`, which is made if missing.
fn read_identity(config: &FullConfig) -> anyhow::Result<String> {
    let answer = ClusterCommand::Identity.send(&config.admin_socket());
    if let Some(identity) = answer.ok().and_then(|answer| answer.text) {
        return Ok(identity);
    }
    if !config.state_dir.exists() {
        StateDir::take(&config.state_dir)?;
    }
    StateDir::check(&config.state_dir)?;
    Ok(files::identity(&config.state_dir)?.public().into())
}
