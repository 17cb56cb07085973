//! Performs an upgrade, in which a new process (the *successor*) replaces an old process (the
//! *predecessor*) without an outage. The [state machine](super::machine) decides each step.
//!
//! | module | runs in | job |
//! |---|---|---|
//! | this file | the new process | finds the old process, before any thread starts |
//! | [`take_over`] | the new process | performs each step until the old process has exited |
//! | [`hand_over`] | the old process | answers the new process's requests |
//! | [`commands`] | the new process | copies the operator's commands from the old process |
//! | [`old_streams`] | both | applies reloads, locks and a stop to the old process |
//! | [`links`] | both | shares the links to relays |
//! | [`ration`] | both | limits new circuits if the links are not shared |
//! | [`revocations`] | both | revokes a client in both processes |
//! | [`visits`] | the new process | counts the old process's clients in the status |
//!
//! `rustbalance_admin::upgrade` has the lines that the two processes exchange.
//!
//! Compiled with the feature `admin`; otherwise `no_upgrade.rs` replaces it.

mod commands;
mod hand_over;
mod links;
mod old_streams;
mod ration;
mod revocations;
mod take_over;
mod version;
mod visits;

pub(crate) use rustbalance_admin::revocations::OldProcess;
pub(crate) use rustbalance_admin::upgrade::Predecessor;
use rustbalance_admin::{InheritedService, client};
use rustbalance_config::FullConfig;
use rustbalance_proxy::handler::Handlers;
use rustbalance_tor::ArtiSettings;
use rustbalance_vault::control_port;

pub(crate) use self::hand_over::HandOverHandler;
pub(crate) use self::revocations::send_clients;
pub(crate) use self::take_over::TakeOver;
use crate::services::added::{CheckedService, ServiceDefinition};

/// Finds the process that listens on this configuration's admin socket, and gets its offer. The old
/// process shares its links only if this process, with the settings `arti` and so many `stacks`,
/// would have opened them in the same way. Blocks.
///
/// # Errors
/// A sentence for the operator that says what prevents the upgrade.
pub(crate) fn find_predecessor(
    config: &FullConfig,
    arti: &ArtiSettings,
    stacks: u16,
) -> Result<Option<Predecessor>, String> {
    version::check(&config.admin_socket())?;
    let sources = &config.turbo.source_addresses;
    let found = links::find_old_process(&config.admin_socket(), arti, stacks, sources)
        .map_err(|error| error.to_string())?;
    let canonical = |path: &std::path::Path| std::fs::canonicalize(path).ok();
    match found {
        Some(old) if canonical(&old.offer.state_dir) != canonical(&config.state_dir) => Err(
            format!("the running process has another state_dir: {}", old.offer.state_dir.display()),
        ),
        found => Ok(found),
    }
}

/// Gets the services that were added to the old process at run time, and checks them against this
/// process's configuration. Blocks.
pub(crate) fn import_services(
    predecessor: &Predecessor,
    config: &FullConfig,
    handlers: &Handlers,
) -> Result<Vec<CheckedService>, String> {
    let check = |InheritedService { definition, key }| {
        let definition: ServiceDefinition = serde_json::from_value(definition)?;
        let key = control_port::parse(key.expose().as_bytes())?;
        Ok(definition.check(key, config, handlers)?)
    };
    let import = || -> Result<Vec<_>, Box<dyn std::error::Error>> {
        // First the detached services, then the services that end with a controller's connection.
        let mut services = client::inherit_services(&config.admin_socket(), false)?;
        if config.control.listen.is_some() {
            services.extend(client::inherit_services(&config.admin_socket(), true)?);
        }
        services.into_iter().map(check).collect()
    };
    let imported = import().map_err(|error| {
        format!("cannot take over a service that was added at run time: {error}")
    })?;
    // Like a reload, an upgrade must not remove the last service.
    if imported.is_empty() && config.services.is_empty() && !predecessor.offer.services.is_empty() {
        return Err("no service would be left; stop the running process instead".to_owned());
    }
    Ok(imported)
}
