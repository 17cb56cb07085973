//! Checks that every handler in a service's configuration exists. A handler is a backend inside a
//! program that embeds RustBalance; the configuration refers to it as `handler:NAME`.

use rustbalance_config::Service;
use rustbalance_proxy::config::{BackendAddress, PortConfig, PortTarget};
use rustbalance_proxy::handler::Handlers;

/// Returns an error message for each handler that a service names and the program lacks.
pub(crate) fn missing_handlers(service: &Service, handlers: &Handlers) -> Vec<String> {
    let backends = |port: &PortConfig| match &port.target {
        PortTarget::Backends(backends) => {
            backends.iter().map(|backend| backend.address.clone()).collect()
        }
        PortTarget::Hello => Vec::new(),
    };
    let error_message = |backend| match backend {
        BackendAddress::Handler(name) if !handlers.has(&name) => Some(format!(
            "service {:?}: there is no handler {name:?}; only a program that embeds RustBalance \
             has handlers, so write an address",
            service.settings.name
        )),
        _ => None,
    };
    service.ports.iter().flat_map(backends).filter_map(error_message).collect()
}
