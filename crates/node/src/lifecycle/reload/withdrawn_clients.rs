//! The one change that a failed reload still makes: it revokes the authorized clients whose files
//! are gone. No mistake elsewhere may keep them in.

use std::collections::HashMap;
use std::path::Path;

use crate::keys::vault::{address_of, source};
use crate::run_command::ChangeKind;
use rustbalance_config::FullConfig;
use rustbalance_vault::unlock::Unlocker;

use crate::notice::Notice;
use crate::wiring::Components;

impl Components {
    /// Revokes the clients whose files are gone. `refused` is the reload's configuration, if that
    /// could be read; it may name other directories. Blocks.
    pub(crate) fn revoke_withdrawn_clients(
        &self,
        refused: Option<&FullConfig>,
        notify: impl FnMut(Notice),
    ) {
        // The new process of an upgrade reads the files itself.
        let Ok(guard) = self.change_lock.begin_change(ChangeKind::Clients) else { return };
        let directories = refused.map(directories_by_address).unwrap_or_default();
        let mut warnings = Vec::new();
        for shared in self.registry.configured() {
            let name = shared.name();
            let before = shared.service.clients.revocations();
            let moved_to = directories.get(&shared.onion).copied();
            if let Err(error) = shared.service.clients.revoke_withdrawn(moved_to) {
                warnings.push(format!("service {name:?}: {error}"));
            }
            if shared.service.clients.revocations() > before {
                warnings.push(format!("service {name:?}: its removed clients are shut out anyway"));
            }
        }
        // `notify` may request another change.
        drop(guard);
        warnings.into_iter().map(Notice::Warning).for_each(notify);
    }
}

/// Returns the client directory of each private service whose address is known.
fn directories_by_address(config: &FullConfig) -> HashMap<String, &Path> {
    let entries = config.services.iter().filter_map(|service| {
        let directory = service.settings.clients_directory.as_deref()?;
        let found = Unlocker::closed().load(&source(config, service)).ok()?;
        Some((address_of(config, service, &found)?.to_string(), directory))
    });
    entries.collect()
}
