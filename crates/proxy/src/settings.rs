//! A copy of a proxy's settings, which the new process of an upgrade sends to the old one. A client
//! may open further streams on a circuit of the old process, and those follow each reload too.

use serde::{Deserialize, Serialize};

use crate::ServiceProxy;
use crate::config::{CircuitLimits, PortConfig, ProxyProtocol};

/// The settings that decide how a new stream is served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxySettings {
    ports: Vec<SentPort>,
    circuit_limits: CircuitLimits,
}

/// A [`PortConfig`] in the form that the two processes exchange.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SentPort {
    /// Has [`ProxyProtocol::V1`] in place of [`ProxyProtocol::Tor`].
    config: PortConfig,
    has_tor_line: bool,
    check_tls: bool,
    check_status: Option<u16>,
    is_check_strict: bool,
}

impl From<PortConfig> for SentPort {
    fn from(mut config: PortConfig) -> SentPort {
        let has_tor_line = config.proxy_protocol == Some(ProxyProtocol::Tor);
        if has_tor_line {
            config.proxy_protocol = Some(ProxyProtocol::V1);
        }
        let check = config.check.as_ref();
        SentPort {
            has_tor_line,
            check_tls: check.is_some_and(|check| check.tls),
            check_status: check.and_then(|check| check.status),
            is_check_strict: check.is_some_and(|check| check.is_strict),
            config,
        }
    }
}

impl From<SentPort> for PortConfig {
    fn from(sent: SentPort) -> PortConfig {
        let mut config = sent.config;
        if sent.has_tor_line && config.proxy_protocol == Some(ProxyProtocol::V1) {
            config.proxy_protocol = Some(ProxyProtocol::Tor);
        }
        if let Some(check) = &mut config.check {
            check.tls = sent.check_tls;
            check.status = sent.check_status;
            check.is_strict = sent.is_check_strict;
        }
        config
    }
}

impl ServiceProxy {
    /// Returns the settings that are in force.
    pub fn settings(&self) -> ProxySettings {
        let ports = self.ports().iter().map(|port| port.config.clone().into()).collect();
        ProxySettings { ports, circuit_limits: self.circuit_limits() }
    }

    /// Applies the settings of another proxy, from the next stream on.
    pub fn adopt_settings(&self, settings: ProxySettings) {
        let ports: Vec<PortConfig> = settings.ports.into_iter().map(PortConfig::from).collect();
        let has_these_ports = self.ports().iter().map(|port| &port.config).eq(&ports);
        if !has_these_ports || settings.circuit_limits != self.circuit_limits() {
            self.set_ports(ports);
            self.set_circuit_limits(settings.circuit_limits);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::ServiceProxy;
    use crate::config::ProxyProtocol;

    /// The other process of an upgrade may be of another release, so no field may change its name,
    /// and a new field needs a default.
    #[test]
    fn settings_keep_their_form() {
        let second = json!({ "secs": 1, "nanos": 0 });
        let backend = |address: Value| {
            json!({
                "address": address, "weight": 2, "backup": false, "connections_max": 9,
                "lane": "normal",
            })
        };
        let backends = [
            json!({ "Tcp": "127.0.0.1:80" }),
            json!({ "Unix": "/run/web.sock" }),
            json!({ "UnixAbstract": "web" }),
            json!({ "Localhost": { "port": 80 } }),
            json!({ "Handler": "web" }),
            json!({ "Onion": { "host": "a.onion", "port": 80 } }),
            json!({ "Name": { "host": "web.example", "port": 80 } }),
        ];
        let check = json!({
            "request": { "Http": { "path": "/", "host": "web" } },
            "interval": second, "timeout": second, "rise": 2, "fall": 3,
        });
        let config = json!({
            "virtual_first": 80, "virtual_last": 81,
            "target": { "Backends": backends.map(backend) },
            "connect_timeout": second, "balance": "RoundRobin", "check": check, "queue_max": 5,
            "queue_timeout": second, "idle_timeout": null, "half_close_timeout": second,
            "slow_start": second, "resolve_interval": second, "proxy_protocol": "V1",
        });
        let sent = json!({
            "ports": [{
                "config": config, "has_tor_line": true, "check_tls": true, "check_status": 204,
                "is_check_strict": true,
            }],
            "circuit_limits": {
                "streams_max": 7, "streams": { "per_second": 1, "burst": 2 }, "bytes": null,
                "over": "Close", "allow_unknown_ports": true,
            },
        });
        let proxy = ServiceProxy::for_tests(Vec::new());
        proxy.adopt_settings(serde_json::from_value(sent.clone()).expect("the form is known"));
        assert_eq!(json!(proxy.settings()), sent);
        let port = proxy.ports()[0].config.clone();
        assert_eq!(port.proxy_protocol, Some(ProxyProtocol::Tor));
        let check = port.check.expect("the port has a check");
        assert_eq!((check.tls, check.status, check.is_strict), (true, Some(204), true));
    }
}
