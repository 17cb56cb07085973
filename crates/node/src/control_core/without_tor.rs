//! The control core of a program's test. It makes no Tor stack, starts no C tor daemon and
//! publishes nothing. Each service counts as published at once, and the test's
//! [`TestClient`](crate::TestClient) brings the streams.

use std::sync::Arc;

use rustbalance_status::ServiceState;

use crate::run_command::RunCommand;
use crate::services::registry::{ServiceRegistry, ServiceShared};

use crate::wiring::Components;

/// Stands in for the services' publishers. Never returns.
pub(super) async fn run_services(components: &Components) {
    let Components { bootstrap, registry, .. } = components;
    bootstrap.set_waiting_for(None);
    registry.for_each(|service| run_service(service, registry)).await;
}

async fn run_service(service: Arc<ServiceShared>, registry: &ServiceRegistry) {
    for older in service.take_control_part().into_iter().flat_map(|part| part.replaces) {
        older.advance_to(RunCommand::Drain);
    }
    service.publisher.send_modify(|status| {
        status.is_up = true;
        status.state = ServiceState::Ready;
    });
    service.wait_until(RunCommand::Drain).await;
    service.advance_to(RunCommand::Stop);
    if service.is_added {
        crate::services::added::files::erase(&service.directory);
    }
    registry.remove(&service);
}
