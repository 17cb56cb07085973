//! Takes backends out of service, and puts them back, as the operator commands.

use rustbalance_admin::BackendRequest;
use rustbalance_types::redact::REDACTED;

use crate::services::registry::{ServiceRegistry, ServiceShared};

/// Apply a request's command to the backends that it names; returns their number.
pub(crate) fn command(registry: &ServiceRegistry, request: &BackendRequest) -> usize {
    let BackendRequest { address, service, port, order: command } = request;
    let is_target =
        |shared: &ServiceShared| service.as_ref().is_none_or(|name| shared.name() == name);
    // During a reload, the old and the new generation of a service share one proxy. Each proxy must
    // get the command only once.
    let services = registry.one_per_proxy(is_target).into_iter();
    let changed =
        services.map(|shared| shared.proxy.set_backend_command(address, *port, *command)).sum();
    if changed > 0 {
        // The operator may have typed an onion address.
        let backend = if address.contains(".onion") { REDACTED } else { address.as_str() };
        tracing::info!(backend, "backend command: {command:?}");
    }
    changed
}
