//! What a running process refuses for a service that is [an instance of an
//! OnionBalance](rustbalance_onion::frontend). The configuration's check refuses the rest.

use std::sync::Arc;

use rustbalance_admin::{AdminError, AdminErrorKind};

use super::registry::ServiceShared;

/// Refuses a command for `reason` if all `services` that it is meant for are such instances.
pub(crate) fn check_command(
    services: &[Arc<ServiceShared>],
    reason: &str,
) -> Result<(), AdminError> {
    match services.first() {
        Some(first) if services.iter().all(|shared| shared.service.settings.has_frontend()) => {
            let text = format!("service {:?} has master_onion_addresses: {reason}", first.name());
            Err(AdminError::new(AdminErrorKind::Config, text))
        }
        _ => Ok(()),
    }
}
