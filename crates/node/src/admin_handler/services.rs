//! Answers the admin socket's requests to add, remove and list services at run time. In an upgrade,
//! it also passes these *added* services from the old process to the new process.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_admin::services::{
    self, AddRequest, InheritedService, ListedService, ServiceCommands, ServiceRefused,
};
use rustbalance_components::keys::vault::on_own_thread;
use rustbalance_config::FullConfig;
use rustbalance_proxy::handler::Handlers;
use rustbalance_vault::client_keys::ClientKey;
use rustbalance_vault::{ServiceKeys, control_port};
use tokio::time::Instant;

use super::{AdminHandler, Predecessor};
use crate::added::{AddedService, CheckedService, NewService, ServiceDefinition};

impl ServiceCommands for AdminHandler {
    fn add(
        &self,
        request: AddRequest,
    ) -> BoxFuture<'static, Result<ListedService, ServiceRefused>> {
        let added = Arc::clone(&self.components.added);
        let work = on_own_thread(move || {
            let mut service =
                added.add(parse_request(request).map_err(refused)?).map_err(refused)?;
            let key = service.take_key().map(|key| control_port::print(&key));
            Ok(ListedService { key, ..listed(&service) })
        });
        work.map(|done| done.map_err(refused)?).boxed()
    }

    fn remove(&self, service: String) -> BoxFuture<'static, Result<(), ServiceRefused>> {
        let added = Arc::clone(&self.components.added);
        let work = on_own_thread(move || added.remove(&service).map_err(refused));
        work.map(|done| done.map_err(refused)?).boxed()
    }

    fn list(&self) -> Vec<ListedService> {
        self.components.added.list().iter().map(listed).collect()
    }

    fn hand_over(&self, is_bound: bool) -> Result<Vec<InheritedService>, ServiceRefused> {
        if !self.components.change_lock.is_handing_over() {
            return Err(refused("only the new process of an upgrade gets the added services"));
        }
        let inherited = |(definition, keys): (ServiceDefinition, Arc<ServiceKeys>)| {
            let ServiceKeys::Master(key) = &*keys else { return None };
            let definition = serde_json::to_value(definition).ok()?;
            Some(InheritedService { definition, key: control_port::print(key) })
        };
        let services = self.components.added.for_new_process(is_bound).into_iter().map(inherited);
        services
            .collect::<Option<_>>()
            .ok_or_else(|| refused("an added service cannot be sent"))
            .inspect(|_| {
                self.has_sent_services[usize::from(is_bound)].store(true, Ordering::Relaxed);
            })
    }
}

impl AdminHandler {
    /// Warn of the added services that the new process has not asked for. A process of an earlier
    /// release does not ask, and one without a control port does not ask for controllers' services.
    pub(super) fn warn_of_unsent_services(&self) {
        for (is_bound, is_sent) in [false, true].into_iter().zip(&self.has_sent_services) {
            let count = self.components.added.for_new_process(is_bound).len();
            if count > 0 && !is_sent.load(Ordering::Relaxed) {
                tracing::warn!("{count} added services end: the new process has not taken them");
            }
        }
    }

    /// Wait until the added services are published, at most until `deadline`. Returns whether the
    /// upgrade may continue. It may not if the process has only added services, and none of them is
    /// published. In all other cases a late service is tolerated, since the descriptors and
    /// introduction points from the old process still work.
    pub(super) async fn wait_for_added_services(&self, deadline: Instant) -> bool {
        let services = self.components.added.list();
        let published = futures::future::join_all(services.iter().map(AddedService::reachable));
        tokio::time::timeout_at(deadline, published).await.is_ok()
            || services.iter().any(AddedService::is_reachable)
            || !self.components.registry.configured().is_empty()
    }
}

/// Get the added services of an upgrade's old process, and check them against this process's
/// configuration. Blocks.
pub(crate) fn inherited_services(
    predecessor: &Predecessor,
    config: &FullConfig,
    handlers: &Handlers,
) -> Result<Vec<CheckedService>, String> {
    let check = |InheritedService { definition, key }| {
        let definition: ServiceDefinition = serde_json::from_value(definition)?;
        let key = control_port::parse(key.expose().as_bytes())?;
        Ok(definition.check(key, config, handlers)?)
    };
    let inherit = || -> Result<Vec<_>, Box<dyn std::error::Error>> {
        let mut services = services::inherit(&config.admin_socket(), false)?;
        if config.extension.control.listen.is_some() {
            services.extend(services::inherit(&config.admin_socket(), true)?);
        }
        services.into_iter().map(check).collect()
    };
    let inherited = inherit().map_err(|error| {
        format!("cannot take over a service that was added at run time: {error}")
    })?;
    // Like a reload, an upgrade must not remove the last service.
    match inherited.is_empty()
        && config.services.is_empty()
        && !predecessor.offer.services.is_empty()
    {
        true => Err("no service would be left; stop the running process instead".to_owned()),
        false => Ok(inherited),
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
