//! Runs the control core's part of each service: publishes the service, watches its health, and
//! ends it once its clients have left. The control core calls [`ServiceRunner::run`] for each
//! service that enters the registry.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::health;
use crate::keys::vault::renewal;
use crate::run_command::RunCommand;
use crate::services::registry::{ControlPart, ServiceShared};
use rustbalance_onion::Publisher;
use rustbalance_onion::PublisherOptions;
use rustbalance_onion::external::remote;
use rustbalance_onion::publish::fence::Fence;
use rustbalance_onion::publish::revision::Revisions;
use rustbalance_onion::service::permit::Reason;
use rustbalance_runtime::supervised;
use rustbalance_tor::TorStack;
use rustbalance_tor::stack::CircuitPool;
use rustbalance_types::clock;
use rustbalance_vault::ServiceKeys;
use tokio::time::{sleep, timeout};

use super::control_port::upload_observer;
use crate::limits;
use crate::wiring::Components;

/// How often a service that ends checks whether its clients have left.
const CLIENTS_POLL: Duration = Duration::from_millis(100);
/// How often a service's new generation checks whether it has introduction points.
const POINTS_POLL: Duration = Duration::from_millis(20);

/// The parts of the control core that every service uses.
pub(super) struct ServiceRunner<'a> {
    pub(super) components: &'a Components,
    pub(super) stack: &'a Arc<TorStack>,
    pub(super) pool: &'a CircuitPool,
    /// How long open streams may continue when a service ends.
    pub(super) drain_timeout: Duration,
}

impl ServiceRunner<'_> {
    /// Publish a service until it is replaced or removed, and then end it.
    pub(super) async fn run(&self, service: Arc<ServiceShared>) {
        let Some(control_part) = service.take_control_part() else { return };
        let serve_late_clients = async {
            service.wait_until(RunCommand::HandedOver).await;
            // Clients that hold an older descriptor still use its introduction points.
            let _ = timeout(self.drain_timeout, service.wait_until(RunCommand::Drain)).await;
        };
        let Components { stacks, memory, vault, cluster, hydra, .. } = self.components;
        // `hydra` replaces flooded instances. First it decides which instances are published, and
        // which stand by as replacements.
        hydra.assign_first_roles(&service);
        // In a cluster, several nodes have the service's key. The fence is the cluster's check that
        // must approve each upload of a descriptor.
        let fence = cluster.fence(&service);
        let command = &self.components.command;
        let watch_health = || health::watch(&service, &**stacks, &memory.overload, command);
        tokio::select! {
            () = supervised("service in the cluster", || cluster.run_service(&service)) => {}
            // Renews the stored credentials, which let the service publish with locked keys.
            () = supervised("credentials", || renewal::run(&service, vault)) => {}
            () = self.publish(&service, control_part, fence) => {}
            () = supervised("hydra", || hydra.watch(&service)) => {}
            () = supervised("service's health", watch_health) => {}
            () = serve_late_clients => {}
        }
        self.end(&service).await;
    }

    /// Publish one service, for as long as the future is polled. After a reload, the service's new
    /// generation publishes once it has introduction points. The old generation serves until then.
    async fn publish(
        &self,
        service: &ServiceShared,
        control_part: ControlPart,
        fence: Option<Arc<dyn Fence>>,
    ) {
        let ControlPart { revisions, replaces } = control_part;
        // Use weak references. A generation that has left the registry must be dropped with its
        // keys, because `vault lock` finds only the keys of the generations in the registry.
        let old_generations: Vec<_> =
            replaces.into_iter().map(|old| Arc::downgrade(&old)).collect();
        if !old_generations.is_empty() {
            wait_for_points(service).await;
            wait_for_keys(service).await;
            for old in old_generations.iter().filter_map(Weak::upgrade) {
                old.service.permit.withhold(Reason::Replaced, None);
                service.service.inherit_descriptors(&old.service);
            }
        }
        let start = || {
            self.run_publisher(service, revisions.clone(), fence.clone(), old_generations.clone())
        };
        supervised("publisher", start).await;
    }

    /// Run a publisher, and end the `old_generations` once its descriptors are on the HSDirs.
    async fn run_publisher(
        &self,
        service: &ServiceShared,
        mut revisions: Revisions,
        fence: Option<Arc<dyn Fence>>,
        mut old_generations: Vec<Weak<ServiceShared>>,
    ) {
        // Another process, generation or publisher may have published since the counters were read.
        if let Err(error) = revisions.reload() {
            tracing::warn!("{error}");
        }
        let observer = upload_observer(self.components, service.keys.borrow().onion_address());
        let stacks = Arc::clone(&self.components.stacks);
        let options = PublisherOptions {
            fence,
            observer: Some(observer),
            spare_pool: Some(Arc::new(move || stacks.spare_pool())),
            // The key of a service that was added at run time may have been used elsewhere.
            has_unknown_history: service.is_added,
        };
        let onion = Arc::clone(&service.service);
        let (publisher, mut status) =
            Publisher::new(onion, service.keys.subscribe(), revisions, options);
        let forward_status = async {
            while status.changed().await.is_ok() {
                let latest = status.borrow_and_update().clone();
                if latest.is_up {
                    let older = old_generations.drain(..).filter_map(|old| old.upgrade());
                    older.for_each(|old| old.advance_to(RunCommand::HandedOver));
                }
                service.publisher.send_replace(latest);
            }
        };
        let upload = publisher.run(Arc::clone(self.stack), self.pool.clone());
        futures::future::join(upload, forward_status).await;
    }

    /// Wait until the service's clients have left or their time is over, and remove the service.
    async fn end(&self, service: &Arc<ServiceShared>) {
        let is_replaced = service.command() == RunCommand::HandedOver;
        service.advance_to(RunCommand::Drain);
        let clients_gone = async {
            while service.service.is_busy() || service.service.table.open_circuits() > 0 {
                sleep(CLIENTS_POLL).await;
            }
        };
        let deadline = async {
            if is_replaced {
                // Open streams are not cut while a newer generation serves the address.
                self.components.registry.address_removed(&service.onion).await;
            }
            while service.finishes_streams.load(Ordering::Relaxed) && service.service.is_busy() {
                sleep(CLIENTS_POLL).await;
            }
            sleep(self.drain_timeout).await;
        };
        tokio::select! {
            () = clients_gone => {}
            () = deadline => {
                if service.service.is_busy() {
                    tracing::warn!(service = service.name(), "cutting a removed service's streams");
                }
            }
        }
        service.service.table.close_circuits();
        service.advance_to(RunCommand::Stop);
        if service.is_added {
            crate::services::added::files::erase(&service.directory);
        }
        self.components.registry.remove(service);
        if is_replaced {
            tracing::debug!(service = service.name(), "its older generation has ended");
        } else {
            tracing::info!(service = service.name(), "the service has ended");
        }
    }
}

