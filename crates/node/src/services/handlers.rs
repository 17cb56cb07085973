//! Checks that every handler in a service's configuration exists. A handler is a backend inside a
//! program that embeds RustBalance; the configuration refers to it as `handler:NAME`.

use rustbalance_config::ServiceConfig;
use rustbalance_proxy::config::{BackendAddress, PortTarget};
use rustbalance_proxy::handler::Handlers;

/// Returns an error message for each handler that a service names and the program lacks.
pub(crate) fn missing_handlers(service: &ServiceConfig, handlers: &Handlers) -> Vec<String> {
    let mut errors = Vec::new();
    for port in &service.ports {
        let PortTarget::Backends(backends) = &port.target else { continue };
        for backend in backends.iter() {
            if let BackendAddress::Handler(name) = &backend.address
                && !handlers.has(name)
            {
                errors.push(format!(
                    "service {:?}: there is no handler {name:?}; only a program that embeds \
                     RustBalance has handlers, so write an address",
                    service.settings.name
                ));
            }
        }
    }
    errors
}
