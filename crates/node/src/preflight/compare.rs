//! Compares a configuration with the records of the addresses. `check`, a start, a reload, an
//! upgrade and an import all ask [`compare`]. It writes nothing.
//!
//! | the service is withheld if | unless the operator |
//! |---|---|
//! | its address was private, and it has no clients | writes `public = true` |
//! | its address went through a proxy or from source addresses | writes `direct_links = true` |
//! | its address was anonymous, and single onion mode is on | lists it in `confirmed` |
//! | its address was a cluster's, and `[cluster]` is gone | removes `cluster.json` |
//! | its key is gone, or is new or left over while another address ends | names or makes a key |
//! | its credentials are those of another address | renames it |
//!
//! In each reason, the first span in backticks is a way through that works as printed.

mod addresses;

use std::collections::BTreeSet;
use std::path::Path;

use rustbalance_config::{FullConfig, ServiceConfig};
use rustbalance_status::{FullStatus, WithheldService};
use rustbalance_types::shell;
use rustbalance_vault::authorized_clients::AuthorizedClients;
use rustbalance_vault::unlock::Found;

use self::addresses::Addresses;
use crate::keys::vault::source;
use crate::services::served::ServedAddresses;
use crate::services::served::files::FileGroup;
use crate::services::served::protections::{WAS_PRIVATE, may_be_public, protection_refusal};

/// The crate `cluster` writes this file, which counts in a build without that crate too.
const MEMBERSHIP_FILE: &str = "cluster.json";

/// The process that a reload changes, or that an upgrade replaces.
#[derive(Debug, Default)]
pub(crate) struct RunningServices {
    /// The name and the address of each configured service that it serves.
    served: Vec<(String, String)>,
    /// The names of the services that it withholds.
    withheld: Vec<String>,
    is_node: bool,
}

/// The result of [`compare`].
#[derive(Clone, Debug, Default)]
pub(crate) struct AddressComparison {
    /// The services that must not be served.
    pub(crate) withheld: Vec<WithheldService>,
    /// The addresses that the operator still wants, or may want, whether they are served or not.
    pub(crate) configured: BTreeSet<String>,
}

impl RunningServices {
    pub(crate) fn of(status: &FullStatus) -> RunningServices {
        let configured = status.services.iter().filter(|service| !service.added);
        RunningServices {
            served: configured.map(|one| (one.name.clone(), one.onion.clone())).collect(),
            withheld: status.withheld.iter().map(|service| service.name.clone()).collect(),
            is_node: status.cluster.is_some(),
        }
    }

    /// Whether the process already runs without the service `name`, and without its address.
    pub(crate) fn withholds(&self, name: &str, onion: Option<&str>) -> bool {
        self.withheld.iter().any(|withheld| withheld == name)
            && !onion.is_some_and(|onion| self.serves_address(onion))
    }

    fn serves_address(&self, onion: &str) -> bool {
        self.served.iter().any(|(_, served)| served == onion)
    }

    /// Whether the process serves the service `name`.
    fn serves(&self, name: &str) -> bool {
        self.served.iter().any(|(served, _)| served == name)
    }
}

impl AddressComparison {
    /// Whether the service `name` must not be served.
    pub(crate) fn withholds(&self, name: &str) -> bool {
        self.withheld.iter().any(|service| service.name == name)
    }
}

/// Returns the services of `config` that would lose their address or one of its protections. `keys`
/// has an entry for each service, which is `None` if it has no key file.
pub(crate) fn compare(
    served: &ServedAddresses,
    config: &FullConfig,
    keys: &[Option<Found>],
    running: Option<&RunningServices>,
) -> AddressComparison {
    let addresses = Addresses::new(served, config, keys, running);
    let state_dir = &config.state_dir;
    let mut withheld = Vec::new();
    for (at, service) in config.services.iter().enumerate() {
        let lost_protection = || {
            let onion = addresses.of(at)?;
            protection_refusal(served, state_dir, service, onion)
                .or_else(|| membership_refusal(served, config, onion, running))
        };
        let reason = unrecorded_clients(served, config, service, addresses.of(at))
            .or_else(|| addresses.refusal(at))
            .or_else(lost_protection);
        let name = &service.settings.name;
        withheld.extend(reason.map(|reason| WithheldService::new(name, reason)));
    }
    AddressComparison { withheld, configured: addresses.configured() }
}

/// Whether this machine has not left the cluster that it was in last.
pub(crate) fn has_membership(state_dir: &Path) -> bool {
    state_dir.join(MEMBERSHIP_FILE).exists()
}

/// Refuses an address that its cluster still serves, as far as this machine knows, while this
/// process would publish it alone.
fn membership_refusal(
    served: &ServedAddresses,
    config: &FullConfig,
    onion: &str,
    running: Option<&RunningServices>,
) -> Option<String> {
    if config.cluster.enabled || !has_membership(&config.state_dir) {
        return None;
    }
    let was_node = match (running, &served.records.get(onion)?.last) {
        (Some(running), _) if running.serves_address(onion) => running.is_node,
        (_, Some(last)) => last.is_node,
        // Releases up to 0.6.0 did not record it, and may have run without `[cluster]` for long.
        // But the configuration cannot be theirs if a purge has removed their guards.
        (_, None) => !config.state_dir.join("arti").exists(),
    };
    was_node.then(|| {
        format!(
            "this machine is a node of a cluster, and would publish the address against the \
             others: write the table [cluster] again, or, once no other node serves the address, \
             run `rm {}`",
            shell::path(config.state_dir.join(MEMBERSHIP_FILE))
        )
    })
}

/// Refuses a public service although files of C tor, or of a release before 0.6.0, show that it has
/// had clients. No record knows of those.
fn unrecorded_clients(
    served: &ServedAddresses,
    config: &FullConfig,
    service: &ServiceConfig,
    onion: Option<&String>,
) -> Option<String> {
    if !may_be_public(service) {
        return None;
    }
    let record = onion.and_then(|onion| served.records.get(onion));
    if record.is_none_or(|record| record.stem.is_none())
        && served.has_unowned(FileGroup::Clients, &config.state_dir, &service.settings.name)
    {
        return Some(WAS_PRIVATE.to_owned());
    }
    let clients = AuthorizedClients::find_next_to(source(config, service).path())?;
    Some(format!(
        "{clients}, and RustBalance would serve everybody who knows the address: in \
         [service.clients], name authorized_clients as the directory, or write `public = true`"
    ))
}