/// Wait until the service has keys to publish with. If the operator has locked the keys
/// (`vault lock`), a new generation has none, unless credentials for publishing are stored on disk.
/// During the wait, the old generation keeps publishing with the keys that it has. Its descriptors
/// already admit the authorized clients of the new generation.
async fn wait_for_keys(service: &ServiceShared) {
    let has_keys = |keys: &Arc<ServiceKeys>| match &**keys {
        ServiceKeys::Locked(locked) => locked.stored.is_some(),
        _ => true,
    };
    if !has_keys(&service.keys.borrow()) {
        tracing::warn!(
            service = service.name(),
            "the keys are locked: of the changed settings, only ports, circuit limits and \
             [service.clients] apply before `rustbalance vault unlock`"
        );
    }
    // Cannot fail: `service` holds the sender.
    let _ = service.keys.subscribe().wait_for(has_keys).await;
}

/// Keep fetching the introduction points of a service's instances on other machines, until the
/// service is handed over or drains.
pub(super) async fn fetch_remotes(service: Arc<ServiceShared>, pool: CircuitPool) {
    let address = service.keys.borrow().onion_address();
    tokio::select! {
        // Returns at once if there are no remote instances.
        () = supervised("remote instances", || remote::keep(&service.service, address, &pool)) => {}
        () = service.wait_until(RunCommand::HandedOver) => {}
    }
}

/// Wait until every instance of the service has an introduction point. After a timeout, one point
/// on any instance is enough.
async fn wait_for_points(service: &ServiceShared) {
    let deadline = clock::now() + Duration::from_secs(limits::HANDOVER_POINTS_SECONDS_MAX);
    let onion = &service.service;
    let has_enough_points = || {
        if clock::now() < deadline {
            onion.table.has_points_everywhere()
        } else {
            onion.table.has_points()
        }
    };
    while !has_enough_points() {
        sleep(POINTS_POLL).await;
    }
}
