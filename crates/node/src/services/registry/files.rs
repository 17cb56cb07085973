//! Tidies the state directory after the configured services have changed. Call these methods only
//! when this process owns that directory for good, and no other change is under way. They block.

use std::collections::BTreeMap;

use super::ServiceRegistry;
use crate::run_command::RunCommand;
use crate::services::served::files::{FileGroup, name_after_services};

impl ServiceRegistry {
    /// Close the introduction points of removed services, and erase the stored introduction points
    /// of all addresses that are no longer served.
    pub(crate) fn erase_unused_points(&self) {
        let served: Vec<String> =
            self.configured().iter().map(|shared| shared.onion.clone()).collect();
        let mut erased = Ok(());
        for removed in self.all_configured().iter().filter(|shared| !served.contains(&shared.onion))
        {
            erased = erased.and(removed.service.end_points());
        }
        let unused = rustbalance_onion::erase_unused_points(&self.common.state_dir, &served);
        if let Err(error) = erased.and(unused) {
            tracing::warn!("cannot erase the introduction points of a removed service: {error}");
        }
    }

    /// Names each address's list of clients after its service. An earlier release finds the removed
    /// clients only there.
    pub(crate) fn name_client_lists(&self) {
        let all = self.all_configured();
        // Of two generations the newer one comes last, so its name stays.
        let serving = all.iter().filter(|shared| shared.command() == RunCommand::Serve);
        let names = BTreeMap::from_iter(serving.map(|shared| (&*shared.onion, shared.name())));
        let services = names.into_iter().map(|(onion, name)| (name, onion));
        let served = name_after_services(FileGroup::Clients, &self.common.state_dir, services);
        for shared in &all {
            if let Some(stem) = served.recorded_stem(FileGroup::Clients, &shared.onion) {
                stem.clone_into(&mut shared.stems.lock().clients);
                shared.service.clients.set_stem(stem);
            }
        }
    }
}
