//! A copy of a proxy's settings, which the new process of an upgrade sends to the old one. A client
//! may open further streams on a circuit of the old process, and those follow each reload too.

use serde::{Deserialize, Serialize};

use crate::ServiceProxy;
use crate::config::{CircuitLimits, ResolvedPort};
use crate::port::Port;

/// The settings that decide how a new stream is served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxySettings {
    ports: Vec<ResolvedPort>,
    circuit_limits: CircuitLimits,
}

impl ServiceProxy {
    /// Returns the settings that are in force.
    #[doc(hidden)]
    pub fn settings(&self) -> ProxySettings {
        let ports = self.ports().iter().map(Port::settings).collect();
        ProxySettings { ports, circuit_limits: self.circuit_limits() }
    }

    /// Applies the settings of another proxy, from the next stream on.
    #[doc(hidden)]
    pub fn adopt_settings(&self, settings: ProxySettings) {
        if settings != self.settings() {
            self.set_resolved_ports(settings.ports);
            self.set_circuit_limits(settings.circuit_limits);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::ServiceProxy;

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
        let proxy = ServiceProxy::new(Vec::new());
        proxy.adopt_settings(serde_json::from_value(sent.clone()).expect("the form is known"));
        assert_eq!(json!(proxy.settings()), sent);
    }
}
