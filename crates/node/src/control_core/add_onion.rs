//! Turns the arguments of `ADD_ONION` and the defaults of `[control]` into a `[[service]]` table,
//! for `controlled_process`.
//!
//! The defaults are written into the table, and an upgrade passes the table to the new process. So
//! a later change of `[control]` does not affect a running service.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rustbalance_config::AddOnionDefaults;
use rustbalance_config::builder::{PortBuilder, ServiceBuilder, service_table};
use rustbalance_config::tor_pow::queue_rate_and_burst;
use rustbalance_proxy::config::{BackendAddress, OverLimit};
use rustbalance_proxy::limits::RESOLVE_STEADY_SECONDS_MAX;
use rustbalance_torcontrol::{OnionRequest, OnionTarget};

use crate::services::added::NewService;

/// Build the service for `ADD_ONION`. The arguments are translated as `import torrc` translates the
/// corresponding tor options.
pub(super) fn new_service(request: OnionRequest, defaults: &AddOnionDefaults) -> NewService {
    let mut service = ports(&request).fold(ServiceBuilder::new(""), ServiceBuilder::port);
    let streams_max = Some(u32::from(request.streams_max)).filter(|max| *max > 0);
    let streams_max = streams_max.or(defaults.streams_max);
    for (key, limit) in [
        ("streams_per_circuit_max", streams_max.map(u64::from)),
        ("streams_per_circuit_per_second", defaults.streams_per_second),
        ("bytes_per_circuit_per_second", defaults.bytes_per_second),
    ] {
        if let Some(limit) = limit {
            service = service.set(key, limit.cast_signed());
        }
    }
    // As in tor, the flag `MaxStreamsCloseCircuit` does nothing without a limit on streams.
    if request.closes_circuit && streams_max.is_some() || defaults.over_limit == OverLimit::Close {
        service = service.set("over_limit", "close");
    }
    if request.has_pow.unwrap_or(defaults.has_pow) {
        service = service.set("pow", pow_table(&request, defaults));
    }
    let mut table = service_table(service);
    // Without a name in the table, the service gets a generated name when it is added.
    table.remove("name");
    let mut service = NewService::from_table(table);
    if let Some(key) = request.key {
        service = service.key(key);
    }
    if !request.is_detached {
        service = service.bound_to_connection();
    }
    let clients = BTreeSet::from_iter(request.clients);
    clients.into_iter().fold(service, |service, client| service.client(client.0))
}

/// Returns each virtual port, with all of its targets as backends.
fn ports(request: &OnionRequest) -> impl Iterator<Item = PortBuilder> {
    // The backends and the host names of each port.
    let mut ports = BTreeMap::<u16, (BTreeSet<String>, BTreeSet<String>)>::new();
    for (port, target) in &request.ports {
        let (backends, host_names) = ports.entry(*port).or_default();
        let backend = match target {
            OnionTarget::Tcp(address) => BackendAddress::Tcp(*address),
            OnionTarget::Name(host, port) => {
                host_names.insert(host.clone());
                BackendAddress::Name { host: host.clone(), port: *port }
            }
            // The prefix `./` keeps a path that begins with @ from naming an abstract socket.
            OnionTarget::Unix(path) => BackendAddress::Unix(Path::new(".").join(path)),
        };
        backends.insert(backend.to_string());
    }
    ports.into_iter().map(|(port, (backends, host_names))| {
        let port = backends.into_iter().fold(PortBuilder::new(port), PortBuilder::backend);
        if host_names.is_empty() {
            return port;
        }
        // With this interval the names are looked up only on a timer. So no client can trigger a
        // DNS query, even if the backend refuses its connection.
        port.set("allow_hostnames", Vec::from_iter(host_names))
            .set("resolve_interval_s", RESOLVE_STEADY_SECONDS_MAX.cast_signed())
    })
}

/// Returns the `[service.pow]` table for the request.
fn pow_table(request: &OnionRequest, defaults: &AddOnionDefaults) -> toml::Table {
    let rate = request.pow_queue_rate.or(defaults.pow_queue_rate);
    let is_auto = rate.is_none();
    let (rate, burst) = queue_rate_and_burst(rate, request.pow_queue_burst);
    toml::Table::from_iter([
        ("enabled".to_owned(), true.into()),
        ("queue_rate".to_owned(), if is_auto { "auto".into() } else { rate.into() }),
        ("queue_burst".to_owned(), burst.into()),
    ])
}

#[cfg(test)]
mod tests {
    use rustbalance_config::AddOnionDefaults;
    use rustbalance_proxy::config::OverLimit;
    use rustbalance_torcontrol::{OnionRequest, OnionTarget};
    use rustbalance_vault::client_keys::ClientKey;

    use super::new_service;
    use crate::services::added::NewService;

    fn assert_becomes(request: OnionRequest, defaults: &AddOnionDefaults, table: &str) {
        let expected = NewService::from_table(table.parse().expect("the text is TOML"));
        let expected = request
            .clients
            .first()
            .into_iter()
            .fold(expected, |service, client| service.client(client.0));
        let found = new_service(request, defaults);
        assert_eq!(format!("{found:?}"), format!("{:?}", expected.bound_to_connection()));
    }

    #[test]
    fn the_arguments_of_add_onion_become_the_keys_of_a_service() {
        let tcp = OnionTarget::Tcp(([127, 0, 0, 1], 81).into());
        let request = OnionRequest {
            ports: vec![
                (80, tcp.clone()),
                (80, OnionTarget::Unix("@a".into())),
                (80, tcp),
                (82, OnionTarget::Name("app".to_owned(), 83)),
            ],
            clients: vec![ClientKey([9; 32]); 2],
            streams_max: 3,
            closes_circuit: true,
            has_pow: Some(true),
            pow_queue_rate: Some(10),
            pow_queue_burst: Some(5),
            ..OnionRequest::default()
        };
        let table = "streams_per_circuit_max = 3\nover_limit = 'close'\n\
                     pow = { enabled = true, queue_rate = 10, queue_burst = 10 }\n\
                     [[port]]\nvirtual = 80\nbackends = ['127.0.0.1:81', 'unix:./@a']\n\
                     [[port]]\nvirtual = 82\nbackends = ['app:83']\n\
                     allow_hostnames = ['app']\nresolve_interval_s = 5";
        assert_becomes(request, &AddOnionDefaults::default(), table);
    }

    #[test]
    fn a_default_holds_where_the_command_says_nothing() {
        let defaults = AddOnionDefaults {
            has_pow: true,
            pow_queue_rate: None,
            streams_max: Some(7),
            streams_per_second: Some(8),
            bytes_per_second: Some(9),
            over_limit: OverLimit::Close,
        };
        let table = |streams_max: u16, pow: &str| {
            format!(
                "streams_per_circuit_max = {streams_max}\nstreams_per_circuit_per_second = 8\n\
                 bytes_per_circuit_per_second = 9\nover_limit = 'close'\n{pow}"
            )
        };
        let auto = "pow = { enabled = true, queue_rate = 'auto', queue_burst = 2500 }";
        assert_becomes(OnionRequest::default(), &defaults, &table(7, auto));
        let request = OnionRequest { pow_queue_rate: Some(4), ..OnionRequest::default() };
        let four = "pow = { enabled = true, queue_rate = 4, queue_burst = 40 }";
        assert_becomes(request, &defaults, &table(7, four));
        let request =
            OnionRequest { streams_max: 30, has_pow: Some(false), ..OnionRequest::default() };
        assert_becomes(request, &defaults, &table(30, ""));
    }
}
