//! Keeps a passphrase from costing open streams: scrypt does not run beside clients if the kernel
//! would have to kill the process for its memory.

use std::sync::Arc;

use rustbalance_vault::scrypt_memory;
use rustbalance_vault::unlock::Unlocker;

use crate::memory::free::free_bytes;
use crate::services::registry::{ServiceRegistry, ServiceShared};

/// Has `unlocker` refuse a file for lack of memory while a client is connected. Without clients, or
/// while a service is locked, it tries as at a start: a refusal could keep a key closed for good.
pub(super) fn with_room_check(unlocker: Unlocker, registry: &Arc<ServiceRegistry>) -> Unlocker {
    let registry = Arc::clone(registry);
    unlocker.with_room_check(move |log_n| {
        let services = registry.all();
        let is_locked = services.iter().any(|shared| shared.is_locked());
        if !is_locked && services.iter().any(|shared| has_clients(shared)) {
            scrypt_memory::check_room(log_n, free_bytes)
        } else {
            Ok(())
        }
    })
}

/// The client of a listener has no circuit here, but a connection to a backend.
fn has_clients(shared: &ServiceShared) -> bool {
    shared.service.table.open_circuits() > 0
        || shared.proxy.status().iter().any(|backend| backend.open > 0)
}
