//! Lists the keys of a configuration that the generated programs do not follow.

use rustbalance_config::{ControlConfig, FullConfig};
use rustbalance_proxy::config::{OverLimit, PortConfig, ProxyProtocol};

use crate::limits::ADDED_SERVICES_DEFAULT;

/// Returns the dotted path of each such key that `config` sets.
pub(crate) fn ignored_keys(config: &FullConfig) -> Vec<String> {
    let expects_added_services =
        config.added_services_max != ADDED_SERVICES_DEFAULT || config.services.is_empty();
    let process = [
        ("added_services_max", expects_added_services),
        ("admin.metrics_token_file", config.admin.metrics_token_file.is_some()),
        ("cluster.roulette.draw", config.cluster.roulette.draw.is_none()),
        ("drain_serves_new", !config.drain_serves_new),
        ("trusted_group", config.trusted_group.is_some()),
        ("turbo.bandwidth_mbit", config.turbo.bandwidth_mbit.is_some()),
    ];
    let mut paths = set_paths("", &process);
    paths.extend(set_paths("control.", &control_keys(&config.control)));
    for (index, service) in config.services.iter().enumerate() {
        let prefix = format!("service[{index}].");
        let keys = [
            ("hostname_file", service.hostname_file.is_some()),
            ("intro_instances", service.intro_instances.is_some()),
            ("master_onion_addresses", service.settings.has_frontend()),
        ];
        paths.extend(set_paths(&prefix, &keys));
        for (index, port) in service.ports.iter().enumerate() {
            paths.extend(set_paths(&format!("{prefix}port[{index}]."), &port_keys(port)));
        }
    }
    paths
}

fn control_keys(control: &ControlConfig) -> [(&'static str, bool); 13] {
    let defaults = &control.defaults;
    [
        ("listen", control.listen.is_some()),
        ("listen_beyond_loopback", control.may_listen_beyond_loopback),
        ("cookie_file", control.cookie_file.is_some()),
        ("hashed_password", control.password.is_some()),
        ("group", control.group.is_some()),
        ("allow_hostnames", !control.host_names.is_empty()),
        ("socks_address", control.socks_address.is_some()),
        ("default_pow", defaults.has_pow),
        ("default_pow_queue_rate", defaults.pow_queue_rate.is_some()),
        ("default_streams_per_circuit_max", defaults.streams_max.is_some()),
        ("default_streams_per_circuit_per_second", defaults.streams_per_second.is_some()),
        ("default_bytes_per_circuit_per_second", defaults.bytes_per_second.is_some()),
        ("default_over_limit", defaults.over_limit != OverLimit::default()),
    ]
}

fn port_keys(port: &PortConfig) -> [(&'static str, bool); 4] {
    let check = port.check.as_ref();
    [
        ("check.status", check.is_some_and(|check| check.status.is_some())),
        ("check.strict", check.is_some_and(|check| check.is_strict)),
        ("check.tls", check.is_some_and(|check| check.tls)),
        ("proxy_protocol", port.proxy_protocol == Some(ProxyProtocol::Tor)),
    ]
}

/// Returns the paths of those `keys` that are set.
fn set_paths(prefix: &str, keys: &[(&str, bool)]) -> Vec<String> {
    keys.iter().filter(|(_, is_set)| *is_set).map(|(key, _)| format!("{prefix}{key}")).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{FullConfig, ignored_keys};

    fn ignored(text: &str) -> Vec<String> {
        let config = FullConfig::from_text(text, Path::new("/etc/rustbalance.toml"));
        ignored_keys(&config.expect("the keys are right"))
    }

    #[test]
    fn only_keys_that_are_set_are_named() {
        let service = "[[service]]\n[[service.port]]\nvirtual = 80\nbackends = ['127.0.0.1:80']\n";
        assert_eq!(ignored(&format!("{service}proxy_protocol = 'v1'\ncheck = {{}}")), [""; 0]);
        let text = format!(
            "drain_serves_new = false\n{service}[[service]]\nname = 'b'\nhostname_file = 'b'\n\
             [[service.port]]\nvirtual = 80\nhello = true\nproxy_protocol = 'tor'\n\
             check.tls = true\n[control]\nlisten = '127.0.0.1:9051'\ncookie_file = 'cookie'"
        );
        let expected = [
            "drain_serves_new",
            "control.listen",
            "control.cookie_file",
            "service[1].hostname_file",
            "service[1].port[0].check.tls",
            "service[1].port[0].proxy_protocol",
        ];
        assert_eq!(ignored(&text), expected);
    }
}
