//! Joins each configured service with its keys, for a start or a reload.
//! A service without a key gets a new key here.

use crate::keys::receiving::ReceivingService;
use crate::keys::vault::SealedKeysContext;
use crate::preflight::compare::AddressComparison;
use crate::preflight::keys::CheckedKeys;
use rustbalance_config::FullConfig;
use rustbalance_vault::FileProtection;
use rustbalance_vault::unlock::Found;

use crate::error::{Error, ErrorKind};
use crate::notice::Notice;
use crate::services::registry::KeyedService;

/// The services that a start or a reload asks for.
pub(crate) struct WantedServices {
    /// The services that have their keys.
    pub(crate) keyed: Vec<KeyedService>,
    /// All services with `key = "cluster"`, even those whose keys have arrived.
    pub(crate) receiving: Vec<ReceivingService>,
    /// Has the services that are withheld, which are in neither list.
    pub(crate) comparison: AddressComparison,
}

impl WantedServices {
    pub(crate) fn is_empty(&self) -> bool {
        self.keyed.is_empty() && self.receiving.is_empty()
    }
}

/// Returns the configured services, and generates missing keys. `sealed_keys` decides whether a
/// service can run although its encrypted key file could not be opened. In an upgrade, none can.
pub(crate) fn wanted_services(
    config: &FullConfig,
    CheckedKeys { keys, comparison }: CheckedKeys,
    sealed_keys: &SealedKeysContext<'_>,
    is_upgrade: bool,
    notify: &mut impl FnMut(Notice),
) -> Result<WantedServices, Error> {
    let refused = |text: String| Error::new(ErrorKind::Key, vec![text]);
    let mut wanted = WantedServices { keyed: Vec::new(), receiving: Vec::new(), comparison };
    for (service, found) in config.services.iter().zip(keys) {
        #[cfg(feature = "fault-injection")]
        let service = &with_faults(service.clone());
        let name = &service.settings.name;
        if wanted.comparison.withholds(name) {
            continue;
        }
        if service.has_clusters_key {
            wanted.receiving.push(ReceivingService {
                config: service.clone(),
                key_file: config.key_file(service),
                credentials_file: config.clusters_credentials_file(service),
                warn_before: config.vault.warn_before,
            });
        }
        let keys = match found {
            None if service.has_clusters_key => {
                notify(Notice::Warning(format!(
                    "service {name:?} has no key yet: it comes with `rustbalance cluster join`"
                )));
                continue;
            }
            Some(found) => {
                log_protection(name, found.file_protection());
                if is_upgrade && matches!(found, Found::Sealed(_)) {
                    return Err(refused(format!(
                        "service {name:?}: its keys are sealed, and a process that takes over has \
                         to open them: unlock the running process (`rustbalance vault unlock`), or \
                         give --passphrase-fd; a program has to give its key to `Launch::key`"
                    )));
                }
                sealed_keys.keys(config, service, found).map_err(refused)?
            }
            None => sealed_keys.new_key(config, service, notify).map_err(refused)?,
        };
        wanted.keyed.push(KeyedService { config: service.clone(), keys });
    }
    Ok(wanted)
}

/// Log how a key file is protected; at debug level if only its file permissions protect it.
fn log_protection(service: &str, protection: Option<FileProtection>) {
    match protection {
        None => {}
        Some(protection @ FileProtection::Permissions) => {
            tracing::debug!("service {service:?}: key protection: {protection}");
        }
        Some(protection) => tracing::info!("service {service:?}: key protection: {protection}"),
    }
}

/// Lets a test override how many rendezvous circuits are built at a time, and their age limit.
#[cfg(feature = "fault-injection")]
fn with_faults(
    mut service: rustbalance_config::ServiceConfig,
) -> rustbalance_config::ServiceConfig {
    if let Some(slots) = crate::fault::rendezvous_slots() {
        service.settings.rendezvous_building_max = slots;
    }
    if let Some(age_max) = crate::fault::circuit_age_max() {
        service.settings.defence.circuit_age_max = age_max;
    }
    service
}
