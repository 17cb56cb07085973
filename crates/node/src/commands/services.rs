//! Answers the admin socket's requests to add and list services at run time.

use rustbalance_admin::{AddRequest, AdminError, ListedService};
use rustbalance_vault::client_keys::ClientKey;
use rustbalance_vault::control_port;

use crate::services::added::{AddedService, AddedServices, NewService};

/// Adds a service. Blocks.
pub(super) fn add(added: &AddedServices, request: AddRequest) -> Result<ListedService, AdminError> {
    let service = parse_request(request).map_err(|text| AdminError::invalid(vec![text]))?;
    let mut service = added.add(service)?;
    let key = service.take_key().map(|key| control_port::print(&key));
    Ok(ListedService { key, ..listed(&service) })
}

pub(super) fn list(added: &AddedServices) -> Vec<ListedService> {
    added.list().iter().map(listed).collect()
}

/// Parse a request from the admin socket. The error is a message for the operator.
fn parse_request(AddRequest { service, key, clients }: AddRequest) -> Result<NewService, String> {
    let table = serde_json::from_value(service).map_err(|error| format!("service: {error}"))?;
    let mut service = NewService::from_table(table);
    if let Some(key) = key {
        let key = control_port::parse(key.expose().as_bytes());
        service = service.key(key.map_err(|error| format!("key: {error}"))?);
    }
    clients.iter().try_fold(service, |service, client| {
        let key: ClientKey = client.parse().map_err(|error| format!("clients: {error}"))?;
        Ok(service.client(key.0))
    })
}

/// Describe a service for the admin socket's answer, without its key.
fn listed(service: &AddedService) -> ListedService {
    ListedService {
        name: service.name().to_owned(),
        onion: service.onion().to_owned(),
        reachable: service.is_reachable(),
        key: None,
    }
}
