//! Gets clients onto every instance. At rest only the home cores of the guards serve clients.

use std::net::TcpListener;
use std::time::Duration;

use rustbalance_lab::client::{Client, fresh_user};
use rustbalance_lab::{Lab, wait_until};

use crate::introducer::{Introducer, Meeting};
use crate::service::Service;

/// Clients before the load begins: one of two guards gets none of them once in 32,768 times.
const CLIENTS_AT_REST: usize = 16;

/// Returns a count of each instance.
pub fn counts(service: &Service, name: &str) -> Vec<u64> {
    let status = service.service_status();
    let instances = status["instances"].as_array().expect("instances are a list");
    instances.iter().map(|instance| instance[name].as_u64().unwrap_or(0)).collect()
}

/// Returns for each instance a SOCKS user whose circuit it has served. Where that takes load,
/// further clients name a rendezvous point that never answers, which fills the slots of the cores.
pub fn user_of_each_instance(lab: &Lab, client: &Client, service: &Service) -> Vec<String> {
    let silent = TcpListener::bind("127.0.0.1:0").expect("loopback has ports");
    let nowhere = Meeting::Nowhere(silent.local_addr().expect("the listener is bound"));
    let mut users = vec![None; counts(service, "streams_total").len()];
    let mut clients = 0;
    let mut _load = None;
    wait_until("every instance has served a client", 180, || {
        let user = fresh_user();
        let before = counts(service, "streams_total");
        client.fetch(&service.onion, 80, "/", &user).expect("the service is reached");
        let after = counts(service, "streams_total");
        users[before.iter().zip(after).position(|(before, after)| after > *before)?] = Some(user);
        clients += 1;
        if clients == CLIENTS_AT_REST {
            _load = Some(Introducer::start(lab, client, &service.onion, nowhere, Duration::ZERO));
        }
        users.iter().cloned().collect()
    })
    .unwrap_or_else(|error| panic!("{error}: {:#}\n{}", service.status(), service.log()))
}
