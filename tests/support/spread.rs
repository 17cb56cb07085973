//! Gets clients onto every instance. At rest only the home cores of the guards serve clients.

use std::collections::BTreeSet;
use std::time::Duration;

use kit::{Client, Lab, Process, fresh_user};

use crate::introducer::{Introducer, Meeting};

/// Clients before the load begins: one of two guards gets none of them once in 32,768 times.
const CLIENTS_AT_REST: usize = 16;

/// Returns the names of the data cores that have a thread.
pub fn data_threads(service: &Process) -> BTreeSet<String> {
    service.threads().into_keys().filter(|name| name.starts_with("data-")).collect()
}

/// Returns for each instance a SOCKS user whose circuit it has served. Where that takes load,
/// further clients name a rendezvous point that never answers, which keeps the cores' circuits
/// pending.
pub fn user_of_each_instance(lab: &Lab, client: &Client, service: &Process) -> Vec<String> {
    let streams = || service.counts("streams_total");
    let mut users = vec![None; streams().len()];
    let mut clients = 0;
    let mut _load = None;
    service.wait_until("every instance has served a client", 180, || {
        let user = fresh_user();
        let before = streams();
        service.expect(client.fetch(&service.onion, 80, "/", &user));
        users[before.iter().zip(streams()).position(|(before, now)| now > *before)?] = Some(user);
        clients += 1;
        if clients == CLIENTS_AT_REST {
            let onion = &service.onion;
            _load = Some(Introducer::start(lab, client, onion, Meeting::Nowhere, Duration::ZERO));
        }
        users.iter().cloned().collect::<Option<_>>()
    })
}
