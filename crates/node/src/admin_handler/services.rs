//! Answers the admin socket's requests to add, remove and list services at run time.

use std::sync::Arc;

use crate::keys::vault::on_own_thread;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_admin::services::{
    AddRequest, InheritedService, ListedService, ServiceCommands, ServiceRefused,
};
use rustbalance_vault::client_keys::ClientKey;
use rustbalance_vault::control_port;

use super::AdminHandler;
use crate::added::{AddedService, NewService};

impl ServiceCommands for AdminHandler {
    fn add(
        &self,
        request: AddRequest,
    ) -> BoxFuture<'static, Result<ListedService, ServiceRefused>> {
        let added = Arc::clone(&self.process.components.added);
        let work = on_own_thread(move || {
            let mut service =
                added.add(parse_request(request).map_err(refused)?).map_err(refused)?;
            let key = service.take_key().map(|key| control_port::print(&key));
            Ok(ListedService { key, ..listed(&service) })
        });
        work.map(|done| done.map_err(refused)?).boxed()
    }

    fn remove(&self, service: String) -> BoxFuture<'static, Result<(), ServiceRefused>> {
        let added = Arc::clone(&self.process.components.added);
        let work = on_own_thread(move || added.remove(&service).map_err(refused));
        work.map(|done| done.map_err(refused)?).boxed()
    }

    fn list(&self) -> Vec<ListedService> {
        self.process.components.added.list().iter().map(listed).collect()
    }

    fn hand_over(&self, is_bound: bool) -> Result<Vec<InheritedService>, ServiceRefused> {
        self.hand_over.export_services(is_bound)
    }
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

fn refused(reason: impl std::fmt::Display) -> ServiceRefused {
    ServiceRefused(reason.to_string())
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
