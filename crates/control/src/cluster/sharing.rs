//! Tells the services that all nodes serve from those of one node.

use rustbalance_config::DASHBOARD_SERVICE;

use crate::registry::ServiceShared;

/// Whether all nodes serve this service. The dashboard's has its own key on each node.
pub(super) fn is_shared(service: &ServiceShared) -> bool {
    service.name() != DASHBOARD_SERVICE
}
