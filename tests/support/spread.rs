//! Gets clients onto every instance. At rest only the cores that own a guard's link serve clients.

use std::fs::DirBuilder;
use std::net::TcpListener;
use std::os::unix::fs::DirBuilderExt as _;
use std::time::Duration;

use rustbalance_lab::client::{Client, fresh_user};
use rustbalance_lab::{Lab, wait_until};

use crate::introducer::{Introducer, Meeting};
use crate::service::{Service, Spec};

/// Clients before the load begins: one of two guards gets none of them once in 32,768 times.
const CLIENTS_AT_REST: usize = 16;

/// Starts a service whose two guards' links are on different cores, as on the public network.
///
/// In the lab every relay is a fallback directory. So a link of the bootstrap may turn out to lead
/// to a guard, on the core of the other guard's link. This service needs no such link: it gets the
/// directory cache of another one.
pub fn start_with_guards_apart(lab: &Lab, spec: &Spec) -> Service {
    let earlier = Service::start(lab, spec).take_dir();
    let dir = tempfile::tempdir().expect("a temporary directory can be made");
    let arti = dir.path().join("state/arti");
    DirBuilder::new().recursive(true).mode(0o700).create(&arti).expect("it is writable");
    std::fs::rename(earlier.path().join("state/arti/cache"), arti.join("cache"))
        .expect("the earlier service has a cache");
    Service::start_in(lab, spec, dir)
}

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
