//! Feeds a service's [`StandingState`] from its proxy. [`crate::health`] calls [`check`] each
//! second. A standing has an effect only beside other nodes.

use std::time::Instant;

use rustbalance_onion::Service;
use rustbalance_policy::standing::{BackendSigns, BackendStanding, StandingState};
use rustbalance_proxy::BackendAvailability;
use rustbalance_status::Engine;

use super::serving::has_points_of;
use crate::services::registry::ServiceShared;

/// Updates the service's standing, and returns the new state.
pub(super) fn check(service: &ServiceShared, now: Instant) -> StandingState {
    let table = &service.service.table;
    let ports = service.proxy.port_states();
    let has_port = |wanted| ports.iter().any(|(_, state)| *state == wanted);
    let locals = table.local_instances();
    let passed_on = locals.iter().map(|local| local.counters.handed_to_nodes_total());
    let counts = service.proxy.request_counts();
    let signs = BackendSigns {
        answers_total: counts.answers_total,
        requests_total: counts.requests_total,
        has_timeout: has_port(BackendAvailability::Unanswered),
        // A remote instance has its own backends.
        has_open_port: has_port(BackendAvailability::Open)
            || has_port(BackendAvailability::Slow)
            || has_points_of(service, &[Engine::Remote]),
        passed_on_total: table.is_selected_here().then(|| passed_on.sum()),
    };
    let mut state = service.standing.lock();
    state.note(signs, now);
    state.clone()
}

/// Returns the best share of another machine, or 0 if no other node reaches a backend.
pub(crate) fn percent_elsewhere(service: &Service, standing: &StandingState) -> u8 {
    if standing.elsewhere() == Some(BackendStanding::Unreachable) {
        return 0;
    }
    service.table.best_percent_elsewhere()
}

/// Logs that clients go to other nodes, or stay again. `passed_on` is the state of the last call.
pub(super) fn log_change(service: &ServiceShared, standing: &StandingState, passed_on: &mut bool) {
    let passes_on = standing.passes_clients_on();
    if std::mem::replace(passed_on, passes_on) == passes_on {
        return;
    }
    let service = service.name();
    match problem_text(standing.own()).filter(|_| passes_on) {
        Some(problem) => tracing::warn!(service, "new clients go to other nodes: {problem}"),
        None => tracing::info!(service, "new clients go to this node's backends again"),
    }
}

/// Returns the words for a node with this standing; `None` if it has no problem.
pub(crate) fn problem_text(standing: BackendStanding) -> Option<&'static str> {
    match standing {
        BackendStanding::Answers => None,
        BackendStanding::Untried => Some("its backends were silent, and have had no request since"),
        BackendStanding::Impaired => Some("connections to one of its backends time out"),
        BackendStanding::Silent => Some("its backends accept connections, and answer no request"),
        BackendStanding::Unreachable => Some("connections to its backends time out"),
    }
}
