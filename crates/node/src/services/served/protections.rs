//! Compares the protections of one service with the record of its address.

use std::path::Path;

use rustbalance_config::{LinkRoute, ServiceConfig};
use rustbalance_status::WithheldService;

use super::files::FileGroup;
use super::{ServedAddresses, ServedMode};

const IS_MASTER: &str = "its key is that of a master address, so it would overwrite OnionBalance's \
    descriptors; give the instance a key of its own, or remove master_onion_addresses to publish \
    in OnionBalance's place";

pub(crate) const WAS_PRIVATE: &str = "it had authorized clients, and RustBalance would serve \
    everybody who knows the address: in [service.clients], name their directory again, or write \
    `public = true`";

const WAS_PROXIED: &str = "it was served through a proxy, and its guards would see this machine's \
    address: name the outbound_proxy of [arti.channel] again, or write `direct_links = true` at \
    the top of the configuration file";

const HAD_SOURCES: &str = "it was served from chosen addresses, and its guards would see this \
    machine's own: name the source_addresses of [turbo] again, or write `direct_links = true` at \
    the top of the configuration file";

/// Compares one service whose key is no file of the configuration: an added service, or one whose
/// key comes from another node. Returns why it must not be served.
pub(crate) fn refusal(
    served: &ServedAddresses,
    state_dir: &Path,
    service: &ServiceConfig,
    onion: &str,
) -> Option<String> {
    let reason = protection_refusal(served, state_dir, service, onion)?;
    Some(WithheldService::new(&service.settings.name, reason).to_string())
}

/// Returns why the address would lose a protection.
pub(crate) fn protection_refusal(
    served: &ServedAddresses,
    state_dir: &Path,
    service: &ServiceConfig,
    onion: &str,
) -> Option<String> {
    let record = served.records.get(onion);
    let route = record.map_or(LinkRoute::Direct, |record| record.route);
    let reason = if service.settings.master_addresses.iter().any(|one| one.to_string() == onion) {
        IS_MASTER
    } else if may_be_public(service) && record.is_some_and(|record| record.private.is_some()) {
        WAS_PRIVATE
    } else if service.link_route < route && !service.has_direct_links {
        if route == LinkRoute::Proxy { WAS_PROXIED } else { HAD_SOURCES }
    } else {
        return single_onion_refusal(served, state_dir, service, onion);
    };
    Some(reason.to_owned())
}

/// Whether the service has no clients, and does not say that it is meant so.
pub(crate) fn may_be_public(service: &ServiceConfig) -> bool {
    service.settings.clients_directory.is_none() && !service.is_declared_public
}

fn single_onion_refusal(
    served: &ServedAddresses,
    state_dir: &Path,
    service: &ServiceConfig,
    onion: &str,
) -> Option<String> {
    let confirmed = &service.settings.single_onion.as_ref()?.confirmed;
    if confirmed.iter().any(|address| address.to_string() == onion) {
        return None;
    }
    let name = &service.settings.name;
    let has_unowned_counters = served.has_unowned(FileGroup::Publisher, state_dir, name);
    let was = match served.records.get(onion).map(|record| record.mode) {
        Some(ServedMode::SingleOnion) => return None,
        Some(ServedMode::Anonymous) => "was",
        None if served.has_unknown || has_unowned_counters => "may have been",
        None => return None,
    };
    Some(format!(
        "it {was} served anonymously from this state directory, and single onion mode would \
         reveal its location for good; use a new key, or add its address to [single_onion] \
         confirmed"
    ))
}
