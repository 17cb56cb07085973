//! `--wait` of `backend drain` and `backend ready`: polls the status until the command has had its
//! effect. There is no time limit, which `timeout(1)` can add.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use rustbalance_admin::{BackendCommand, BackendRequest, client};
use rustbalance_status::{BackendState, BackendStatus, FullStatus};
use rustbalance_types::text::escape_control;

use crate::limits;

/// Puts the request's drained backends into maintenance. They may have been restarted since their
/// last check, and a backend that leaves maintenance is down until it has passed a new one.
pub(super) fn forget_checks(socket: &Path, request: &BackendRequest) -> Result<()> {
    let status = client::status(socket)?;
    for (service, backend) in named(&status, request) {
        if backend.state == BackendState::Draining {
            let maintenance = BackendRequest {
                address: request.address.clone(),
                service: Some(service.to_owned()),
                port: Some(backend.virtual_port),
                order: BackendCommand::Maintenance,
            };
            maintenance.send(socket)?;
        }
    }
    Ok(())
}

/// Waits for the effect of `request`. Says on standard error what it waits for, when that changes.
pub(super) fn until_done(socket: &Path, request: &BackendRequest) -> Result<()> {
    let mut said = String::new();
    while let Some(obstacle) = obstacle(&client::status(socket)?, request)? {
        if obstacle != said {
            eprintln!("waiting: {}", escape_control(&obstacle));
            said = obstacle;
        }
        std::thread::sleep(Duration::from_millis(limits::BACKEND_POLL_MS));
    }
    Ok(())
}

/// Returns why `request` has not had its effect yet; `None` if it has. Fails if it never will.
fn obstacle(status: &FullStatus, request: &BackendRequest) -> Result<Option<String>> {
    let address = &request.address;
    let backends = Vec::from_iter(named(status, request).map(|(_, backend)| backend));
    ensure!(!backends.is_empty(), "{address} is no longer a backend");
    let is_ready = request.order == BackendCommand::Ready;
    let gets_streams =
        |backend: &BackendStatus| matches!(backend.state, BackendState::Up | BackendState::Down);
    if backends.iter().any(|backend| gets_streams(backend) != is_ready) {
        bail!("another command or a restart has changed the state of {address}");
    }
    Ok(if is_ready {
        backends.iter().find_map(|backend| match backend.check.as_deref() {
            Some(error) if error != "ok" => Some(format!("it is down: {error}")),
            _ => (backend.state == BackendState::Down).then(|| "it is down".to_owned()),
        })
    } else if backends.iter().any(|backend| backend.open > 0) {
        Some("it has open streams".to_owned())
    } else {
        status.old_process.then(|| "the old process of an upgrade may have streams".to_owned())
    })
}

/// Returns the backends that `request` names, each with the name of its service.
fn named<'a>(
    status: &'a FullStatus,
    request: &'a BackendRequest,
) -> impl Iterator<Item = (&'a str, &'a BackendStatus)> {
    let all = status.services.iter().flat_map(|service| {
        service.backends.iter().map(|backend| (service.name.as_str(), backend))
    });
    all.filter(|(service, backend)| {
        let ports = backend.virtual_port..=backend.virtual_last.unwrap_or(backend.virtual_port);
        backend.address == request.address
            && request.service.as_deref().is_none_or(|name| name == *service)
            && request.port.is_none_or(|port| ports.contains(&port))
    })
}

#[cfg(test)]
mod tests {
    use rustbalance_status::testing;
    use serde_json::json;

    use super::{BackendCommand, BackendRequest, obstacle};

    #[test]
    fn a_wait_concerns_the_named_ports_and_ends_when_its_command_is_undone() {
        let backends = json!([
            { "virtual": 80, "virtual_last": 82, "address": "a", "state": "draining", "open": 1 },
            { "virtual": 83, "address": "a", "state": "draining" },
            { "virtual": 84, "address": "a", "state": "down", "check": "status 503" },
            { "virtual": 85, "address": "a", "state": "up", "open": 1 },
        ]);
        let mut status = testing::status(json!({ "services": [{ "backends": backends }] }));
        let request = |order, port| BackendRequest {
            address: "a".to_owned(),
            service: None,
            port: Some(port),
            order,
        };
        let [drain, ready] = [BackendCommand::Drain, BackendCommand::Ready];
        let waits = |order, port| obstacle(&status, &request(order, port)).ok();
        assert_eq!(waits(drain, 81), Some(Some("it has open streams".to_owned())));
        assert_eq!(waits(ready, 84), Some(Some("it is down: status 503".to_owned())));
        assert_eq!([waits(drain, 83), waits(ready, 85)], [Some(None), Some(None)]);
        assert_eq!([waits(drain, 85), waits(ready, 83), waits(drain, 86)], [None, None, None]);
        status.old_process = true;
        assert!(obstacle(&status, &request(drain, 83)).is_ok_and(|waits| waits.is_some()));
    }
}
