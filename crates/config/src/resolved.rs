//! Defines [`ResolvedService`], which holds all settings of one service for the code that runs it.
//!
//! Public types cannot get new fields, so a service's keys are stored in two places: in `Service`
//! and in [`ServiceExtension`] (see [`crate::full`]). The crate `node` merges the two with
//! [`ServiceExtension::resolve`], so the crates below `node` need not know of the split.

use std::path::PathBuf;

use rustbalance_onion::config::ServiceSettings;
use rustbalance_proxy::config::{CircuitLimits, PortConfig, ResolvedPort};

use crate::full::ServiceExtension;
use crate::settings::{Config, Service, has_proxy};

/// Every setting with which a service runs. The type is not released, so it may get new fields.
#[derive(Clone, Debug)]
pub struct ResolvedService {
    /// The name, and the settings of introduction points and descriptors.
    pub settings: ServiceSettings,
    /// The virtual ports and their backends.
    pub ports: Vec<ResolvedPort>,
    /// The limits for a client's circuit.
    pub circuit_limits: CircuitLimits,
    /// The file to which the onion address is written.
    pub hostname_file: Option<PathBuf>,
    /// The number of instances that keep introduction points, if the key is set.
    pub intro_instances: Option<u16>,
    /// What the configuration says about the protections that the state directory remembers.
    pub declared: Declared,
}

/// The keys, other than a service's settings, that keep or give up a protection of its address.
#[derive(Clone, Copy, Debug, Default)]
pub struct Declared {
    /// Whether `[arti.channel] outbound_proxy` is set.
    pub has_proxy: bool,
    /// `direct_links`.
    pub has_direct_links: bool,
    /// `[service.clients] public`.
    pub is_public: bool,
}

impl Declared {
    /// Returns what `config` declares for `service`.
    pub fn of(config: &Config, service: &Service) -> Declared {
        Declared {
            has_proxy: has_proxy(&config.arti),
            has_direct_links: config.has_direct_links,
            is_public: service.is_declared_public,
        }
    }
}

impl ServiceExtension {
    /// Joins these keys with the other keys of the same service.
    pub fn resolve(
        self,
        settings: ServiceSettings,
        ports: Vec<PortConfig>,
        circuit_limits: CircuitLimits,
    ) -> ResolvedService {
        let ports = ports.into_iter().map(|port| self.resolve_port(port)).collect();
        // Every field is named, so a new key does not compile until it is passed on.
        let Self { hostname_file, intro_instances, tor_line_ports: _, checks: _ } = self;
        let declared = Declared::default();
        ResolvedService {
            settings,
            ports,
            circuit_limits,
            hostname_file,
            intro_instances,
            declared,
        }
    }

    /// Joins the keys of one port range with the other keys of the same range.
    pub(crate) fn resolve_port(&self, config: PortConfig) -> ResolvedPort {
        let check = self.checks.get(&config.virtual_first).copied().unwrap_or_default();
        let has_tor_line = self.tor_line_ports.contains(&config.virtual_first);
        ResolvedPort {
            config,
            has_tor_line,
            check_tls: check.tls,
            check_status: check.status,
            is_check_strict: check.strict,
        }
    }
}

impl ResolvedService {
    /// Returns a service without ports, whose other keys have their defaults.
    pub fn new(settings: ServiceSettings) -> ResolvedService {
        ServiceExtension::default().resolve(settings, Vec::new(), CircuitLimits::default())
    }

    /// Resolves ports that a program sets at run time. A [`PortConfig`] lacks some settings, such
    /// as TLS for health checks. These are copied from the configured range that begins at the same
    /// port, if there is one.
    pub fn resolve_ports(&self, ports: &[PortConfig]) -> Vec<ResolvedPort> {
        let resolve = |config: PortConfig| {
            let first = config.virtual_first;
            match self.ports.iter().find(|port| port.config.virtual_first == first) {
                Some(configured) => ResolvedPort { config, ..*configured },
                None => config.into(),
            }
        };
        ports.iter().cloned().map(resolve).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rustbalance_proxy::config::{PortConfig, PortTarget, ResolvedPort};

    use super::ResolvedService;
    use crate::FullConfig;

    const TEXT: &str = "state_dir = '/srv/state'\n\
        [[service]]\nname = 'shop'\nhostname_file = '/srv/hostname'\nintro_instances = 2\n\
        [[service.port]]\nvirtual = 80\nbackends = ['127.0.0.1:80']\nproxy_protocol = 'v1'\n\
        [[service.port]]\nvirtual = 443\nbackends = ['127.0.0.1:443']\nproxy_protocol = 'tor'\n\
        [service.port.check]\ntls = true\nstatus = 401\n";

    fn shop() -> ResolvedService {
        let config = FullConfig::from_text(TEXT, Path::new("/etc/rustbalance.toml"));
        let config = config.expect("the keys are right");
        let service = config.services[0].clone();
        let extension = config.extension.service("shop");
        extension.resolve(service.settings, service.ports, service.circuit_limits)
    }

    /// Returns each range's first port, with the settings that a `PortConfig` cannot express.
    fn summary(ports: &[ResolvedPort]) -> Vec<(u16, bool, bool, Option<u16>)> {
        let summarize = |port: &ResolvedPort| {
            (port.config.virtual_first, port.has_tor_line, port.check_tls, port.check_status)
        };
        ports.iter().map(summarize).collect()
    }

    #[test]
    fn each_key_reaches_its_service_or_its_port() {
        let shop = shop();
        assert_eq!(shop.hostname_file, Some("/srv/hostname".into()));
        assert_eq!(shop.intro_instances, Some(2));
        assert_eq!(summary(&shop.ports), [(80, false, false, None), (443, true, true, Some(401))]);
    }

    #[test]
    fn a_port_that_a_program_sets_keeps_the_keys_that_the_program_cannot_set() {
        let ports = [443, 22].map(|port| PortConfig::new(port, PortTarget::Hello));
        let resolved = shop().resolve_ports(&ports);
        assert_eq!(summary(&resolved), [(443, true, true, Some(401)), (22, false, false, None)]);
        assert_eq!(resolved[0].config, ports[0]);
    }
}
